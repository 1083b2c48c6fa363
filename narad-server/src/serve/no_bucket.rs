//! Stands in for `bucket.rs` in a build without the feature `bucket`.

use std::{convert::Infallible, sync::Arc, time::Duration};

use narad_broker::{Broker, BrokerError, internal::backup::BackupDir};
use narad_core::{disk::Disk, plugin::Registry, runtime::Runtime};

use super::{ServeError, front_ends::Bound};
use crate::config::Config;

/// Why the bucket cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BucketError {
    /// This program was built without the feature `bucket`.
    #[error("bucket.url is set, and this program was built without the feature `bucket`")]
    NotBuilt,
}

/// Refuses every URL.
pub(crate) fn backup_folder(_: &str) -> Result<BackupDir, String> {
    Err("this program was built without the feature `bucket`".to_owned())
}

/// A placeholder for the bucket of a running server. It cannot be constructed.
#[derive(Debug, Clone)]
pub(super) struct Bucket(Infallible);

impl Bucket {
    pub(super) async fn open(
        config: &Config,
        _: &mut Bound,
        _: &Arc<dyn Disk>,
    ) -> Result<Option<Self>, ServeError> {
        if config.bucket.url.is_some() { Err(BucketError::NotBuilt.into()) } else { Ok(None) }
    }

    pub(super) fn disk(&self) -> Arc<dyn Disk> {
        match self.0 {}
    }

    pub(super) async fn open_broker(
        &self,
        _: Runtime,
        _: Registry,
        _: &Config,
    ) -> Result<Broker, BrokerError> {
        match self.0 {}
    }

    pub(super) async fn replaced(&self) {
        match self.0 {}
    }

    pub(super) async fn blame(&self, _: ServeError) -> ServeError {
        match self.0 {}
    }

    pub(super) async fn close(&self, _: Duration) {
        match self.0 {}
    }
}

pub(super) fn is_replaced(_: &ServeError) -> bool {
    false
}
