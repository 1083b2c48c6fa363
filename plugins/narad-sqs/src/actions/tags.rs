//! `TagQueue`, `UntagQueue` and `ListQueueTags`.

use std::collections::{BTreeMap, BTreeSet};

use narad_broker::{TableChange, TopicEdit};
use serde::Deserialize;
use serde_json::{Value, json};

use super::Context;
use crate::{
    fault::{BAD_VALUE, Result, missing},
    queue::TAG,
};

const MAX_TAGS: usize = 50;
const KEY_RULE: &str = "Tag keys must be between 1 and 128 characters in length.";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Request {
    queue_url: Option<String>,
    tags: Option<BTreeMap<String, String>>,
    tag_keys: Option<Vec<String>>,
}

fn is_key(key: &str) -> bool {
    (1..=128).contains(&key.chars().count())
}

/// Checks new tags for the queue `name`, which has tags with the keys `present`, and adds them to `table`.
pub(crate) fn put<'a>(
    table: &mut TableChange,
    name: &str,
    present: impl Iterator<Item = &'a str>,
    new: &'a BTreeMap<String, String>,
) -> Result<()> {
    if present.chain(new.keys().map(String::as_str)).collect::<BTreeSet<_>>().len() > MAX_TAGS {
        return Err(BAD_VALUE.says(format!("Too many tags added for queue {name}.")));
    }
    for (key, value) in new {
        if !is_key(key) {
            return Err(BAD_VALUE.says(KEY_RULE));
        }
        if value.chars().count() > 256 {
            return Err(BAD_VALUE.says("Tag values must be between 0 and 256 characters in length."));
        }
        table.set([TAG, key].concat(), Some(value.clone()));
    }
    Ok(())
}

pub(super) async fn add(context: &Context<'_>, request: Request) -> Result<Value> {
    let (queue, mut table) = (context.queue(request.queue_url.as_deref()).await?, TableChange::default());
    let new = request.tags.filter(|tags| !tags.is_empty()).ok_or_else(|| missing("Tags"))?;
    put(&mut table, queue.name(), queue.tags().map(|(key, _)| key), &new)?;
    context.session.update_table(&queue.topic, table, TopicEdit::default()).await?;
    Ok(Value::Null)
}

pub(super) async fn remove(context: &Context<'_>, request: Request) -> Result<Value> {
    let (queue, mut table) = (context.queue(request.queue_url.as_deref()).await?, TableChange::default());
    let keys = request.tag_keys.filter(|keys| !keys.is_empty() && keys.iter().all(|key| is_key(key)));
    for key in keys.ok_or_else(|| BAD_VALUE.says(KEY_RULE))? {
        table.set([TAG, &key].concat(), None);
    }
    context.session.update_table(&queue.topic, table, TopicEdit::default()).await?;
    Ok(Value::Null)
}

pub(super) async fn list(context: &Context<'_>, request: Request) -> Result<Value> {
    let queue = context.queue(request.queue_url.as_deref()).await?;
    Ok(json!({ "Tags": Value::from_iter(queue.tags()) }))
}
