//! JSON Schemas: which of them a topic may have, whether a new version is compatible with the current one, and whether
//! a payload is valid.
//!
//! Pure computation, which knows neither topics nor HTTP. It never fetches anything, and never runs a regular
//! expression that backtracks. It refuses schemas with which a document could keep a thread busy for long.

mod cache;
mod compat;
mod cost;
mod nesting;
mod payload;
mod schema;
mod walk;

use self::schema::{MAX_PATTERN_BYTES, MAX_PATTERNS, compile, quoted};
pub use self::{
    cache::Checkers,
    compat::Incompatible,
    payload::Checker,
    schema::{MAX_DEPTH, MAX_SCHEMA_BYTES, Schema, SchemaError},
};
