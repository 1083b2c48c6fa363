//! How calls travel between nodes.

use async_trait::async_trait;
use bytes::Bytes;
use narad_broker::internal::ShardHost;

/// Why a call has no answer.
#[derive(Debug, Clone)]
pub enum NetworkError {
    /// The other node does not let this one in.
    Refused(String),
    /// The other node never got the call.
    NotSent(String),
    /// The other node may have got the call.
    Lost(String),
}

/// The network between the nodes.
#[async_trait]
pub trait Network: Send + Sync + 'static {
    /// Passes `request` to the node that listens at `addr`, and returns its answer. Dropping the future ends the call
    /// there too. There is no timeout.
    async fn call(&self, addr: &str, request: Bytes) -> Result<Bytes, NetworkError>;

    /// Lets `host` answer the calls for this node, until the future is dropped.
    async fn serve(&self, host: ShardHost);
}
