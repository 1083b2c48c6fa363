//! JSON Schema support: checks that a topic may use a schema, that a new version is compatible with the current one,
//! and that a payload is valid.
//!
//! This crate is pure computation and knows nothing about topics or HTTP. It never fetches anything, and never runs a
//! regular expression that backtracks. It rejects most schemas that would let a document keep a thread busy for long.
//!
//! This crate is a part of narad-server. Any release can change its items.

mod cache;
mod compat;
mod cost;
mod graph;
mod nesting;
mod patterns;
mod payload;
mod reserved;
mod schema;
mod stack;
mod walk;

use self::schema::quoted;
pub use self::{
    cache::Checkers,
    compat::Incompatible,
    payload::{Checker, Refusal},
    reserved::check_field_names,
    schema::{MAX_DEPTH, MAX_SCHEMA_BYTES, Schema, SchemaError},
};
