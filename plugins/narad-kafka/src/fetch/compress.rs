//! Decides how each batch of an answer is compressed: as its topic says, or else as its producer had compressed it.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use kafka_protocol::messages::FetchResponse;
use narad_broker::{Compressed, Offset, Topic};

use crate::{
    admin::RecordRules,
    batch::{Compression, batches},
    context::Context,
    partitions::short_name,
};

/// How many partitions of an answer are compressed side by side.
const AT_ONCE: usize = 3;
/// The first version whose clients may get zstd.
const KNOWS_ZSTD: i16 = 10;

/// Compresses the batches of `response`. `marks` has those of each partition, in the order of the response.
pub(super) async fn compress(context: &Context, response: &mut FetchResponse, marks: Vec<Vec<Compressed>>) {
    let mut marks = marks.into_iter();
    let mut all = Vec::new();
    for answered in &mut response.responses {
        let name = short_name(&answered.topic);
        for (partition, marks) in answered.partitions.iter_mut().zip(marks.by_ref()) {
            if let Some(records) = partition.records.as_mut().filter(|records| !records.is_empty())
                && let Ok(topic) = context.session.shared_topic(name).await
            {
                all.push(compress_partition(context, topic, partition.partition_index, records, marks));
            }
        }
    }
    stream::iter(all).buffer_unordered(AT_ONCE).count().await;
}

async fn compress_partition(
    context: &Context,
    topic: Arc<Topic>,
    partition: i32,
    records: &mut Bytes,
    marks: Vec<Compressed>,
) {
    let of_topic = RecordRules::of(&topic).compression;
    let wanted = |last| of_topic.unwrap_or_else(|| of_producer(&marks, last));
    if wanted(Offset::MAX).is_none() {
        return;
    }
    let mut parts: Vec<Bytes> = Vec::new();
    for (last, batch) in batches(records.clone()) {
        // An answer can have thousands of batches.
        tokio::task::coop::consume_budget().await;
        let mut compressed = None;
        if let Some(wanted) = wanted(last) {
            let is_unknown = wanted == Compression::Zstd && context.version < KNOWS_ZSTD;
            let compression = if is_unknown { Compression::Gzip } else { wanted };
            let place = (topic.id, partition);
            compressed = context.shared.batches.compress(context, place, &batch, compression).await;
        }
        parts.push(compressed.unwrap_or(batch));
    }
    *records = parts.concat().into();
}

/// Returns the compression of a batch that ends at `last`. The read may have ended before the mark of that record.
fn of_producer(marks: &[Compressed], last: Offset) -> Option<Compression> {
    let mark = marks.get(marks.partition_point(|mark| mark.offset < last)).or(marks.last())?;
    Compression::numbered(mark.compression.into()).ok().flatten()
}
