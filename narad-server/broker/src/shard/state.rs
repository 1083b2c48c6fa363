//! The parts of a shard.

use std::sync::Arc;

use narad_core::{runtime::Runtime, store::Store};
use narad_meta::RedbMetaStore;
use narad_queue::{fanout::Fanout, leases::Queues};

use super::{
    Common, Metadata, Role, bucket::Bucket, catalog::Catalog, data_dir::DataDir, groups::Groups,
    idempotency::Requests, partition_gauges::PartitionGaugeCache, produce_logs::ProduceLogs,
    startup::Startup,
};

/// One data directory that this process has open.
pub(crate) struct Shard {
    pub(super) role: Role,
    pub(super) common: Arc<Common>,
    /// The metastore, if it lies in this shard.
    pub(super) metastore: Option<Arc<RedbMetaStore>>,
    pub(super) runtime: Runtime,
    pub(super) store: Store,
    pub(super) bucket: Bucket,
    pub(super) meta: Metadata,
    pub(super) catalog: Arc<Catalog>,
    pub(super) produce_logs: ProduceLogs,
    pub(super) requests: Arc<Requests>,
    pub(super) queues: Arc<Queues>,
    pub(super) groups: Arc<Groups>,
    pub(super) fanout: Fanout,
    /// Set when [`stop_copies`](Self::stop_copies) has waited.
    pub(super) copies_stopped: tokio::sync::OnceCell<()>,
    /// See [`durability::correct_once`](super::durability::correct_once).
    pub(super) places_corrected: tokio::sync::OnceCell<()>,
    /// Held while the links are read and passed to the fan-out, so that a stale list never replaces a newer one.
    pub(super) links: tokio::sync::Mutex<()>,
    pub(super) startup: Startup,
    pub(super) data_dir: DataDir,
    pub(super) partition_gauges: PartitionGaugeCache,
}
