//! `Producer::append_at` stores a batch only at the offset that its caller expects.

use futures_util::future::join_all;
use narad_core::internal::testkit::CallKind;
use narad_server::broker::{BrokerError, Message, PartitionId};
use serde_json::json;

use crate::broker::simulated::{HOUR, JOURNAL, Simulated, after, hold, message, while_held};

/// Returns the offset after the messages, or the next offset that a refusal names.
async fn append_at(narad: &Simulated, expected: u32, messages: Vec<Message>) -> Result<u64, u64> {
    match narad.session.producer("t").unwrap().append_at(PartitionId(0), expected.into(), messages).await {
        Ok(offsets) => Ok(offsets.end.get()),
        Err(BrokerError::WrongOffset { next, .. }) => Err(next.get()),
        Err(error) => panic!("{error}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_52_of_callers_that_expect_the_same_offset_one_wins() {
    let narad = Simulated::start().await;
    narad.create("t", json!({})).await;
    let mut winners = Vec::new();

    for expected in [0, 2, 4] {
        let batch = |caller: usize| vec![message(&caller.to_string()); 2];
        let outcomes = join_all((0..8).map(|caller| append_at(&narad, expected, batch(caller)))).await;

        let end = u64::from(expected) + 2;
        assert_eq!(outcomes.iter().filter(|outcome| **outcome == Err(end)).count(), 7);
        winners.extend(vec![outcomes.iter().position(|outcome| *outcome == Ok(end)).unwrap().to_string(); 2]);
    }

    assert_eq!(append_at(&narad, 7, vec![message("too far")]).await, Err(6));
    assert_eq!(narad.drain("t", "").await, winners);
    assert_eq!(narad.broker.gauges().await.errors, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_52_messages_whose_commit_still_runs_count() {
    let narad = Simulated::start().await;
    narad.create("t", json!({})).await;
    narad.put("t", message("a")).await;
    let gate = hold(&narad.disk, CallKind::SyncData, JOURNAL);

    let overtakes = while_held(&gate, append_at(&narad, 1, vec![message("overtakes")]));
    let ((), outcome) = tokio::join!(narad.put("t", message("b")), overtakes);

    assert_eq!(outcome, Err(2));
    assert_eq!(narad.drain("t", "").await, ["a", "b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_52_a_delayed_message_has_its_offset_at_once() {
    let narad = Simulated::start().await;
    narad.create("t", json!({})).await;

    assert_eq!(append_at(&narad, 0, vec![after(HOUR, "later")]).await, Ok(1));
    assert_eq!(append_at(&narad, 1, vec![message("now")]).await, Ok(2));

    assert_eq!(narad.drain("t", "").await, ["now"]);
    narad.clock.advance(HOUR);
    assert_eq!(narad.drain("t", "").await, ["later"]);
}
