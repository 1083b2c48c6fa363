//! Renews the leases that a worker holds, and settles them in batches.
//!
//! A lease is renewed until the broker has answered its ack. No error here ends the worker: a message whose lease is
//! lost comes again, and the next consume reports a wrong login or a missing topic.

use std::{
    collections::{HashMap, hash_map::Entry},
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{StreamExt, future::join_all, stream};
use hyper::StatusCode;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, oneshot},
    task::JoinSet,
    time::{sleep, timeout},
};
use tracing::warn;

use crate::internal::{Client, ClientError, Group, Settle, Settled};

/// The most receipts in one request.
const MAX_RECEIPTS: usize = 100;
/// The most requests of a round in flight. Each reason of a failure needs a request of its own.
const MAX_REQUESTS: usize = 16;
/// How long to wait before a failed request is repeated.
const PAUSE: Duration = Duration::from_millis(500);
/// A busy broker can take this long for an answer. After that, the connection may be dead.
const SLOW_ANSWER: Duration = Duration::from_secs(2);

pub(super) type Receipt = Arc<str>;

pub(super) struct Leases {
    pub(super) api: Client,
    pub(super) topic: String,
    pub(super) group: Group,
    /// How long a lease lasts without a renewal.
    pub(super) length: Duration,
    /// When a rejected message comes again if there is no dead-letter topic.
    instead_of_reject: Duration,
    held: Mutex<HashMap<Receipt, Lease>>,
    /// Wakes the task that settles.
    decided: Notify,
    /// Wakes the worker when leases have ended.
    pub(super) ended: Notify,
}

struct Lease {
    renewed: Instant,
    /// True if the message was delivered before.
    is_repeat: bool,
    /// How to settle the lease, and the earliest time to send that.
    verdict: Option<(Settle, Instant)>,
}

impl Leases {
    pub(super) fn new(
        api: Client,
        topic: String,
        group: Group,
        length: Duration,
        instead_of_reject: Duration,
    ) -> Self {
        Self {
            api,
            topic,
            group,
            length,
            instead_of_reject,
            held: Mutex::default(),
            decided: Notify::new(),
            ended: Notify::new(),
        }
    }

    /// Begins to renew a lease that began at `since`.
    pub(super) fn hold(&self, receipt: Receipt, since: Instant, is_repeat: bool) {
        self.held.lock().insert(receipt, Lease { renewed: since, is_repeat, verdict: None });
    }

    /// Returns false if the lease is known to be lost.
    pub(super) fn is_held(&self, receipt: &str) -> bool {
        self.held.lock().contains_key(receipt)
    }

    pub(super) fn count(&self) -> usize {
        self.held.lock().len()
    }

    /// Returns how many leases are those of messages that were delivered before.
    pub(super) fn repeats(&self) -> usize {
        self.held.lock().values().filter(|lease| lease.is_repeat).count()
    }

    /// Settles a lease with the next batch.
    pub(super) fn settle(&self, receipt: &str, how: Settle) {
        if let Some(lease) = self.held.lock().get_mut(receipt) {
            lease.verdict = Some((how, Instant::now()));
            self.decided.notify_one();
        }
    }

    /// Renews each lease when a third of it has passed. Never returns.
    pub(super) async fn keep_renewing(self: Arc<Self>) {
        let third = self.length / 3;
        let mut rounds = JoinSet::new();
        loop {
            let pause = sleep(PAUSE.min(third / 2));
            // A request that hangs must leave time for another.
            run_round(&mut rounds, SLOW_ANSWER.min(third / 2), Arc::clone(&self).renew_older_than(third))
                .await;
            pause.await;
        }
    }

    async fn renew_older_than(self: Arc<Self>, age: Duration) {
        let mut api = self.api.clone();
        api.timeout = api.timeout.min(age.max(SLOW_ANSWER));
        let due: Vec<Receipt> = {
            let held = self.held.lock();
            let due = held.iter().filter(|(_, lease)| lease.renewed.elapsed() >= age);
            due.map(|(receipt, _)| Arc::clone(receipt)).collect()
        };
        join_all(due.chunks(MAX_RECEIPTS).map(|receipts| self.renew(&api, receipts))).await;
    }

    async fn renew(&self, api: &Client, receipts: &[Receipt]) {
        let asked = Instant::now();
        let results = match self.request(api, Settle::Extend, receipts).await {
            Ok(results) => results,
            Err(error) => {
                return warn!(topic = self.topic, "cannot renew leases: {}", error.without_advice());
            }
        };
        let mut held = self.held.lock();
        for (receipt, Settled { status, .. }) in receipts.iter().zip(results) {
            let Entry::Occupied(mut lease) = held.entry(Arc::clone(receipt)) else { continue };
            if status == StatusCode::NO_CONTENT {
                lease.get_mut().renewed = asked.max(lease.get().renewed);
            // With a verdict, its own request may have ended the lease.
            } else if status == StatusCode::GONE && lease.get().verdict.is_none() {
                lease.remove();
                warn!(topic = self.topic, "a lease is lost, so its message is delivered again");
                self.ended.notify_one();
            }
        }
    }

    /// Sends the verdicts. Those that come during a request share the next one. Never returns.
    pub(super) async fn keep_settling(self: Arc<Self>) {
        let mut rounds = JoinSet::new();
        loop {
            let now = Instant::now();
            let mut due: HashMap<Settle, Vec<Receipt>> = HashMap::new();
            for (receipt, lease) in self.held.lock().iter() {
                if let Some((how, _)) = lease.verdict.as_ref().filter(|(_, earliest)| *earliest <= now) {
                    due.entry(how.clone()).or_default().push(Arc::clone(receipt));
                }
            }
            if due.is_empty() {
                _ = timeout(PAUSE / 2, self.decided.notified()).await;
            } else {
                run_round(&mut rounds, SLOW_ANSWER, Arc::clone(&self).send_all(due)).await;
            }
        }
    }

    async fn send_all(self: Arc<Self>, due: HashMap<Settle, Vec<Receipt>>) {
        let mut requests = Vec::new();
        for (how, receipts) in &due {
            requests.extend(receipts.chunks(MAX_RECEIPTS).map(|receipts| self.send(how, receipts)));
        }
        stream::iter(requests).buffer_unordered(MAX_REQUESTS).collect::<()>().await;
    }

    async fn send(&self, how: &Settle, receipts: &[Receipt]) {
        let answer = self.request(&self.api, how.clone(), receipts).await;
        let topic = &self.topic;
        if let Err(error) = &answer {
            warn!(topic, "cannot settle {} leases: {}", receipts.len(), error.without_advice());
        }
        let again = |how: &Settle, pause: Duration| Some((how.clone(), Instant::now().checked_add(pause)?));
        let mut held = self.held.lock();
        for (index, receipt) in receipts.iter().enumerate() {
            // Another round may have settled it.
            let Some(lease) = held.get_mut(receipt) else { continue };
            let next = match answer.as_ref().map(|results| results.get(index)) {
                Err(error) if error.may_pass() => {
                    again(how, error.retry_after().unwrap_or_default().max(PAUSE))
                }
                Err(_) | Ok(None | Some(Settled { status: 204, .. })) => None,
                Ok(Some(Settled { status: 429 | 500.., .. })) => again(how, PAUSE),
                Ok(Some(Settled { status: 409, error })) if matches!(how, Settle::Reject(_)) => {
                    warn!(topic, error, "cannot reject a message, so it is delivered again");
                    again(&Settle::ReleaseAfter(self.instead_of_reject), Duration::ZERO)
                }
                Ok(Some(Settled { error, .. })) => {
                    warn!(topic, error, "cannot settle a lease, so its message may be delivered again");
                    None
                }
            };
            if next.is_some() {
                lease.verdict = next;
            } else {
                held.remove(receipt);
            }
        }
        self.ended.notify_one();
    }

    async fn request(
        &self,
        api: &Client,
        how: Settle,
        receipts: &[Receipt],
    ) -> Result<Vec<Settled>, ClientError> {
        let receipts: Vec<&str> = receipts.iter().map(|receipt| &**receipt).collect();
        api.settle(&self.topic, &self.group, how, &receipts).await
    }
}

/// Starts a round of requests, and waits for it up to `wait`. The caller's next round then repeats what is unanswered.
/// A late round is not cancelled, because a slow broker would never get to answer.
async fn run_round(
    rounds: &mut JoinSet<()>,
    wait: Duration,
    round: impl Future<Output = ()> + Send + 'static,
) {
    while rounds.try_join_next().is_some() {}
    let (end, ended) = oneshot::channel();
    rounds.spawn(async move {
        round.await;
        _ = end.send(());
    });
    _ = timeout(wait, ended).await;
}
