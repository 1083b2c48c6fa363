//! A broker on a simulated disk, for the unit tests.

use std::sync::Arc;

use narad_core::{
    internal::testkit::seed,
    origin,
    plugin::{BatchedSync, NoConfig, Registry, SilentWake},
    runtime::{Runtime, RuntimeOptions},
    testkit::SimDisk,
};
use narad_security::Caller;

use crate::{Broker, Session, settings::BrokerSettings};

pub(crate) async fn start() -> (Broker, Session) {
    let mut registry = Registry::new();
    narad_codecs::register(&mut registry).unwrap();
    narad_retention::register(&mut registry).unwrap();
    registry.sync(origin!(), "batched", |NoConfig {}, _| Ok(Arc::new(BatchedSync::default()))).unwrap();
    registry.wake(origin!(), "silent", |NoConfig {}, _| Ok(Arc::new(SilentWake))).unwrap();
    let mut options = RuntimeOptions::default();
    options.disk = Arc::new(SimDisk::new(seed()));
    let mut settings = BrokerSettings::default();
    settings.storage.data_dir = "/data".into();
    let broker = Broker::open(Runtime::new(options), registry, settings).await.unwrap();
    let session = broker.session(Caller::anybody());
    (broker, session)
}
