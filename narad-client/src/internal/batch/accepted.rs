//! The answer to a batch: where its messages are.

use std::sync::OnceLock;

use bytes::Bytes;
use serde::Deserialize;

use crate::internal::sizes::MAX_BATCH;

/// Where a message is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Place {
    /// The partition.
    pub partition: u32,
    /// The offset in the partition.
    pub offset: u64,
}

/// The body of a 202. Most senders want no place, so it is parsed only for the first that does.
#[derive(Debug)]
pub struct Accepted {
    answer: Bytes,
    places: OnceLock<Vec<Place>>,
}

#[derive(Deserialize)]
struct Answer {
    stored: Vec<Run>,
}

#[derive(Deserialize)]
struct Run {
    partition: u32,
    offset: u64,
    count: u64,
}

impl Accepted {
    pub(super) fn new(answer: Bytes) -> Self {
        Self { answer, places: OnceLock::new() }
    }

    /// Returns the place of a message by its index in the batch, or `None` if the broker names none.
    pub(crate) fn place(&self, index: usize) -> Option<Place> {
        let places = self.places.get_or_init(|| {
            let runs = serde_json::from_slice(&self.answer).into_iter().flat_map(|Answer { stored }| stored);
            let places = runs.flat_map(|Run { partition, offset, count }| {
                (offset..offset.saturating_add(count)).map(move |offset| Place { partition, offset })
            });
            places.take(MAX_BATCH).collect()
        });
        places.get(index).copied()
    }
}
