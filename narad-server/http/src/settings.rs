//! The `http` section of the configuration.

use std::path::PathBuf;

use narad_broker::front_end::Address;
use narad_core::units::duration::WithUnits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The API's listener and its limits.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Http {
    /// Where to listen: `HOST:PORT`, or `:PORT` for every interface; port 0 picks one.
    pub addr: Address,
    /// The TLS certificate, followed by any intermediate certificates, in PEM form. Without it, connections are not
    /// encrypted.
    pub tls_cert_file: Option<PathBuf>,
    /// The file with the key of the certificate, in PEM form.
    pub tls_key_file: Option<PathBuf>,
    /// A file with certificates of authorities, in PEM form. Clients then need a certificate from one of them.
    pub tls_client_ca_file: Option<PathBuf>,
    /// A request's headers must be complete within this time of its first byte, and so must a TLS handshake.
    pub read_header_timeout: WithUnits,
    /// A request's body must be complete within this time.
    pub read_timeout: WithUnits,
    /// A connection without a request is closed after this time. Keep it above the idle timeout of a load balancer.
    pub idle_timeout: WithUnits,
    /// How long all listeners still serve at a stop, while `/readyz` fails. Keep it above the time that a load balancer
    /// needs to notice that.
    pub shutdown_delay: WithUnits,
    /// How long a shutdown may take after `shutdown_delay`. At least `max_consume_wait`.
    pub shutdown_grace: WithUnits,
    /// The longest `wait` of a consume; longer ones are clamped to it.
    pub max_consume_wait: WithUnits,
    /// The largest head of a request, in bytes. At least 8192.
    pub max_header_bytes: u32,
    /// The most connections that are open at a time.
    pub max_connections: u32,
    /// The most memory that the bodies of requests take together, in bytes, without the first 64 KiB of each. One user, or
    /// one client address while security is off, gets half of it. At least 67108864.
    pub max_body_memory_bytes: u64,
    /// The most consumes in flight for one user, or for one client address while security is off; 0 means no limit.
    pub max_consume_in_flight_per_identity: u32,
    /// The most produces in flight, counted like consumes; 0 means no limit.
    pub max_produce_in_flight_per_identity: u32,
    /// Where `/metrics` is served without a password. If absent, the API's listener serves it.
    pub metrics_addr: Option<Address>,
    /// True if `/metrics` needs no password on the API's listener.
    pub metrics_unauthenticated: bool,
    /// True if the web console is served at `/console`.
    pub console: bool,
}

impl Default for Http {
    fn default() -> Self {
        Self {
            addr: Address::any_interface(7942),
            tls_cert_file: None,
            tls_key_file: None,
            tls_client_ca_file: None,
            read_header_timeout: WithUnits::seconds(10),
            read_timeout: WithUnits::seconds(30),
            idle_timeout: WithUnits::seconds(75),
            shutdown_delay: WithUnits::seconds(0),
            shutdown_grace: WithUnits::seconds(10),
            max_consume_wait: WithUnits::seconds(10),
            max_header_bytes: 65_536,
            max_connections: 4096,
            max_body_memory_bytes: 256 << 20,
            max_consume_in_flight_per_identity: 3072,
            max_produce_in_flight_per_identity: 0,
            metrics_addr: None,
            metrics_unauthenticated: false,
            console: true,
        }
    }
}
