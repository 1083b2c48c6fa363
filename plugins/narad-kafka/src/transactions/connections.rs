//! Tells a delayed EndTxn from a current one, in the versions in which the epoch cannot (TX-26).
//!
//! A client gives up on a request by closing its connection. So once a producer has used a newer connection, whatever
//! still comes on an older one is from the past.

use std::{collections::HashMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::state::Producer;
use crate::context::Connection;

/// A connection whose client has been silent for so long is closed.
const REMEMBERED: Duration = Duration::from_secs(900);
/// With so many producers, all are forgotten. Each is known again from its next request.
const MAX_PRODUCERS: usize = 100_000;

/// The number of each producer's newest connection, and when it was last used.
#[derive(Default)]
pub(crate) struct Connections(Mutex<HashMap<Producer, (u64, Instant)>>);

impl Connections {
    /// Notes a request of `producer`. Returns false if it has used a newer connection.
    pub(super) fn note(&self, producer: Producer, connection: &Connection) -> bool {
        let mut all = self.0.lock();
        if all.len() >= MAX_PRODUCERS {
            *all = HashMap::new();
        }
        let newest = all.get(&producer).map_or(0, |(newest, _)| *newest).max(connection.number);
        all.insert(producer, (newest, Instant::now()));
        newest == connection.number
    }

    pub(super) fn forget_old(&self) {
        self.0.lock().retain(|_, (_, used)| used.elapsed() < REMEMBERED);
    }
}
