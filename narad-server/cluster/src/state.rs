//! The keys of a cluster in etcd.
//!
//! | key | value | ends |
//! | --- | --- | --- |
//! | `member/<node>` | a [`Record`] | with the node's lease |
//! | `owner/<shard>` | the owner's name | with the owner's lease |
//! | `place/<shard>` | the node that an operator has chosen | with that node's lease |
//! | `report/<shard>` | a [`Report`] | never, so that the next owner knows the load |
//! | `drain/<node>` | nothing | when the drain is cancelled |
//! | `bucket` | its URL | never |
//! | `bucket_id` | its [id](crate::bucket_id) | never |
//! | `shards` | their number | never |

use std::collections::{BTreeMap, BTreeSet};

use narad_broker::internal::cluster::{Member, View};
use serde::{Deserialize, Serialize};

use crate::{
    Entry, Listing, Write,
    fitness::{Checkup, Standing},
};

/// The version of the keys and of the calls between nodes.
pub(crate) const PROTOCOL: u32 = 4;
/// The most shards that a cluster can have.
pub(crate) const MAX_SHARDS: u32 = 4096;
pub(crate) const BUCKET: &str = "bucket";
pub(crate) const BUCKET_ID: &str = "bucket_id";
pub(crate) const SHARDS: &str = "shards";

pub(crate) fn member_key(node: &str) -> String {
    format!("member/{node}")
}

pub(crate) fn owner_key(shard: u32) -> String {
    format!("owner/{shard}")
}

pub(crate) fn place_key(shard: u32) -> String {
    format!("place/{shard}")
}

fn report_key(shard: u32) -> String {
    format!("report/{shard}")
}

pub(crate) fn drain_key(node: &str) -> String {
    format!("drain/{node}")
}

/// Where a node is in its life.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Phase {
    /// It has no metadata yet, or is not [fit](Standing). It gets a shard only if no other node can take it.
    #[default]
    Joining,
    Ready,
    /// It stops, and takes no more shards.
    Leaving,
}

/// What a node says about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    /// Where clients reach it.
    pub(crate) advertise: String,
    /// Where clients reach its other front ends, by name.
    pub(crate) front_ends: BTreeMap<String, String>,
    /// Where other nodes reach it.
    pub(crate) addr: String,
    pub(crate) version: String,
    /// The oldest and the newest protocol that it speaks. Nodes of every release read this pair, to refuse each other.
    pub(crate) protocols: (u32, u32),
    pub(crate) phase: Phase,
    pub(crate) standing: Standing,
    /// `None` while no node is known to miss anything.
    pub(crate) checkup: Option<Checkup>,
    /// The shards that lie on its disk.
    pub(crate) local_shards: Vec<u32>,
}

/// What the last owner of a shard says about it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    /// `None` once the owner has begun to give the shard away.
    pub(crate) epoch: Option<u64>,
    /// Its calls and the KiB that it writes to the bucket, in a second.
    pub(crate) load: u64,
    pub(crate) partitions: u64,
    /// True if the owner has had it for `Options::rest`.
    pub(crate) is_rested: bool,
}

impl Report {
    /// Returns the write that makes this the report on `shard`.
    pub(crate) fn write(self, shard: u32) -> Write {
        Write::Put(report_key(shard), serde_json::to_string(&self).unwrap_or_default(), 0)
    }
}

/// A value with the lease and the revision of its key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Kept<T> {
    pub(crate) value: T,
    pub(crate) lease: i64,
    pub(crate) revision: i64,
}

/// All keys at one revision.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct State {
    pub(crate) revision: i64,
    pub(crate) bucket: Option<String>,
    pub(crate) bucket_id: Option<String>,
    pub(crate) shards: Kept<u32>,
    pub(crate) members: BTreeMap<String, Kept<Record>>,
    pub(crate) owners: BTreeMap<u32, Kept<String>>,
    pub(crate) places: BTreeMap<u32, String>,
    pub(crate) reports: BTreeMap<u32, Kept<Report>>,
    pub(crate) drains: BTreeSet<String>,
}

impl State {
    /// Ignores keys that it does not know: a later version may have written them.
    pub(crate) fn of(listing: Listing) -> Self {
        let mut state = Self { revision: listing.revision, ..Self::default() };
        for Entry { key, value, lease, revision } in listing.entries {
            let (kind, name) = key.split_once('/').unwrap_or((&key, ""));
            match (kind, name.parse()) {
                (BUCKET, _) => state.bucket = Some(value),
                (BUCKET_ID, _) => state.bucket_id = Some(value),
                (SHARDS, _) => {
                    state.shards = Kept { value: value.parse().unwrap_or(0).min(MAX_SHARDS), lease, revision }
                }
                ("member", _) => {
                    let value = serde_json::from_str(&value).unwrap_or_default();
                    state.members.insert(name.to_owned(), Kept { value, lease, revision });
                }
                ("owner", Ok(shard)) => drop(state.owners.insert(shard, Kept { value, lease, revision })),
                ("place", Ok(shard)) => drop(state.places.insert(shard, value)),
                ("report", Ok(shard)) => {
                    let value = serde_json::from_str(&value).unwrap_or_default();
                    state.reports.insert(shard, Kept { value, lease, revision });
                }
                ("drain", _) => drop(state.drains.insert(name.to_owned())),
                _ => {}
            }
        }
        state
    }

    pub(crate) fn owner(&self, shard: u32) -> Option<&str> {
        self.owners.get(&shard).map(|owner| &*owner.value)
    }

    /// Returns true if `node` says that it takes shards, and is not drained.
    pub(crate) fn takes_shards(&self, node: &str) -> bool {
        self.members.get(node).is_some_and(|member| member.value.phase == Phase::Ready)
            && !self.drains.contains(node)
    }

    /// Returns true if `node` takes shards only when no other can, because it has failed a while ago.
    pub(crate) fn is_paused(&self, node: &str) -> bool {
        let is_paused =
            |record: &Record| record.standing == Standing::Paused && record.phase != Phase::Leaving;
        self.members.get(node).is_some_and(|member| is_paused(&member.value)) && !self.drains.contains(node)
    }

    /// Returns true if `node` says that it cannot work.
    pub(crate) fn is_unfit(&self, node: &str) -> bool {
        self.members.get(node).is_some_and(|member| member.value.standing == Standing::Unfit)
    }

    /// Returns the members that have made a checkup, each with its outcome.
    pub(crate) fn checkups(&self) -> impl Iterator<Item = (&str, &Checkup)> {
        self.members.iter().filter_map(|(name, member)| Some((&**name, member.value.checkup.as_ref()?)))
    }

    /// Returns the report on a shard if it comes from the present owner, and that serves the shard.
    pub(crate) fn served(&self, shard: u32) -> Option<Report> {
        let (owner, report) = (self.owners.get(&shard)?, self.reports.get(&shard)?);
        (report.revision > owner.revision && report.value.epoch.is_some()).then_some(report.value)
    }

    /// Returns the last report on a shard, from any owner.
    pub(crate) fn last_report(&self, shard: u32) -> Report {
        self.reports.get(&shard).map(|report| report.value).unwrap_or_default()
    }

    /// Returns the condition that a member is still as it is here.
    pub(crate) fn member_unchanged(&self, node: &str) -> (String, i64) {
        (member_key(node), self.members.get(node).map_or(0, |member| member.revision))
    }

    /// Returns the condition that the owner of a shard is still as it is here.
    pub(crate) fn owner_unchanged(&self, shard: u32) -> (String, i64) {
        (owner_key(shard), self.owners.get(&shard).map_or(0, |owner| owner.revision))
    }

    /// Returns the cluster for the broker. It has at least `shards`.
    pub(crate) fn view(&self, shards: u32) -> View {
        let member = |(name, Kept { value: record, .. }): (&String, &Kept<Record>)| {
            let is_draining = self.drains.contains(name) || record.phase == Phase::Leaving;
            let mut member = Member::new(name, &record.advertise, &record.version, is_draining);
            member.front_ends.clone_from(&record.front_ends);
            member
        };
        let mut view = View::default();
        view.members = self.members.iter().map(member).collect();
        view.local_shards = crate::local::owners(self);
        view.owners =
            (0..self.shards.value.max(shards)).map(|shard| self.owner(shard).map(Into::into)).collect();
        view.epochs = (0..).take(view.owners.len()).map(|shard| self.served(shard)?.epoch).collect();
        // An owner that has died leaves its epoch in the report.
        let given_away = self.reports.iter().filter(|(_, report)| report.value.epoch.is_none());
        view.hand_overs =
            given_away.map(|(&shard, _)| shard).filter(|&shard| self.owner(shard).is_some()).collect();
        view
    }
}
