//! A partition that stays broken while accepted messages wait for it.
//!
//! It has a topic of its own. The rules for the other topics do not change, so they must neither repeat nor stall.

use std::{sync::Arc, time::Duration};

use narad_core::{
    format::CodecNumber,
    internal::testkit::CallKind,
    origin,
    plugin::{Codec, FrameContext, PluginError, Registry},
};
use narad_server::broker::{Consume, Message, NewTopic, PartitionId, Settle, default_plugins};
use rand::RngExt;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use crate::histories::{
    history::{History, Patience, until_answered},
    model::DEFAULT,
    operators::settings,
};

pub(crate) const BROKEN: &str = "broken";
/// Each payload begins with this.
const STUCK: &str = "stuck-";

#[derive(Debug, Clone, Copy)]
pub(crate) struct Broken {
    /// The calls that the disk refuses for its segments. If `None`, its codec fails.
    pub(crate) call: Option<CallKind>,
    /// How many accepted messages wait for it.
    pub(crate) waiting: u64,
}

/// A codec that refuses the messages of this module. It also breaks a partition in a bucket, which needs no local file.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Refusing {}

impl Refusing {
    const NUMBER: CodecNumber = CodecNumber::new(5000).unwrap();
}

impl Codec for Refusing {
    fn number(&self) -> CodecNumber {
        Self::NUMBER
    }

    fn name(&self) -> &str {
        "refusing"
    }

    fn encode(&self, _: &FrameContext<'_>, raw: &[u8], out: &mut Vec<u8>) -> Result<(), PluginError> {
        if raw.windows(STUCK.len()).any(|part| part == STUCK.as_bytes()) {
            return Err("the codec is broken".into());
        }
        out.extend_from_slice(raw);
        Ok(())
    }

    fn decode(&self, _: &FrameContext<'_>, stored: &[u8], out: &mut Vec<u8>) -> Result<(), PluginError> {
        out.extend_from_slice(stored);
        Ok(())
    }
}

pub(crate) fn plugins() -> Registry {
    let mut registry = default_plugins().unwrap();
    registry
        .codec(origin!(), "refusing", Refusing::NUMBER, |codec: Refusing, _| Ok(Arc::new(codec)))
        .unwrap();
    registry
}

impl History {
    pub(crate) async fn break_or_mend(&mut self) {
        match self.model.broken {
            None if self.machine.has_bucket() => self.break_partition(None).await,
            None => {
                let call = self.pick([None, Some(CallKind::Write)]);
                self.break_partition(call).await;
            }
            Some(_) if self.rng.random_bool(0.8) => {}
            Some(_) => self.mend_partition().await,
        }
        self.check_broken_counts().await;
    }

    /// Creates the topic with a broken partition, and sends it messages. The journal takes them, since no flush has
    /// failed yet.
    pub(crate) async fn break_partition(&mut self, call: Option<CallKind>) {
        self.note(format!("break a partition: {call:?}"));
        self.machine.refuse_segments(BROKEN, call);
        let codec = if call.is_some() { "none" } else { "refusing" };
        let settings = settings(json!({"partitions": 1, "retention": "forever", "codec": codec}));
        let new = NewTopic { name: BROKEN.to_owned(), settings, spread: Some(true), ..NewTopic::default() };
        self.machine.session().create_topic(new).await.unwrap();
        let waiting = self.rng.random_range(1..4);
        let message = |number| Message {
            payload: format!("{STUCK}{number}").into(),
            partition: Some(PartitionId(0)),
            ..Message::default()
        };
        let batch = (0..waiting).map(message).collect();
        self.machine.session().producer(BROKEN).unwrap().produce_batch(batch).await.unwrap();
        self.model.broken = Some(Broken { call, waiting });
    }

    pub(crate) async fn check_broken_counts(&self) {
        if let Some(Broken { waiting, .. }) = self.model.broken {
            self.check_group_counts(BROKEN, DEFAULT, waiting).await;
            self.check_activity(BROKEN, waiting).await;
        }
    }

    /// Removes the fault, if there is one. Each message that has waited must come once, in order.
    pub(crate) async fn mend_partition(&mut self) {
        let Some(Broken { waiting, .. }) = self.model.broken else { return };
        self.note("mend the partition".to_owned());
        self.machine.refuse_segments(BROKEN, None);
        self.edit(BROKEN, json!({"codec": "none"})).await.unwrap();
        let (session, patience) = (self.machine.session(), Patience::new());
        let mut got = Vec::new();
        while (got.len() as u64) < waiting {
            patience.wait(&format!("the mended partition gives {got:?} of {waiting} messages")).await;
            self.machine.pass(Duration::from_secs(1)).await;
            let request = || Consume { max: 100, max_bytes: 1 << 20, ..Consume::default() };
            let consume = async || session.consumer(BROKEN).unwrap().consume(request()).await;
            for delivery in until_answered(consume).await.unwrap() {
                session.consumer(BROKEN).unwrap().settle(delivery.receipt, Settle::Ack).await.unwrap();
                got.push(String::from_utf8(delivery.record.payload.to_vec()).unwrap());
            }
        }
        assert_eq!(got, (0..waiting).map(|number| format!("{STUCK}{number}")).collect::<Vec<_>>());
        session.delete_topic(&session.topic(BROKEN).await.unwrap()).await.unwrap();
        self.model.broken = None;
        self.pass(Duration::ZERO).await;
    }
}
