//! Finds the root cause of an error.

use std::{error::Error, io};

/// Returns the innermost cause of a failed connection, which says more than `client error`.
pub fn innermost<'e>(error: &'e (dyn Error + 'static)) -> &'e (dyn Error + 'static) {
    // An `io::Error` does not return the error that it wraps from `source`.
    let within = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
    match within.map(|within| within as &(dyn Error + 'static)).or_else(|| error.source()) {
        Some(cause) => innermost(cause),
        None => error,
    }
}
