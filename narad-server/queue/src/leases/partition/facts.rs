//! The keys and times of a partition's parked messages. They are the same for all groups, so they are kept once.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicUsize, Ordering},
};

use parking_lot::Mutex;

use super::bits::BLOCK;
use crate::leases::due::Due;

/// Stands for no key. A message whose key has this hash is never parked.
pub(super) const NO_KEY: u64 = 0;

/// What is known of the messages that any group of a partition has parked.
#[derive(Debug, Default)]
pub(in crate::leases) struct Facts {
    tables: Mutex<Tables>,
    len: AtomicUsize,
}

#[derive(Debug, Default)]
struct Tables {
    /// The messages of each block of offsets, in their order.
    blocks: BTreeMap<u64, Vec<Fact>>,
    /// Each key, with each block that has a message of it.
    keys: BTreeSet<(u64, u64)>,
}

/// One message, in 20 bytes.
#[derive(Debug, Clone, Copy)]
#[repr(C, packed(4))]
struct Fact {
    key: u64,
    /// Positive for [`Due::Wall`], negative for [`Due::Steady`], 0 if no time is known.
    time: i64,
    /// Its offset in its block.
    index: u16,
    /// How many groups have parked it.
    users: u16,
}

impl Fact {
    fn key(self) -> u64 {
        self.key
    }

    fn due(self) -> Option<Due> {
        match self.time {
            0 => None,
            time @ 1.. => Some(Due::Wall(time)),
            time => Some(Due::Steady(-time)),
        }
    }

    fn offset(self, block: u64) -> u64 {
        block * BLOCK + u64::from(self.index)
    }
}

/// Returns how many of the facts of a block lie below `offset`.
fn count_below(facts: &[Fact], block: u64, offset: u64) -> usize {
    facts.partition_point(|fact| fact.offset(block) < offset)
}

impl Facts {
    /// Returns how many messages at least one group has parked.
    pub(in crate::leases) fn len(&self) -> usize {
        self.len.load(Ordering::Relaxed)
    }

    /// Notes that a group has parked a message.
    pub(super) fn add(&self, offset: u64, key: u64, due: Option<Due>) {
        let (tables, block, index) = (&mut *self.tables.lock(), offset / BLOCK, (offset % BLOCK) as u16);
        let time = match due {
            None => 0,
            Some(Due::Wall(at)) => at.max(1),
            Some(Due::Steady(at)) => -at.max(1),
        };
        let facts = tables.blocks.entry(block).or_insert_with(|| Vec::with_capacity(1));
        let at = count_below(facts, block, offset);
        if let Some(known) = facts.get_mut(at).filter(|known| known.offset(block) == offset) {
            known.users += 1;
            if time != 0 {
                known.time = time;
            }
            return;
        }
        facts.insert(at, Fact { key, time, index, users: 1 });
        self.len.fetch_add(1, Ordering::Relaxed);
        if key != NO_KEY {
            tables.keys.insert((key, block));
        }
    }

    /// Notes that a group no longer has a message parked. Returns its key.
    pub(super) fn remove(&self, offset: u64) -> Option<u64> {
        let (tables, block) = (&mut *self.tables.lock(), offset / BLOCK);
        let facts = tables.blocks.get_mut(&block)?;
        let at = count_below(facts, block, offset);
        let fact = facts.get_mut(at).filter(|fact| fact.offset(block) == offset)?;
        fact.users -= 1;
        let Fact { key, users, .. } = *fact;
        if users == 0 {
            facts.remove(at);
            self.len.fetch_sub(1, Ordering::Relaxed);
            if key != NO_KEY && !facts.iter().any(|other| other.key() == key) {
                tables.keys.remove(&(key, block));
            }
            if facts.is_empty() {
                tables.blocks.remove(&block);
            } else if facts.len() < facts.capacity() / 4 {
                facts.shrink_to(2 * facts.len());
            }
        }
        (key != NO_KEY).then_some(key)
    }

    /// Returns the key and the time of a message, if any group has parked it.
    pub(super) fn get(&self, offset: u64) -> Option<(u64, Option<Due>)> {
        let (tables, block) = (self.tables.lock(), offset / BLOCK);
        let facts = tables.blocks.get(&block)?;
        let fact =
            facts.get(count_below(facts, block, offset)).filter(|fact| fact.offset(block) == offset)?;
        Some((fact.key(), fact.due()))
    }

    /// Returns the messages of a block that have a time.
    pub(super) fn times(&self, block: u64) -> Vec<(u64, Due)> {
        let tables = self.tables.lock();
        let facts = tables.blocks.get(&block).into_iter().flatten();
        facts.filter_map(|fact| Some((fact.offset(block), fact.due()?))).collect()
    }

    /// Returns the last message of a key below `offset`.
    pub(super) fn last_below(&self, key: u64, offset: u64) -> Option<u64> {
        let tables = self.tables.lock();
        tables.keys.range((key, 0)..=(key, offset / BLOCK)).rev().find_map(|&(_, block)| {
            let facts = tables.blocks.get(&block)?;
            let below = facts.get(..count_below(facts, block, offset))?;
            below.iter().rfind(|fact| fact.key() == key).map(|fact| fact.offset(block))
        })
    }

    /// Returns the first message of a key from `offset` on.
    pub(super) fn first_from(&self, key: u64, offset: u64) -> Option<u64> {
        let tables = self.tables.lock();
        tables.keys.range((key, offset / BLOCK)..=(key, u64::MAX)).find_map(|&(_, block)| {
            let facts = tables.blocks.get(&block)?;
            let onwards = facts.get(count_below(facts, block, offset)..)?;
            onwards.iter().find(|fact| fact.key() == key).map(|fact| fact.offset(block))
        })
    }
}
