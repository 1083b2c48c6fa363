//! What the members of all kinds of groups have in common.

use std::{net::Ipv4Addr, sync::Arc};

use kafka_protocol::protocol::StrBytes;
use narad_broker::{Identity, security::Caller};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::record::MAX_RECORD_BYTES;
use crate::budget::{MEMBER_BYTES, Payer};

/// The most members of a group (KA-56).
pub(super) const MAX_MEMBERS: usize = 1000;
/// The most bytes that the coordinator keeps of one request of a member, or of one assignment.
pub(super) const MAX_MEMBER_BYTES: usize = 1 << 20;

/// The longest member id, instance id, rack, or name of a protocol.
pub(super) const MAX_NAME_BYTES: usize = 1024;

/// The program behind a member.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Client {
    /// What it calls itself.
    pub(super) id: String,
    /// The address that it has connected from.
    pub(super) host: String,
    /// `None` while security is off.
    pub(super) user: Option<Arc<str>>,
    /// Its grants at its last request. `None` for a restored member.
    #[serde(skip)]
    pub(super) caller: Option<Caller>,
    /// Pays for what the coordinator keeps of its requests.
    #[serde(skip)]
    pub(super) payer: Payer,
}

impl Client {
    /// Returns its address as Kafka's tools show it.
    pub(super) fn shown_host(&self) -> StrBytes {
        format!("/{}", self.host).into()
    }

    /// Returns the user or the address that its requests count against.
    pub(super) fn identity(&self) -> Identity {
        let address = || Identity::Address(self.host.parse().unwrap_or(Ipv4Addr::UNSPECIFIED.into()));
        self.user.clone().map_or_else(address, Identity::User)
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

/// Returns an id that was never given before, also not by an earlier process.
pub(super) fn new_id(prefix: &str) -> String {
    let prefix: String = prefix.chars().take(200).collect();
    format!("{prefix}-{}", Uuid::from_u128(rand::random()))
}

/// Returns the memory of a stored member whose texts and lists have `bytes`. The broker keeps its record in memory too.
pub(super) fn footprint(bytes: usize) -> usize {
    // The first nodes of its sets take as much as the member itself, and so does the table of its record.
    3 * MEMBER_BYTES + bytes + MAX_RECORD_BYTES.min(2 * bytes)
}
