//! Reads certificates and keys from PEM files, and prepares clients for TLS.

mod cause;
mod client_config;
mod pem;
mod validity;

pub use self::{
    cause::innermost,
    client_config::{Trust, client},
    pem::{authorities, certificates, private_key},
    validity::Validity,
};
