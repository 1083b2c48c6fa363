//! What is accepted, when it is delivered, and what wakes a consumer.

use std::time::Duration;

use super::setup::ON_A_DISK;
use crate::run;

#[test]
fn text_is_accepted_again_once_the_schema_is_removed() {
    run(ON_A_DISK, async |history| {
        let id = history.compose(Duration::ZERO, false);
        history.sent[id as usize].message.payload = format!("text-{id}").into();
        history.set_or_remove_schema().await;
        assert!(history.send(&[id]).await.is_some());

        history.set_or_remove_schema().await;

        assert_eq!(history.send(&[id]).await, None);
        history.catch_up().await;
    });
}

#[test]
fn durations_end_on_time_after_the_clock_is_set_back() {
    run(ON_A_DISK, async |history| history.set_clock_back().await);
}
