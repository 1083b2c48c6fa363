//! Keeps track of running deletes. A name is free in the metadata before its directory is gone.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

/// The name of each delete's topic, and a channel that closes at its end.
#[derive(Default)]
pub(super) struct Deletes(Mutex<Vec<(Arc<str>, watch::Sender<()>)>>);

impl Deletes {
    /// Notes a delete, which runs until the result is dropped.
    pub(super) fn begin(&self, topic: &Arc<str>) -> watch::Receiver<()> {
        let (end, running) = watch::channel(());
        let mut deletes = self.0.lock();
        deletes.retain(|(_, end)| !end.is_closed());
        deletes.push((Arc::clone(topic), end));
        running
    }

    /// Waits for the deletes of `topic` that are running now.
    pub(super) async fn ended(&self, topic: &str) {
        let running: Vec<_> = self.0.lock().iter().filter(|(name, _)| **name == *topic).cloned().collect();
        for (_, end) in running {
            end.closed().await;
        }
    }
}
