//! A store with only the methods that release 4db3d01 required still compiles, and never pretends to keep groups.

use std::sync::Arc;

use async_trait::async_trait;
use narad_core::{
    format::Offset,
    identity::{Incarnation, PartitionId},
    store::PartitionHistory,
};
use narad_meta::{
    Group, GroupStart, Learned, Link, Linked, MetaError, MetaStore, NewLink, RedbMetaStore, SchemaVersion,
    Topic, TopicChange, User, UserChange,
};
use tokio::sync::watch;

use crate::support::{ID, disk, open, topic};

#[derive(Debug)]
struct FirstRelease(RedbMetaStore);

/// Implements the trait by passing these methods on. Do not add one: a new method needs a default body.
macro_rules! required {
    ($(fn $name:ident($($argument:ident: $kind:ty),*) -> $output:ty;)*) => {
        #[async_trait]
        impl MetaStore for FirstRelease {
            fn version(&self) -> watch::Receiver<u64> {
                self.0.version()
            }

            async fn close(&self) {
                self.0.close().await;
            }

            $(async fn $name(&self, $($argument: $kind),*) -> Result<$output, MetaError> {
                self.0.$name($($argument),*).await
            })*
        }
    };
}

required! {
    fn create_topic_with_schema(topic: Topic, schema: Option<Arc<str>>) -> Topic;
    fn create_child(child: Topic, schema: Option<Arc<str>>, link: NewLink) -> Linked;
    fn attach(child: &str, child_id: Incarnation, link: NewLink) -> Linked;
    fn detach(child: &str, epoch: u64) -> ();
    fn links() -> Vec<Link>;
    fn topic(name: &str) -> Option<Topic>;
    fn topics(after: Option<&str>, limit: usize) -> Vec<Topic>;
    fn update_topic(name: &str, id: Incarnation, change: TopicChange) -> Topic;
    fn delete_topic(name: &str, id: Incarnation) -> ();
    fn schemas(id: Incarnation) -> Vec<SchemaVersion>;
    fn schema(id: Incarnation, version: u32) -> Option<Arc<str>>;
    fn is_deleted(id: Incarnation) -> bool;
    fn create_user(user: User) -> User;
    fn user(name: &str) -> Option<User>;
    fn users() -> Vec<User>;
    fn update_user(name: &str, change: UserChange) -> User;
    fn delete_user(name: &str) -> ();
}

#[tokio::test]
async fn a_store_of_the_first_release_keeps_topics_and_refuses_groups() {
    let store = FirstRelease(open(&disk(1)).unwrap());
    let created = store.create_topic(topic("orders")).await.unwrap();
    let group = Group {
        topic: ID,
        name: "billing".into(),
        id: 0,
        start: GroupStart::Latest,
        offsets: [].into(),
        last_active_ms: 0,
        is_expired: false,
    };
    let partitions = vec![(PartitionId(0), PartitionHistory::default().reaching(Offset::ZERO))];

    let refused = store.create_group("orders", group.clone()).await.unwrap_err();
    store.touch_groups(vec![group.clone()]).await.unwrap();
    store.delete_group(group).await.unwrap();
    store
        .remember(vec![Learned { topic: "orders".into(), id: ID, partitions, is_complete: true }])
        .await
        .unwrap();

    assert!(
        matches!(&refused, MetaError::Failed { source } if source.to_string().contains("no consumer groups"))
    );
    assert_eq!(store.groups().await.unwrap(), []);
    assert_eq!(store.topic("orders").await.unwrap(), Some(created));
}
