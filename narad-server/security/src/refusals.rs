//! Writes the line of the log for each request that a right or a limit refuses.
//!
//! The program's log bounds the rate of these lines for each `user` and `refusal`, and counts the others.

use std::{fmt::Display, net::IpAddr};

use crate::{audit::shortened, quotas::Identity};

/// Logs a refusal. `refusal` names the right or the limit. `cause` is cut to 512 bytes, and must have no secret.
///
/// `user` is `None` for a client that has not logged in: the name that it has sent could be a password.
#[cold]
pub fn log(user: Option<&Identity>, address: Option<IpAddr>, refusal: &'static str, cause: &dyn Display) {
    tracing::warn!(
        user = user.map(ToString::to_string),
        address = address.map(tracing::field::display),
        refusal,
        cause = shortened(&cause.to_string()),
        "a request was refused"
    );
}
