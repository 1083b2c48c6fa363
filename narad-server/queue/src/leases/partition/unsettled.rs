//! Tracks the delivery counts of unsettled messages and what they wait for.
//!
//! Only messages that were given back, are waiting, or must stay in key order have an entry. All others cost nothing.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    ops::Range,
    sync::Arc,
};

use narad_core::format::Offset;

use super::turns::Turn;
use crate::leases::{
    due::{Due, Now},
    offset_set::OffsetSet,
};

/// What a message waits for before it can be leased.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Wait {
    /// Nothing. It may be leased now.
    #[default]
    Nothing,
    /// A time.
    Until(Due),
    /// An earlier message with the same key.
    ForKey,
    /// Its copy in the dead-letter topic, for this reason. It is not leased again.
    DeadLetter(Arc<str>),
    /// Other messages, because it keeps failing. It may be leased if there are none.
    Turn(Turn),
}

impl Wait {
    /// Returns true if an idle consumer cannot get the message.
    fn is_waiting(&self) -> bool {
        !matches!(self, Self::Nothing | Self::Turn(_))
    }
}

/// An unsettled message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Message {
    /// How many of its leases ended without an ack.
    pub(super) deliveries: u32,
    /// True once it has been set aside. It then no longer blocks later messages.
    pub(super) is_aside: bool,
    pub(super) wait: Wait,
    /// The hash of its key, on an ordered topic.
    pub(super) key: Option<u64>,
}

/// The unsettled messages by offset, with an index for each kind of lookup.
#[derive(Debug, Default)]
pub(super) struct Unsettled {
    messages: BTreeMap<Offset, Message>,
    /// Those that wait for a time, earliest first for each clock.
    due: BTreeSet<(Due, Offset)>,
    /// Those that wait for a dead-letter topic, except those being copied.
    dead: BTreeSet<Offset>,
    /// The messages of each key. Only the first one can be leased, or a run that begins with it.
    keys: HashMap<u64, BTreeSet<Offset>>,
    /// Those that wait for their turn, the next one first.
    turns: BTreeSet<(Turn, Offset)>,
    aside: usize,
    waiting: usize,
    /// The offsets whose state may differ from the stored one. `None` while the queue is stored whole.
    pub(super) touched: Option<OffsetSet>,
}

impl Unsettled {
    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    pub(super) fn first(&self) -> Option<Offset> {
        self.messages.first_key_value().map(|(&offset, _)| offset)
    }

    pub(super) fn get(&self, offset: Offset) -> Option<&Message> {
        self.messages.get(&offset)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Offset, &Message)> {
        self.messages.iter().map(|(&offset, message)| (offset, message))
    }

    pub(super) fn range(&self, range: Range<Offset>) -> impl Iterator<Item = (Offset, &Message)> {
        self.messages.range(range).map(|(&offset, message)| (offset, message))
    }

    /// Returns how many messages are set aside.
    pub(super) fn aside(&self) -> usize {
        self.aside
    }

    /// Returns how many messages wait for something.
    pub(super) fn waiting(&self) -> usize {
        self.waiting
    }

    /// Returns the message whose turn is next.
    pub(super) fn first_turn(&self) -> Option<(Turn, Offset)> {
        self.turns.first().copied()
    }

    /// Notes that the state of a message may have changed.
    pub(super) fn touch(&mut self, offset: Offset) {
        self.touch_all(offset..offset.saturating_add(1));
    }

    pub(super) fn touch_all(&mut self, range: Range<Offset>) {
        if let Some(touched) = &mut self.touched {
            touched.insert(range);
        }
    }

    /// Changes the state of a message. Removes its entry if there is nothing left to track.
    pub(super) fn change(&mut self, offset: Offset, change: impl FnOnce(&mut Message)) {
        let mut message = self.messages.remove(&offset).unwrap_or_default();
        self.leave_indexes(offset, &message);
        change(&mut message);
        if message == Message::default() {
            return;
        }
        self.aside += usize::from(message.is_aside);
        self.waiting += usize::from(message.wait.is_waiting());
        match &message.wait {
            Wait::Until(at) => drop(self.due.insert((*at, offset))),
            Wait::DeadLetter(_) => drop(self.dead.insert(offset)),
            Wait::Turn(turn) => drop(self.turns.insert((*turn, offset))),
            Wait::Nothing | Wait::ForKey => {}
        }
        self.messages.insert(offset, message);
    }

    /// Notes the key of a message. Returns true if no earlier message has this key.
    pub(super) fn set_key(&mut self, offset: Offset, key: u64) -> bool {
        self.change(offset, |message| message.key = Some(key));
        let of_key = self.keys.entry(key).or_default();
        of_key.insert(offset);
        of_key.first() == Some(&offset)
    }

    pub(super) fn first_of_key(&self, key: u64) -> Option<Offset> {
        self.keys.get(&key)?.first().copied()
    }

    pub(super) fn before_in_key(&self, key: u64, offset: Offset) -> Option<Offset> {
        self.keys.get(&key)?.range(..offset).next_back().copied()
    }

    pub(super) fn next_of_key(&self, key: u64, after: Offset) -> Option<Offset> {
        self.keys.get(&key)?.range(after.saturating_add(1)..).next().copied()
    }

    pub(super) fn last_of_key(&self, key: u64) -> Option<Offset> {
        self.keys.get(&key)?.last().copied()
    }

    /// Forgets a settled message. Returns its key, if it has one.
    pub(super) fn remove(&mut self, offset: Offset) -> Option<u64> {
        let message = self.messages.remove(&offset)?;
        self.leave_indexes(offset, &message);
        let key = message.key?;
        let of_key = self.keys.get_mut(&key)?;
        of_key.remove(&offset);
        if of_key.is_empty() {
            self.keys.remove(&key);
        }
        Some(key)
    }

    /// Returns a message that is due at `now`.
    pub(super) fn first_due(&self, now: Now) -> Option<Offset> {
        self.earliest().find(|(at, _)| at.left(now) <= 0).map(|&(_, offset)| offset)
    }

    /// Returns the earliest time that a message waits for, on each clock.
    pub(super) fn next_due(&self) -> impl Iterator<Item = Due> {
        self.earliest().map(|&(at, _)| at)
    }

    fn earliest(&self) -> impl Iterator<Item = &(Due, Offset)> {
        let steady = (Due::Steady(i64::MIN), Offset::ZERO);
        self.due.range(..steady).next().into_iter().chain(self.due.range(steady..).next())
    }

    /// Returns true if [`take_dead`](Self::take_dead) would return a message.
    pub(super) fn has_dead(&self) -> bool {
        !self.dead.is_empty()
    }

    /// Returns a message for the dead-letter topic, which the caller copies now. It is not returned again until
    /// [`change`](Self::change).
    pub(super) fn take_dead(&mut self) -> Option<(Offset, &Message)> {
        let offset = self.dead.pop_first()?;
        Some((offset, self.messages.get(&offset)?))
    }

    /// Returns true if [`take_dead`](Self::take_dead) can return this message.
    pub(super) fn can_take_dead(&self, offset: Offset) -> bool {
        self.dead.contains(&offset)
    }

    /// Keeps [`take_dead`](Self::take_dead) from returning a message that is being copied.
    pub(super) fn hide_dead(&mut self, offset: Offset) {
        self.dead.remove(&offset);
    }

    fn leave_indexes(&mut self, offset: Offset, message: &Message) {
        self.touch(offset);
        self.aside -= usize::from(message.is_aside);
        self.waiting -= usize::from(message.wait.is_waiting());
        match &message.wait {
            Wait::Until(at) => drop(self.due.remove(&(*at, offset))),
            Wait::DeadLetter(_) => drop(self.dead.remove(&offset)),
            Wait::Turn(turn) => drop(self.turns.remove(&(*turn, offset))),
            Wait::Nothing | Wait::ForKey => {}
        }
    }
}
