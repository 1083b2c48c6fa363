//! Produces messages at a fixed rate or as fast as possible.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::{
    BenchArgs,
    body::{self, Batch},
    figures::Figures,
};
use crate::client::{Client, ClientError, Prepared, Repeater, Target};

/// The pause after a failure, so that a broker in trouble is not overloaded.
const PAUSE: Duration = Duration::from_millis(100);

/// The state that all connections share.
pub(super) struct Load<'a> {
    pub(super) client: &'a Client,
    /// The batch to send in each request; `None` to send single messages.
    pub(super) batch: Option<Batch>,
    pub(super) figures: &'a Mutex<Figures>,
    /// True when no new request may start.
    pub(super) stop: &'a AtomicBool,
    /// The number of messages still to send.
    pub(super) left: AtomicU64,
    pub(super) end: Instant,
}

/// Returns the request of each connection. They share a batch, because it may be large.
pub(super) fn requests(
    client: &Client,
    args: &BenchArgs,
    batch: Option<&Batch>,
) -> Result<Vec<Prepared>, ClientError> {
    if let Some(batch) = batch {
        let request = client.prepare_batch(&args.topic, batch.messages, batch.of(batch.messages))?;
        return Ok(vec![request; args.connections.into()]);
    }
    let target = Target { topic: args.topic.clone(), key: args.key.clone(), ..Target::default() };
    (0..args.connections).map(|_| client.prepare_produce(&target, body::message(args.size))).collect()
}

/// Runs the connection number `index`. With a fixed rate, the latency of a delayed request counts from the time when it
/// was due. Otherwise, a slow broker would get fewer requests and look better than it is.
pub(super) async fn connection(
    load: &Load<'_>,
    args: &BenchArgs,
    index: u16,
    request: Prepared,
    repeater: &mut Repeater<'_>,
) {
    let connections = f64::from(args.connections);
    let at_once = connections * f64::from(args.batch);
    let period = args.rate.map(|rate| Duration::from_secs_f64(at_once / rate.get() as f64));
    let mut due = Instant::now() + period.unwrap_or_default().mul_f64(f64::from(index) / connections);
    while (period.is_none() || due < load.end)
        && let Some(messages) = load.begin()
    {
        let mut began = Instant::now();
        if let Some(period) = period {
            if due > began {
                load.wait_until(due).await;
                began = Instant::now();
            } else {
                began = due;
            }
            if load.stop.load(Ordering::Relaxed) {
                break;
            }
            due += period;
        }
        let result = match &load.batch {
            Some(batch) if messages < batch.messages => {
                let last = load.client.prepare_batch(&args.topic, messages, batch.of(messages));
                async { repeater.send(&last?).await }.await
            }
            _ => repeater.send(&request).await,
        };
        match result {
            Ok(()) => {
                let mut figures = load.figures.lock();
                figures.took(began.elapsed());
                figures.messages += messages;
                figures.bytes += messages * args.size;
            }
            Err(error) => {
                load.figures.lock().failed(&error);
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

impl Load<'_> {
    /// Waits for the pause after the last request of a run at a fixed rate. Without it, the rate would seem higher.
    pub(super) async fn finish(&self, args: &BenchArgs, started: Instant) {
        let Some(rate) = args.rate else { return };
        let planned = Duration::from_secs_f64(self.figures.lock().messages as f64 / rate.get() as f64);
        self.wait_until(self.end.min(started + planned)).await;
    }

    /// Waits in short steps, so that an interrupt does not have to wait for a slow rate.
    async fn wait_until(&self, due: Instant) {
        while let Some(left) = due.checked_duration_since(Instant::now()).filter(|left| !left.is_zero()) {
            if self.stop.load(Ordering::Relaxed) {
                return;
            }
            tokio::time::sleep(left.min(PAUSE)).await;
        }
    }

    /// Returns how many messages the next request has; `None` to stop.
    fn begin(&self) -> Option<u64> {
        if self.stop.load(Ordering::Relaxed) || Instant::now() >= self.end {
            return None;
        }
        let most = self.batch.as_ref().map_or(1, |batch| batch.messages);
        let take = |left: u64| (left > 0).then(|| left.saturating_sub(most));
        let left = self.left.try_update(Ordering::Relaxed, Ordering::Relaxed, take).ok()?;
        Some(left.min(most))
    }
}
