//! Keeps the leases of messages in force while a slow reader of standard output holds up their write.

use std::time::{Duration, Instant};

use tokio::{task::JoinHandle, time::sleep};

use crate::{
    client::{Client, Group, Settle},
    output::is_stdout_full,
};

/// How often to look whether the write waits for the reader.
const LOOK: Duration = Duration::from_millis(20);
/// After this time the reader counts as slow, even if no write waits. A lease of one second leaves time for a renewal.
const SLOW: Duration = Duration::from_millis(400);
/// The pause between two renewals while the length of the topic's leases is not known.
const PAUSE: Duration = Duration::from_millis(250);

/// Renews leases in the background until it is dropped. Sends nothing if the write is quick.
pub(super) struct Renewal(JoinHandle<()>);

impl Renewal {
    /// Needs a runtime with worker threads, because the write blocks the caller's thread.
    pub(super) fn begin(client: &Client, topic: &str, group: &Group, receipts: &[&str]) -> Self {
        let receipts = receipts.iter().map(|receipt| (*receipt).to_owned()).collect();
        Self(tokio::spawn(renew(client.clone(), topic.to_owned(), group.clone(), receipts)))
    }
}

impl Drop for Renewal {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn renew(client: Client, topic: String, group: Group, receipts: Vec<String>) {
    let begun = Instant::now();
    sleep(LOOK).await;
    while !is_stdout_full() && begun.elapsed() < SLOW {
        sleep(LOOK).await;
    }
    let receipts: Vec<&str> = receipts.iter().map(String::as_str).collect();
    let mut lease = None;
    loop {
        let renewed = client.settle(&topic, &group, Settle::Extend, &receipts).await;
        if lease.is_none() {
            let described = client.topic(&topic, Some(0)).await.ok();
            lease = described.map(|topic| Duration::from_millis(topic.visibility_timeout_ms));
        }
        let pause = lease.map_or(PAUSE, |lease| (lease / 3).max(LOOK));
        // A failed renewal is tried again soon. The ack reports the leases that have ended.
        sleep(if renewed.is_ok() { pause } else { pause.min(PAUSE) }).await;
    }
}
