//! The few things that a cluster needs from etcd.

use std::time::Duration;

use async_trait::async_trait;

/// A key and its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The key, without the prefix of the cluster.
    pub key: String,
    /// Its value.
    pub value: String,
    /// The lease with which it ends; 0 for none.
    pub lease: i64,
    /// The revision of its last change.
    pub revision: i64,
}

/// All keys of a cluster at one revision.
#[derive(Debug, Clone, Default)]
pub struct Listing {
    /// The revision.
    pub revision: i64,
    /// The keys.
    pub entries: Vec<Entry>,
}

/// A change of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Write {
    /// Gives the key a value and a lease; 0 for none.
    Put(String, String, i64),
    /// Deletes the key.
    Delete(String),
}

/// A small store of keys with leases. Each call but `changed` has a timeout, and fails with the reason.
#[async_trait]
pub trait Coordinator: Send + Sync + 'static {
    /// Returns a new lease, which ends when it was not kept alive for `time`.
    async fn grant(&self, time: Duration) -> Result<i64, String>;

    /// Lets the time of a lease begin again. Returns false if the lease has ended.
    async fn keep_alive(&self, lease: i64) -> Result<bool, String>;

    /// Ends a lease.
    async fn revoke(&self, lease: i64) -> Result<(), String>;

    /// Returns all keys.
    async fn list(&self) -> Result<Listing, String>;

    /// Waits until a key has changed after `revision`. It may also end sooner.
    async fn changed(&self, revision: i64) -> Result<(), String>;

    /// Makes all `writes` at once, if each key in `unchanged` still has the given revision. 0 stands for a key that is
    /// absent. Returns false if one has not. After an error, they may be made or not.
    async fn write(&self, unchanged: Vec<(String, i64)>, writes: Vec<Write>) -> Result<bool, String>;

    /// Returns the reason if this node may not read the keys, for example because its password is wrong. A node asks when
    /// `list` fails at its start. With a reason it ends, and otherwise it waits.
    async fn why_denied(&self) -> Option<String> {
        None
    }
}
