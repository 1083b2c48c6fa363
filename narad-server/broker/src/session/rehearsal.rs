//! The session's calls that check a change of a topic and store nothing. They read this node's copy of the metadata.

use futures_util::future::BoxFuture;
use narad_meta::{Action, TableChange, Topic};

use super::Session;
use crate::{
    BrokerError,
    routing::TopicRef,
    topics::{NewTopic, Planned, TopicEdit},
};

impl Session {
    /// Checks [`create_topic`](Self::create_topic), and changes nothing. Returns the topic as it
    /// would be, except for its id.
    ///
    /// # Errors
    /// The refusals of that call.
    pub fn check_create_topic(&self, new: NewTopic) -> BoxFuture<'_, Result<Topic, BrokerError>> {
        Box::pin(async move {
            let topics = &self.parts.topics;
            self.check(Action::Create, &new.name)?;
            new.parent.iter().try_for_each(|of| self.check_owns(&of.parent))?;
            let mut planned = Planned::default();
            topics.rehearse_create(&self.caller, &new, &mut planned).await?;
            if let Some(existing) = self.parts.shards.summary(|all| all.name_like(&new.name)).await? {
                return Err(BrokerError::TopicExists { existing });
            }
            Ok(Topic::clone(&*topics.after(&planned, &new.name).await?))
        })
    }

    /// Checks [`update_table`](Self::update_table), and changes nothing. Returns the topic as it would be. Both `table`
    /// and `edit` may be empty.
    ///
    /// # Errors
    /// The refusals of that call.
    pub fn check_update_topic(
        &self,
        topic: &Topic,
        table: TableChange,
        edit: TopicEdit,
    ) -> BoxFuture<'_, Result<Topic, BrokerError>> {
        let topic = TopicRef::of(topic);
        Box::pin(async move {
            let topics = &self.parts.topics;
            let entry = self.still_owned(&topic).await?;
            let mut planned = Planned::default();
            topics.rehearse_update(&self.caller, (&entry.topic, &edit), &table, &mut planned).await?;
            Ok(Topic::clone(&*topics.after(&planned, &topic.name).await?))
        })
    }
}
