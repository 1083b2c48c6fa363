//! `DeleteMessage` and `ChangeMessageVisibility`, alone and in batches.

use std::time::Duration;

use narad_broker::{Amend, Amended, Consumer, ErrorKind, Proof, Replayed};
use serde::Deserialize;
use serde_json::Value;

use super::{
    Context,
    batch::{self, Batch},
};
use crate::{
    fault::{BAD_HANDLE, Fault, Result, bad_value, missing, required},
    message::Handle,
    queue::Queue,
};

/// How long a message can be hidden after a receive, in seconds.
const LONGEST: u32 = 43_200;
const EXPIRED: &str = "The receipt handle has expired.";

/// A request of its own, or an entry of a batch.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Entry {
    queue_url: Option<String>,
    id: Option<String>,
    receipt_handle: Option<String>,
    visibility_timeout: Option<i64>,
}

/// What to do with one message.
struct Change {
    /// The handle as the client gave it.
    text: String,
    handle: Handle,
    how: Amend,
}

/// Checks an entry, at a time in Unix milliseconds.
type Check = fn(Entry, &Queue, i64) -> Result<Change>;

pub(super) async fn delete(context: &Context<'_>, entry: Entry) -> Result<Value> {
    one(context, entry, deletion).await
}

pub(super) async fn change(context: &Context<'_>, entry: Entry) -> Result<Value> {
    one(context, entry, renewal).await
}

pub(super) async fn delete_batch(context: &Context<'_>, batch: Batch<Entry>) -> Result<Value> {
    many(context, "DeleteMessageBatch", batch, deletion).await
}

pub(super) async fn change_batch(context: &Context<'_>, batch: Batch<Entry>) -> Result<Value> {
    many(context, "ChangeMessageVisibilityBatch", batch, renewal).await
}

async fn one(context: &Context<'_>, entry: Entry, check: Check) -> Result<Value> {
    let queue = context.queue(entry.queue_url.as_deref()).await?;
    apply(context, &queue, vec![entry], check).await?.pop().unwrap_or(Ok(Value::Null))
}

async fn many(context: &Context<'_>, action: &str, batch: Batch<Entry>, check: Check) -> Result<Value> {
    let queue = context.queue(batch.queue_url.as_deref()).await?;
    let (ids, entries) = batch.entries(action, |entry| entry.id.take())?;
    let outcomes = apply(context, &queue, entries, check).await?;
    Ok(batch::answer(ids, outcomes.into_iter().map(|outcome| outcome.map_err(of_entry)).collect()))
}

/// Returns a fault as AWS words it for the entry of a batch.
fn of_entry(fault: Fault) -> Fault {
    if fault.message.ends_with(EXPIRED) { BAD_HANDLE.says(EXPIRED.trim_end_matches('.')) } else { fault }
}

fn deletion(entry: Entry, queue: &Queue, _: i64) -> Result<Change> {
    let text = required("ReceiptHandle", entry.receipt_handle)?;
    Ok(Change { handle: Handle::parse(&text, &queue.topic)?, text, how: Amend::Ack })
}

fn renewal(entry: Entry, queue: &Queue, now_ms: i64) -> Result<Change> {
    let given = entry.visibility_timeout.ok_or_else(|| missing("VisibilityTimeout"))?;
    let Ok(seconds @ 0..=LONGEST) = u32::try_from(given) else {
        let reason = format!("VisibilityTimeout must be an integer between 0 and {LONGEST}.");
        return Err(bad_value("VisibilityTimeout", given, &reason));
    };
    let change = deletion(entry, queue, now_ms)?;
    let hidden = now_ms.saturating_sub(change.handle.received_at_ms) / 1000;
    if seconds > 0 && hidden + i64::from(seconds) > LONGEST.into() {
        let reason =
            format!("Total VisibilityTimeout for the message is beyond the limit [{LONGEST} seconds].");
        return Err(bad_value("VisibilityTimeout", seconds, &reason));
    }
    Ok(Change { how: Amend::Renew(Duration::from_secs(seconds.into())), ..change })
}

/// Makes the changes of the entries that pass `check`, and returns the outcome of each entry.
async fn apply(
    context: &Context<'_>,
    queue: &Queue,
    entries: Vec<Entry>,
    check: Check,
) -> Result<Vec<Result<Value>>> {
    let (consumer, now_ms) = (context.session.consumer(queue.name())?, context.state.broker.unix_ms());
    let changes: Vec<_> = entries.into_iter().map(|entry| check(entry, queue, now_ms)).collect();
    let valid: Vec<_> = changes.iter().flatten().map(|change| (change.handle.receipt, change.how)).collect();
    let (mut amended, mut outcomes) = (consumer.amend(&valid, Proof::Lease).await?.into_iter(), Vec::new());
    for change in changes {
        outcomes.push(match change {
            Ok(change) => match amended.next().unwrap_or(Amended::LeaseGone) {
                Amended::Done => Ok(Value::Null),
                amended => Box::pin(late(&consumer, queue, &change, amended))
                    .await
                    .and_then(|amended| outcome(&change, amended)),
            },
            Err(fault) => Err(fault),
        });
    }
    Ok(outcomes)
}

/// Makes a change whose lease has ended, and which was `amended` so far. A standard queue allows that.
async fn late(
    consumer: &Consumer<'_>,
    queue: &Queue,
    change: &Change,
    mut amended: Amended,
) -> Result<Amended> {
    let Handle { receipt, received_at_ms, .. } = change.handle;
    let is_open = amended == Amended::LeaseGone;
    // AWS moves a message only at a later receive, so there a slow worker's delete leaves no dead letter.
    let may_be_dead = change.how == Amend::Ack && queue.topic.settings.dead_letter.is_some();
    if is_open && queue.is_fifo() || !is_open && !may_be_dead {
        return Ok(amended);
    }
    match consumer.replay(receipt.partition, receipt.offset).await {
        Ok(Replayed::Record(record)) if change.handle.is_for(&record) => {
            if is_open {
                let outcomes = consumer.amend(&[(receipt, change.how)], Proof::Offset).await?;
                amended = outcomes.first().copied().unwrap_or(Amended::LeaseGone);
            }
        }
        Ok(_) => return Ok(Amended::Settled),
        Err(error) if error.kind() == ErrorKind::Gone => amended = Amended::Settled,
        Err(error) => return Err(error.into()),
    }
    if may_be_dead && amended == Amended::Settled {
        return Ok(consumer.ack_dead_letter(receipt, received_at_ms).await?);
    }
    Ok(amended)
}

fn outcome(change: &Change, amended: Amended) -> Result<Value> {
    let reason = match (change.how, amended) {
        (_, Amended::Done) | (Amend::Ack, Amended::Settled) => return Ok(Value::Null),
        (Amend::Ack, _) | (_, Amended::LeaseGone) => EXPIRED,
        _ => "Message does not exist or is not available for visibility timeout change.",
    };
    Err(bad_value("ReceiptHandle", &change.text, reason))
}
