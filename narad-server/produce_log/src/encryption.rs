//! Decodes messages of topics that encrypt, before their commit to the partition.
//!
//! A message whose key or codec is missing is never dropped. It waits, and so do the later ones of its partition.

use std::{panic::resume_unwind, sync::Arc};

use narad_core::{Error, store::TopicSpec};

use crate::{
    ProduceLogOptions,
    job::{End, Report, lose, put_back},
    lanes::lane::Pending,
    log::destination::Route,
    partitions::{Lookup, Partitions},
};

/// What became of the records of one commit.
#[derive(Default)]
struct Decoded {
    /// Ready for the partition.
    records: Vec<Pending>,
    /// Damaged, or of another topic.
    damaged: Vec<Pending>,
    /// For a later commit.
    rest: Vec<Pending>,
    /// Why the first record of `rest` cannot be decoded, if that is the reason.
    lacks: Option<Error>,
}

/// Decodes encrypted records. Returns the records to commit, and how the job ends if that commit succeeds. The other
/// records go to `report`. Does nothing if no record is encrypted.
pub(crate) async fn decode(
    partitions: &dyn Partitions,
    route: &Route,
    records: Vec<Pending>,
    options: &ProduceLogOptions,
    report: &mut Report,
) -> (Vec<Pending>, End) {
    if !records.iter().any(|record| record.encrypted) {
        return (records, End::Good);
    }
    let topic = match partitions.topic(&route.topic, route.id).await {
        Lookup::Here(topic) => topic,
        Lookup::Gone => {
            report.done.extend(records.iter().map(|record| record.offset));
            return (Vec::new(), End::Gone);
        }
        Lookup::Unavailable(error) => {
            put_back(&records, report);
            return (Vec::new(), End::Failed(error));
        }
    };
    let limit = options.batch_bytes;
    let Decoded { records, damaged, rest, lacks } =
        off_thread(move || decode_all(&topic, records, limit)).await;
    for record in damaged {
        lose(record.offset..record.offset.saturating_add(1), report);
    }
    put_back(&rest, report);
    (records, lacks.map_or(End::Good, End::Locked))
}

/// Decodes records until one cannot be decoded yet, or until they take `limit` bytes. They may have been compressed, so
/// a batch can be many times as large as in the produce log.
fn decode_all(topic: &Arc<TopicSpec>, records: Vec<Pending>, limit: usize) -> Decoded {
    let (mut decoded, mut bytes) = (Decoded::default(), 0usize);
    let mut records = records.into_iter();
    while bytes < limit
        && let Some(mut record) = records.next()
    {
        if record.encrypted {
            match topic.decode_detached(record.offset, &record.payload) {
                Ok(clear) => record.set_message(clear),
                Err(error @ (Error::Lacking { .. } | Error::UnknownCodec { .. })) => {
                    decoded.lacks = Some(error);
                    decoded.rest.push(record);
                    break;
                }
                Err(error) => {
                    tracing::error!(topic = &*topic.name, produce_log_offset = %record.offset, %error, "a message cannot be decoded");
                    decoded.damaged.push(record);
                    continue;
                }
            }
        }
        bytes = bytes.saturating_add(record.cost());
        decoded.records.push(record);
    }
    decoded.rest.extend(records);
    decoded
}

/// Runs a codec on a thread where it holds up no other task. A panic continues in the caller.
pub(crate) async fn off_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => resume_unwind(panic),
            // The tokio runtime shuts down, and drops this task too.
            Err(_) => std::future::pending().await,
        },
    }
}
