//! The steps that take dead letters: a redrive, and a second death.

use std::time::Duration;

use narad_server::broker::{
    BrokerError, GroupStart, NewTopic, Offset, PartitionId, ReadRun, Record, Redrive,
};
use rand::RngExt;
use serde_json::json;

use crate::histories::{
    clients::GROUPS,
    history::{History, Patience, until_answered},
    model::{AUDIT, Coming, DEAD, DEFAULT, Id, Name, ORDERS, Place, REDRIVEN, Stored, header},
    operators::settings,
};

/// The dead-letter topic of `dead`. It has no consumers, and the model does not follow it.
pub(crate) const GRAVEYARD: &str = "graveyard";

impl History {
    pub(crate) async fn create_graveyard(&self) {
        let settings =
            settings(json!({"partitions": 1, "retention": "forever", "codec": self.machine.aead()}));
        let new =
            NewTopic { name: GRAVEYARD.to_owned(), settings, spread: Some(true), ..NewTopic::default() };
        self.machine.session().create_topic(new).await.unwrap();
    }

    pub(crate) async fn reject_dead_letter(&mut self) {
        let group = self.pick(GROUPS);
        if !self.model.topics[DEAD].groups.contains_key(group) {
            self.create_group(DEAD, group, GroupStart::Earliest).await;
        }
        self.consume(DEAD, group, 1).await;
        if let Some(place) = self.leased(DEAD, group).pop() {
            self.settle(DEAD, group, place, None).await;
        }
    }

    /// Waits for the copy of a dead letter that `group` has rejected. The copy must name the first death too.
    pub(crate) async fn check_second_death(&mut self, group: Name, place: Place) {
        let (session, patience) = (self.machine.session(), Patience::new());
        let Stored { record: letter, may_go, .. } = &self.model.topics[DEAD].records[&place];
        let is_its_copy = |copy: &Record| {
            header(copy, "narad-dead-group") == Some(group)
                && header(copy, "narad-dead-partition") == Some(&place.partition.to_string())
                && header(copy, "narad-dead-offset") == Some(&place.offset.to_string())
        };
        let copy = loop {
            let (partition, from, wait) = (PartitionId(0), Offset::ZERO, Duration::ZERO);
            let all = ReadRun { partition, from, max: 1000, max_bytes: 1 << 20, wait };
            if let Some(copy) = self.read(GRAVEYARD, all).await.into_iter().rfind(is_its_copy) {
                break copy;
            }
            // Retention does not wait for a lease.
            let partitions = session.describe(DEAD, None, None).await.unwrap().partitions;
            if *may_go && place.offset < partitions[place.partition as usize].oldest().get() {
                // The broker may count it as lost.
                self.model.topic(DEAD).claim(group, place).is_uncertain = true;
                return;
            }
            patience.wait("a rejected dead letter does not move").await;
        };
        assert_eq!(copy.payload, letter.payload);
        for part in ["topic", "group", "partition", "offset", "deliveries", "reason"] {
            let first = header(&copy, &format!("narad-first-{part}"));
            assert_eq!(first, header(letter, &format!("narad-dead-{part}")), "the {part} of the first death");
        }
    }

    /// Moves all dead letters back, or those that were there at an earlier time.
    pub(crate) async fn redrive(&mut self) {
        let session = self.machine.session();
        if self.model.link_ms.is_some_and(|delay_ms| delay_ms > 0) {
            let answer = session
                .consumer(DEAD)
                .unwrap()
                .redrive(Redrive { to: Some(AUDIT.to_owned()), ..Redrive::up_to(1) })
                .await;
            assert!(answer.is_err(), "a child with a delay takes a redrive: {answer:?}");
        }
        // Dead letters can be older than the schema.
        if !self.model.topics[ORDERS].has_schema && self.rng.random_bool(0.3) {
            self.set_or_remove_schema().await;
        }
        let partitions = 0..session.topic(DEAD).await.unwrap().settings.partitions;
        let earlier =
            partitions.map(|partition| Offset::new(self.model.topics[DEAD].end(partition) / 2).unwrap());
        let before = self.rng.random_bool(0.3).then(|| earlier.collect::<Vec<_>>());
        let redrive = async || {
            session
                .consumer(DEAD)
                .unwrap()
                .redrive(Redrive { before: before.clone(), ..Redrive::up_to(1000) })
                .await
        };
        let answer = until_answered(redrive).await;
        self.note(format!("redrive before {before:?}: {answer:?}"));
        self.model.topic(DEAD).was_asked = true;
        let (orders, dead) = (&self.model.topics[ORDERS], &self.model.topics[DEAD]);
        let is_meant = |place: &Place| {
            before.as_ref().is_none_or(|ends| place.offset < ends[place.partition as usize].get())
        };
        let must_move = dead.owed(DEFAULT).filter(|(place, _, letter)| {
            is_meant(place)
                && letter.can_return
                && !letter.may_go
                && (letter.fits_schema() || !orders.has_schema)
        });
        let least = must_move.count();
        let moved = match answer {
            // The letters are encrypted, and a later topic of their origin's name may not be.
            Err(BrokerError::Invalid { name: "to", .. })
                if dead.records.values().any(|one| !one.can_return) =>
            {
                0
            }
            answer => answer.unwrap(),
        };
        assert!(moved >= least, "a redrive moves {moved} of {least}");
        // Without `before`, it may also move dead letters that the model has not seen yet.
        let claims = dead.groups[DEFAULT].claims.iter();
        let most = claims.filter(|(place, claim)| is_meant(place) && claim.may_be_open()).count();
        assert!(before.is_none() || moved <= most, "a redrive moves {moved}, but only {most} were there");
        self.expect_redriven(moved);
    }

    pub(crate) fn expect_redriven(&mut self, moved: usize) {
        self.model.topic(ORDERS).coming.extend(vec![Coming { id: REDRIVEN, at_ms: 0, from: None }; moved]);
    }

    /// Notes that the dead letters of some groups no longer have to go back.
    pub(crate) fn strand_dead_letters(&mut self, of: impl Fn(&str) -> bool) {
        for letter in self.model.topic(DEAD).records.values_mut() {
            letter.can_return &= !of(letter.died_in());
        }
        self.allow_unseen_dead_letters(|_| true);
    }

    /// Call it before the model forgets the claims to some messages of `orders`. After a crash, it does not know which
    /// of them are on their way to the dead letters.
    pub(crate) fn allow_unseen_dead_letters(&mut self, at: impl Fn(Place) -> bool) {
        let orders = &self.model.topics[ORDERS];
        let forgotten = orders.records.iter().filter(|(place, _)| orders.has_crashed && at(**place));
        let ids: Vec<Id> = forgotten.map(|(_, stored)| stored.id).collect();
        self.model.topic(DEAD).may_come.extend(ids);
    }
}
