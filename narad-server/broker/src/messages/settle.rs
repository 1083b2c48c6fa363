//! Ends and renews leases: checks the request, and traces and counts its outcomes.

use std::{
    pin::pin,
    sync::{Arc, atomic::Ordering},
};

use narad_queue::leases::{Amend, Amended, Receipt, Settle};
use tracing::Instrument;

use super::{LONGEST_LEASE, Messages, traced};
use crate::{
    BrokerError,
    routing::calls::settle,
    shard::{LeaseChange, LeaseOutcomes},
    topics::{TopicEntry, check_group_name},
};

/// The maximum length of the reason of a reject or a nack, in bytes.
const MAX_REASON: usize = 1024;

impl Messages {
    /// Makes each change, and returns the outcomes in their order. One is `LeaseGone` if its lease has expired, was
    /// settled, or belongs to another topic. That of a reject is `Waiting` if the message is moved later.
    ///
    /// # Errors
    /// `NoTopic`, `Invalid`; for a reject `NoDeadLetter` or `DeadLetterGone`. All leases stay then.
    pub(crate) async fn change_leases(
        &self,
        topic: &str,
        group: Option<&str>,
        changes: &[(Receipt, LeaseChange)],
    ) -> Result<LeaseOutcomes, BrokerError> {
        let entry = self.topics.get(topic).await?;
        let span = traced::settling(changes, &entry, group);
        let change = pin!(async {
            changes.iter().try_for_each(|change| check(&entry, change))?;
            if changes.iter().any(|(_, how)| how.is_reject()) {
                Box::pin(self.check_dead_letter(&entry)).await?;
            }
            Ok(settle::change_leases(&self.shards, &entry.hosted, group, changes).await)
        });
        let outcomes =
            change.instrument(span.clone()).await.inspect_err(|error| traced::failed(&span, error))?;
        let outcomes: LeaseOutcomes =
            outcomes.into_iter().map(|outcome| outcome.map_err(lease_error)).collect();
        traced::failed_if_any(&span, &outcomes);
        for ((_, how), outcome) in changes.iter().zip(&outcomes) {
            match (outcome, name_of(how)) {
                (Ok(Amended::Done), "extend") => _ = entry.life.extended.fetch_add(1, Ordering::Relaxed),
                (Ok(Amended::Done), "nack") => _ = entry.life.released.fetch_add(1, Ordering::Relaxed),
                _ => {}
            }
        }
        Ok(outcomes)
    }

    async fn check_dead_letter(&self, entry: &TopicEntry) -> Result<(), BrokerError> {
        let topic = Arc::clone(&entry.topic.name);
        let Some(dead_letter) = entry.topic.settings.dead_letter.clone() else {
            return Err(BrokerError::NoDeadLetter(topic));
        };
        match self.topics.get(&dead_letter).await {
            Err(BrokerError::NoTopic(_)) => Err(BrokerError::DeadLetterGone { topic, dead_letter }),
            _ => Ok(()),
        }
    }
}

fn check(entry: &TopicEntry, (receipt, how): &(Receipt, LeaseChange)) -> Result<(), BrokerError> {
    match how {
        LeaseChange::Reject(reason) | LeaseChange::Fail(_, reason) if reason.len() > MAX_REASON => {
            Err(BrokerError::invalid("reason", format!("{} bytes; at most {MAX_REASON}", reason.len())))
        }
        LeaseChange::Amend(Amend::Renew(length), _) if *length > LONGEST_LEASE => {
            Err(BrokerError::invalid("visibility", "a lease lasts at most 12 hours"))
        }
        LeaseChange::Amend(..) => entry.hosted.check_partition(receipt.partition).map(drop),
        LeaseChange::Settle(_) | LeaseChange::Reject(_) | LeaseChange::Fail(..) => Ok(()),
    }
}

/// Returns the name that a change has in traces.
pub(super) fn name_of(how: &LeaseChange) -> &'static str {
    match how {
        LeaseChange::Settle(Settle::Ack) | LeaseChange::Amend(Amend::Ack, _) => "ack",
        LeaseChange::Settle(Settle::Release { .. }) | LeaseChange::Fail(..) => "nack",
        LeaseChange::Amend(Amend::Renew(length), _) if length.is_zero() => "nack",
        LeaseChange::Settle(Settle::Extend) | LeaseChange::Amend(..) => "extend",
        LeaseChange::Settle(Settle::Undelivered) => "release",
        LeaseChange::Reject(_) => "reject",
    }
}

/// Turns the error of a call about a lease into the caller's: a group that does not exist holds no leases.
fn lease_error(error: BrokerError) -> BrokerError {
    match error {
        BrokerError::NoGroup { group, .. } => {
            check_group_name(&group).err().unwrap_or(BrokerError::LeaseGone)
        }
        other => other,
    }
}
