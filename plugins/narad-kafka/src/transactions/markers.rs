//! Sends the markers of decided transactions, all at once, until each is durable (TX-20).
//!
//! Any node may do that, any number of times: an outcome never changes, and participants ignore a repeat. This node
//! remembers for a while which are done, so that the producer's next step need not wait for a write that says so.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, join_all};
use narad_broker::{BrokerError, Outcome, TableRefusal, Transaction, security::Caller};
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::{participants::Participants, state::State};
use crate::{context::Shared, groups};

/// The first and the longest pause before a marker is sent again.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// How long markers are remembered after they are durable. The upkeep has noted that in the table by then.
const REMEMBERED: Duration = Duration::from_secs(5);

/// When the markers of a transaction were durable.
type Done = watch::Receiver<Option<Instant>>;

/// The transactions whose markers this node sends or has just sent, by producer id and number.
#[derive(Default)]
pub(crate) struct Markers(Mutex<HashMap<(u64, u64), Done>>);

impl Markers {
    /// Returns true if the id `name` is known to owe no markers.
    pub(super) fn are_durable(&self, name: &str, state: &State) -> bool {
        state.owed(name).is_none_or(|(transaction, _)| {
            let all = self.0.lock();
            all.get(&(transaction.producer, transaction.number)).is_some_and(|done| done.borrow().is_some())
        })
    }

    pub(super) fn forget_old(&self) {
        self.0.lock().retain(|_, done| done.borrow().is_none_or(|at| at.elapsed() < REMEMBERED));
    }
}

/// Sends the markers that the id `name` owes. Returns true if they are durable within `patience`; else they go on.
pub(super) async fn settle(shared: &Arc<Shared>, name: &str, state: &State, patience: Duration) -> bool {
    let Some((transaction, outcome)) = state.owed(name) else { return true };
    let key = (transaction.producer, transaction.number);
    let begin = || {
        let (done, watched) = watch::channel(None);
        let to = state.last().participants();
        let is_from_file = state.last().began_ms().is_some_and(|began_ms| began_ms < shared.started_ms);
        let sender = Arc::clone(shared);
        let state = state.clone();
        shared.spawn(async move {
            let is_wrong =
                is_from_file && outcome == Outcome::Abort && is_committed(&sender, &transaction, &to).await;
            if is_wrong {
                store_commit(&sender, &transaction.coordinator, &state).await;
            }
            send_all(sender, transaction, if is_wrong { Outcome::Commit } else { outcome }, to).await;
            done.send_replace(Some(Instant::now()));
        });
        watched
    };
    let mut done = shared.markers.0.lock().entry(key).or_insert_with(begin).clone();
    if patience.is_zero() {
        return done.borrow().is_some();
    }
    matches!(timeout(patience, done.wait_for(Option::is_some)).await, Ok(Ok(_)))
}

/// Returns true if a partition has committed the transaction. The table is then from a file that has lost the decision.
async fn is_committed(shared: &Shared, transaction: &Transaction, to: &Participants) -> bool {
    let session = shared.broker.session(Caller::anybody());
    for (topic, _) in to.topics.values() {
        if matches!(session.stored_outcome(topic, transaction).await, Ok(Some(Outcome::Commit))) {
            tracing::error!(
                topic,
                "the coordinator has lost the commit of a transaction, so its marker counts"
            );
            return true;
        }
    }
    false
}

/// Corrects the table of the id `name`, because repairs and restores take the outcome from there.
async fn store_commit(shared: &Shared, name: &str, state: &State) {
    let session = &shared.broker.session(Caller::anybody());
    until_durable(name, move || {
        Box::pin(async move {
            match session.update_own_table(name, state.commit_last()).await {
                // An earlier try or another node has changed the head.
                Ok(_) | Err(BrokerError::Table(TableRefusal::Changed(_))) => Ok(()),
                Err(error) => Err(error),
            }
        })
    })
    .await;
}

async fn send_all(shared: Arc<Shared>, transaction: Transaction, outcome: Outcome, to: Participants) {
    let session = &shared.broker.session(Caller::anybody());
    let transaction = &transaction;
    let names = Vec::from_iter(to.groups.iter().map(|id| format!("{}{id}", groups::PREFIX)));
    let mut all = Vec::new();
    for name in &names {
        all.push(until_durable(name, move || session.end_pending(name, transaction, outcome)));
    }
    for (&id, (topic, partitions)) in &to.topics {
        for &partition in partitions {
            all.push(until_durable(topic, move || {
                session.end_transaction(topic, id, partition, transaction, outcome)
            }));
        }
    }
    join_all(all).await;
}

fn until_durable<'a>(
    participant: &'a str,
    send: impl Fn() -> BoxFuture<'a, Result<(), BrokerError>> + Send + 'a,
) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let mut pause = FIRST_PAUSE;
        while let Err(error) = send().await {
            if pause < LONGEST_PAUSE && pause * 2 >= LONGEST_PAUSE {
                tracing::warn!(participant, %error, "the end of a transaction cannot be stored yet, so readers wait");
            }
            sleep(pause).await;
            pause = LONGEST_PAUSE.min(pause * 2);
        }
    })
}
