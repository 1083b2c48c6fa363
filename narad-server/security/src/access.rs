//! The access modes, which decide which callers may use the broker.

/// Which callers may use the broker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Access {
    /// Only users, with a password or an API token. Each may do what their grants allow.
    #[default]
    Users,
    /// Every client, for everything.
    Anybody,
    /// Every client on this machine, for everything. The HTTP API refuses a request whose `Host` is not loopback.
    Loopback,
}
