//! What programs of earlier releases need. Nothing in this repository may use it.
//!
//! These programs checked rights themselves, so a call without a caller may do everything.

use std::sync::Arc;

use crate::{
    Broker, BrokerError, Child, Consume, Delivery, Grant, Message, NewTopic, NewUser, Offset, Page,
    PartitionId, PartitionReport, Receipt, Replayed, SchemaVersion, Secret, Session, Settle, Topic,
    TopicDirectory, TopicEdit, User, security::Caller,
};

#[doc(hidden)]
impl Broker {
    fn unrestricted(&self) -> Session {
        self.session(Caller::anybody())
    }

    #[deprecated = "use `Session::topic`"]
    pub async fn topic(&self, name: &str) -> Result<Topic, BrokerError> {
        self.unrestricted().topic(name).await
    }

    #[deprecated = "use `Session::topics`"]
    pub async fn topics(
        &self,
        caller: &Caller,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Page, BrokerError> {
        self.session(caller.clone()).topics(after, limit).await
    }

    #[deprecated = "use `Session::describe`"]
    pub async fn describe(
        &self,
        name: &str,
        only: Option<PartitionId>,
    ) -> Result<(Topic, Vec<PartitionReport>), BrokerError> {
        self.unrestricted().describe(name, only, None).await.map(|found| (found.topic, found.partitions))
    }

    #[deprecated = "use `Session::create_topic`"]
    pub async fn create_topic(&self, new: NewTopic) -> Result<Topic, BrokerError> {
        self.unrestricted().create_topic(new).await
    }

    #[deprecated = "use `Session::update_topic`"]
    pub async fn update_topic(&self, topic: &Topic, edit: TopicEdit) -> Result<Topic, BrokerError> {
        self.unrestricted().update_topic(topic, edit).await
    }

    #[deprecated = "use `Session::delete_topic`"]
    pub async fn delete_topic(&self, topic: &Topic) -> Result<(), BrokerError> {
        self.unrestricted().delete_topic(topic).await
    }

    #[deprecated = "use `Session::adopt_topic`"]
    pub async fn adopt_topic(&self, entry: &str, new: NewTopic) -> Result<Topic, BrokerError> {
        self.unrestricted().adopt_topic(entry, new.settings).await
    }

    #[deprecated = "use `Session::directories`"]
    pub async fn directories(&self) -> Result<Vec<TopicDirectory>, BrokerError> {
        self.unrestricted().directories().await
    }

    #[deprecated = "use `Session::attach`"]
    pub async fn attach(&self, parent: &Topic, child: &Topic, delay_ms: u64) -> Result<Topic, BrokerError> {
        self.unrestricted().attach(parent, child, delay_ms).await
    }

    #[deprecated = "use `Session::detach`"]
    pub async fn detach(&self, parent: &str, child: &str) -> Result<(), BrokerError> {
        self.unrestricted().detach(parent, child).await
    }

    #[deprecated = "use `Session::children`"]
    pub async fn children(&self, parent: &str) -> Result<(Topic, Vec<Child>), BrokerError> {
        self.unrestricted().children(parent).await
    }

    #[deprecated = "use `Session::schema_versions`"]
    pub async fn schema_versions(&self, name: &str) -> Result<(Topic, Vec<SchemaVersion>), BrokerError> {
        self.unrestricted().schema_versions(name).await
    }

    #[deprecated = "use `Session::describe`"]
    pub async fn current_schema(&self, topic: &Topic) -> Result<Option<Arc<str>>, BrokerError> {
        self.0.topics.schemas.current(topic).await
    }

    #[deprecated = "use `Session::user`"]
    pub async fn user(&self, caller: &Caller, name: &str) -> Result<User, BrokerError> {
        self.session(caller.clone()).user(name).await
    }

    #[deprecated = "use `Session::users`"]
    pub async fn users(&self, caller: &Caller) -> Result<Vec<User>, BrokerError> {
        self.session(caller.clone()).users().await
    }

    #[deprecated = "use `Session::create_user`"]
    pub async fn create_user(&self, caller: &Caller, new: NewUser) -> Result<User, BrokerError> {
        self.session(caller.clone()).create_user(new).await
    }

    #[deprecated = "use `Session::delete_user`"]
    pub async fn delete_user(&self, caller: &Caller, name: &str) -> Result<(), BrokerError> {
        self.session(caller.clone()).delete_user(name).await
    }

    #[deprecated = "use `Session::set_grants`"]
    pub async fn set_grants(
        &self,
        caller: &Caller,
        name: &str,
        grants: Vec<Grant>,
    ) -> Result<User, BrokerError> {
        self.session(caller.clone()).set_grants(name, grants).await
    }

    #[deprecated = "use `Session::set_password`"]
    pub async fn set_password(
        &self,
        caller: &Caller,
        name: &str,
        new: Secret,
        current: Option<Secret>,
    ) -> Result<(), BrokerError> {
        self.session(caller.clone()).set_password(name, new, current).await
    }

    #[deprecated = "use `Session::producer`"]
    pub async fn produce(&self, topic: &str, message: Message) -> Result<(), BrokerError> {
        self.unrestricted().producer(topic)?.produce(message).await
    }

    #[deprecated = "use `Session::producer`"]
    pub async fn produce_batch(&self, topic: &str, messages: Vec<Message>) -> Result<usize, BrokerError> {
        self.unrestricted().producer(topic)?.produce_batch(messages).await
    }

    #[deprecated = "use `Session::consumer`"]
    pub async fn consume(&self, topic: &str, request: Consume) -> Result<Vec<Delivery>, BrokerError> {
        self.unrestricted().consumer(topic)?.consume(request).await
    }

    #[deprecated = "use `Session::consumer`"]
    pub async fn settle(&self, topic: &str, receipt: Receipt, how: Settle) -> Result<(), BrokerError> {
        self.unrestricted().consumer(topic)?.settle(receipt, how).await
    }

    #[deprecated = "use `Session::consumer`"]
    pub async fn replay(
        &self,
        topic: &str,
        partition: PartitionId,
        offset: Offset,
    ) -> Result<Replayed, BrokerError> {
        self.unrestricted().consumer(topic)?.replay(partition, offset).await
    }
}

// A custom route returned this error. narad-http knows the statuses, so it replaces this answer.
#[cfg(feature = "compat-axum")]
#[doc(hidden)]
impl axum_core::response::IntoResponse for BrokerError {
    fn into_response(self) -> axum_core::response::Response {
        let mut response = (http::StatusCode::INTERNAL_SERVER_ERROR, self.to_string()).into_response();
        response.extensions_mut().insert(Arc::new(self));
        response
    }
}
