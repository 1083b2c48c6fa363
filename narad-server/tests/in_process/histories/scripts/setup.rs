//! The seeds and the first steps that scripts share.

use std::time::Duration;

use narad_server::broker::NewTopic;
use serde_json::json;

use crate::histories::{
    history::{History, Patience},
    model::{DEAD, HOUR_MS, LEASE_MS, Name, ORDERS, Place, Topic},
    operators::settings,
    retention::Retention,
};

pub(super) const ON_A_DISK: u64 = 0;
pub(super) const WITH_A_BUCKET: u64 = 1;
pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const HOUR: Duration = Duration::from_secs(3600);
/// Enough time for the next sweep.
pub(super) const MOMENT: Duration = Duration::from_millis(10);
/// Where a topic with one partition has its first message.
pub(super) const FIRST: Place = Place { partition: 0, offset: 0 };

impl History {
    pub(super) async fn make_orders_local(&mut self) {
        while !self.model.topics[ORDERS].is_local {
            self.delete_topic(ORDERS).await;
            self.create_topic(ORDERS).await;
        }
    }

    /// Gives `orders` one partition, consumers in the default group, no limit of deliveries, and a child without a delay.
    pub(super) async fn make_orders_plain(&mut self) {
        self.replace_orders(false).await;
    }

    /// Like [`make_orders_plain`](Self::make_orders_plain), for an ordered topic.
    pub(super) async fn make_orders_ordered(&mut self) {
        self.replace_orders(true).await;
    }

    async fn replace_orders(&mut self, is_ordered: bool) {
        self.delete_topic(ORDERS).await;
        let json = json!({
            "partitions": 1, "ordered": is_ordered, "retention": "forever", "codec": "none",
            "visibility_timeout_ms": LEASE_MS, "dead_letter": DEAD, "max_deliveries": 0,
        });
        self.note(format!("create {ORDERS} with {json}"));
        let new = NewTopic {
            name: ORDERS.to_owned(),
            settings: settings(json),
            spread: Some(true),
            ..NewTopic::default()
        };
        self.machine.session().create_topic(new).await.unwrap();
        self.model.topics.insert(
            ORDERS,
            Topic { uses_default_group: true, has_dead_letter: true, ..Topic::new(is_ordered) },
        );
        while self.model.link_ms != Some(0) {
            self.attach_or_detach().await;
        }
    }

    /// Produces one message with this message key, and waits until it is stored.
    pub(super) async fn produce_of(&mut self, key: &'static str) {
        let id = self.compose(Duration::ZERO, false);
        self.sent[id as usize].message.key = key.into();
        assert_eq!(self.send(&[id]).await, None);
        self.catch_up().await;
    }

    /// Gives `orders` two segments that each begin with a message of the same key. The first one expires in an hour.
    pub(super) async fn fill_two_segments(&mut self) {
        self.set_retention(ORDERS, Retention::Age(2 * HOUR_MS)).await;
        self.produce_of("a").await;
        self.pass(HOUR).await;
        self.produce_of("b").await;
        self.pass(HOUR).await;
        self.produce_of("a").await;
    }

    pub(super) async fn wait_for_a_deletion(&mut self, name: Name) {
        let patience = Patience::new();
        while !self.model.topics[name].records.values().any(|stored| stored.is_deleted) {
            patience.wait(&format!("retention deletes nothing of {name}")).await;
            self.pass(MOMENT).await;
        }
    }

    pub(super) async fn produce_with_a_key(&mut self) {
        let id = self.compose(Duration::ZERO, true);
        self.send(&[id]).await;
        self.catch_up().await;
    }
}
