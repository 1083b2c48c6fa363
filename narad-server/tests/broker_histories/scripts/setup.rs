//! The seeds and the first steps that scripts share.

use std::time::Duration;

use crate::{history::History, model::ORDERS};

pub(super) const ON_A_DISK: u64 = 0;
pub(super) const WITH_A_BUCKET: u64 = 1;

impl History {
    pub(super) async fn make_orders_local(&mut self) {
        while !self.model.topics[ORDERS].is_local {
            self.delete_topic(ORDERS).await;
            self.create_topic(ORDERS).await;
        }
    }

    /// Gives `orders` one partition, consumers in the default group, no limit of deliveries, and a child without a delay.
    pub(super) async fn make_orders_plain(&mut self) {
        loop {
            let partitions = self.machine.session().topic(ORDERS).await.unwrap().settings.partitions;
            let orders = &self.model.topics[ORDERS];
            if partitions == 1 && orders.uses_default_group && orders.max_deliveries == 0 {
                break;
            }
            self.delete_topic(ORDERS).await;
            self.create_topic(ORDERS).await;
        }
        while self.model.link_ms != Some(0) {
            self.attach_or_detach().await;
        }
    }

    pub(super) async fn produce_with_a_key(&mut self) {
        let id = self.compose(Duration::ZERO, true);
        self.send(&[id]).await;
        self.catch_up().await;
    }
}
