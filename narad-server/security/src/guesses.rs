//! Tells a new guess from the repeat of a wrong password.
//!
//! A program with an outdated password sends it again and again. It learns nothing from that, so it must never make
//! clients with the right password wait. Their addresses say nothing: behind a proxy, all have the same.

use std::{collections::VecDeque, time::Duration};

use narad_meta::PasswordHash;

use crate::throttle::Throttle;

/// How many wrong passwords of a user are remembered.
const REMEMBERED: usize = 32;

/// The wrong passwords of one user. All times are monotonic.
#[derive(Default)]
pub(crate) struct Guesses {
    /// Counts different passwords, and slows down all that are not verified.
    throttle: Throttle,
    /// The oldest is first.
    refused: VecDeque<Refused>,
}

struct Refused {
    digest: [u8; 32],
    /// The hash that the password has failed against. It may be right for a later one.
    hash: PasswordHash,
    /// Slows down only this password. `None` for one that this process has accepted before.
    repeats: Option<Throttle>,
}

impl Guesses {
    /// Returns true if the password with this digest is known not to match `hash`.
    ///
    /// # Errors
    /// How long to wait before this password is tried.
    pub(crate) fn is_repeat(
        &mut self,
        digest: &[u8; 32],
        hash: &PasswordHash,
        now: Duration,
    ) -> Result<bool, Duration> {
        self.throttle.check(now)?;
        let refused = self.refused.iter_mut().find(|one| one.digest == *digest && one.hash == *hash);
        let Some(refused) = refused else { return Ok(false) };
        if let Some(repeats) = &mut refused.repeats {
            repeats.check(now)?;
            repeats.wrong(now);
        }
        Ok(true)
    }

    /// Notes a password that does not match `hash`. It is a guess, unless it `was_right` before. Returns true if further
    /// guesses have to wait from now on.
    pub(crate) fn wrong(
        &mut self,
        digest: [u8; 32],
        hash: &PasswordHash,
        was_right: bool,
        now: Duration,
    ) -> bool {
        if self.refused.len() == REMEMBERED {
            self.refused.pop_front();
        }
        let mut repeats = Throttle::default();
        repeats.wrong(now);
        self.refused.push_back(Refused {
            digest,
            hash: hash.clone(),
            repeats: (!was_right).then_some(repeats),
        });
        !was_right && self.throttle.wrong(now)
    }

    /// Begins all counts anew, because the correct password was given.
    pub(crate) fn right(&mut self) {
        self.throttle.right();
        self.refused.iter_mut().filter_map(|one| one.repeats.as_mut()).for_each(Throttle::right);
    }
}
