//! The steps that stop a broker or take its data away: restarts, crashes, backups, restores and losses.

use std::time::Duration;

use narad_server::broker::{GivenSettings, Message, internal::backup::BackupState};
use rand::RngExt;
use serde_json::json;

use crate::histories::{
    broken::BROKEN,
    clients::LONGEST_PAUSE,
    history::{History, Patience},
    lost_end::Marks,
    machine::Shape,
    model::{AUDIT, DEAD, Id, LEASE_MS, Name, ORDERS, Place},
    retention::Retention,
};

impl History {
    pub(crate) async fn stop(&mut self) {
        self.machine.stop().await;
        self.model.topics.values_mut().for_each(|topic| topic.restarted(false));
    }

    pub(crate) async fn restart(&mut self) {
        self.note("restart, with a new key".to_owned());
        self.stop().await;
        self.key_count += 1;
        self.machine.write_keys(self.key_count, 0);
        self.machine.start().await;
        if !self.machine.has_bucket() {
            self.check_unknown_lag().await;
        }
    }

    /// Restarts while consumers hold leases and messages wait for a retry. A consumer then uses its receipt.
    pub(crate) async fn restart_during_work(&mut self) {
        self.settle_somewhere().await;
        self.consume_somewhere().await;
        self.catch_up().await;
        self.restart().await;
        self.settle_somewhere().await;
    }

    /// Tries other keys under the same numbers: in a change of the codec, and at a start.
    pub(crate) async fn try_wrong_keys(&mut self) {
        // Stored messages need their keys under any codec. A bucket may not give their frames in time for the check.
        if self.model.topics[ORDERS].shows_encrypted_messages() && !self.machine.has_bucket() {
            let answer =
                self.edit(ORDERS, json!({"codec": self.machine.wrong_aead(u8::MAX..=u8::MAX)})).await;
            assert!(
                answer.as_ref().is_err_and(|error| error.to_string().contains("which is not there")),
                "a missing key gives {answer:?}"
            );
        } else if !std::mem::replace(&mut self.model.topic(ORDERS).is_encrypted, true) {
            self.edit(ORDERS, json!({"codec": self.machine.aead()})).await.unwrap();
        }
        let answer = self.edit(ORDERS, json!({"codec": self.machine.wrong_aead(1..=self.key_count)})).await;
        assert!(
            answer.as_ref().is_err_and(|error| error.to_string().contains("wrong key")),
            "a wrong key gives {answer:?}"
        );
        self.note("start with other keys, then with the right ones".to_owned());
        self.stop().await;
        self.machine.write_keys(self.key_count, 1);
        if let Some(cluster) = &mut self.machine.cluster {
            cluster.try_wrong_keys().await;
        } else {
            self.machine.start().await;
            let message = Message { payload: "0".into(), ..Message::default() };
            let answer = self.machine.session().producer(ORDERS).unwrap().produce(message).await;
            assert!(
                answer.as_ref().is_err_and(|error| error.to_string().contains("key")),
                "a wrong key gives {answer:?}"
            );
            self.machine.stop().await;
        }
        self.machine.write_keys(self.key_count, 0);
        self.machine.start().await;
    }

    /// Crashes right after a produce, so that only the journal has its messages.
    pub(crate) async fn crash(&mut self) {
        self.produce().await;
        let is_total = self.rng.random_bool(0.6) && !self.model.topics[ORDERS].is_local;
        self.note(format!("crash, total: {is_total}"));
        self.machine.crash(is_total).await;
        self.recover_from_crash().await;
    }

    /// Applies a crash to the model.
    pub(crate) async fn recover_from_crash(&mut self) {
        self.recover(&[ORDERS, AUDIT, DEAD]).await;
    }

    /// Applies a crash of these topics to the model. Copies and dead letters may be stored once more, but no message of
    /// a producer (JN-40).
    async fn recover(&mut self, names: &[Name]) {
        for name in names {
            let topic = self.model.topic(name);
            topic.restarted(true);
            if topic.has_lost_an_end {
                topic.remembered.values_mut().for_each(|until_ms| *until_ms = 0);
            }
            if *name == ORDERS {
                continue;
            }
            let stored = topic.records.values().map(|stored| stored.id);
            let on_the_way =
                topic.coming.iter().filter(|coming| coming.from.is_none()).map(|coming| coming.id);
            topic.may_come.extend(stored.chain(on_the_way));
        }
        let on_the_way: Vec<Id> = self.model.topics[ORDERS].coming.iter().map(|coming| coming.id).collect();
        if self.model.link_ms == Some(0) {
            self.model.topic(AUDIT).may_come.extend(on_the_way);
        }
        self.catch_up().await;
        // Whatever a producer has sent is stored by now.
        self.model.topic(ORDERS).may_come.clear();
        // The crash may have brought back a pause that had ended.
        self.pass(LONGEST_PAUSE).await;
        // The leases at the other nodes have gone on, and so may those that a stop has saved.
        if self.machine.cluster.is_some() || self.model.topics.values().any(|topic| topic.has_saved_leases) {
            self.pass(Duration::from_millis(LEASE_MS as u64)).await;
        }
    }

    pub(crate) async fn back_up(&mut self) {
        let url = format!("sim://backup-{}", self.trace.len());
        self.note(format!("back up to {url}"));
        self.machine.back_up(&url).await;
        self.backup = Some((url, self.model.clone()));
    }

    /// Cancels a backup whose target hangs. Its files must go once the target answers again.
    pub(crate) async fn cancel_backup(&mut self) {
        let (session, url) = (self.machine.session(), format!("sim://backup-{}", self.trace.len()));
        self.note(format!("back up to {url}, and cancel"));
        let (gate, patience) = (self.machine.hold_backups(), Patience::new());
        let id = session.begin_backup(&url).await.unwrap().id;
        while gate.arrived() == 0 {
            patience.wait("the backup writes nothing").await;
        }
        // The cancel waits for the target a while, so the target answers as soon as the backup has ended.
        let answers = async {
            self.machine.end_of_backup().await;
            gate.open();
        };
        let cancels = async {
            let state = session.cancel_backup(&id).await.unwrap().state;
            assert_eq!(state, BackupState::Failed { error: "it was cancelled".to_owned() });
        };
        tokio::join!(cancels, answers);
        while let Some(file) = self.machine.file_of_backup(&url) {
            patience.wait(&format!("a cancelled backup leaves {}", file.display())).await;
        }
    }

    /// Restores the newest backup, or only `orders` from it. Then producers repeat their latest requests.
    pub(crate) async fn restore(&mut self) {
        let Some((url, _)) = &self.backup else { return self.back_up().await };
        let (entry, is_old) = (self.rng.random(), self.rng.random_bool(0.3));
        assert!(!self.machine.takes_damaged_backup(url, entry, is_old), "a restore misses a file in silence");
        // This restores one topic by hand, which only a single broker adopts.
        if self.rng.random_bool(0.4) || self.machine.shape != Shape::Single {
            self.restore_all().await;
        } else {
            self.restore_orders().await;
        }
        self.resend().await;
    }

    pub(crate) async fn restore_all(&mut self) {
        let (url, model) = self.backup.clone().unwrap();
        self.note(format!("restore {url}"));
        self.machine.stop().await;
        self.machine.restore_all(&url).await;
        self.machine.refuse_segments(BROKEN, model.broken.and_then(|broken| broken.call));
        self.machine.start().await;
        self.model = model;
        // A new bucket gets the local topics too, except one that has no files yet.
        let stays_local = self.machine.session().topic(ORDERS).await.unwrap().settings.is_local();
        let orders = self.model.topic(ORDERS);
        orders.is_local &= stays_local && orders.records.is_empty();
        self.recover(&[ORDERS, AUDIT, DEAD]).await;
    }

    pub(crate) async fn restore_orders(&mut self) {
        let (url, mut model) = self.backup.clone().unwrap();
        self.delete_topic(ORDERS).await;
        self.note(format!("restore orders from {url}"));
        let is_plain = self.machine.restore_topic(&url, ORDERS).await;
        assert!(
            !is_plain || !model.topics[ORDERS].has_encrypted_messages(),
            "a restore overlooks encrypted frames"
        );
        self.machine.session().adopt_topic(ORDERS, GivenSettings::default()).await.unwrap();
        let mut orders = model.topics.remove(ORDERS).unwrap();
        (orders.retention, orders.has_dead_letter, orders.max_deliveries) = (Retention::Forever, false, 0);
        orders.remembered.values_mut().for_each(|until_ms| *until_ms = 0);
        // Only its files may still say that it has a default group.
        orders.uses_default_group |= std::mem::take(&mut orders.is_queue);
        self.model.topics.insert(ORDERS, orders);
        self.recover(&[ORDERS]).await;
    }

    /// Loses the files of a partition and accepts that. Then producers repeat their latest requests.
    pub(crate) async fn lose_partition(&mut self) {
        let Some(partition) = self.partition_to_damage() else { return self.crash().await };
        self.note(format!("lose orders/{partition}, and accept the loss"));
        let topic = self.machine.session().topic(ORDERS).await.unwrap();
        self.stop().await;
        self.machine.lose_partition(&topic, partition);
        self.machine.start().await;
        let session = self.machine.session();
        session.begin_backup(&format!("sim://incomplete-{}", self.trace.len())).await.unwrap();
        let state = self.machine.end_of_backup().await;
        let names_it =
            matches!(&state, BackupState::Failed { error } if error.contains(&format!("orders/{partition}")));
        assert!(names_it, "a backup without a partition is {state:?}");
        self.check_unknown_sums().await;
        session.accept_loss(&session.topic(ORDERS).await.unwrap()).await.unwrap();
        self.forget_from(partition, 0);
        self.catch_up().await;
        self.resend().await;
    }

    /// Loses the last commit of a partition. New messages must reach every group and the child.
    pub(crate) async fn lose_end_of_log(&mut self, marks: Marks) {
        let Some(partition) = self.partition_to_damage() else { return self.produce().await };
        self.restart_without_last_frame(partition, marks).await;
        self.check_figures().await;
        self.resend().await;
        self.produce().await;
    }

    pub(crate) async fn restart_without_last_frame(&mut self, partition: u32, marks: Marks) {
        let topic = self.machine.session().topic(ORDERS).await.unwrap();
        self.stop().await;
        let damaged = self.machine.start_without_last_frame(&topic, partition, marks).await;
        let end = damaged.end;
        self.note(format!("truncate orders/{partition}, which ends with {damaged:?} then; marks: {marks:?}"));
        let had = self.model.topics[ORDERS].end(partition);
        assert!(marks == Marks::Lost || end >= had, "the offsets from {end} to {had} are given again");
        self.forget_from(partition, damaged.start);
        let groups = self.model.topic(ORDERS).groups.values_mut();
        for start in groups.filter_map(|group| group.starts.get_mut(partition as usize)) {
            *start = end.min(*start);
        }
        self.model.topic(ORDERS).has_lost_an_end = true;
        if !damaged.is_empty() {
            self.model.topic(ORDERS).damaged_offsets += end - damaged.start;
            // The lease of a lost message goes on, and keeps its key and its place among those in flight.
            self.pass(LONGEST_PAUSE.max(Duration::from_millis(LEASE_MS as u64))).await;
        }
    }

    /// Returns the partition of the newest message, unless a bucket would bring its files back.
    fn partition_to_damage(&self) -> Option<u32> {
        let newest = self.model.topics[ORDERS].records.iter().max_by_key(|(_, stored)| stored.id);
        newest.map(|(place, _)| place.partition).filter(|_| !self.machine.has_bucket())
    }

    /// Takes the messages of a partition of `orders` out of the model, from `offset` on. Their idempotency keys end, and
    /// those of other messages may.
    fn forget_from(&mut self, partition: u32, offset: u64) {
        let is_lost = |place: Place| place.partition == partition && place.offset >= offset;
        self.model.give_up_copies(is_lost);
        self.allow_unseen_dead_letters(is_lost);
        let orders = self.model.topic(ORDERS);
        orders.was_asked = false;
        orders.groups.values_mut().for_each(|group| group.claims.retain(|place, _| !is_lost(*place)));
        let lost = orders.records.extract_if(.., |place, _| is_lost(*place));
        let ids: Vec<Id> = lost.map(|(_, stored)| stored.id).collect();
        let is_gone = |id: &Id| ids.contains(id) && orders.records.values().all(|other| other.id != *id);
        orders.remembered.retain(|id, _| !is_gone(id));
        orders.remembered.values_mut().for_each(|until_ms| *until_ms = 0);
    }
}
