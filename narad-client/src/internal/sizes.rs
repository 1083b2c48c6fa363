//! Decides how many messages the next request has.
//!
//! A broker refuses a batch as a whole. If it names the message that it objects to, the messages before that one go first,
//! and then that message alone. Otherwise smaller and smaller batches find it.

use std::time::Duration;

/// The most messages that `/v1` accepts in a batch.
pub const MAX_BATCH: usize = 1000;
/// The messages of the first batch. Batches grow only while the broker takes them at once, because a rate limit lets a
/// batch of any size pass, and then nothing until it is paid back.
const FIRST_BATCH: usize = 64;
/// If a body of this size is slow, the cause is the broker and not the link.
const SMALL_BODY: usize = 64 << 10;

/// How the request for some messages has ended.
#[derive(Debug, Clone, Copy)]
pub enum Went {
    Well,
    /// Twice as many messages might run into the timeout.
    Slowly,
    /// It failed, or had to be repeated.
    Badly,
}

impl Went {
    /// Judges a request with a body of `bytes`. It `is_smooth` if its first attempt succeeded.
    pub fn of(is_smooth: bool, bytes: usize, took: Duration, timeout: Duration) -> Self {
        if !is_smooth {
            Self::Badly
        } else if bytes > SMALL_BODY && took > timeout / 4 {
            Self::Slowly
        } else {
            Self::Well
        }
    }
}

#[derive(Debug)]
pub struct Sizes {
    usual: usize,
    largest: usize,
    /// How many messages come before the one that the broker has named.
    before_named: Option<usize>,
}

impl Sizes {
    pub fn up_to(most: usize) -> Self {
        let largest = most.clamp(1, MAX_BATCH);
        Self { usual: FIRST_BATCH.min(largest), largest, before_named: None }
    }

    pub fn next(&self) -> usize {
        self.before_named.unwrap_or(self.usual).max(1)
    }

    /// Notes that `count` messages must be sent again in parts. `named` is the index of the message at fault.
    pub fn split(&mut self, count: usize, named: Option<usize>) {
        (self.usual, self.before_named) = (count / 2, named);
    }

    /// Notes that `count` messages are done with.
    pub fn settled(&mut self, count: usize, went: Went) {
        match went {
            Went::Well => self.usual = self.usual.max(2 * count).min(self.largest),
            Went::Badly if self.before_named != Some(0) => self.usual = count / 2,
            Went::Slowly | Went::Badly => {}
        }
        self.before_named = self.before_named.and_then(|before| before.checked_sub(count));
    }
}
