//! What a custom broker decides itself: [who a client is](Authenticate), and [which messages it takes](MessageCheck).
//!
//! `Builder` of narad-server takes both. Unlike a plugin, a hook is part of the program, and no setting names it.

mod authenticate;
mod message_check;
pub(crate) mod queue_rules;

pub use self::{
    authenticate::{Authenticate, Credentials, ExternalUser},
    message_check::{Incoming, MessageCheck, Verdict},
};
