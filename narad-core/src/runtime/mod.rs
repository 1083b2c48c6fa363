//! Resources that the logs of a process share: the disk and the clock, a bounded pool of workers for blocking file I/O,
//! one timer, the thread for notifiers, the frame cache, and counters.

mod handle;
mod notify;
mod options;
mod pool;
mod promise;
mod shares;
mod timer;

pub use self::{handle::Runtime, options::RuntimeOptions};
pub(crate) use self::{
    promise::{Deliver, Promise, promise},
    shares::Scan,
    timer::{Due, TimerEntry},
};

/// What [`crate::internal`] shows of this module.
pub(crate) mod internal {
    pub use super::handle::{fill_reserve, keep_reserve, widen_reserve};
}
