//! The coordinator of classic groups, groups of KIP-848 and share groups. Members are only in memory; the broker keeps
//! the offsets.
//!
//! | module | what it does |
//! | --- | --- |
//! | `requests` | the handlers |
//! | `access` | finds the coordinator of a group, and checks the caller's grants |
//! | `live` | keeps the groups that have members, and runs their timers |
//! | `protocol` | a group of any of the three kinds |
//! | `classic`, `consumer`, `share` | the members of each kind, as state machines without I/O |
//! | `member_ids` | makes the ids of members, and knows those of an earlier coordinator |
//! | `embedded` | reads the topics in the opaque bytes of classic consumers |

mod access;
mod classic;
mod consumer;
mod embedded;
mod live;
mod member;
mod member_ids;
mod protocol;
mod requests;
mod share;

pub(crate) use self::{
    access::{PREFIX, group_fault},
    live::Groups,
    requests::{
        admin::{delete_groups, list_groups},
        classic::{heartbeat, join_group, leave_group, sync_group},
        commit::{offset_commit, offset_delete},
        consumer::consumer_group_heartbeat,
        describe::{consumer_group_describe, describe_groups},
        describe_share::share_group_describe,
        fetch::offset_fetch,
        find::find_coordinator,
        share::share_group_heartbeat,
    },
};
