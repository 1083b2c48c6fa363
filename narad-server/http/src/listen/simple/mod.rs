//! Reads and writes the simplest form of HTTP/1.1 with less work than hyper.
//!
//! It refuses nothing: whatever it does not recognise, valid or not, is left to hyper.

mod pattern;
mod repeats;
mod request;
mod response;

pub(super) use repeats::Repeats;
pub(super) use request::Reader;
pub(super) use response::{Writer, take_body};
