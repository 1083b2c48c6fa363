//! The steps of operators in a running broker: they change topics, links and the clock.

use std::time::Duration;

use narad_server::broker::{
    BrokerError, Consume, DeliverTime, ErrorKind, GivenSettings, GroupStart, Message, NewTopic, Settle,
    TopicEdit,
};
use rand::RngExt;
use serde_json::{Value, json};

use crate::histories::{
    clients::GROUPS,
    dead_letters::GRAVEYARD,
    history::{History, Patience},
    model::{AUDIT, DEAD, HOUR_MS, LEASE_MS, Name, ORDERS, Topic},
    retention::Retention,
};

pub(crate) fn settings(json: Value) -> GivenSettings {
    serde_json::from_value(json).unwrap()
}

impl History {
    pub(crate) async fn create_topic(&mut self, name: Name) {
        let mut topic = Topic::new(name != DEAD && self.rng.random_bool(0.5));
        let mut json = json!({
            "partitions": self.pick([1, 2]), "ordered": topic.is_ordered, "retention": "forever",
            "visibility_timeout_ms": LEASE_MS,
            // `orders` can be encrypted at any time only if the topics with its copies are.
            "codec": self.machine.aead(),
        });
        topic.uses_default_group = name != DEAD && self.rng.random_bool(0.8);
        if name == DEAD {
            topic.has_dead_letter = true;
            json["dead_letter"] = GRAVEYARD.into();
        }
        if name == ORDERS {
            (topic.has_dead_letter, topic.max_deliveries) = (true, self.pick([0, 1, 2]));
            topic.is_encrypted = self.rng.random_bool(0.4);
            topic.is_local =
                self.machine.has_bucket() && self.machine.cluster.is_none() && self.rng.random_bool(0.2);
            if topic.is_local {
                json["durability"] = "local".into();
            }
            if topic.is_encrypted {
                self.encrypt_copies().await;
            }
            json["dead_letter"] = DEAD.into();
            json["max_deliveries"] = topic.max_deliveries.into();
            json["codec"] = if topic.is_encrypted { self.machine.aead() } else { "none".into() };
        }
        self.note(format!("create {name} with {json}"));
        let new = NewTopic {
            name: name.to_owned(),
            settings: settings(json),
            spread: Some(true),
            ..NewTopic::default()
        };
        self.machine.session().create_topic(new).await.unwrap();
        let needs_group = name != DEAD && !topic.uses_default_group;
        self.model.topics.insert(name, topic);
        if needs_group {
            self.create_group(name, GROUPS[0], GroupStart::Earliest).await;
        }
    }

    /// Encrypts the topics that get copies of `orders`. The broker demands that before it links them to an encrypted one.
    async fn encrypt_copies(&mut self) {
        let session = self.machine.session();
        for name in [GRAVEYARD, DEAD, AUDIT] {
            let topic = session.topic(name).await.unwrap();
            if topic.settings.codec.is_none() {
                self.note(format!("encrypt {name}"));
                let edit = TopicEdit {
                    settings: settings(json!({"codec": self.machine.aead()})),
                    ..TopicEdit::default()
                };
                session.update_topic(&topic, edit).await.unwrap();
            }
        }
    }

    pub(crate) async fn delete_topic(&mut self, name: Name) {
        self.note(format!("delete {name}"));
        let session = self.machine.session();
        session.delete_topic(&session.topic(name).await.unwrap()).await.unwrap();
        self.unlink();
        if name == ORDERS {
            self.strand_dead_letters(|_| true);
        }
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
        if self.model.topics[ORDERS].is_encrypted {
            self.encrypt_copies().await;
        }
        let (parent, child) = (session.topic(ORDERS).await.unwrap(), session.topic(AUDIT).await.unwrap());
        let delay_ms = self.pick([0, 0, 0, 60_000, 86_400_000]);
        let answer = session.attach(&parent, &child, delay_ms).await.map(drop);
        self.note(format!("attach with {delay_ms} ms: {answer:?}"));
        assert!(answer.is_ok() || self.model.topics[ORDERS].retention.has_age());
        self.model.link_ms = answer.ok().map(|()| delay_ms as i64);
    }

    pub(crate) async fn edit(&mut self, name: Name, json: Value) -> Result<(), BrokerError> {
        if name == ORDERS && (json["codec"] == self.machine.aead() || self.model.topics[ORDERS].is_encrypted)
        {
            self.encrypt_copies().await;
        }
        let session = self.machine.session();
        let edit = TopicEdit { settings: settings(json.clone()), ..TopicEdit::default() };
        let answer = session.update_topic(&session.topic(name).await.unwrap(), edit).await.map(drop);
        self.note(format!("edit {name} with {json}: {answer:?}"));
        answer
    }

    pub(crate) async fn edit_retention(&mut self) {
        let retention = self.pick(Retention::CHOICES);
        let name = self.pick([ORDERS, ORDERS, ORDERS, AUDIT, AUDIT, DEAD]);
        match self.edit(name, json!({"retention": retention.setting()})).await {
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
        let (aead, which) = (self.machine.aead(), self.rng.random_range(0..8));
        let orders = self.model.topic(ORDERS);
        let json = match which {
            0 if !orders.is_ordered => {
                if !current.places.is_empty() {
                    // A repeat may reach another shard now (CL-06).
                    orders.remembered.values_mut().for_each(|until_ms| *until_ms = 0);
                }
                json!({"partitions": current.settings.partitions + 1})
            }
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
            6 if std::mem::take(&mut orders.is_local) => {
                // The idempotency keys of a local topic stay on its disk.
                orders.remembered.values_mut().for_each(|until_ms| *until_ms = 0);
                json!({"durability": "shared"})
            }
            6 => json!({"max_acked_ahead_per_partition": number}),
            _ => return self.set_or_remove_schema().await,
        };
        self.edit(ORDERS, json).await.unwrap();
    }

    pub(crate) async fn set_or_remove_schema(&mut self) {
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

    /// A delay, a retry and the delay of a child take two seconds, although the wall clock is an hour behind meanwhile.
    pub(crate) async fn set_clock_back(&mut self) {
        // Nothing else may be stored meanwhile: retention would take it for an hour older.
        self.pass(Duration::from_secs(60)).await;
        let (session, delay) = (self.machine.session(), Duration::from_secs(2));
        let create = async |name: &str| {
            let new = NewTopic {
                name: name.to_owned(),
                settings: settings(json!({"partitions": 1})),
                spread: Some(true),
                ..NewTopic::default()
            };
            session.create_topic(new).await.unwrap()
        };
        let (timer, echo) = (create("timer").await, create("echo").await);
        session.attach(&timer, &echo, 2000).await.unwrap();
        self.note("messages wait for 2 s, and the clock is set back".to_owned());
        let take = async |topic| {
            let request = Consume { max: 10, max_bytes: 1 << 20, ..Consume::default() };
            session.consumer(topic).unwrap().consume(request).await.unwrap()
        };
        let messages = [Some(DeliverTime::After(delay)), None].map(|deliver| Message {
            payload: "ring".into(),
            deliver,
            ..Message::default()
        });
        session.producer("timer").unwrap().produce_batch(messages.to_vec()).await.unwrap();
        let (patience, mut first) = (Patience::new(), Vec::new());
        while first.is_empty() {
            patience.wait("a message without a delay does not come").await;
            first = take("timer").await;
        }
        assert_eq!(first.len(), 1, "a message comes early");
        let retry = Settle::Release { after: delay };
        session.consumer("timer").unwrap().settle(first[0].receipt, retry).await.unwrap();
        let set_back_to = self.machine.now_ms() - HOUR_MS;
        self.machine.clock.set_unix_ms(set_back_to);
        self.machine.pass(delay + Duration::from_millis(1)).await;
        for topic in ["timer", "echo"] {
            let mut count = 0;
            while count < 2 {
                patience.wait(&format!("a message of {topic} waits for the wall clock")).await;
                for delivery in take(topic).await {
                    session.consumer(topic).unwrap().settle(delivery.receipt, Settle::Ack).await.unwrap();
                    count += 1;
                }
                // If the child notices a message only after the step, it counts from then on.
                if count < 2 && self.machine.now_ms() < set_back_to + HOUR_MS / 2 {
                    self.machine.pass(Duration::from_millis(100)).await;
                }
            }
        }
        self.machine.clock.set_unix_ms(self.machine.now_ms() + HOUR_MS);
        if let Some(cluster) = &self.machine.cluster {
            // To a node, this step looks like a sleep of its machine. It needs a new proof of ownership.
            cluster.settle().await;
        }
        for topic in [timer, echo] {
            session.delete_topic(&topic).await.unwrap();
        }
        self.pass(Duration::from_secs(1)).await;
    }
}
