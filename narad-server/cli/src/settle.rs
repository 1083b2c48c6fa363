//! Acks the messages that `narad sub` has written, and gives back those that it could not write.

use std::time::Duration;

use tokio::time::sleep;

use crate::{
    client::{Client, ClientError, Group, Message, Settle},
    output::Output,
    retry::{Retry, SHORT_OUTAGE},
};

const NO_CONTENT: u16 = 204;

/// Gives back messages that no reader has got. The delivery does not count, so they come no closer to the
/// dead-letter topic. If the request fails, the leases expire by themselves.
pub(super) async fn give_back(client: &Client, (topic, group): (&str, &Group), batch: &[Message]) {
    let receipts = receipts(batch);
    let retry = Retry::of_consumer(Some(Duration::ZERO));
    _ = retry.run(|| client.settle(topic, group, Settle::Untouched, &receipts)).await;
}

/// Acks `batch`. Reports each expired lease, and returns their number. Once `interrupted`, it keeps trying only briefly.
pub(super) async fn ack(
    client: &Client,
    (topic, group): (&str, &Group),
    batch: &[Message],
    wait: Option<Duration>,
    interrupted: impl Future<Output = ()>,
    out: &Output,
) -> Result<u64, ClientError> {
    let receipts = receipts(batch);
    let stop = async {
        interrupted.await;
        sleep(SHORT_OUTAGE).await;
    };
    let retry = Retry::of_consumer(wait.map(|wait| wait.max(SHORT_OUTAGE)));
    let (results, repeated) =
        retry.run_until(stop, || client.settle(topic, group, Settle::Ack, &receipts)).await;
    let results = results?;
    // An attempt whose answer was lost may have used up the receipts. The group's position shows that.
    let mut positions = Vec::new();
    if repeated > 0
        && results.iter().any(|settled| settled.status != NO_CONTENT)
        && let Ok(described) = client.topic_of_group(topic, None, group.name.as_deref()).await
    {
        positions = described.partition_stats;
    }
    let is_behind_group = |message: &Message| {
        positions
            .iter()
            .any(|stats| stats.index == message.partition && stats.consumer_offset > Some(message.offset))
    };
    let mut gone = 0;
    for (message, settled) in batch.iter().zip(results) {
        if settled.status != NO_CONTENT && !is_behind_group(message) {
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
