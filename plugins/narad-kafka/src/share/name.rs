//! The name of a share group, and the group of `/v1` that it stands for.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use narad_broker::{BrokerError, Consumer, GroupStart, Session};

use super::settings::GroupSettings;
use crate::{
    context::Context,
    fault::{Fault, Result},
    groups::PREFIX,
    ids::all_topics,
};

/// The share group that is the default group of its topics.
const DEFAULT: &str = "$default";

/// A valid id of a share group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name(Arc<str>);

impl Name {
    pub(crate) fn new(id: &str) -> Result<Self> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        let is_of_v1 = (1..=64).contains(&id.len()) && id.bytes().all(is_allowed) && id != "." && id != "..";
        if is_of_v1 || id == DEFAULT {
            return Ok(Self(id.into()));
        }
        let reason = format!(
            "a share group is {DEFAULT}, or has 1 to 64 of A-Z a-z 0-9 . _ - and is neither . nor ..; not \"{id}\""
        );
        Err(Fault::new(ResponseError::InvalidGroupId, reason))
    }

    pub(crate) fn id(&self) -> &str {
        &self.0
    }

    /// Returns the name of the `/v1` group. `None` for the default group.
    pub(crate) fn in_v1(&self) -> Option<&str> {
        Some(self.id()).filter(|id| *id != DEFAULT)
    }

    /// Returns the name by which the broker finds the group's coordinator.
    pub(crate) fn coordinated(&self) -> String {
        format!("{PREFIX}{}", self.0)
    }

    /// Returns the group's consumer of `topic`. If the topic lacks the group, a consume creates it at `start`.
    pub(super) fn consumer<'a>(
        &'a self,
        session: &'a Session,
        topic: &'a str,
        start: GroupStart,
    ) -> Result<Consumer<'a>, BrokerError> {
        let consumer = session.consumer(topic)?;
        Ok(match self.in_v1() {
            Some(group) => consumer.in_group(group, start),
            None => consumer,
        })
    }

    /// Returns true if `topic` has the group.
    async fn is_in(&self, session: &Session, topic: &str) -> Result<bool, BrokerError> {
        let consumer = session.consumer(topic)?;
        match self.in_v1() {
            Some(group) => consumer.has_group(group).await,
            None => Ok(true),
        }
    }

    /// Creates the group in `topic`, unless that has it. This fixes its start.
    pub(crate) async fn add_to(&self, context: &Context, topic: &str) -> Result<(), BrokerError> {
        let session = &context.session;
        if self.is_in(session, topic).await? {
            return Ok(());
        }
        let start = GroupSettings::load(session, self).await?.start(context.shared.broker.unix_ms());
        match Box::pin(session.consumer(topic)?.create_group(self.id(), start)).await {
            Err(BrokerError::GroupExists { .. }) => Ok(()),
            created => created.map(drop),
        }
    }

    /// Returns the topics that have the group, as far as the caller may consume them.
    pub(crate) async fn topics(&self, session: &Session) -> Result<Vec<Arc<str>>, BrokerError> {
        let mut found = Vec::new();
        for topic in all_topics(session).await? {
            if self.is_in(session, &topic.name).await.unwrap_or(false) {
                found.push(topic.name);
            }
        }
        Ok(found)
    }
}
