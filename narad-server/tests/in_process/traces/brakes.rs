//! Plugins and hooks that are slow when the test says so.

use std::{
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use narad_core::{
    format::CodecNumber,
    identity::LogIdentity,
    origin,
    plugin::{
        Codec, CommitWait, FrameContext, NextCommit, NoConfig, PluginError, SyncDecision, SyncPolicy,
        Unsynced, WakeNotifier, WakeReason,
    },
};
use narad_server::{
    broker::hooks::{Authenticate, Credentials, ExternalUser, Incoming, MessageCheck, Verdict},
    serve::Builder,
};
use parking_lot::Mutex;

/// The payload of the traced requests.
pub(crate) const PROBE: &str = "a probe";
/// A step of this length is never left out of its trace.
pub(crate) const A_LITTLE: Duration = Duration::from_millis(1);
const NUMBER: CodecNumber = CodecNumber::new(4242).unwrap();

/// All plugins and hooks in one. The plugins have the name `brakes`.
#[derive(Debug, Clone, Default)]
pub(crate) struct Brakes(Arc<Mutex<Option<(&'static str, Instant)>>>);

impl Brakes {
    /// Makes the calls of `method` last until `time` has passed. Later calls take [`A_LITTLE`].
    pub(crate) fn slow_down(&self, method: &'static str, time: Duration) {
        *self.0.lock() = Some((method, Instant::now() + time));
    }

    pub(crate) fn release(&self) {
        *self.0.lock() = None;
    }

    fn time_left(&self, method: &str) -> Duration {
        let slow = self.0.lock().filter(|(slow, _)| *slow == method);
        slow.map_or(Duration::ZERO, |(_, until)| {
            until.saturating_duration_since(Instant::now()).max(A_LITTLE)
        })
    }

    pub(crate) fn builder(&self) -> Builder {
        let [codec, sync, wake] = [(); 3].map(|()| Arc::new(self.clone()));
        let builder = Builder::new().unwrap().plugins(|registry| {
            registry.codec(origin!(), "brakes", NUMBER, move |NoConfig {}, _| Ok(codec.clone()))?;
            registry.sync(origin!(), "brakes", move |NoConfig {}, _| Ok(sync.clone()))?;
            registry.wake(origin!(), "brakes", move |NoConfig {}, _| Ok(wake.clone()))
        });
        builder.unwrap().authenticator(self.clone()).message_check(self.clone())
    }
}

impl Codec for Brakes {
    fn number(&self) -> CodecNumber {
        NUMBER
    }

    fn name(&self) -> &str {
        "brakes"
    }

    fn encode(&self, _: &FrameContext<'_>, raw: &[u8], out: &mut Vec<u8>) -> Result<(), PluginError> {
        thread::sleep(self.time_left("encode"));
        out.extend_from_slice(raw);
        Ok(())
    }

    fn decode(&self, _: &FrameContext<'_>, stored: &[u8], out: &mut Vec<u8>) -> Result<(), PluginError> {
        thread::sleep(self.time_left("decode"));
        out.extend_from_slice(stored);
        Ok(())
    }
}

impl SyncPolicy for Brakes {
    fn name(&self) -> &str {
        "brakes"
    }

    fn decide(&self, _: &Unsynced) -> SyncDecision {
        SyncDecision::Now
    }

    fn commit_wait(&self, _: &NextCommit) -> CommitWait {
        CommitWait::of(self.time_left("commit_wait"))
    }
}

impl WakeNotifier for Brakes {
    fn name(&self) -> &str {
        "brakes"
    }

    fn wake(&self, _: &LogIdentity, _: WakeReason) {
        thread::sleep(self.time_left("wake"));
    }

    fn is_prompt(&self) -> bool {
        true
    }
}

impl Authenticate for Brakes {
    async fn authenticate(&self, _: Credentials<'_>) -> Result<Option<ExternalUser>, PluginError> {
        tokio::time::sleep(self.time_left("authenticate")).await;
        Ok(Some(ExternalUser::new("anybody", Vec::new())))
    }
}

impl MessageCheck for Brakes {
    fn check(&self, message: &Incoming<'_>) -> Verdict {
        // The load would block all threads of tokio.
        if message.payload == PROBE.as_bytes() {
            thread::sleep(self.time_left("check"));
        }
        Verdict::Accept
    }
}
