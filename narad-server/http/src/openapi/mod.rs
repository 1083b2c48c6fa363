//! `/v1/openapi.json`: the OpenAPI document. It is generated from the same table as the router, and from the types that
//! the handlers read and write.
//!
//! A route that is not in the table is not served. An answer that is not in the document is a defect.

mod administration;
mod answers;
mod description;
mod operation;
mod parameters;
mod table;
#[cfg(test)]
mod tests;

pub use self::description::openapi;
pub(crate) use self::table::{operation, served};
