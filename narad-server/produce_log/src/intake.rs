//! The task that commits requests to the produce log. All that wait form one batch, so a commit costs the same few
//! changes of threads, however many producers share it.
//!
//! The task puts the messages into their lanes before it answers. So they enter in the order of their offsets, even if
//! their producer has gone.

use std::{
    pin::pin,
    sync::{Arc, Weak},
    thread,
    time::Duration,
};

use futures_util::future::select;
use narad_core::{
    Error,
    format::{Batch, MAX_FRAME_BYTES, Offset},
    log::CommitObserver,
    plugin::{CommitWait, NextCommit},
};
use opentelemetry::trace::SpanContext;
use tokio::{
    sync::{OwnedSemaphorePermit, mpsc, oneshot},
    task::{spawn_blocking, yield_now},
    time::{Instant, timeout},
};
use tracing::Span;

use crate::{
    lanes::{Lanes, calmly},
    log::{commit_notes::NotedCommit, destination::Records, heal::Health},
    spans,
};

/// The producers of a commit count as a crowd for so long after it.
const JUST_NOW: Duration = Duration::from_millis(1);
/// A wait of up to this time for enough requests is spent by yielding, because a timer would take longer.
const SHORT: Duration = Duration::from_micros(500);
/// Most yields in one wait.
const YIELDS: usize = 8;
/// tokio's timers can be late by this much, so a thread times shorter waits.
const COARSE: Duration = Duration::from_millis(2);
/// A larger request is committed alone, because the log may refuse it for its size.
const HUGE: usize = MAX_FRAME_BYTES as usize / 2;

/// Takes requests to the task. The task ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Intake(mpsc::UnboundedSender<Request>);

struct Request {
    records: Records,
    /// Makes the request count as in flight, even if its producer has gone.
    room: Option<OwnedSemaphorePermit>,
    /// The note of a slow direct commit of the same message.
    noted: Option<Arc<NotedCommit>>,
    span: Span,
    trace: Option<Box<SpanContext>>,
    answer: oneshot::Sender<Result<Offset, Error>>,
}

impl Intake {
    pub(crate) fn start(lanes: &Arc<Lanes>, health: Arc<Health>) -> Self {
        let (sender, queue) = mpsc::unbounded_channel();
        tokio::spawn(run(queue, Arc::downgrade(lanes), health));
        Self(sender)
    }

    /// Commits records, and returns the offset of the first. If the future is dropped before their batch is formed, they
    /// are left out.
    pub(crate) fn commit(
        &self,
        records: Records,
        room: Option<OwnedSemaphorePermit>,
        noted: Option<Arc<NotedCommit>>,
    ) -> impl Future<Output = Result<Offset, Error>> + use<> {
        let (answer, answered) = oneshot::channel();
        let (span, trace) = (Span::current(), spans::current().map(Box::new));
        // If the task has ended, this drops `answer`.
        _ = self.0.send(Request { records, room, noted, span, trace, answer });
        async { answered.await.unwrap_or(Err(Error::Closed)) }
    }
}

async fn run(mut queue: mpsc::UnboundedReceiver<Request>, lanes: Weak<Lanes>, health: Arc<Health>) {
    let (mut requests, mut outcomes) = (Vec::new(), Vec::new());
    let (mut answered, mut answered_at) = (0, Instant::now());
    while queue.recv_many(&mut requests, usize::MAX).await > 0
        && let Some(lanes) = lanes.upgrade()
    {
        let crowd = if answered_at.elapsed() <= JUST_NOW { answered } else { 0 };
        gather(&mut queue, &mut requests, ask_policy(&lanes, crowd)).await;
        requests.retain(|request| !request.answer.is_closed());
        for together in requests.chunk_by(|one, next| one.records.size().max(next.records.size()) <= HUGE) {
            let outcome = calmly(commit(&lanes, together)).await.flatten();
            match &outcome {
                Ok(_) => health.worked(),
                Err(Error::RecordTooLarge { .. } | Error::InvalidArgument { .. } | Error::Closed) => {}
                Err(error) => health.failed(error, &lanes.produce_log, &lanes.runtime, &lanes.options),
            }
            let first_of = |(at, _)| outcome.clone().map(|first| first.saturating_add(at));
            outcomes.extend(positions(together).map(first_of));
        }
        // A producer that has its answer may close the log, and expect its files to be free.
        drop(lanes);
        answered = requests.len();
        for (Request { records, room, answer, .. }, outcome) in requests.drain(..).zip(outcomes.drain(..)) {
            // The producer's next request can then reuse its buffer, and may find the broker idle.
            drop((records, room));
            _ = answer.send(outcome);
        }
        answered_at = Instant::now();
    }
}

fn ask_policy(Lanes { runtime, options, .. }: &Lanes, crowd: usize) -> CommitWait {
    let commit = NextCommit::new(runtime.clock().monotonic(), crowd).after_fsyncs(runtime.fsyncs());
    match &options.sync {
        Some(policy) => CommitWait::ask(&**policy, &commit),
        None => CommitWait::usual(&commit),
    }
}

/// Adds the requests that arrive during `wait`.
async fn gather(queue: &mut mpsc::UnboundedReceiver<Request>, requests: &mut Vec<Request>, wait: CommitWait) {
    match (wait.time, wait.enough) {
        (Duration::ZERO, _) => {}
        (time, Some(enough)) if time <= SHORT => {
            let until = Instant::now() + time;
            for _ in 0..YIELDS {
                // Lets each connection that is ready add its request.
                yield_now().await;
                requests.extend(std::iter::from_fn(|| queue.try_recv().ok()));
                if requests.len() >= enough || Instant::now() >= until {
                    break;
                }
            }
        }
        (time, enough) => {
            let enough = enough.unwrap_or(usize::MAX);
            let more =
                async { while requests.len() < enough && queue.recv_many(requests, usize::MAX).await > 0 {} };
            if time < COARSE {
                select(pin!(more), spawn_blocking(move || thread::sleep(time))).await;
            } else {
                _ = timeout(time, more).await;
            }
        }
    }
}

/// Commits requests as one batch, and puts their messages into the lanes. Returns the offset of the first message.
async fn commit(lanes: &Arc<Lanes>, requests: &[Request]) -> Result<Offset, Error> {
    let all = || requests.iter().map(|request| &request.records);
    let count = all().map(|records| records.messages().len()).sum();
    let (mut batch, mut field) = (Batch::with_room(count, all().map(Records::size).sum()), Vec::new());
    all().for_each(|records| records.write(&mut batch, &mut field));
    let members = Members {
        notes: positions(requests).filter_map(|(at, request)| Some((at, request.noted.clone()?))).collect(),
        spans: requests.iter().map(|request| request.span.clone()).collect(),
    };
    let offsets = lanes.produce_log.commit_observed_async(batch, Some(Arc::new(members))).await?;
    let first = offsets.start;
    lanes.enter_committed(offsets, requests.iter().map(|one| (one.records.messages(), one.trace.as_deref())));
    Ok(first)
}

/// Returns each request with the position of its first message in their batch.
fn positions(requests: &[Request]) -> impl Iterator<Item = (u64, &Request)> {
    requests.iter().scan(0, |next, request| {
        Some((std::mem::replace(next, *next + request.records.messages().len() as u64), request))
    })
}

/// What a running commit has to know of the requests in its batch.
#[derive(Debug)]
struct Members {
    /// Each with the position of its message.
    notes: Vec<(u64, Arc<NotedCommit>)>,
    spans: Vec<Span>,
}

impl CommitObserver for Members {
    fn begins(&self, start: Offset) {
        self.notes.iter().for_each(|(at, noted)| noted.set_origin(Some(start.saturating_add(*at))));
    }

    fn failed(&self) {
        self.notes.iter().for_each(|(_, noted)| noted.set_origin(None));
    }

    fn callers(&self) -> Option<&[Span]> {
        Some(&self.spans)
    }
}
