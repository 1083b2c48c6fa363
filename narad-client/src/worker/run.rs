//! The loop of a worker: takes messages, starts handlers, and stops in order.
//!
//! A repeat is a message that was delivered before. It may have crashed a worker, and each crash uses up a delivery of
//! all that the worker holds. So a repeat begins only while the worker holds no more repeats than it has handlers, and it
//! shares its call with no other message.

use std::{
    collections::{HashMap, VecDeque},
    iter::{from_fn, once},
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{
    FutureExt,
    future::{Fuse, FusedFuture},
};
use tokio::{
    sync::Notify,
    task::{Id, JoinError, JoinSet},
    time::{sleep, timeout},
};
use tracing::warn;

use super::{
    Failure, Worker,
    failure::{Cause, as_reason, with_causes},
    intake::{Intake, MAX_POLL},
    leases::{Leases, Receipt},
};
use crate::{
    Error, ErrorKind, Message,
    internal::{ClientError, Leased, Poll, Settle, retry::Retry},
    trace,
};

/// How long the broker may hold a consume. A stop waits for its answer, because messages in an answer that nobody reads
/// would stay leased. No proxy has a shorter timeout.
const POLL_WAIT: Duration = Duration::from_secs(1);
/// The pause after an empty answer that came early, for example while the broker shuts down.
const PAUSE: Duration = Duration::from_millis(100);
/// A message that has waited this long for a handler goes back, so that another worker can have it.
const LONGEST_WAIT: Duration = Duration::from_secs(1);
/// The worker takes nothing new while this many of its acks are not answered.
const MOST_UNSETTLED: usize = 1000;
/// How long a stop waits for an answer of the broker, or for a cancelled handler.
const LAST_ANSWER: Duration = Duration::from_secs(5);
/// The lengths of a lease that a consume can ask for.
const SHORTEST_LEASE: Duration = Duration::from_secs(1);
const LONGEST_LEASE: Duration = Duration::from_secs(12 * 3600);

/// The messages that a worker has taken and not finished.
struct Jobs<'a> {
    worker: &'a Worker,
    leases: &'a Leases,
    waiting: VecDeque<Waiting>,
    tasks: JoinSet<Result<(), Failure>>,
    running: HashMap<Id, Running>,
    intake: Intake,
    /// True if the last answer suggests that the next messages are repeats.
    expects_repeats: bool,
}

struct Waiting {
    receipt: Receipt,
    message: Message,
    since: Instant,
}

impl Waiting {
    fn is_repeat(&self) -> bool {
        self.message.deliveries > 1
    }
}

/// A call of the handler. The other fields describe its first message.
struct Running {
    receipts: Vec<Receipt>,
    partition: u32,
    offset: u64,
    deliveries: u32,
}

/// Runs `worker` until `stop` resolves or the broker refuses a consume. `hurry` is polled only then, and ends the grace.
pub(super) async fn until(
    worker: Worker,
    stop: impl Future<Output = ()>,
    hurry: impl Future<Output = ()>,
) -> Result<(), Error> {
    if worker.concurrency == 0 {
        return Err(Error::new(ErrorKind::Invalid, "concurrency: at least 1"));
    }
    if !(1..=MAX_POLL).contains(&worker.size) {
        return Err(Error::new(ErrorKind::Invalid, format!("size: from 1 to {MAX_POLL}")));
    }
    if worker.lease.is_some_and(|lease| !(SHORTEST_LEASE..=LONGEST_LEASE).contains(&lease)) {
        return Err(Error::new(ErrorKind::Invalid, "lease: from 1 second to 12 hours"));
    }
    let mut stop = pin!(stop);
    let api = &worker.client.api;
    let topic = tokio::select! {
        biased;
        () = &mut stop => return Ok(()),
        (topic, _) = Retry::of_service(Duration::MAX).run(|| api.topic(&worker.topic, Some(0))) => topic.map_err(Error::of_read)?,
    };
    let of_topic = Duration::from_millis(topic.visibility_timeout_ms);
    let length = worker.lease.unwrap_or(of_topic).clamp(SHORTEST_LEASE, LONGEST_LEASE);
    let leases = Arc::new(Leases::new(
        api.clone(),
        worker.topic.clone(),
        worker.group.clone(),
        length,
        worker.backoff.longest,
    ));
    // These tasks end when the set is dropped.
    let mut keepers = JoinSet::new();
    keepers.spawn(Arc::clone(&leases).keep_renewing());
    keepers.spawn(Arc::clone(&leases).keep_settling());

    let mut jobs = Jobs::new(&worker, &leases);
    jobs.intake.takes_none_ahead = topic.rest.get("max_deliveries").is_some_and(|most| most == 1);
    let stopping = Notify::new();
    let mut taking = pin!(Fuse::terminated());
    let result = loop {
        jobs.start_handlers();
        if taking.is_terminated()
            && let Some(max) = jobs.wanted()
        {
            taking.set(take(&leases, max, &stopping).fuse());
        }
        tokio::select! {
            biased;
            () = &mut stop => break Ok(()),
            taken = &mut taking => match taken {
                Ok(leased) => jobs.take_in(leased),
                Err(error) => break Err(Error::of_read(error)),
            },
            Some(ended) = jobs.tasks.join_next_with_id() => jobs.finish(ended),
            () = leases.ended.notified() => {}
            () = sleep(LONGEST_WAIT / 4), if !jobs.waiting.is_empty() => {}
        }
        jobs.give_back_older_than(LONGEST_WAIT);
    };

    stopping.notify_one();
    jobs.give_back_older_than(Duration::ZERO);
    let last_answer = async {
        if !taking.is_terminated()
            && let Ok(Ok(leased)) = timeout(LAST_ANSWER, taking).await
        {
            hold(&leases, leased).for_each(|late| leases.settle(&late.receipt, Settle::Untouched));
        }
    };
    tokio::join!(last_answer, jobs.finish_running(hurry));
    let all_settled = async {
        while leases.count() > 0 {
            leases.ended.notified().await;
        }
    };
    if timeout(LAST_ANSWER, all_settled).await.is_err() {
        warn!(
            topic = worker.topic,
            "{} leases are not settled, so their messages come again",
            leases.count()
        );
    }
    result
}

/// Leases up to `max` messages. Repeats a failed request until the worker is `stopping`.
async fn take(leases: &Leases, max: usize, stopping: &Notify) -> Result<Leased, ClientError> {
    let Leases { api, topic, group, length, .. } = leases;
    // The request names the length, because the worker's can differ from the topic's.
    let poll = Poll { wait: POLL_WAIT, partition: None, max, lease: Some(*length) };
    let asked = Instant::now();
    let attempt = || api.consume(topic, group, poll);
    let leased = Retry::of_service(Duration::MAX).run_until(stopping.notified(), attempt).await.0?;
    if leased.batch.is_empty() {
        sleep(PAUSE.saturating_sub(asked.elapsed())).await;
    }
    Ok(leased)
}

/// Begins to renew the leases of an answer.
fn hold(leases: &Leases, Leased { batch, since }: Leased) -> impl Iterator<Item = Waiting> {
    let arrived = Instant::now();
    batch.into_iter().map(move |mut message| {
        let receipt = Receipt::from(message.receipt.take().unwrap_or_default());
        let waiting = Waiting { receipt, message: Message::of(message), since: arrived };
        leases.hold(Arc::clone(&waiting.receipt), since, waiting.is_repeat());
        waiting
    })
}

impl<'a> Jobs<'a> {
    fn new(worker: &'a Worker, leases: &'a Leases) -> Self {
        Self {
            worker,
            leases,
            waiting: VecDeque::new(),
            tasks: JoinSet::new(),
            running: HashMap::new(),
            intake: Intake::default(),
            expects_repeats: false,
        }
    }

    fn free(&self) -> usize {
        self.worker.concurrency.saturating_sub(self.running.len())
    }

    /// Returns how many messages to ask for, if any.
    fn wanted(&mut self) -> Option<usize> {
        let size = self.worker.size;
        let unsettled = self.leases.count().saturating_sub(self.running.len() * size + self.waiting.len());
        let wanted =
            self.intake.wanted(Instant::now(), self.free().saturating_mul(size), self.waiting.len())?;
        let wanted = if self.expects_repeats { wanted.min(self.room_for_repeats()) } else { wanted };
        (wanted > 0 && unsettled < MOST_UNSETTLED).then_some(wanted)
    }

    fn room_for_repeats(&self) -> usize {
        self.worker.concurrency.saturating_sub(self.leases.repeats())
    }

    /// Lets the messages of an answer wait for a handler. Gives back the repeats for which there is no room.
    fn take_in(&mut self, leased: Leased) {
        let room = self.room_for_repeats();
        let count = leased.batch.len();
        let mut repeats = 0;
        for waiting in hold(self.leases, leased) {
            repeats += usize::from(waiting.is_repeat());
            if waiting.is_repeat() && repeats > room {
                self.leases.settle(&waiting.receipt, Settle::Untouched);
            } else {
                self.waiting.push_back(waiting);
            }
        }
        self.expects_repeats = repeats > room || repeats == count.max(1);
    }

    fn start_handlers(&mut self) {
        let leases = self.leases;
        let concurrency = self.worker.concurrency;
        let may_begin = |next: &mut Waiting| !next.is_repeat() || leases.repeats() <= concurrency;
        while self.free() > 0
            && let Some(first) = self.waiting.pop_front_if(may_begin)
        {
            let more = if first.is_repeat() { 0 } else { self.worker.size - 1 };
            let others = from_fn(|| self.waiting.pop_front_if(|next| !next.is_repeat())).take(more);
            let held = once(first).chain(others).filter(|waiting| leases.is_held(&waiting.receipt));
            let (receipts, messages) = held.map(|waiting| (waiting.receipt, waiting.message)).unzip();
            self.start_handler(receipts, messages);
        }
    }

    fn start_handler(&mut self, receipts: Vec<Receipt>, messages: Vec<Message>) {
        let Some(&Message { partition, offset, deliveries, .. }) = messages.first() else { return };
        let handler = Arc::clone(&self.worker.handler);
        let context = trace::of_messages(&messages);
        // The handler is called in the task, which also catches a panic before its first await.
        let task = self.tasks.spawn(trace::within(context, async move { handler(messages).await }));
        self.running.insert(task.id(), Running { receipts, partition, offset, deliveries });
    }

    fn give_back_older_than(&mut self, age: Duration) {
        while let Some(stale) = self.waiting.pop_front_if(|waiting| waiting.since.elapsed() >= age) {
            self.leases.settle(&stale.receipt, Settle::Untouched);
        }
    }

    /// Settles the messages of a handler that has ended.
    fn finish(&mut self, ended: Result<(Id, Result<(), Failure>), JoinError>) {
        let (id, result) = ended.unwrap_or_else(|panic| (panic.id(), Err(panic.to_string().into())));
        let Some(Running { receipts, partition, offset, deliveries }) = self.running.remove(&id) else {
            return;
        };
        let how = match result {
            Ok(()) => Settle::Ack,
            Err(Failure(Cause::RetryAfter(delay))) => Settle::ReleaseAfter(delay),
            // Each message comes again alone, so that only the hopeless one is rejected.
            Err(Failure(Cause::Reject(reason))) if receipts.len() > 1 => Settle::Fail(Duration::ZERO, reason),
            Err(Failure(Cause::Reject(reason))) => Settle::Reject(reason),
            Err(Failure(Cause::Error(error))) => {
                let reason = with_causes(&*error);
                warn!(
                    topic = self.worker.topic,
                    partition, offset, deliveries, "the handler failed: {reason}"
                );
                Settle::Fail(self.worker.backoff.after(deliveries), as_reason(reason))
            }
        };
        let now = Instant::now();
        for receipt in receipts {
            self.intake.note_finished(now);
            self.leases.settle(&receipt, how.clone());
        }
    }

    /// Waits for the running handlers. Cancels those that outlast the grace or `hurry`, and gives their messages back.
    async fn finish_running(&mut self, hurry: impl Future<Output = ()>) {
        let grace = self.worker.grace;
        let all_ended = async {
            while let Some(ended) = self.tasks.join_next_with_id().await {
                self.finish(ended);
            }
        };
        tokio::select! {
            biased;
            _ = timeout(grace, all_ended) => {}
            () = hurry => {}
        }
        // A handler cleans up when it is dropped. Another worker must not begin its messages before that.
        _ = timeout(LAST_ANSWER, self.tasks.shutdown()).await;
        for (_, Running { receipts, partition, offset, .. }) in self.running.drain() {
            warn!(topic = self.worker.topic, partition, offset, "the handler is cancelled by the stop");
            receipts.iter().for_each(|receipt| self.leases.settle(receipt, Settle::Release));
        }
    }
}
