//! Share groups without members. Such a group exists while a topic has the `/v1` group of its name.

use std::{collections::BTreeMap, sync::Arc};

use kafka_protocol::ResponseError;
use narad_broker::{Action, BrokerError, Session, security::Caller};

use super::access::{group_fault, topic_error};
use crate::{
    context::Context,
    fault::{Fault, Result},
    ids::all_topics,
};

/// The topics of each named group of `/v1`, whatever the caller's grants are.
pub(super) struct IdleShares(BTreeMap<String, Vec<Arc<str>>>);

impl IdleShares {
    pub(super) async fn load(context: &Context) -> Result<Self> {
        let session = context.shared.broker.session(Caller::anybody());
        let mut groups: BTreeMap<String, Vec<Arc<str>>> = BTreeMap::new();
        for topic in all_topics(&session).await.map_err(group_fault)? {
            let names = match async { session.consumer(&topic.name)?.group_names().await }.await {
                Err(BrokerError::NoTopic(_)) => continue,
                names => names.map_err(group_fault)?,
            };
            for name in names {
                groups.entry(name).or_default().push(Arc::clone(&topic.name));
            }
            tokio::task::coop::consume_budget().await;
        }
        Ok(Self(groups))
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Returns the topics of a group, if the caller may consume them all.
    pub(super) fn topics(&self, session: &Session, id: &str) -> Result<&[Arc<str>], ResponseError> {
        let topics = self.0.get(id).ok_or(ResponseError::GroupIdNotFound)?;
        let is_allowed = topics.iter().all(|topic| session.caller().may(Action::Consume, topic));
        if is_allowed { Ok(topics) } else { Err(ResponseError::GroupAuthorizationFailed) }
    }

    /// Removes a group from all its topics.
    pub(super) async fn delete(&self, session: &Session, id: &str) -> Result<(), ResponseError> {
        let topics = self.topics(session, id)?;
        for topic in topics {
            check_unused(session, topic, id).await?;
        }
        for topic in topics {
            match async { session.consumer(topic)?.delete_group(id).await }.await {
                Ok(()) | Err(BrokerError::NoTopic(_) | BrokerError::NoGroup { .. }) => {}
                Err(error) => return Err(topic_error(error)),
            }
        }
        Ok(())
    }
}

/// Fails while the group has leases in `topic`. Consumers of `/v1` are no members, so only that shows them.
pub(super) async fn check_unused(session: &Session, topic: &str, id: &str) -> Result<()> {
    let reports = match Box::pin(session.describe(topic, None, Some(id))).await {
        Err(BrokerError::NoTopic(_) | BrokerError::NoGroup { .. }) => return Ok(()),
        described => described.map_err(group_fault)?.partitions,
    };
    if reports.iter().all(|report| report.leased.unwrap_or(0) == 0) {
        return Ok(());
    }
    Err(Fault::new(ResponseError::NonEmptyGroup, format!("consumers of group {id} hold messages of {topic}")))
}
