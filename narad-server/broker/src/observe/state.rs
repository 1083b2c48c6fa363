//! What the broker keeps for its reports.

use std::sync::Arc;

use narad_core::runtime::Runtime;

use super::{activity::ActivityLog, metrics::ExtraSeries};
use crate::{shard::Shard, topics::Topics};

/// Reports on the topics and the shard of a broker. Changes nothing.
pub(crate) struct Observer {
    pub(super) runtime: Runtime,
    pub(super) topics: Arc<Topics>,
    pub(super) shard: Arc<Shard>,
    pub(super) activity: ActivityLog,
    pub(super) extra_series: ExtraSeries,
}

impl Observer {
    /// Creates the observer. It samples the activity of the topics until it is dropped.
    pub(crate) fn start(runtime: &Runtime, topics: Arc<Topics>, shard: Arc<Shard>) -> Arc<Self> {
        let (activity, extra_series) = (ActivityLog::default(), ExtraSeries::default());
        let observer = Arc::new(Self { runtime: runtime.clone(), topics, shard, activity, extra_series });
        observer.sample_periodically();
        observer
    }
}
