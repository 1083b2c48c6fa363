//! Lets the bucket fail for one node alone.

use std::{fmt, sync::Arc};

use async_trait::async_trait;
use futures_util::{StreamExt, TryFutureExt, stream::BoxStream};
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, path::Path,
};
use tokio::sync::watch;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outage {
    /// Requests wait until it is over.
    Hangs,
    /// Requests get the status 403.
    Refuses,
    /// Only writes do.
    RefusesWrites,
}

/// The way from one node to the bucket.
#[derive(Debug, Clone)]
pub(crate) struct ToBucket {
    store: Arc<dyn ObjectStore>,
    outage: watch::Sender<Option<Outage>>,
}

impl ToBucket {
    pub(super) fn new(store: Arc<dyn ObjectStore>) -> Self {
        Self { store, outage: watch::Sender::default() }
    }

    pub(crate) fn set_outage(&self, outage: Option<Outage>) {
        self.outage.send_replace(outage);
    }

    /// Returns the store once a request may go there.
    async fn pass(self, is_write: bool) -> Result<Arc<dyn ObjectStore>> {
        let outage = *self.outage.subscribe().wait_for(|now| *now != Some(Outage::Hangs)).await.unwrap();
        if outage == Some(Outage::Refuses) || outage == Some(Outage::RefusesWrites) && is_write {
            let source =
                "Server returned non-2xx status code: 403 Forbidden: <Code>AccessDenied</Code>".into();
            return Err(Error::Generic { store: "simulated", source });
        }
        Ok(self.store)
    }
}

impl fmt::Display for ToBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.store.fmt(f)
    }
}

#[async_trait]
impl ObjectStore for ToBucket {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.clone().pass(true).await?.put_opts(path, payload, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.clone().pass(false).await?.get_opts(path, options).await
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.clone().pass(true).map_ok(|store| store.delete_stream(paths)).try_flatten_stream().boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.list_with_offset(prefix, &Path::default())
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        after: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let (prefix, after) = (prefix.cloned(), after.clone());
        let list = move |store: Arc<dyn ObjectStore>| store.list_with_offset(prefix.as_ref(), &after);
        self.clone().pass(false).map_ok(list).try_flatten_stream().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.clone().pass(false).await?.list_with_delimiter(prefix).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.clone().pass(true).await?.put_multipart_opts(path, options).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.clone().pass(true).await?.copy_opts(from, to, options).await
    }
}
