//! Finds what a request costs before it runs. Its size on the wire says little: eight bytes can name a partition.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use narad_broker::{BrokerError, Identity, front_end::Memory};

use crate::{
    table::{Api, Running},
    wire::{Answer, Closed, MAX_FIELDS, QUICK_FIELDS},
};

/// What a field takes while its request runs, in bytes: decoded, in the handler, and in the answer.
const FIELD_BYTES: usize = 256;
/// A request of this size takes some milliseconds at most, unless it has many fields.
const QUICK_BYTES: usize = 2 << 20;

/// The cost of a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Weight {
    /// The memory that counts against the budget until the answer is written.
    pub(super) bytes: usize,
    /// True if it must not run on an async thread.
    pub(super) is_heavy: bool,
}

/// Weighs a request. It keeps nothing of the decoded request, because that must wait for memory first.
pub(super) async fn weigh(
    api: &Api,
    body: &Bytes,
    version: i16,
    memory: &Memory,
    caller: &Identity,
) -> Result<Weight, Closed> {
    let count = api.count_fields;
    let size = body.len();
    let fields = match (size <= QUICK_BYTES).then(|| count(body.clone(), version, QUICK_FIELDS)) {
        // With so few bytes, only a malformed request fails.
        Some(counted) if counted.is_ok() || size < QUICK_FIELDS => counted?,
        _ => {
            let body = body.clone();
            Box::pin(memory.compute(caller, move || count(body, version, MAX_FIELDS)))
                .await
                .map_err(stopped)??
        }
    };
    // A usual produce must not wait for memory a second time: all of it may be held by others that do the same.
    let of_fields = (fields * FIELD_BYTES).saturating_sub(size / 8);
    // The caller has half of the budget, and needs some of that for its other requests.
    let most = usize::try_from(memory.bytes() / 8 * 3).unwrap_or(usize::MAX);
    Ok(Weight {
        bytes: (size + of_fields).min(most).max(size),
        is_heavy: fields >= QUICK_FIELDS || size > QUICK_BYTES,
    })
}

/// Begins a heavy request, and makes it run to its end off the async threads.
pub(super) async fn begin_apart(
    begin: BoxFuture<'static, Result<Running, Closed>>,
    memory: &Memory,
    caller: Identity,
) -> Result<Running, Closed> {
    let running = memory.compute_steps(&caller, begin).await.map_err(stopped)??;
    let memory = memory.clone();
    Ok(Box::pin(
        async move { memory.compute_steps(&caller, running).await.unwrap_or_else(|_| Answer::failed()) },
    ))
}

fn stopped(error: BrokerError) -> Closed {
    Closed::Because(error.to_string())
}
