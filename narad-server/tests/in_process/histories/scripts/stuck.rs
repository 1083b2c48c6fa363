//! Messages that cannot reach the files of their partition.

use std::time::Duration;

use narad_core::internal::testkit::CallKind;

use super::setup::{ON_A_DISK, WITH_A_BUCKET};
use crate::histories::{
    model::{DEFAULT, ORDERS},
    run,
};

#[test]
fn a_broken_partition_makes_no_other_repeat_after_a_stop() {
    run(ON_A_DISK, async |history| {
        history.make_orders_plain().await;
        history.break_partition(Some(CallKind::Write)).await;
        let ids = [(); 2].map(|()| history.compose(Duration::ZERO, false));
        history.send(&ids).await;
        history.catch_up().await;
        history.drain(ORDERS, DEFAULT).await;

        history.restart().await;

        history.produce_of("a").await;
        history.crash().await;
    });
}

#[test]
fn the_messages_of_a_broken_partition_are_counted_and_survive() {
    for (seed, call) in [(ON_A_DISK, Some(CallKind::Write)), (WITH_A_BUCKET, None)] {
        run(seed, async |history| {
            history.break_partition(call).await;
            history.check_broken_counts().await;
            history.restart().await;
            history.back_up().await;

            history.crash().await;
            history.check_broken_counts().await;
            history.restore_all().await;

            history.check_broken_counts().await;
        });
    }
}

#[test]
fn a_message_counts_as_soon_as_it_is_accepted() {
    run(ON_A_DISK, async |history| {
        history.make_orders_plain().await;
        while history.model.link_ms.is_none_or(|delay_ms| delay_ms == 0) {
            history.attach_or_detach().await;
        }

        for _ in 0..3 {
            history.produce_and_count().await;
            history.catch_up().await;
        }
    });
}
