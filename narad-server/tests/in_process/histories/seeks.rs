//! The steps that skip, repeat or delete messages on request: a seek and a purge. No crash undoes either.

use narad_broker::{BrokerError, Seek, SeekTo};

use crate::histories::{
    history::{History, until_answered},
    model::{AUDIT, Claim, DEAD, DEFAULT, Name, ORDERS, Place},
};

impl History {
    /// Moves a group to the start or the end.
    pub(crate) async fn seek(&mut self) {
        let mut consumers = self.consumers();
        consumers.retain(|(topic, _)| *topic != DEAD);
        if consumers.is_empty() || self.model.broken.is_some() {
            return;
        }
        let (name, group) = self.pick(consumers);
        let to = self.pick([SeekTo::Earliest, SeekTo::Latest]);
        self.before_leases_end(name).await;
        let session = self.machine.session();
        let named = (group != DEFAULT).then(|| group.to_owned());
        let request = Seek { group: named, partition: None, to, is_dry_run: false };
        let sought = match until_answered(async || session.seek(name, request.clone()).await).await {
            // Retention would wait for a default group that was never used.
            Err(BrokerError::Invalid { name: key, .. }) if key == "group" && group == DEFAULT => return,
            sought => sought.unwrap(),
        };
        self.note(format!("seek {group:?} of {name} to {to:?}: {sought:?}"));
        let topic = self.model.topic(name);
        topic.was_asked |= group == DEFAULT;
        let moved = topic.groups.get_mut(group).unwrap();
        moved.starts = sought.iter().map(|one| one.to.get()).collect();
        for (place, claim) in &mut moved.claims {
            let stored = &topic.records[place];
            if place.offset >= moved.starts[place.partition as usize] {
                *claim = Claim::default();
            } else {
                claim.give_up(stored.may_go);
            }
        }
        topic.give_claims();
    }

    pub(crate) async fn purge(&mut self) {
        if self.model.broken.is_some() {
            return;
        }
        let name = self.pick([ORDERS, AUDIT]);
        self.before_leases_end(name).await;
        // The model must see each message before it is deleted. A copy that the child need not get can arrive at any time.
        if name == AUDIT && !self.model.topics[AUDIT].may_come.is_empty() {
            return;
        }
        let session = self.machine.session();
        let deleted = session.purge_topic(&session.topic(name).await.unwrap(), false).await.unwrap().messages;
        self.note(format!("purge {name}: {deleted}"));
        let topic = self.model.topic(name);
        for (group, state) in &mut topic.groups {
            // A purge does not begin the use of the default group.
            let may_be_unused = *group == DEFAULT && !topic.was_asked;
            for (place, claim) in &mut state.claims {
                claim.give_up(may_be_unused || topic.records[place].may_go);
            }
        }
        topic.records.values_mut().for_each(|stored| stored.may_go = true);
        if name == ORDERS {
            self.model.give_up_copies(|_: Place| true);
        }
        self.catch_up().await;
        let topic = &self.model.topics[name];
        assert!(
            topic.groups.keys().all(|group| topic.owed(group).next().is_none()),
            "a purge has left a message"
        );
    }

    /// Waits for the broker. A dead letter that a crash has made uncertain may still be on its way.
    async fn before_leases_end(&mut self, name: Name) {
        self.catch_up().await;
        let topic = &self.model.topics[name];
        let claims = topic.groups.values().flat_map(|group| &group.claims);
        let dying: Vec<_> = claims
            .filter(|(_, claim)| claim.is_uncertain)
            .map(|(place, _)| topic.records[place].id)
            .collect();
        self.model.topic(DEAD).may_come.extend(dying);
    }
}

impl Claim {
    /// Settles the message without an ack. With `may_be_lost`, it can count as lost to retention instead.
    fn give_up(&mut self, may_be_lost: bool) {
        self.is_uncertain = may_be_lost && self.may_be_open();
        self.is_settled = true;
        self.lease = None;
        self.busy_until_ms = 0;
    }
}
