//! Topics that come and go under load. `topics.rs` is the test, and the other files are its parts.

mod bed;
mod ledger;
mod life;
mod topics;
