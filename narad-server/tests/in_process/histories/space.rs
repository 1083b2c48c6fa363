//! The last step of a history: what retention must delete, once every message is due and settled.

use std::time::Duration;

use rand::RngExt;
use serde_json::json;

use crate::histories::{
    history::{History, Patience},
    model::{AUDIT, Name, ORDERS},
    retention::Retention,
};

impl History {
    pub(crate) async fn free_space(&mut self) {
        // A child with a delay would hold new messages back.
        if self.model.link_ms.is_none_or(|delay_ms| delay_ms == 0) && self.rng.random_bool(0.3) {
            return self.fill_until_size_makes_room().await;
        }
        let name = self.pick([ORDERS, AUDIT]);
        self.set_retention(name, Retention::Consumed(0)).await;
        // A topic without consumers keeps everything. A default group that was never used is not waited for.
        let has_consumers = self.consumers().iter().any(|(topic, _)| *topic == name);
        let patience = Patience::new();
        loop {
            // The broker may learn what is settled only once it has closed the idle partition.
            self.pass(Duration::from_secs(3600)).await;
            self.drain_all().await;
            match self.model.topics[name].records.values().find(|stored| !stored.is_deleted) {
                Some(kept) if has_consumers => {
                    patience.wait(&format!("`consumed` keeps {} in {name}", kept.id)).await;
                }
                _ => return,
            }
        }
    }

    /// A topic whose `size` is below its `max_bytes` must not stay full.
    async fn fill_until_size_makes_room(&mut self) {
        self.set_retention(ORDERS, Retention::Tiny).await;
        self.edit(ORDERS, json!({"max_bytes": 100, "max_messages_per_second": 0})).await.unwrap();
        self.model.topic(ORDERS).has_quota = true;
        let (patience, mut was_full) = (Patience::new(), false);
        loop {
            let id = self.compose(Duration::ZERO, false);
            match self.send(&[id]).await {
                None if was_full => return self.catch_up().await,
                None => {}
                Some(error) => was_full |= error.contains("max_bytes"),
            }
            self.catch_up().await;
            self.pass(Duration::from_secs(1)).await;
            patience.wait(if was_full { "the topic stays full" } else { "the topic is never full" }).await;
        }
    }

    pub(crate) async fn set_retention(&mut self, name: Name, retention: Retention) {
        self.edit(name, json!({"retention": retention.setting()})).await.unwrap();
        self.model.topic(name).retention = retention;
    }
}
