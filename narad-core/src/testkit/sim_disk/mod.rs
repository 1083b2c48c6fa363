//! An in-memory disk that fails, fills up, lies and loses power when a test tells it to.
//!
//! It separates what processes see (the page cache) from what survives (the platter), so a missing sync loses data in a
//! test as on a real machine. It knows nothing of frames, and never touches a real file.

mod calls;
mod content;
mod control;
mod faults;
mod files;
mod gate;
mod handle;
mod stall;
mod state;
mod tree;

pub use calls::{Call, CallKind};
pub use control::{SimDisk, Survival};
pub use faults::{Failure, Fault, FaultId};
pub use gate::Gate;
