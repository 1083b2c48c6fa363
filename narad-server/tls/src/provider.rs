//! Chooses the library of cryptography behind rustls.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};

/// Returns the algorithms for every TLS connection.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but aws-lc is a far larger build of C")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}
