//! The `cluster` section of the configuration.

use std::path::PathBuf;

use narad_broker::front_end::Address;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The cluster that this broker is a node of.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Cluster {
    /// The URLs of the etcd servers, separated by commas. Without them, this is a single broker.
    pub etcd: Option<String>,
    /// The user that logs in at etcd, with `NARAD_CLUSTER_ETCD_PASSWORD`.
    pub etcd_user: Option<String>,
    /// Where clients reach the API of this node, such as `http://10.0.1.7:7942`. Other nodes use the same host.
    pub advertise: Option<String>,
    /// The listener for other nodes.
    pub addr: Address,
    /// How many shards the cluster has: 1 to 4096. The highest number that a node ever had holds.
    pub shards: u32,
    /// Tells clusters apart that share an etcd.
    pub name: String,
    /// The certificate of this node, as a server and as a client (PEM).
    pub tls_cert_file: Option<PathBuf>,
    /// Its key (PEM).
    pub tls_key_file: Option<PathBuf>,
    /// The authorities that have signed the certificates of all nodes (PEM).
    pub tls_ca_file: Option<PathBuf>,
}

impl Default for Cluster {
    fn default() -> Self {
        Self {
            etcd: None,
            etcd_user: None,
            advertise: None,
            addr: Address::any_interface(7943),
            shards: 6,
            name: "narad".to_owned(),
            tls_cert_file: None,
            tls_key_file: None,
            tls_ca_file: None,
        }
    }
}

impl Cluster {
    /// Returns the host of the advertised address.
    pub(crate) fn host(&self) -> Option<String> {
        host_of(self.advertise.as_deref()?)
    }
}

/// Returns the host of a URL with the scheme `http` or `https`.
pub(super) fn host_of(url: &str) -> Option<String> {
    let url: axum::http::Uri = url.trim().parse().ok()?;
    url.host()
        .filter(|host| !host.is_empty() && matches!(url.scheme_str(), Some("http" | "https")))
        .map(str::to_owned)
}
