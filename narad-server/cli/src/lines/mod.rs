//! `narad pub --lines`: publishes every line as a message, in batches and in order, and reports each line that was not
//! accepted.
//!
//! Memory depends on the size of a batch, not on the input's size. Only failures are remembered.

mod backlog;
mod batch;
mod failed;
mod report;
mod send;
mod source;
mod spool;

pub(super) use self::{
    batch::append_body,
    failed::FailedFile,
    send::{MAX_MESSAGE, Options, publish},
    source::{Source, check_utf16, decoded, input_error, input_name, open_input},
};
