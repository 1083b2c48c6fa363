//! Acks the messages that `narad sub` has written, and gives back those that it could not write.

use std::time::Duration;

use hyper::StatusCode;

use crate::{
    client::{Client, ClientError, Group, Message, Settle},
    output::Output,
    retry::Retry,
};

/// The minimum time to keep trying an ack, even with a shorter `--wait`. Unacked messages would be redelivered.
const TIME_TO_ACK: Duration = Duration::from_secs(10);
const NO_CONTENT: u16 = 204;

/// Gives back messages that could not be written. The delivery does not count, so they come no closer to the
/// dead-letter topic. If the request fails, the leases expire by themselves.
pub(super) async fn give_back(client: &Client, (topic, group): (&str, &Group), batch: &[Message]) {
    let receipts = receipts(batch);
    let answer = client.settle(topic, group, Settle::Untouched, &receipts).await;
    // An older broker may refuse the parameter.
    if let Err(ClientError::Refused { status: StatusCode::BAD_REQUEST, .. }) = answer {
        _ = client.settle(topic, group, Settle::Release, &receipts).await;
    }
}

/// Acks `batch`. Reports each expired lease, and returns their number.
pub(super) async fn ack(
    client: &Client,
    (topic, group): (&str, &Group),
    batch: &[Message],
    wait: Option<Duration>,
    out: &Output,
) -> Result<u64, ClientError> {
    let receipts = receipts(batch);
    let retry = Retry { within: wait.map(|wait| wait.max(TIME_TO_ACK)), ..Retry::RESTART };
    let (results, _) = retry.run(|| client.settle(topic, group, Settle::Ack, &receipts)).await;
    let mut gone = 0;
    for (message, settled) in batch.iter().zip(results?) {
        if settled.status != NO_CONTENT {
            gone += 1;
            let why = settled.error.unwrap_or_else(|| format!("status {}", settled.status));
            out.complain(format_args!(
                "partition {} offset {}: not acked, it may be delivered again: {why}",
                message.partition, message.offset
            ));
        }
    }
    Ok(gone)
}

pub(super) fn receipts(batch: &[Message]) -> Vec<&str> {
    batch.iter().map(|message| message.receipt.as_deref().unwrap_or_default()).collect()
}
