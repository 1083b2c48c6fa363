//! What `consumed` keeps for a reader that has not come yet.

use narad_server::broker::GroupStart;

use super::setup::{FIRST, MOMENT, ON_A_DISK};
use crate::histories::{
    clients::GROUPS,
    history::History,
    model::{AUDIT, DEAD, DEFAULT, Name, ORDERS},
    retention::Retention,
    run,
};

impl History {
    /// Makes `orders` a queue with messages and a child.
    async fn fill_queue(&mut self) {
        self.make_orders_plain().await;
        while !self.model.topics[ORDERS].is_queue {
            self.produce_of("a").await;
        }
    }

    /// Gives `name` the retention `consumed`, and waits for a sweep. A deletion in the child shows it.
    async fn delete_consumed(&mut self, name: Name) {
        self.set_retention(name, Retention::Consumed(0)).await;
        self.set_retention(AUDIT, Retention::Consumed(0)).await;
        for (topic, group) in self.consumers().into_iter().filter(|(topic, _)| *topic == AUDIT) {
            self.drain(topic, group).await;
        }
        self.wait_for_a_deletion(AUDIT).await;
        self.pass(MOMENT).await;
    }
}

#[test]
fn a_copy_to_a_child_settles_nothing_for_the_reader_of_a_queue() {
    run(ON_A_DISK, async |history| {
        history.fill_queue().await;

        history.delete_consumed(ORDERS).await;

        assert!(history.consume(ORDERS, DEFAULT, 1).await);
    });
}

#[test]
fn a_message_stays_for_the_group_that_comes_last() {
    for (first, last) in [(GROUPS[0], DEFAULT), (DEFAULT, GROUPS[0])] {
        run(ON_A_DISK, async |history| {
            history.fill_queue().await;
            history.create_group(ORDERS, GROUPS[0], GroupStart::Earliest).await;
            history.restart().await;
            history.drain(ORDERS, first).await;

            history.delete_consumed(ORDERS).await;

            assert!(history.consume(ORDERS, last, 1).await);
        });
    }
}

#[test]
fn a_dead_letter_stays_for_the_next_redrive_after_a_named_group_has_read_it() {
    run(ON_A_DISK, async |history| {
        history.make_orders_plain().await;
        history.create_group(DEAD, GROUPS[0], GroupStart::Earliest).await;
        history.redrive().await;
        history.produce_of("a").await;
        history.consume(ORDERS, DEFAULT, 1).await;
        history.settle(ORDERS, DEFAULT, FIRST, None).await;
        history.catch_up().await;
        history.drain(DEAD, GROUPS[0]).await;

        history.delete_consumed(DEAD).await;

        assert_eq!(history.model.topics[DEAD].owed(DEFAULT).count(), 1);
    });
}
