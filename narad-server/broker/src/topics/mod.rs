//! Topics, with their links, schemas and consumer groups.
//!
//! A change has three steps: check it, store it in the metastore, and wait until the shard has caught up. Nothing here
//! touches a file.

mod adopted_settings;
mod adoption;
mod compaction;
mod copies;
mod counters;
mod deletes;
mod encryption;
mod groups;
mod links;
mod manage;
mod old_delays;
mod placement;
mod planned;
mod rehearsal;
mod routes;
mod schemas;
mod settings;
mod state;
mod table;
#[cfg(test)]
mod tests;
mod turns;
mod unended;

pub(crate) use self::{
    counters::TopicLife,
    encryption::name_for,
    groups::check_group_name,
    planned::Planned,
    state::{TopicEntry, Topics},
    turns::Turn,
};
pub use self::{
    groups::ConsumerGroup,
    links::Child,
    manage::{ChildOf, Description, NewTopic, Page, TopicEdit},
    schemas::MAX_SCHEMA_VERSIONS,
};
