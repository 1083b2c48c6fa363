//! Decides how many lines the next request has.
//!
//! A broker refuses a batch as a whole. If it names the line that it objects to, the lines before that one go first,
//! and then that line alone. Otherwise smaller and smaller batches find it.

/// The most messages that `/v1` accepts in a batch.
const MAX_BATCH: usize = 1000;
/// The lines of the first batch. Batches grow only while the broker takes them at once, because a rate limit lets a
/// batch of any size pass, and then nothing until it is paid back.
const FIRST_BATCH: usize = 64;

/// How the request for some lines has ended.
#[derive(Debug, Clone, Copy)]
pub enum Went {
    Well,
    /// Twice as many lines might run into the timeout.
    Slowly,
    /// It failed, or had to be repeated.
    Badly,
}

pub struct Sizes {
    usual: usize,
    largest: usize,
    /// How many lines come before the one that the broker has named.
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

    /// Notes that `count` lines must be sent again in parts. `named` is the index of the line at fault.
    pub fn split(&mut self, count: usize, named: Option<usize>) {
        (self.usual, self.before_named) = (count / 2, named);
    }

    /// Notes that `count` lines are done with.
    pub fn settled(&mut self, count: usize, went: Went) {
        match went {
            Went::Well => self.usual = self.usual.max(2 * count).min(self.largest),
            Went::Badly if self.before_named != Some(0) => self.usual = count / 2,
            Went::Slowly | Went::Badly => {}
        }
        self.before_named = self.before_named.and_then(|before| before.checked_sub(count));
    }
}
