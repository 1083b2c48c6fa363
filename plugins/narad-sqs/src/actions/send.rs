//! `SendMessage` and `SendMessageBatch`.

use narad_broker::{BrokerError, Producer};
use serde_json::{Value, json};

use super::{
    Context,
    batch::{self, Batch},
};
use crate::{
    fault::{BAD_VALUE, BATCH_TOO_LONG, EMPTY_VALUE, Fault, MISSING, Result, missing},
    message::{Draft, MAX_BYTES, Outgoing},
    wire::Output,
};

pub(super) async fn one(context: &Context<'_>, draft: Draft) -> Result<Output> {
    let queue = context.queue(draft.queue_url.as_deref()).await?;
    let producer = context.session.producer(queue.name())?;
    let Outgoing { envelope, answer } = draft.prepare(&queue, context)?;
    match producer.publish(vec![envelope]).await {
        Ok(mut firsts) => Ok(Output::Sent(answer.or_repeat_of(firsts.pop().flatten()))),
        Err(BrokerError::Message { source, .. }) => Err((*source).into()),
        Err(error) => Err(error.into()),
    }
}

pub(super) async fn batch(context: &Context<'_>, batch: Batch<Draft>) -> Result<Value> {
    let queue = context.queue(batch.queue_url.as_deref()).await?;
    let producer = context.session.producer(queue.name())?;
    let (ids, drafts) = batch.entries("SendMessageBatch", |draft| draft.id.take())?;
    let bytes: usize = drafts.iter().map(Draft::size).sum();
    if bytes > MAX_BYTES {
        let text =
            format!("Batch requests cannot be longer than {MAX_BYTES} bytes. You have sent {bytes} bytes.");
        return Err(BATCH_TOO_LONG.says(text).refused_by("size"));
    }
    let prepare = |(index, draft): (usize, Draft)| {
        draft
            .prepare(&queue, context)
            .inspect_err(|fault| fault.log(&context.session))
            .map_err(|fault| of_entry(fault, index))
    };
    let prepared = drafts.into_iter().enumerate().map(prepare).collect();
    // A gap in a FIFO queue would let later messages overtake the one that the client sends again.
    let outcomes = store(&producer, prepared, queue.is_fifo()).await.map_err(|fault| match fault.code {
        EMPTY_VALUE | MISSING => BAD_VALUE.says(fault.message),
        _ => fault,
    })?;
    Ok(batch::answer(ids, outcomes))
}

/// Returns the fault of a message as AWS words it for the entry of a batch.
fn of_entry(fault: Fault, index: usize) -> Fault {
    if fault == missing("MessageBody") {
        let number = index + 1;
        return EMPTY_VALUE
            .says(format!("No Value Found for SendMessageBatchRequestEntry.{number}.MessageBody."));
    }
    fault.code.says(fault.message.replace("parameters are invalid", "parameters cannot be validated"))
}

/// Stores the messages that have no fault yet, and returns the outcome of each. One that the topic refuses, for example
/// by its schema, fails alone. With `is_all_or_none`, any fault fails the call, and nothing is stored. So does a refusal
/// by the check of a custom broker, which sees each message only once.
async fn store(
    producer: &Producer<'_>,
    mut messages: Vec<Result<Outgoing>>,
    is_all_or_none: bool,
) -> Result<Vec<Result<Value>>> {
    let firsts = loop {
        if let Some(Err(fault)) = messages.iter().find(|message| is_all_or_none && message.is_err()) {
            return Err(fault.clone());
        }
        let envelopes: Vec<_> = messages.iter().flatten().map(|message| message.envelope.clone()).collect();
        if envelopes.is_empty() {
            break Vec::new();
        }
        match producer.publish(envelopes).await {
            Ok(firsts) => break firsts,
            Err(BrokerError::Message { index, source }) if matches!(*source, BrokerError::Refused(_)) => {
                let mut sent = messages.iter().zip(1..).filter(|(one, _)| one.is_ok());
                let number = sent.nth(index).map_or(0, |(_, number)| number);
                return Err(BAD_VALUE.says(format!("SendMessageBatchRequestEntry.{number}: {source}")));
            }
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
    Ok(messages
        .into_iter()
        .map(|message| Ok(json!(message?.answer.or_repeat_of(firsts.next().flatten()))))
        .collect())
}
