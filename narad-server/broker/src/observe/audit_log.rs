//! Writes changes to the program's log, and to the audit topic if there is one.

use std::{net::IpAddr, sync::Arc};

use futures_util::future::BoxFuture;
use narad_core::{clock::Clock, runtime::Runtime};
use narad_security::{
    Caller,
    audit::{Change, RefusalLimit},
};

use crate::{
    BrokerError,
    messages::{Message, Messages, Payer},
};

/// The audit log of a broker.
pub(crate) struct AuditLog {
    clock: Arc<dyn Clock>,
    messages: Arc<Messages>,
    topic: Option<String>,
    refusals: RefusalLimit,
}

impl AuditLog {
    pub(crate) fn new(runtime: &Runtime, messages: Arc<Messages>, topic: Option<String>) -> Self {
        let topic = topic.filter(|topic| !topic.is_empty());
        Self { clock: Arc::clone(runtime.clock()), messages, topic, refusals: RefusalLimit::default() }
    }

    /// Records a change that `caller` has asked for from `address`, with its error if it failed.
    pub(crate) fn record<'a>(
        &'a self,
        change: Change,
        caller: &'a Caller,
        address: IpAddr,
        error: Option<&'a BrokerError>,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let error = error.map(ToString::to_string);
            let line = change.log(self.clock.unix_ms(), caller, address, error.as_deref());
            let Some(topic) = &self.topic else { return };
            if error.is_some() && !self.refusals.admits(self.clock.monotonic()) {
                return tracing::warn!(
                    topic,
                    "too many refused changes for the audit topic; some are only in this log"
                );
            }
            let message = Message { payload: line.into(), ..Message::default() };
            if let Err(error) = self.messages.produce(topic, [message], &Payer::Broker, None).await {
                let error = error.without_index();
                tracing::warn!(topic, %error, "the audit topic does not take a message; the change is only in this log");
            }
        })
    }
}
