//! What the members of all kinds of groups have in common.

use std::sync::Arc;

use kafka_protocol::protocol::StrBytes;

use crate::budget::Payer;

/// The most members of a group (KA-56).
pub(super) const MAX_MEMBERS: usize = 1000;
/// The most bytes that the coordinator keeps of one request of a member, or of one assignment.
pub(super) const MAX_MEMBER_BYTES: usize = 1 << 20;

/// The longest member id, instance id, rack, or name of a protocol.
pub(super) const MAX_NAME_BYTES: usize = 1024;

/// The program behind a member.
#[derive(Debug, Clone, Default)]
pub(super) struct Client {
    /// What it calls itself.
    pub(super) id: String,
    /// The address that it has connected from.
    pub(super) host: String,
    /// `None` while security is off.
    pub(super) user: Option<Arc<str>>,
    /// Pays for what the coordinator keeps of its requests.
    pub(super) payer: Payer,
}

impl Client {
    /// Returns its address as Kafka's tools show it.
    pub(super) fn shown_host(&self) -> StrBytes {
        format!("/{}", self.host).into()
    }
}

/// How a request names its sender.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sender<'a> {
    pub(super) member_id: &'a str,
    /// Only a static member has one.
    pub(super) instance_id: Option<&'a str>,
    /// The generation, or the member epoch. Negative for a client that is no member.
    pub(super) epoch: i32,
}

impl<'a> Sender<'a> {
    pub(super) fn new(member_id: &'a str, instance_id: Option<&'a str>, epoch: i32) -> Self {
        Self { member_id, instance_id, epoch }
    }
}

/// Returns the generation or epoch after `epoch`. It is never below 1, because those numbers have other meanings.
pub(super) fn next_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}
