//! Lets a node take the others for nodes of 6e924cd7, which announce no abilities.

use std::time::Duration;

use async_trait::async_trait;
use narad_cluster::{Coordinator, Listing, Write, testkit::SimEtcd};

/// The way to etcd of the node `name`.
pub(super) struct AmongOldNodes {
    pub(super) etcd: SimEtcd,
    pub(super) name: String,
}

#[async_trait]
impl Coordinator for AmongOldNodes {
    async fn grant(&self, time: Duration) -> Result<i64, String> {
        self.etcd.grant(time).await
    }

    async fn keep_alive(&self, lease: i64) -> Result<bool, String> {
        self.etcd.keep_alive(lease).await
    }

    async fn revoke(&self, lease: i64) -> Result<(), String> {
        self.etcd.revoke(lease).await
    }

    async fn list(&self) -> Result<Listing, String> {
        let mut listing = self.etcd.list().await?;
        for entry in &mut listing.entries {
            if entry.key.strip_prefix("member/").is_some_and(|member| member != self.name) {
                entry.value = entry.value.replace("is_after_6e924cd7", "unknown");
            }
        }
        Ok(listing)
    }

    async fn changed(&self, revision: i64) -> Result<(), String> {
        self.etcd.changed(revision).await
    }

    async fn write(&self, unchanged: Vec<(String, i64)>, writes: Vec<Write>) -> Result<bool, String> {
        self.etcd.write(unchanged, writes).await
    }
}
