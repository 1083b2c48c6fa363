//! Which thread wakes a lone producer.

use std::{
    future::poll_fn,
    pin::pin,
    sync::{Arc, mpsc},
    task::{Context, Wake, Waker},
    thread,
    time::Duration,
};

use narad_server::broker::PartitionId;
use serde_json::json;
use tokio::time::timeout;

use crate::broker::simulated::{Simulated, message};

/// Passes each wake on, and reports whether a thread of the engine made it.
struct Witness(Waker, mpsc::Sender<bool>);

impl Wake for Witness {
    fn wake(self: Arc<Self>) {
        _ = self.1.send(thread::current().name().is_some_and(|name| name.starts_with("narad-io")));
        self.0.wake_by_ref();
    }
}

/// Checks who wakes a produce, and who wakes an append.
async fn expect_wakes(simulated: &Simulated, by_engine: bool) {
    let producer = simulated.session.producer("orders").unwrap();
    let produce = async || _ = producer.produce_batch(vec![message("x")]).await.unwrap();
    expect_wakes_of(produce, by_engine).await;
    let append = async || _ = producer.append_here(PartitionId(0), vec![message("x")]).await.unwrap();
    expect_wakes_of(append, by_engine).await;
}

/// Writes until 20 wakes in a row come from the expected side.
async fn expect_wakes_of(write: impl AsyncFn(), by_engine: bool) {
    let ((report, wakes), mut in_a_row) = (mpsc::channel(), 0);
    let produce = async {
        while in_a_row < 20 {
            let mut produce = pin!(write());
            let witnessed = poll_fn(|cx| {
                let waker = Arc::new(Witness(cx.waker().clone(), report.clone())).into();
                produce.as_mut().poll(&mut Context::from_waker(&waker))
            });
            witnessed.await;
            for wake in wakes.try_iter() {
                in_a_row = if wake == by_engine { in_a_row + 1 } else { 0 };
            }
        }
    };
    assert!(timeout(Duration::from_secs(60), produce).await.is_ok(), "by the engine: {by_engine}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_serving_thread_commits_only_if_that_is_allowed() {
    let simulated = Simulated::start().await;
    simulated.create("orders", json!({})).await;
    expect_wakes(&simulated, true).await;

    simulated.broker.commit_in_serving_threads();
    expect_wakes(&simulated, false).await;
}
