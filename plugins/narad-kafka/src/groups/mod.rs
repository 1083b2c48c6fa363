//! Consumer groups: the classic ones and those of KIP-848. Members are only in memory; the broker keeps the offsets.
//!
//! | module | what it does |
//! | --- | --- |
//! | `requests` | the handlers |
//! | `access` | finds the coordinator of a group, and checks the caller's grants |
//! | `live` | keeps the groups that have members, and runs their timers |
//! | `classic`, `consumer` | the two coordinators, without I/O |
//! | `embedded` | reads the topics in the opaque bytes of classic consumers |
//! | `registry` | keeps consumer groups and share groups of one name apart |

mod access;
mod classic;
mod consumer;
mod embedded;
mod live;
mod member;
mod protocol;
mod registry;
mod requests;

pub(crate) use self::{
    access::{PREFIX, group_fault},
    live::Groups,
    registry::{Claim, Kind, Registry},
    requests::{
        admin::{delete_groups, list_groups},
        classic::{heartbeat, join_group, leave_group, sync_group},
        commit::{offset_commit, offset_delete},
        consumer::consumer_group_heartbeat,
        describe::{consumer_group_describe, describe_groups},
        fetch::offset_fetch,
        find::find_coordinator,
    },
};
