//! Logs why the broker closes a connection. The client only sees that it is closed.

use std::net::SocketAddr;

use super::writer::IDLE;
use crate::wire::Closed;

const MESSAGE: &str = "the connection of a Kafka client is closed";

/// `user` keeps the lines of other clients from hiding this one.
pub(super) fn log(peer: SocketAddr, user: Option<&str>, closed: &Closed) {
    match closed {
        Closed::Quietly => {}
        Closed::Idle => tracing::info!(%peer, reason = format!("it was idle for {IDLE:?}"), "{MESSAGE}"),
        Closed::Because(cause) => tracing::warn!(%peer, user, refusal = "connection", cause, "{MESSAGE}"),
    }
}
