//! Puts the parts of a broker together.

use std::{sync::Arc, time::Duration};

use narad_core::{plugin::Registry, runtime::Runtime, store::StoreOptions};

use crate::{
    BrokerError,
    backup::Backups,
    messages::{Copies, Messages},
    observe::{AuditLog, Observer},
    settings::BrokerSettings,
    shard::Shard,
    topics::Topics,
    users::Users,
};

/// The parts of a broker, which it shares with its sessions. Each owns its state.
pub(crate) struct Parts {
    pub(crate) node_id: String,
    pub(crate) runtime: Runtime,
    pub(crate) shard: Arc<Shard>,
    pub(crate) users: Arc<Users>,
    pub(crate) topics: Arc<Topics>,
    pub(crate) messages: Arc<Messages>,
    pub(crate) backups: Arc<Backups>,
    pub(crate) observer: Arc<Observer>,
    pub(crate) audit_log: AuditLog,
}

impl std::fmt::Debug for Parts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Broker").field("node_id", &self.node_id).finish_non_exhaustive()
    }
}

impl Parts {
    /// Opens the shard, and builds the other parts on it.
    pub(crate) async fn open(
        runtime: Runtime,
        registry: Registry,
        settings: BrokerSettings,
        adjust: impl FnOnce(&mut StoreOptions),
    ) -> Result<Self, BrokerError> {
        let (shard, meta) = Shard::open(runtime.clone(), registry, &settings, adjust).await?;
        let users = match Users::open(&runtime, meta.clone(), &settings).await {
            Ok(users) => users,
            Err(error) => {
                shard.abandon().await;
                return Err(error.into());
            }
        };
        let topics = Arc::new(Topics::new(&runtime, meta, Arc::clone(&shard), &settings));
        let messages =
            Messages::new(&runtime, Arc::clone(&topics), Arc::clone(&users), Arc::clone(&shard), &settings);
        let messages = Arc::new(messages);
        let group_expiry = Duration::from_millis(settings.topic.group_expiry_ms);
        shard.start(Arc::new(Copies(Arc::downgrade(&messages))), group_expiry);
        Ok(Self {
            node_id: settings.node.id,
            backups: Arc::new(Backups::new(&runtime, Arc::clone(&shard), settings.storage.data_dir)),
            observer: Observer::start(&runtime, Arc::clone(&topics), Arc::clone(&shard)),
            audit_log: AuditLog::new(&runtime, Arc::clone(&messages), settings.audit_topic),
            runtime,
            shard,
            users,
            topics,
            messages,
        })
    }
}
