//! Remembers when recent messages were first received. The broker does not store that: it would cost a write for each.

use narad_broker::{Delivery, Topic};
use parking_lot::Mutex;

/// How many messages are remembered. A later one takes the slot of an earlier one.
const SLOTS: u64 = 1 << 16;

/// For each slot, the place of a message and the time of its first receive.
#[derive(Debug)]
pub(crate) struct FirstReceives(Mutex<Vec<(u64, i64)>>);

impl Default for FirstReceives {
    fn default() -> Self {
        Self(Mutex::new(vec![(0, 0); SLOTS as usize]))
    }
}

impl FirstReceives {
    /// Notes a delivery, and returns when its message was first received. If that is not known, this is the first time.
    pub(crate) fn note(&self, topic: &Topic, delivery: &Delivery, now_ms: i64) -> i64 {
        let partition = topic.id.get().wrapping_mul(2 * u64::from(delivery.partition.0) + 1);
        let place = partition.wrapping_add(delivery.record.offset.get());
        let mut slots = self.0.lock();
        let Some(slot) = slots.get_mut((place % SLOTS) as usize) else { return now_ms };
        if slot.0 != place {
            *slot = (place, now_ms);
        }
        slot.1
    }
}
