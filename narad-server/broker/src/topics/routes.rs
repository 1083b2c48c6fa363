//! Checks the routes that messages take between topics, as copies for children and as dead letters.

use std::{collections::BTreeSet, pin::pin, sync::Arc, time::Duration};

use narad_meta::{Action, GivenSettings, TopicSettings, keeps_latest};
use narad_security::Caller;
use tokio::{sync::OwnedMutexGuard, time::timeout};

use super::{Planned, Topics};
use crate::BrokerError;

/// How often a change that waits for a lock checks whether the bucket is away.
const LOOK: Duration = Duration::from_secs(5);

/// The lock for routes. A creation moves it into its change, which can outlast the request.
pub(super) type RoutesLock = OwnedMutexGuard<()>;

impl Topics {
    /// Takes the lock for new topics and for changes of the routes between them.
    ///
    /// # Errors
    /// `ReplicaAway`.
    pub(super) async fn lock_routes(&self) -> Result<RoutesLock, BrokerError> {
        self.in_line(Arc::clone(&self.routes).lock_owned()).await
    }

    /// Waits for a lock that other changes hold, unless the bucket has long been silent.
    pub(super) async fn in_line<F: Future>(&self, lock: F) -> Result<F::Output, BrokerError> {
        let mut lock = pin!(lock);
        loop {
            self.meta.check_worth_waiting()?;
            if let Ok(guard) = timeout(LOOK, &mut lock).await {
                return self.meta.check_worth_waiting().map(|()| guard);
            }
        }
    }

    /// Checks the dead-letter settings of a request. `parent` is the parent of a topic that is being created.
    ///
    /// # Errors
    /// `Forbidden`, `NoTopic`, `Invalid`.
    pub(super) async fn check_dead_letter(
        &self,
        caller: &Caller,
        topic: &str,
        given: &GivenSettings,
        current: &TopicSettings,
        parent: Option<&str>,
        planned: &Planned,
    ) -> Result<(), BrokerError> {
        let mut after = current.clone();
        after.set(GivenSettings { max_deliveries: None, ..given.clone() });
        if after.dead_letter.is_none() && given.max_deliveries.is_some_and(|most| u64::from(most) > 0) {
            return Err(BrokerError::invalid("max_deliveries", "there is no dead_letter to go with it"));
        }
        let Some(name) = given.dead_letter.as_deref().filter(|name| !name.is_empty()) else { return Ok(()) };
        if !caller.may(Action::Produce, name) {
            return Err(BrokerError::forbidden(caller.lacks(Action::Produce, name)));
        }
        let invalid = |reason: String| Err(BrokerError::invalid("dead_letter", reason));
        if name == topic {
            return invalid(format!("topic {topic} cannot be its own dead-letter topic"));
        }
        let dead = self.after(planned, name).await?;
        if self.has_message_check.load(std::sync::atomic::Ordering::Relaxed) && !caller.owns(&dead) {
            let reason = format!(
                "dead letters are not checked, so only the owner of topic {name} or an admin may send them there"
            );
            return Err(BrokerError::forbidden(reason));
        }
        if dead.parent.as_ref().is_some_and(|link| link.delay_ms > 0) {
            return invalid(format!("topic {name} gets its messages with a delay, and takes no others"));
        }
        if keeps_latest(&dead.table) {
            return invalid(format!(
                "topic {name} has the policy latest, so dead letters would replace each other"
            ));
        }
        if self.leads_to(name, &[Some(topic), parent], planned).await {
            return invalid(format!(
                "messages of topic {name} come to {topic}, so they would go in a circle"
            ));
        }
        Ok(())
    }

    /// Fails if a new child would delay dead letters or route them in a cycle.
    ///
    /// # Errors
    /// `DeadLetterRoute`.
    pub(super) async fn check_child_of_dead_letters(
        &self,
        caller: &Caller,
        parent: &str,
        child: &str,
        delay_ms: u64,
        planned: &Planned,
    ) -> Result<(), BrokerError> {
        if child != parent && self.leads_to(child, &[Some(parent)], planned).await {
            let reason =
                format!("dead letters of topic {child} come to {parent}, so messages would go in a circle");
            return Err(BrokerError::DeadLetterRoute(reason));
        }
        if delay_ms == 0 {
            return Ok(());
        }
        match self.a_sender_after(caller, planned, child).await? {
            Some(sender) => Err(BrokerError::DeadLetterRoute(format!(
                "topic {child} gets the dead letters of {sender}, so it cannot have a delay"
            ))),
            None => Ok(()),
        }
    }

    /// Returns true if messages of the topic `from` can reach one of `goals`, as dead letters or as copies for
    /// children.
    async fn leads_to(&self, from: &str, goals: &[Option<&str>], planned: &Planned) -> bool {
        let (mut seen, mut next) = (BTreeSet::new(), vec![Arc::<str>::from(from)]);
        while let Some(name) = next.pop() {
            if goals.contains(&Some(&*name)) {
                return true;
            }
            if seen.insert(Arc::clone(&name))
                && let Ok(topic) = self.after(planned, &name).await
            {
                next.extend(topic.settings.dead_letter.clone());
                next.extend(topic.children.iter().map(|link| Arc::clone(&link.name)));
            }
        }
        false
    }
}
