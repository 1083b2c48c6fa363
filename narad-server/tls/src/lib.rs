//! Reads certificates and keys from PEM files, and prepares clients for TLS.

mod cause;
mod client_config;
mod pem;
mod validity;
mod verifier;

pub use self::{
    cause::innermost,
    client_config::{Trust, client, client_with_key},
    pem::{authorities, certificates, private_key, read_pem},
    validity::Validity,
};

/// For Narad's own crates. Not promised: any release can change or remove these items.
#[doc(hidden)]
pub mod internal {
    pub use crate::{
        client_config::client_with_system_trust,
        verifier::{client_verifier, server_verifier},
    };
}
