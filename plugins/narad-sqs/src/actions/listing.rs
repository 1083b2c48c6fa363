//! `ListQueues` and `ListDeadLetterSourceQueues`. A page's token holds the name of its last queue.

use std::sync::Arc;

use base64::{Engine, engine::general_purpose::STANDARD};
use serde::Deserialize;
use serde_json::{Value, json};

use super::Context;
use crate::fault::{BAD_VALUE, Result, within};

const MAX_PAGE: u32 = 1000;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Request {
    queue_url: Option<String>,
    queue_name_prefix: Option<String>,
    max_results: Option<i64>,
    next_token: Option<String>,
}

/// The page that a request asks for.
struct Page {
    /// The name of the last queue of the page before; empty for the first page.
    after: String,
    size: usize,
    /// Only a client that gives a size gets a token.
    has_token: bool,
}

impl Page {
    fn of(request: &Request) -> Result<Self> {
        let size = within("MaxResults", request.max_results, 1, MAX_PAGE)?;
        let after = STANDARD.decode(request.next_token.as_deref().unwrap_or_default()).ok();
        let after = after
            .and_then(|name| String::from_utf8(name).ok())
            .ok_or_else(|| BAD_VALUE.says("Invalid NextToken value."))?;
        Ok(Self { after, size: size.unwrap_or(MAX_PAGE) as usize, has_token: size.is_some() })
    }

    /// Returns the answer with the first of `names`, under the key `list`.
    fn answer(&self, context: &Context<'_>, list: &str, mut names: Vec<Arc<str>>) -> Value {
        let has_more = self.has_token && names.len() > self.size;
        names.truncate(self.size);
        let token = names.last().filter(|_| has_more).map(|last| STANDARD.encode(last.as_bytes()));
        json!({ list: Value::from_iter(names.iter().map(|name| context.url(name))), "NextToken": token })
    }
}

pub(super) async fn queues(context: &Context<'_>, request: Request) -> Result<Value> {
    let (page, prefix) = (Page::of(&request)?, request.queue_name_prefix.unwrap_or_default());
    let (mut names, mut after) = (Vec::new(), page.after.clone());
    while names.len() <= page.size {
        let read = context.session.topics(Some(&after), MAX_PAGE as usize).await?;
        after = read.topics.last().map(|last| last.name.to_string()).unwrap_or_default();
        names
            .extend(read.topics.into_iter().map(|topic| topic.name).filter(|name| name.starts_with(&prefix)));
        if !read.more || after > prefix && !after.starts_with(&prefix) {
            break;
        }
    }
    Ok(page.answer(context, "QueueUrls", names))
}

pub(super) async fn dead_letter_sources(context: &Context<'_>, request: Request) -> Result<Value> {
    let (queue, page) = (context.queue(request.queue_url.as_deref()).await?, Page::of(&request)?);
    let senders = context.session.dead_letter_senders(queue.name()).await?;
    let names = senders.iter().map(|sender| Arc::clone(&sender.name)).filter(|name| **name > *page.after);
    Ok(page.answer(context, "queueUrls", names.collect()))
}
