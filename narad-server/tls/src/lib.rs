//! Reads certificates and keys from PEM files, and prepares clients for TLS.
//!
//! This crate is a part of narad-server. Any release can change its items.

mod cause;
mod client_config;
mod pem;
mod provider;
mod validity;
mod verifier;

pub use self::{
    cause::innermost,
    client_config::{Trust, client, client_with_key, client_with_system_trust},
    pem::{authorities, certificates, private_key, read_pem},
    provider::provider,
    validity::Validity,
    verifier::{client_verifier, server_verifier},
};
