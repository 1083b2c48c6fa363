//! `narad server`: reports about a running broker.

mod command;
mod facts;
mod redact;

pub use self::command::ServerCommand;
pub(super) use self::command::{ready, report};
