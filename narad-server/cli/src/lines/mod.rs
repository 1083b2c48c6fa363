//! `narad pub --lines`: publishes every line as a message, with many requests in flight, and reports each line that was
//! not accepted.
//!
//! Memory depends on the number of requests in flight, not on the input's size. Only failures are remembered.

mod failed;
mod report;
mod send;
mod source;

pub(super) use self::{
    failed::FailedFile,
    send::{MAX_MESSAGE, Options, publish},
    source::{Source, input_error},
};
