//! Delivers messages from a broker's logs: [`leases`] hands them to consumers, and [`fanout`] copies them from a parent
//! topic to its children.
//!
//! This crate knows no HTTP, no users and no metastore. A program can use its parts on top of narad-core alone.

pub mod fanout;
pub mod headers;
pub mod leases;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
