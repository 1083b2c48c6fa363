//! The `Clock` trait, through which the engine reads the time. Nothing else in the engine reads a clock, so retention,
//! timers and commit times are tested without sleeping.

use std::{fmt::Debug, time::Duration};

use crate::units::duration;

/// A source of wall time and of monotonic time.
///
/// Wall time may jump in either direction. It is used for stored times (commit times), and for the age of data that
/// outlives a process. Monotonic time never goes back; it is used for every interval and deadline.
pub trait Clock: Debug + Send + Sync + 'static {
    /// Wall time in milliseconds since the Unix epoch. Never negative.
    fn unix_ms(&self) -> i64;

    /// Time since an origin that the clock chooses. Never decreases.
    fn monotonic(&self) -> Duration;
}

/// The operating system's clocks.
#[derive(Debug)]
pub struct SystemClock {
    origin: std::time::Instant,
}

impl SystemClock {
    /// Creates a clock whose monotonic origin is now.
    #[expect(clippy::disallowed_methods, reason = "this is the one place that reads the real clock")]
    pub fn new() -> Self {
        Self { origin: std::time::Instant::now() }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for SystemClock {
    #[expect(clippy::disallowed_methods, reason = "this is the one place that reads the real clock")]
    fn unix_ms(&self) -> i64 {
        std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).map_or(0, duration::millis)
    }

    fn monotonic(&self) -> Duration {
        self.origin.elapsed()
    }
}
