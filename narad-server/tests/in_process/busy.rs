//! Takes the threads that read a caller's requests, to show what needs them.

use std::sync::mpsc;

use narad_broker::{Broker, Session};

/// Occupies so many threads of `client` until the result is dropped. A caller has four.
pub(crate) async fn occupy_threads(broker: &Broker, client: &Session, count: usize) -> Vec<mpsc::Sender<()>> {
    let mut held = Vec::new();
    for _ in 0..count {
        let (release, released) = mpsc::channel();
        let (begun, has_begun) = tokio::sync::oneshot::channel();
        let memory = broker.memory().clone();
        let caller = client.identity();
        tokio::spawn(async move { memory.compute(&caller, move || (begun.send(()), released.recv())).await });
        has_begun.await.unwrap();
        held.push(release);
    }
    held
}
