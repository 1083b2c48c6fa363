//! The signals that stop the server, and SIGHUP, which makes it read certificates and keys again.

use std::{convert::Infallible, future::pending, io};

use narad_broker::{Broker, internal::reload_keys};
use narad_http::reload_certificates;
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    task::JoinSet,
};

pub(super) struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    /// Installs the handlers. From here on, the signals no longer kill the process.
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self { terminate: signal(SignalKind::terminate())?, interrupt: signal(SignalKind::interrupt())? })
    }

    /// Waits for a signal and returns its name.
    pub(super) async fn first(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

/// Handles SIGHUP.
pub(super) struct Hangups {
    /// Remembers a signal that comes before the broker is open.
    for_keys: Signal,
    _for_certificates: JoinSet<()>,
}

impl Hangups {
    /// Installs the handler. From here on, each SIGHUP reads the certificates again, also those of a standby.
    pub(super) fn new() -> io::Result<Self> {
        let (mut hangup, mut task) = (signal(SignalKind::hangup())?, JoinSet::new());
        task.spawn(async move {
            while hangup.recv().await.is_some() {
                tracing::info!(signal = "SIGHUP", "reading certificates and keys again");
                reload_certificates().await;
            }
        });
        Ok(Self { for_keys: signal(SignalKind::hangup())?, _for_certificates: task })
    }

    /// Reads the keys of encrypted topics again at each SIGHUP.
    pub(super) async fn reload_keys(&mut self, broker: &Broker) -> Infallible {
        while self.for_keys.recv().await.is_some() {
            reload_keys(broker).await;
        }
        pending().await
    }
}
