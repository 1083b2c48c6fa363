//! The steps of producers and consumers.

use std::time::Duration;

use narad_server::broker::{
    Amend, Amended, BrokerError, Consume, Consumer, DeliverTime, Delivery, GroupStart, IdempotencyKey,
    Message, Proof, Runs, Session, Settle,
};
use rand::RngExt;

use crate::histories::{
    history::{History, Patience, Sent},
    model::{AUDIT, Coming, DEAD, DEFAULT, Group, Id, LEASE_MS, Name, ORDERS, Place},
};

pub(crate) const GROUPS: [Name; 2] = ["billing", "mail"];
/// The longest pause before a message that was given back comes again.
pub(crate) const LONGEST_PAUSE: Duration = Duration::from_secs(20);
/// How long an idempotency key counts.
const KEY_WINDOW_MS: i64 = 600_000;

/// A consume that waits.
type Waiting = tokio::task::JoinHandle<Result<Vec<Delivery>, BrokerError>>;

fn consumer<'a>(session: &'a Session, topic: Name, group: Name) -> Consumer<'a> {
    let consumer = session.consumer(topic).unwrap();
    if group == DEFAULT { consumer } else { consumer.in_group(group, GroupStart::Latest) }
}

fn request(max: usize, wait: Duration) -> Consume {
    Consume { max, wait, max_bytes: 1 << 20, ..Consume::default() }
}

impl History {
    /// Returns true while clients make the calls that the SQS front end makes, in the place of those of `/v1`.
    fn is_turn_of_queue_calls(&self) -> bool {
        self.sent.len().is_multiple_of(3)
    }

    pub(crate) async fn produce(&mut self) {
        let (count, is_idempotent) = self.pick([(1, false), (1, true), (1, true), (3, false)]);
        let mut ids = Vec::new();
        for _ in 0..count {
            let delay = Duration::from_secs(self.pick([0, 0, 0, 0, 0, 5, 600, 2 * 86_400]));
            ids.push(self.compose(delay, is_idempotent));
        }
        self.send(&ids).await;
    }

    async fn produce_two_of_a_key(&mut self) {
        let ids = [(); 2].map(|()| self.compose(Duration::ZERO, false));
        ids.iter().for_each(|id| self.sent[*id as usize].message.key = "c".into());
        self.send(&ids).await;
        self.catch_up().await;
    }

    pub(crate) fn compose(&mut self, delay: Duration, is_idempotent: bool) -> Id {
        let (id, due_ms) = (self.sent.len(), self.machine.now_ms() + delay.as_millis() as i64);
        // A repeated request would count a duration from a later time.
        let deliver = if is_idempotent { DeliverTime::At(due_ms) } else { DeliverTime::After(delay) };
        let message = Message {
            key: self.pick(["", "a", "a", "b"]).into(),
            payload: if self.rng.random_bool(0.2) { format!("text-{id}") } else { id.to_string() }.into(),
            deliver: (!delay.is_zero()).then_some(deliver),
            ..Message::default()
        };
        self.sent.push(Sent { message, due_ms, is_idempotent });
        id as Id
    }

    /// Repeats the latest requests that had an idempotency key.
    pub(crate) async fn resend(&mut self) {
        let ids = (0..self.sent.len()).rev().filter(|id| self.sent[*id].is_idempotent);
        for id in ids.take(3).collect::<Vec<_>>() {
            self.send(&[id as Id]).await;
            self.catch_up().await;
        }
    }

    /// Sends one request. Returns the text of the error if the broker refuses it.
    pub(crate) async fn send(&mut self, ids: &[Id]) -> Option<String> {
        let (session, now_ms) = (self.machine.session(), self.machine.now_ms());
        let messages: Vec<Message> = ids.iter().map(|id| self.sent[*id as usize].message.clone()).collect();
        let (mut producer, is_idempotent) =
            (session.producer(ORDERS).unwrap(), self.sent[ids[0] as usize].is_idempotent);
        if is_idempotent {
            producer = producer.idempotent(IdempotencyKey::new(&ids[0].to_string(), []).unwrap());
        }
        let is_published = !is_idempotent && self.is_turn_of_queue_calls();
        let answer = match &messages[..] {
            _ if is_published => {
                producer.publish(messages.iter().cloned().map(Into::into).collect()).await.map(drop)
            }
            _ if !is_idempotent && self.is_turn_of_records(&messages) => {
                self.append_records(ids[0], &messages).await
            }
            [one] => producer.produce(one.clone()).await,
            _ => producer.produce_batch(messages.clone()).await.map(drop),
        };
        let shown: Vec<_> = messages.iter().map(|one| (&one.payload, &one.key, one.deliver)).collect();
        self.note(format!("produce {shown:?}, idempotent: {is_idempotent}: {answer:?}"));
        let orders = self.model.topic(ORDERS);
        orders.is_queue |= is_published && answer.is_ok();
        let breaks_schema = orders.has_schema && messages.iter().any(|one| one.payload.starts_with(b"text"));
        let remembered = orders.remembered.get(&ids[0]).copied();
        match (&answer, remembered) {
            (Err(error), _) => {
                let is_late = orders.retention.has_age() && messages.iter().any(|one| one.deliver.is_some());
                assert!(breaks_schema || is_late || orders.has_quota, "refused without a reason: {error}");
                assert!(
                    remembered.is_none_or(|until_ms| until_ms < now_ms),
                    "a repeat got another answer: {error}"
                );
            }
            (Ok(()), Some(until_ms)) if now_ms <= until_ms => {}
            (Ok(()), Some(_)) => _ = orders.may_come.insert(ids[0]),
            (Ok(()), None) => {
                assert!(!breaks_schema, "a message passed the schema");
                orders.coming.extend(ids.iter().map(|&id| Coming { id, at_ms: 0, from: None }));
                orders.remembered.extend(is_idempotent.then_some((ids[0], now_ms + KEY_WINDOW_MS)));
            }
        }
        answer.err().map(|error| error.to_string())
    }

    /// Returns a topic and a group of it that has consumers, most often of `orders`.
    fn pick_consumer(&mut self) -> Option<(Name, Name)> {
        let mut consumers = self.consumers();
        consumers.retain(|(topic, _)| *topic == ORDERS || self.rng.random_bool(0.4));
        (!consumers.is_empty()).then(|| self.pick(consumers))
    }

    pub(crate) async fn consume_somewhere(&mut self) {
        let Some((topic, group)) = self.pick_consumer() else { return };
        let max = self.pick([1, 2, 10]);
        self.consume(topic, group, max).await;
    }

    /// Consumes once, or until there is a message if there must be one. Returns true if there was one.
    pub(crate) async fn consume(&mut self, topic: Name, group: Name, max: usize) -> bool {
        if group == DEFAULT && !self.model.topics[topic].was_asked {
            // The model must know what retention may delete until now.
            self.catch_up().await;
        }
        self.model.topic(topic).consumer_comes(group);
        let (session, patience) = (self.machine.session(), Patience::new());
        loop {
            let (consumer, request) = (consumer(&session, topic, group), request(max, Duration::ZERO));
            // The model knows no runs. The histories of `sqs` do.
            let answer = match self.is_turn_of_queue_calls()
                && (max == 1 || !self.model.topics[topic].is_ordered)
            {
                true => consumer.receive(request, Runs::default()).await.map(|received| received.deliveries),
                false => consumer.consume(request).await,
            };
            let deliveries = match answer {
                // A step of the clock ends the requests to the bucket that are under way.
                Err(error) if error.to_string().contains("no answer in time") => {
                    patience.wait(&error.to_string()).await;
                    continue;
                }
                deliveries => deliveries.unwrap(),
            };
            self.take(topic, group, &deliveries).await;
            match self.model.topics[topic].available(group, self.machine.now_ms()) {
                Some(id) if deliveries.is_empty() => {
                    self.catch_up().await;
                    patience.wait(&format!("{group:?} of {topic} does not get {id}")).await
                }
                _ => return !deliveries.is_empty(),
            }
        }
    }

    async fn take(&mut self, topic: Name, group: Name, deliveries: &[Delivery]) {
        let known = &self.model.topics[topic];
        // A message may be new, or the one before it may have moved to the dead letters.
        if deliveries
            .iter()
            .any(|one| known.is_ordered || one.record.offset.get() >= known.end(one.partition.0))
        {
            self.catch_up().await;
        }
        for delivery in deliveries {
            self.note(format!(
                "{group:?} of {topic} gets {:?}, delivery {}",
                delivery.record.payload, delivery.deliveries
            ));
            self.model.topic(topic).delivered(group, delivery, self.machine.now_ms());
        }
    }

    /// Consumes and acks all that a group can get now.
    pub(crate) async fn drain(&mut self, topic: Name, group: Name) {
        loop {
            for place in self.leased(topic, group) {
                self.settle(topic, group, place, Some(Settle::Ack)).await;
            }
            if !self.consume(topic, group, 100).await {
                return;
            }
        }
    }

    pub(crate) fn leased(&self, topic: Name, group: Name) -> Vec<Place> {
        let claims = &self.model.topics[topic].groups[group].claims;
        claims.iter().filter(|(_, claim)| claim.lease.is_some()).map(|(place, _)| *place).collect()
    }

    pub(crate) async fn settle_somewhere(&mut self) {
        let mut consumers = self.consumers();
        consumers.retain(|(topic, group)| !self.leased(topic, group).is_empty());
        if consumers.is_empty() {
            return self.consume_somewhere().await;
        }
        let (topic, group) = self.pick(consumers);
        self.settle_any(topic, group).await;
    }

    async fn settle_any(&mut self, topic: Name, group: Name) {
        let (ack, release) = (Some(Settle::Ack), |after| Some(Settle::Release { after }));
        let reject = ack.filter(|_| !self.model.topics[topic].has_dead_letter);
        let how = self.pick([
            ack,
            ack,
            reject,
            reject,
            release(Duration::ZERO),
            release(LONGEST_PAUSE),
            Some(Settle::Extend),
            Some(Settle::Undelivered),
        ]);
        let place = self.pick(self.leased(topic, group));
        self.settle(topic, group, place, how).await;
    }

    /// Settles a lease. `None` rejects the message.
    pub(crate) async fn settle(&mut self, topic: Name, group: Name, place: Place, how: Option<Settle>) {
        let (session, now_ms) = (self.machine.session(), self.machine.now_ms());
        let receipt = self.model.topic(topic).claim(group, place).lease.take().unwrap();
        let amend = async |how, proof| match consumer(&session, topic, group)
            .amend(&[(receipt, how)], proof)
            .await?[..]
        {
            [Amended::Done] => Ok(()),
            _ => Err(BrokerError::LeaseGone),
        };
        let answer = match how {
            Some(Settle::Ack) if self.is_turn_of_queue_calls() => amend(Amend::Ack, Proof::Offset).await,
            Some(Settle::Extend) if self.is_turn_of_queue_calls() => {
                amend(Amend::Renew(Duration::from_millis(LEASE_MS as u64)), Proof::Lease).await
            }
            Some(how) => consumer(&session, topic, group).settle(receipt, how).await,
            None => consumer(&session, topic, group).reject(receipt, None).await,
        };
        let stored = self.model.topics[topic].records[&place].clone();
        self.note(format!("{group:?} of {topic} settles {} with {how:?}: {answer:?}", stored.id));
        assert!(answer.is_ok() || stored.may_go, "a lease in force is refused: {answer:?}");
        let claim = self.model.topic(topic).claim(group, place);
        match how {
            _ if answer.is_err() => {}
            None if topic == DEAD => {
                claim.is_settled = true;
                self.check_second_death(group, place).await;
            }
            None => claim.is_rejected = true,
            Some(Settle::Ack) => claim.is_settled = true,
            Some(Settle::Extend) => (claim.lease, claim.busy_until_ms) = (Some(receipt), now_ms + LEASE_MS),
            Some(Settle::Release { after }) => claim.busy_until_ms = now_ms + after.as_millis() as i64,
            Some(Settle::Undelivered) => (claim.deliveries, claim.busy_until_ms) = (claim.deliveries - 1, 0),
        }
    }

    /// Lets a consumer wait, and makes a change that may free a message for it.
    pub(crate) async fn wait_to_be_woken(&mut self) {
        let Some((topic, group)) = self.pick_consumer() else { return };
        if topic == ORDERS && self.model.topics[ORDERS].is_ordered && self.rng.random_bool(0.3) {
            self.produce_two_of_a_key().await;
        }
        while self.consume(topic, group, 100).await {}
        let waiting = self.begin_to_wait(topic, group, 1).await;
        let (leased, known) = (self.leased(topic, group), &self.model.topics[topic]);
        let blocker =
            leased.iter().copied().find(|place| known.has_dead_letter && known.holds_up(group, *place));
        if leased.is_empty() {
            self.produce().await;
        } else if let Some(place) = blocker.filter(|_| self.rng.random_bool(0.7)) {
            // It moves to the dead letters when its last lease ends, or by a reject.
            let is_last = (1..=known.groups[group].claims[&place].deliveries).contains(&known.max_deliveries);
            self.settle(topic, group, place, is_last.then_some(Settle::Release { after: Duration::ZERO }))
                .await;
        } else {
            self.settle_any(topic, group).await;
        }
        self.end_wait(topic, group, waiting).await;
    }

    /// Starts a consume that waits for up to `max` messages.
    pub(crate) async fn begin_to_wait(&mut self, topic: Name, group: Name, max: usize) -> Waiting {
        self.note(format!("{group:?} of {topic} waits"));
        let (session, wait) = (self.machine.session(), Duration::from_secs(3600));
        let waiting =
            tokio::spawn(async move { consumer(&session, topic, group).consume(request(max, wait)).await });
        self.catch_up().await;
        waiting
    }

    /// Ends a waiting consume. It must get a message if one is available.
    pub(crate) async fn end_wait(&mut self, topic: Name, group: Name, waiting: Waiting) {
        let patience = Patience::new();
        while !waiting.is_finished() {
            self.catch_up().await;
            match self.model.topics[topic].available(group, self.machine.now_ms()) {
                Some(id) => patience.wait(&format!("{group:?} of {topic} is not woken for {id}")).await,
                None => break,
            }
        }
        waiting.abort();
        if let Ok(deliveries) = waiting.await {
            self.take(topic, group, &deliveries.unwrap()).await;
        }
    }

    pub(crate) async fn create_or_delete_group(&mut self) {
        let (topic, group) = (self.pick([ORDERS, ORDERS, ORDERS, AUDIT, DEAD]), self.pick(GROUPS));
        let session = self.machine.session();
        // `orders` keeps its last consumer.
        if topic == ORDERS
            && self.consumers().into_iter().filter(|other| other.0 == topic).eq([(topic, group)])
        {
            return;
        }
        if self.model.topic(topic).groups.remove(group).is_some() {
            self.note(format!("delete group {group} of {topic}"));
            session.consumer(topic).unwrap().delete_group(group).await.unwrap();
            if topic == ORDERS {
                self.strand_dead_letters(|died_in| died_in == group);
            }
            return;
        }
        self.create_any_group(topic, group).await;
    }

    /// Creates a group with any start. Its consumers may come late.
    pub(crate) async fn create_any_group(&mut self, topic: Name, group: Name) {
        let start = self.pick([GroupStart::Earliest, GroupStart::Latest]);
        self.create_group(topic, group, start).await;
        self.model.topic(topic).groups.get_mut(group).unwrap().is_late = self.rng.random_bool(0.3);
    }

    pub(crate) async fn create_group(&mut self, topic: Name, group: Name, start: GroupStart) {
        let session = self.machine.session();
        self.note(format!("create group {group} of {topic} at {start:?}"));
        let before = session.describe(topic, None, None).await.unwrap().partitions;
        session.consumer(topic).unwrap().create_group(group, start).await.unwrap();
        let after = session.describe(topic, None, Some(group)).await.unwrap().partitions;
        let mut starts = Vec::new();
        for (before, after) in before.iter().zip(&after) {
            let [least, most] =
                [before, after].map(|at| if start == GroupStart::Latest { at.end() } else { at.oldest() });
            assert!((least..=most).contains(&after.unacked()), "the group begins at {}", after.unacked());
            // A dead letter may have arrived meanwhile, before or after the group began.
            starts.push(if start == GroupStart::Latest { after.unacked() } else { least }.get());
        }
        self.model.topic(topic).groups.insert(group, Group { starts, ..Group::default() });
        self.model.topic(topic).give_claims();
    }
}
