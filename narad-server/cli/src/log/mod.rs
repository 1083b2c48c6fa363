//! `narad log`: examines the files of a log without a broker, in a directory or in a bucket.
//!
//! It reads through narad-core and never changes a byte, so it is safe while a broker uses the files.

mod command;
mod dump;
mod entries;
mod reader;
mod tails;
mod target;
mod verify;

pub use self::command::OpenBucket;
pub(super) use self::command::{LogCommand, run};
use self::reader::Reader;
