//! Creates, finds, changes, purges and deletes queues.

use std::{collections::BTreeMap, sync::Arc};

use narad_broker::{BrokerError, NewTopic, TopicEdit};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Context, tags};
use crate::{
    fault::{NO_QUEUE, QUEUE_EXISTS, Result, missing, required},
    queue::{Edit, check_attribute_name, check_name},
};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Request {
    queue_name: Option<String>,
    queue_url: Option<String>,
    attributes: Option<BTreeMap<String, String>>,
    attribute_names: Option<Vec<String>>,
    #[serde(alias = "tags")]
    tags: Option<BTreeMap<String, String>>,
}

/// Creates a queue, unless one exists with this name and with the attributes that are given.
pub(super) async fn create(context: &Context<'_>, request: Request) -> Result<Value> {
    let (name, given) =
        (request.queue_name.ok_or_else(|| missing("QueueName"))?, request.attributes.unwrap_or_default());
    let is_fifo = given.get("FifoQueue").is_some_and(|value| value.eq_ignore_ascii_case("true"));
    check_name(&name, is_fifo)?;
    let tags = request.tags.unwrap_or_default();
    loop {
        let found = context.queue_named(&name).await;
        let is_encrypted = context.session.is_encrypted(found.as_ref().ok().map(|queue| &*queue.topic)).await;
        let edit = Edit::check(given.clone(), &name, is_fifo, is_encrypted)?;
        match found {
            Ok(queue) => match edit.differs_from(&queue, &|name| context.arn(name)) {
                Some(attribute) => {
                    let text = format!(
                        "A queue already exists with the same name and a different value for attribute {attribute}"
                    );
                    return Err(QUEUE_EXISTS.says(text));
                }
                None => break,
            },
            Err(fault) if fault.code == NO_QUEUE => {}
            Err(fault) => return Err(fault),
        }
        // Only for a new queue: a worker that declares its queue may have no grant for the dead-letter queue.
        edit.check_dead_letter_queue(&name, context).await?;
        edit.check_throughput_limit(None)?;
        let (settings, mut table) = edit.for_new(context.state.broker.unix_ms());
        tags::put(&mut table, &name, std::iter::empty(), &tags)?;
        let new = NewTopic { name: name.clone(), settings, table, ..NewTopic::default() };
        match context.session.create_topic(new).await {
            Ok(_) => break,
            // Another client was quicker.
            Err(BrokerError::TopicExists { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(json!({ "QueueUrl": context.url(&name) }))
}

pub(super) async fn url(context: &Context<'_>, request: Request) -> Result<Value> {
    let queue = context.queue_named(&required("QueueName", request.queue_name)?).await?;
    Ok(json!({ "QueueUrl": context.url(queue.name()) }))
}

pub(super) async fn delete(context: &Context<'_>, request: Request) -> Result<Value> {
    let queue = context.queue(request.queue_url.as_deref()).await?;
    context.session.delete_topic(&queue.topic).await?;
    Ok(Value::Null)
}

pub(super) async fn purge(context: &Context<'_>, request: Request) -> Result<Value> {
    let queue = context.queue(request.queue_url.as_deref()).await?;
    context.session.consumer(queue.name())?.purge().await?;
    Ok(Value::Null)
}

pub(super) async fn get_attributes(context: &Context<'_>, request: Request) -> Result<Value> {
    let mut queue = context.queue(request.queue_url.as_deref()).await?;
    if queue.topic.settings.dead_letter.is_some() {
        context.session.hide_links(Arc::make_mut(&mut queue.topic)).await;
    }
    let names = request.attribute_names.unwrap_or_default();
    names.iter().try_for_each(|name| check_attribute_name(name))?;
    let is_encrypted = context.session.is_encrypted(Some(&*queue.topic)).await;
    let mut attributes = queue.attributes(&|name| context.arn(name), is_encrypted);
    if names.iter().any(|name| name == "All" || name.starts_with("Approximate")) {
        let since_ms = queue.expired_before_ms(context.state.broker.unix_ms());
        let backlog = context.session.backlog(queue.name(), since_ms).await?;
        attributes.extend([
            ("ApproximateNumberOfMessages", backlog.visible.to_string()),
            ("ApproximateNumberOfMessagesNotVisible", backlog.leased.to_string()),
            ("ApproximateNumberOfMessagesDelayed", backlog.delayed.to_string()),
        ]);
    }
    attributes.retain(|attribute, _| names.iter().any(|name| name == attribute || name == "All"));
    Ok(json!({ "Attributes": attributes }))
}

pub(super) async fn set_attributes(context: &Context<'_>, request: Request) -> Result<Value> {
    let queue = context.queue(request.queue_url.as_deref()).await?;
    let given =
        request.attributes.filter(|given| !given.is_empty()).ok_or_else(|| missing("Attribute.Name"))?;
    let is_encrypted = context.session.is_encrypted(Some(&*queue.topic)).await;
    let edit = Edit::check(given, queue.name(), queue.is_fifo(), is_encrypted)?;
    edit.check_dead_letter_queue(queue.name(), context).await?;
    edit.check_throughput_limit(Some(&queue))?;
    let (settings, table) = edit.for_existing(&queue, context.state.broker.unix_ms());
    context.session.update_table(&queue.topic, table, TopicEdit { settings, ..TopicEdit::default() }).await?;
    Ok(Value::Null)
}
