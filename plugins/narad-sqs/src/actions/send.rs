//! `SendMessage` and `SendMessageBatch`.

use narad_broker::{BrokerError, Producer};
use serde_json::Value;

use super::{
    Context,
    batch::{self, Batch},
};
use crate::{
    fault::{BAD_VALUE, BATCH_TOO_LONG, Result},
    message::{Draft, MAX_BYTES, Outgoing},
};

pub(super) async fn one(context: &Context<'_>, draft: Draft) -> Result<Value> {
    let queue = context.queue(draft.queue_url.as_deref()).await?;
    let producer = context.session.producer(queue.name())?;
    store(&producer, vec![draft.prepare(&queue, context)]).await?.pop().unwrap_or(Ok(Value::Null))
}

pub(super) async fn batch(context: &Context<'_>, batch: Batch<Draft>) -> Result<Value> {
    let queue = context.queue(batch.queue_url.as_deref()).await?;
    let producer = context.session.producer(queue.name())?;
    let (ids, drafts) = batch.entries("SendMessageBatch", |draft| draft.id.take())?;
    let bytes: usize = drafts.iter().map(Draft::size).sum();
    if bytes > MAX_BYTES {
        let text =
            format!("Batch requests cannot be longer than {MAX_BYTES} bytes. You have sent {bytes} bytes.");
        return Err(BATCH_TOO_LONG.says(text));
    }
    drafts
        .iter()
        .try_for_each(|draft| draft.check_for_fifo(&queue))
        .map_err(|fault| BAD_VALUE.says(fault.message))?;
    let prepared = drafts.into_iter().map(|draft| {
        let said_of_entry =
            |message: String| message.replace("parameters are invalid", "parameters cannot be validated");
        draft.prepare(&queue, context).map_err(|fault| fault.code.says(said_of_entry(fault.message)))
    });
    Ok(batch::answer(ids, store(&producer, prepared.collect()).await?))
}

/// Stores the messages that have no fault yet, and returns the outcome of each. One that the topic refuses, for example
/// by its schema, fails alone.
async fn store(producer: &Producer<'_>, mut messages: Vec<Result<Outgoing>>) -> Result<Vec<Result<Value>>> {
    let firsts = loop {
        let envelopes: Vec<_> = messages.iter().flatten().map(|message| message.envelope.clone()).collect();
        if envelopes.is_empty() {
            break Vec::new();
        }
        match producer.publish(envelopes).await {
            Ok(firsts) => break firsts,
            Err(BrokerError::Message { index, source }) => {
                match messages.iter_mut().filter(|one| one.is_ok()).nth(index) {
                    Some(refused) => *refused = Err((*source).into()),
                    None => return Err((*source).into()),
                }
            }
            Err(error) => return Err(error.into()),
        }
    };
    let mut firsts = firsts.into_iter();
    Ok(messages.into_iter().map(|message| Ok(message?.answer(firsts.next().flatten()))).collect())
}
