//! How well a front end protects its connections.

/// What a front end demands of its connections. Each level includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Protection {
    /// Connections are not encrypted.
    Clear,
    /// Each connection has TLS.
    Tls,
    /// Each connection has TLS, and its client has shown a certificate.
    ClientCertificates,
}
