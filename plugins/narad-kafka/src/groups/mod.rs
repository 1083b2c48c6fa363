//! The coordinator of classic groups, groups of KIP-848 and share groups. The broker keeps the offsets, and a roster with
//! the members of the first two kinds.
//!
//! | module | what it does |
//! | --- | --- |
//! | `requests` | the handlers |
//! | `access` | finds the coordinator of a group, and checks the caller's grants |
//! | `restore` | brings back the groups of an earlier coordinator |
//! | `live` | keeps the groups that have members, stores these, and runs their timers |
//! | `idle_shares` | finds and deletes the share groups that have no members |
//! | `roster`, `record` | what is stored of a group, and of a member |
//! | `catalog`, `pattern` | find the topics of a subscription; match a regular expression within limits |
//! | `protocol` | a group of any of the three kinds |
//! | `classic`, `consumer`, `share` | the members of each kind, as state machines without I/O |
//! | `embedded` | reads and writes the opaque bytes of classic consumers |

mod access;
mod catalog;
mod classic;
mod consumer;
mod embedded;
#[cfg(test)]
mod history;
mod idle_shares;
mod live;
mod member;
mod pattern;
mod protocol;
mod record;
mod requests;
mod restore;
mod roster;
mod share;

pub(crate) use self::{
    access::{PREFIX, group_fault, name_of, topic_error},
    live::Groups,
    pattern::Pattern,
    requests::{
        admin::{delete_groups, list_groups},
        classic::{heartbeat, join_group, leave_group, sync_group},
        commit::{offset_commit, offset_delete},
        consumer::consumer_group_heartbeat,
        describe::{consumer_group_describe, describe_groups},
        describe_share::share_group_describe,
        fetch::offset_fetch,
        find::find_coordinator,
        pending::txn_offset_commit,
        share::share_group_heartbeat,
        share_offsets::{alter_share_group_offsets, delete_share_group_offsets},
    },
    restore::restore_groups,
};
