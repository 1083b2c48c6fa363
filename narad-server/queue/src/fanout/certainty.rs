//! Tracks whether the fan-out knows every child of a topic. While a child may be unknown, none of the parent's messages
//! count as settled.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use narad_core::identity::Incarnation;
use parking_lot::Mutex;

/// Tracks whether the fan-out knows all links.
#[derive(Debug, Default)]
pub(super) struct Certainty {
    links_are_known: AtomicBool,
    /// Parents that are getting a child, and how many.
    linking: Mutex<HashMap<Incarnation, usize>>,
}

impl Certainty {
    pub(super) fn set_known(&self, known: bool) {
        self.links_are_known.store(known, Ordering::SeqCst);
    }

    pub(super) fn is_certain(&self, parent: Incarnation) -> bool {
        self.links_are_known.load(Ordering::SeqCst) && !self.linking.lock().contains_key(&parent)
    }
}

/// Marks a parent that is getting a child. Until this is dropped, none of its messages count as settled.
#[derive(Debug)]
pub struct Linking {
    certainty: Arc<Certainty>,
    parent: Incarnation,
}

impl Linking {
    pub(super) fn begin(certainty: &Arc<Certainty>, parent: Incarnation) -> Self {
        *certainty.linking.lock().entry(parent).or_default() += 1;
        Self { certainty: Arc::clone(certainty), parent }
    }
}

impl Drop for Linking {
    fn drop(&mut self) {
        let mut linking = self.certainty.linking.lock();
        if let Some(count) = linking.get_mut(&self.parent) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                linking.remove(&self.parent);
            }
        }
    }
}
