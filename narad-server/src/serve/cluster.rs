//! Runs the broker as a node of a cluster.

use std::{sync::Arc, time::Duration};

use narad_broker::{Broker, front_end::Socket, internal::Opening, security::secrets::masked_url};
use narad_bucket::check_new_bucket;
use narad_cluster::{
    Etcd, Http2, Options, Services, TlsFiles, publish_expiry, with_login, with_other_secret,
};
use narad_core::{
    plugin::Registry,
    runtime::{Runtime, RuntimeOptions},
};

use super::{
    BucketError, ServeError,
    bucket::{self, patiently},
    front_ends::Bound,
    server::{is_copy_of_bucket, length_of},
    service_manager,
};
use crate::config::Config;

/// The node of a running server.
#[derive(Debug)]
pub(super) struct Node(narad_cluster::Node);

fn failure(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> ServeError {
    ServeError::Cluster(error.into())
}

impl Node {
    /// Joins the configured cluster, and returns once the broker can answer every request.
    pub(super) async fn join(
        config: &Config,
        bound: &mut Bound,
        runtime: RuntimeOptions,
        registry: Registry,
    ) -> Result<(Self, Broker), ServeError> {
        let (cluster, data_dir) = (&config.cluster, &config.storage.data_dir);
        let (Some(urls), Some(url), Some(host)) = (&cluster.etcd, &config.bucket.url, cluster.host()) else {
            return Err(failure("a node needs cluster.etcd, cluster.advertise and bucket.url"));
        };
        let disk = Arc::clone(&runtime.disk);
        if length_of(&*disk, &data_dir.join("meta"))?.is_some() && !is_copy_of_bucket(&*disk, data_dir)? {
            return Err(failure(format!(
                "{} has data that no bucket has: start a single broker with --bucket on it first, or give this node an empty directory",
                data_dir.display()
            )));
        }
        let cannot_listen = |source| ServeError::Listen { front_end: "cluster".to_owned(), source };
        let socket = Socket::bind(&cluster.addr, config.dev).await.map_err(cannot_listen)?;
        let (socket, listener) = socket.listen_early().map_err(cannot_listen)?;
        let files =
            cluster.tls_cert_file.clone().zip(cluster.tls_key_file.clone()).zip(cluster.tls_ca_file.clone());
        let tls = files.map(|((cert, key), ca)| TlsFiles { cert, key, ca });
        let mut etcd = Etcd::new(urls, &cluster.name, tls.as_ref()).map_err(failure)?;
        if let Some((user, password)) = cluster.etcd_user.as_ref().zip(config.etcd_password.as_ref()) {
            etcd = with_login(etcd, user, password);
        }
        let mut network =
            Http2::new(listener, config.cluster_secret.as_ref(), tls.clone()).map_err(failure)?;
        if let Some(secret) = &config.cluster_other_secret {
            network = with_other_secret(network, secret);
        }
        let (coordinator, network) = (Arc::new(etcd), Arc::new(network));
        let (store, prefix) = narad_bucket::open(url).map_err(BucketError::Url)?;
        let _standby = bound.stand_by()?;
        patiently(|| async { Ok(check_new_bucket(&*store, &prefix).await?) }).await?;

        let mut options = Options::default();
        (options.name, options.bucket_url) = (config.node.id.clone(), url.trim_end_matches('/').to_owned());
        options.advertise = cluster.advertise.clone().unwrap_or_default();
        options.addr = format!("{host}:{}", socket.addr().port());
        (options.shards, options.takeover_after) = (cluster.shards, config.bucket.takeover_after.0);
        options.bucket = bucket::options(config);
        tracing::info!(url, etcd = masked_url(urls), addr = options.addr, "joining the cluster");
        let services = Services { coordinator, network, store, prefix, disk };
        let shards = cluster.shards as usize;
        let open = async |cluster| {
            Opening::default()
                .adjust(|store| store.held_position_files /= shards)
                .join(Runtime::new(runtime), registry, config.into(), cluster)
                .await
        };
        let on_wait = |reason: String| {
            tracing::warn!(reason, "this node waits for its cluster");
            service_manager::waits_for_cluster(&reason);
        };
        let (node, broker) =
            Box::pin(narad_cluster::Node::join(services, options, open, on_wait)).await.map_err(failure)?;
        bucket::add_series(&broker, node.disks());
        if let Some(files) = tls {
            publish_expiry(files, &broker);
        }
        Ok((Self(node), broker))
    }

    /// Waits until the node cannot go on.
    pub(super) async fn failed(&self) -> ServeError {
        failure(self.0.failed().await)
    }

    /// Hands all shards over within `time`.
    pub(super) async fn leave(&mut self, time: Duration) {
        self.0.leave(time).await;
    }

    /// Ends the membership.
    pub(super) async fn end(self) {
        self.0.end().await;
    }
}
