//! Delivers messages from a broker's logs: [`leases`] hands them to consumers, and [`fanout`] copies them from a parent
//! topic to its children.
//!
//! This crate knows no HTTP, no users and no metastore. A program can use its parts on top of narad-core alone.
//!
//! Only the example of this crate's README is promised.

pub mod fanout;
pub mod headers;
pub mod leases;
pub mod partitioner;
pub mod partitions;
mod signals;
pub mod spans;
mod trace_context;

pub use crate::{
    fanout::engine::set_links_of,
    leases::{
        look::is_empty,
        seek::{Sought, Unseen, has_default_group, is_settled, seek, sync_positions},
    },
    trace_context::incoming,
};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
