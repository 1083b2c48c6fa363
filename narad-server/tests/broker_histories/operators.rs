//! The steps of operators, and what happens to them.

use std::time::Duration;

use narad_server::broker::{
    BrokerError, DeliverTime, ErrorKind, GivenSettings, Message, NewTopic, TopicEdit, backup::BackupState,
};
use rand::RngExt;
use serde_json::{Value, json};

use crate::{
    clients::LONGEST_PAUSE,
    history::{History, Patience},
    model::{AUDIT, DEAD, Id, LEASE_MS, Name, ORDERS, Retention, Topic},
};

const HOUR_MS: i64 = 3_600_000;

fn settings(json: Value) -> GivenSettings {
    serde_json::from_value(json).unwrap()
}

impl History {
    pub(crate) async fn create_topic(&mut self, name: Name) {
        let mut topic = Topic::new(name != DEAD && self.rng.random_bool(0.5));
        let mut json = json!({
            "partitions": self.pick([1, 2]), "ordered": topic.is_ordered, "retention": "forever",
            "visibility_timeout_ms": LEASE_MS,
        });
        if name == ORDERS {
            (topic.has_dead_letter, topic.max_deliveries) = (true, self.pick([0, 1, 2]));
            topic.is_encrypted = self.rng.random_bool(0.4);
            json["dead_letter"] = DEAD.into();
            json["max_deliveries"] = topic.max_deliveries.into();
            json["codec"] = if topic.is_encrypted { self.aead() } else { "none".into() };
        }
        self.note(format!("create {name} with {json}"));
        let new = NewTopic { name: name.to_owned(), settings: settings(json), ..NewTopic::default() };
        self.machine.session().create_topic(new).await.unwrap();
        self.model.topics.insert(name, topic);
    }

    fn aead(&self) -> Value {
        json!({"name": "aead", "keys": {"file": self.machine.key_file()}})
    }

    async fn delete_topic(&mut self, name: Name) {
        self.note(format!("delete {name}"));
        let session = self.machine.session();
        session.delete_topic(&session.topic(name).await.unwrap()).await.unwrap();
        self.unlink();
        self.strand_dead_letters(|_| name == ORDERS);
    }

    pub(crate) async fn delete_and_create(&mut self) {
        let name = self.pick([ORDERS, AUDIT]);
        self.delete_topic(name).await;
        self.create_topic(name).await;
    }

    fn unlink(&mut self) {
        self.model.link_ms = None;
        self.model.give_up_copies(|_| true);
    }

    pub(crate) async fn attach_or_detach(&mut self) {
        let session = self.machine.session();
        if self.model.link_ms.is_some() {
            self.note("detach".to_owned());
            session.detach(ORDERS, AUDIT).await.unwrap();
            return self.unlink();
        }
        let (parent, child) = (session.topic(ORDERS).await.unwrap(), session.topic(AUDIT).await.unwrap());
        let delay_ms = self.pick([0, 0, 60_000]);
        let answer = session.attach(&parent, &child, delay_ms).await.map(drop);
        self.note(format!("attach with {delay_ms} ms: {answer:?}"));
        assert!(answer.is_ok() || !matches!(self.model.topics[ORDERS].retention, Retention::Nothing));
        self.model.link_ms = answer.ok().map(|()| delay_ms as i64);
    }

    async fn edit(&mut self, name: Name, json: Value) -> Result<(), BrokerError> {
        let session = self.machine.session();
        let edit = TopicEdit { settings: settings(json.clone()), ..TopicEdit::default() };
        let answer = session.update_topic(&session.topic(name).await.unwrap(), edit).await.map(drop);
        self.note(format!("edit {name} with {json}: {answer:?}"));
        answer
    }

    pub(crate) async fn edit_retention(&mut self) {
        let age = |ms: i64| json!({"name": "age", "retention_ms": ms});
        // A history never stores this much.
        let size = json!({"name": "size", "max": "1GiB"});
        let (policy, retention) = self.pick([
            (json!("forever"), Retention::Nothing),
            (size.clone(), Retention::Nothing),
            (age(HOUR_MS), Retention::OlderThan(HOUR_MS)),
            (age(72 * HOUR_MS), Retention::OlderThan(72 * HOUR_MS)),
            (json!("consumed"), Retention::Settled),
            (json!({"name": "any", "of": [age(HOUR_MS), size]}), Retention::OlderThan(HOUR_MS)),
            (
                json!({"name": "any", "of": [age(HOUR_MS), "consumed"]}),
                Retention::SettledOrOlderThan(HOUR_MS),
            ),
            (
                json!({"name": "all", "of": [age(HOUR_MS), "consumed"]}),
                Retention::SettledAndOlderThan(HOUR_MS),
            ),
        ]);
        let name = self.pick([ORDERS, ORDERS, ORDERS, AUDIT, AUDIT, DEAD]);
        match self.edit(name, json!({"retention": policy})).await {
            Ok(()) => self.model.topic(name).retention = retention,
            // The broker may refuse a retention that is too short for a delay.
            Err(error) => {
                assert!(matches!(error.kind(), ErrorKind::Invalid | ErrorKind::Conflict), "{error}")
            }
        }
    }

    pub(crate) async fn edit_another_setting(&mut self) {
        let session = self.machine.session();
        let (current, number) = (session.topic(ORDERS).await.unwrap(), self.pick([0, 1, 2, 3]));
        let (aead, which) = (self.aead(), self.rng.random_range(0..7));
        let orders = self.model.topic(ORDERS);
        let json = match which {
            0 if !orders.is_ordered => json!({"partitions": current.settings.partitions + 1}),
            0 | 1 => {
                (orders.has_dead_letter, orders.max_deliveries) = (true, number);
                json!({"dead_letter": DEAD, "max_deliveries": number})
            }
            2 => {
                (orders.has_dead_letter, orders.max_deliveries) = (false, 0);
                json!({"dead_letter": "", "max_deliveries": 0})
            }
            3 => {
                orders.max_in_flight = (number > 0).then_some(number as usize);
                json!({"max_in_flight_per_partition": number})
            }
            4 => {
                orders.has_quota = number > 1;
                let limit = |of: u32, limit: u32| if number == of { limit } else { 0 };
                json!({"max_messages_per_second": limit(2, 3), "max_bytes": limit(3, 1000)})
            }
            5 => {
                orders.is_encrypted = number == 0;
                json!({"codec": ([aead, "zstd".into(), "lz4".into(), "zstd-dict".into()][number as usize])})
            }
            _ => return self.set_or_remove_schema().await,
        };
        self.edit(ORDERS, json).await.unwrap();
    }

    async fn set_or_remove_schema(&mut self) {
        let session = self.machine.session();
        let (topic, has_schema) =
            (session.topic(ORDERS).await.unwrap(), !self.model.topics[ORDERS].has_schema);
        self.note(format!("orders has a schema: {has_schema}"));
        if has_schema {
            let edit = TopicEdit { schema: Some(r#"{"type":"integer"}"#.to_owned()), ..TopicEdit::default() };
            session.update_topic(&topic, edit).await.unwrap();
        } else {
            session.remove_schema(&topic).await.unwrap();
        }
        self.model.topic(ORDERS).has_schema = has_schema;
    }

    pub(crate) async fn let_time_pass(&mut self) {
        let seconds = self.pick([1, 10, 10, 40, 40, 1200, 3 * 3600, 3 * 3600]);
        self.pass(Duration::from_secs(seconds)).await;
    }

    /// Moves the clock. The extra millisecond keeps it off the exact end of a lease or a delay.
    pub(crate) async fn pass(&mut self, time: Duration) {
        self.note(format!("{time:?} pass"));
        self.machine.pass(time + Duration::from_millis(1)).await;
        self.model.time_is(self.machine.now_ms());
        // The model holds whether or not retention runs now. This gives it the chance.
        tokio::time::sleep(Duration::from_millis(4)).await;
        self.catch_up().await;
    }

    /// A delay of two seconds takes two seconds, although the wall clock is an hour behind meanwhile.
    pub(crate) async fn set_clock_back(&mut self) {
        let (session, delay) = (self.machine.session(), Duration::from_secs(2));
        let new = NewTopic { name: "timer".to_owned(), ..NewTopic::default() };
        let timer = session.create_topic(new).await.unwrap();
        self.note("a message waits for 2 s, and the clock is set back".to_owned());
        let deliver = Some(DeliverTime::After(delay));
        let message = Message { payload: "ring".into(), deliver, ..Message::default() };
        session.producer("timer").unwrap().produce(message).await.unwrap();
        self.catch_up().await;
        let consumer = session.consumer("timer").unwrap();
        let rings = async || !consumer.consume(Default::default()).await.unwrap().is_empty();
        assert!(!rings().await, "it comes early");
        self.machine.clock.set_unix_ms(self.machine.now_ms() - HOUR_MS);
        self.machine.pass(delay + Duration::from_millis(1)).await;
        let patience = Patience::new();
        while !rings().await {
            patience.wait("it waits for the wall clock").await;
        }
        self.machine.clock.set_unix_ms(self.machine.now_ms() + HOUR_MS);
        session.delete_topic(&timer).await.unwrap();
        // Timers that were set meanwhile can be an hour late.
        self.pass(Duration::from_secs(3600)).await;
    }

    async fn stop(&mut self) {
        self.machine.stop().await;
        self.model.topics.values_mut().for_each(|topic| topic.restarted(false));
    }

    pub(crate) async fn restart(&mut self) {
        self.note("restart, with a new key".to_owned());
        self.stop().await;
        self.key_count += 1;
        self.machine.write_keys(self.key_count, 0);
        self.machine.start().await;
    }

    pub(crate) async fn start_with_wrong_key(&mut self) {
        if !self.model.topics[ORDERS].is_encrypted {
            return self.restart().await;
        }
        self.note("start with other keys, then with the right ones".to_owned());
        self.stop().await;
        self.machine.write_keys(self.key_count, 1);
        self.machine.start().await;
        let message = Message { payload: "0".into(), ..Message::default() };
        let answer = self.machine.session().producer(ORDERS).unwrap().produce(message).await;
        assert!(
            answer.as_ref().is_err_and(|error| error.to_string().contains("key")),
            "a wrong key gives {answer:?}"
        );
        self.machine.stop().await;
        self.machine.write_keys(self.key_count, 0);
        self.machine.start().await;
    }

    /// Crashes right after a produce, so that its messages may still be on their way.
    pub(crate) async fn crash(&mut self) {
        self.produce().await;
        let is_total = self.rng.random_bool(0.6);
        self.note(format!("crash, total: {is_total}"));
        self.machine.crash(is_total).await;
        self.recover(&[ORDERS, AUDIT, DEAD]).await;
    }

    /// Applies a crash of these topics to the model: each message that they have had may be stored once more.
    async fn recover(&mut self, names: &[Name]) {
        for name in names {
            let topic = self.model.topic(name);
            topic.restarted(true);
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
        // The produce log has caught up, so from now on idempotency keys must prevent repeats again.
        self.model.topic(ORDERS).may_come.clear();
        // The crash may have brought back a pause that had ended.
        self.pass(LONGEST_PAUSE).await;
    }

    pub(crate) async fn back_up(&mut self) {
        let (session, url) = (self.machine.session(), format!("sim://backup-{}", self.backups.len()));
        self.note(format!("back up to {url}"));
        session.begin_backup(&url).await.unwrap();
        let (state, patience) = (|| session.backups().unwrap().remove(0).state, Patience::new());
        while state() == BackupState::Running {
            patience.wait("the backup does not end").await;
        }
        assert!(matches!(state(), BackupState::Done { .. }), "{:?}", state());
        self.backups.push((url, self.model.clone()));
    }

    /// Restores the newest backup, or only `orders` from it. Then producers repeat their latest requests.
    pub(crate) async fn restore(&mut self) {
        let Some((url, mut model)) = self.backups.last().cloned() else { return self.back_up().await };
        if self.rng.random_bool(0.4) {
            self.note(format!("restore {url}"));
            self.machine.stop().await;
            self.machine.restore_all(&url);
            self.machine.start().await;
            self.model = model;
            self.recover(&[ORDERS, AUDIT, DEAD]).await;
        } else {
            self.delete_topic(ORDERS).await;
            self.note(format!("restore orders from {url}"));
            self.machine.restore_topic(&url, ORDERS).await;
            self.machine.session().adopt_topic(ORDERS, GivenSettings::default()).await.unwrap();
            let mut orders = model.topics.remove(ORDERS).unwrap();
            (orders.retention, orders.has_dead_letter, orders.max_deliveries) =
                (Retention::Nothing, false, 0);
            orders.remembered.values_mut().for_each(|until_ms| *until_ms = 0);
            self.model.topics.insert(ORDERS, orders);
            self.recover(&[ORDERS]).await;
        }
        self.resend().await;
    }

    /// Loses the files of a partition and accepts that. Then producers repeat their latest requests.
    pub(crate) async fn lose_partition(&mut self) {
        let newest = self.model.topics[ORDERS].records.iter().max_by_key(|(_, stored)| stored.id);
        // A bucket would bring the files back.
        let Some(partition) = newest.map(|(place, _)| place.partition).filter(|_| !self.machine.has_bucket())
        else {
            return self.crash().await;
        };
        self.note(format!("lose orders/{partition}, and accept the loss"));
        self.stop().await;
        self.machine.lose_partition(ORDERS, partition);
        self.machine.start().await;
        let session = self.machine.session();
        session.accept_loss(&session.topic(ORDERS).await.unwrap()).await.unwrap();
        self.model.give_up_copies(|place| place.partition == partition);
        let orders = self.model.topic(ORDERS);
        orders.remembered.values_mut().for_each(|until_ms| *until_ms = 0);
        let lost: Vec<_> = orders.records.extract_if(.., |place, _| place.partition == partition).collect();
        for (place, stored) in &lost {
            orders.groups.values_mut().for_each(|group| _ = group.claims.remove(place));
            if orders.records.values().all(|other| other.id != stored.id) {
                orders.remembered.remove(&stored.id);
            }
        }
        // The stop has ended leases, so some of them may have become dead letters just before.
        self.model.topic(DEAD).may_come.extend(lost.iter().map(|(_, stored)| stored.id));
        self.catch_up().await;
        self.resend().await;
    }
}
