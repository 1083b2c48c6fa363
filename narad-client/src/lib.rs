//! A client of the Narad message broker.

#[doc(hidden)]
pub mod internal;
