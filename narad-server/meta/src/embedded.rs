//! The metastore of a single node: a redb file in the data directory.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use async_trait::async_trait;
use narad_core::identity::Incarnation;
use redb::{ReadTransaction, ReadableTable};
use tokio::sync::watch;

use crate::{
    Group, Learned, Link, Linked, MetaError, MetaStore, MoveStep, NewLink, RedbMetaStore, SchemaVersion,
    TableChange, TableRefusal, Topic, TopicChange, User, UserChange, coordinators,
    deleted::is_deleted,
    failure::Failure,
    group, history,
    journal::Changed,
    link::check_retention,
    linking::{self, expect_topic, put},
    moves, record, schemas,
    tables::{DELETED, TOPICS, USERS},
    users,
    writing::{Topics, Writing},
};

pub(super) fn find_topic(transaction: &ReadTransaction, name: &str) -> Result<Option<Topic>, Failure> {
    let stored = transaction.open_table(TOPICS)?.get(name)?;
    Ok(stored.map(|bytes| record::decode(name, bytes.value())).transpose()?)
}

/// Reserves the name of a topic that is about to be added.
fn take_name(transaction: &Writing<'_>, topic: &Topic) -> Result<(), Failure> {
    let folded_name = topic.name.to_ascii_lowercase();
    let mut folded = transaction.folded()?;
    if let Some(existing) = folded.get(folded_name.as_str())? {
        return Err(Failure::Refused(MetaError::Exists {
            existing: existing.value().into(),
            wanted: Arc::clone(&topic.name),
        }));
    }
    if let Some(owner) = topic.owner.as_ref().filter(|owner| !crate::is_external(owner)) {
        // The owner may have been deleted since the request. A later user of that name must not own this topic.
        users::expect(&transaction.read(USERS)?, owner)?;
    }
    folded.insert(folded_name.as_str(), &*topic.name)?;
    let id = topic.id.to_string();
    if transaction.read(DELETED)?.get(id.as_str())?.is_some() {
        transaction.deletion_of(topic.id)?.remove(id.as_str())?;
    }
    Ok(())
}

/// Stores the first schema version of a topic that is about to be added.
fn first_schema(transaction: &Writing<'_>, topic: &mut Topic, schema: Option<&str>) -> Result<(), Failure> {
    if let Some(text) = schema {
        topic.schema_version = 1;
        schemas::put(transaction, topic.id, 1, text)?;
    }
    Ok(())
}

fn adds_schema(change: &TopicChange) -> bool {
    change.schema.as_ref().is_some_and(|schema| !schema.is_removal())
}

/// Stores `topic` with `change`, and passes on what its children share.
fn update(
    transaction: &Writing<'_>,
    topics: &mut Topics<'_>,
    mut topic: Topic,
    change: &TopicChange,
    version: u64,
) -> Result<Topic, Failure> {
    if let Some(schema) = &change.schema {
        if schema.after != topic.schema_version {
            let current = topic.schema_version;
            return Err(Failure::Refused(MetaError::SchemaMoved { name: topic.name.to_string(), current }));
        }
        // The children come first, because their schemas are compared with the current one.
        linking::pass_schema_on(transaction, topics, &topic, schema, version)?;
        schemas::apply(transaction, topic.id, schema)?;
    }
    change.apply(&mut topic);
    check_retention(&topic).map_err(MetaError::Link)?;
    put(topics, &mut topic, version)?;
    if let Some(record_version) = change.record_version {
        linking::pass_record_version_on(topics, &topic, record_version, version)?;
    }
    Ok(topic)
}

#[async_trait]
impl MetaStore for RedbMetaStore {
    fn version(&self) -> watch::Receiver<u64> {
        self.watch_version()
    }

    fn changed_since(&self, version: u64) -> Option<Changed> {
        self.journal().since(version)
    }

    async fn create_topic_with(
        &self,
        topic: Topic,
        schema: Option<Arc<str>>,
        groups: Vec<Group>,
    ) -> Result<Topic, MetaError> {
        let _ = self.refill_reserve().await;
        self.writing(move |transaction, version| {
            let mut topic = topic.clone();
            take_name(transaction, &topic)?;
            first_schema(transaction, &mut topic, schema.as_deref())?;
            put(&mut transaction.topics()?, &mut topic, version)?;
            for group in &groups {
                group::create(transaction, &topic.name, group.clone(), version)?;
            }
            Ok(topic)
        })
        .await
    }

    async fn create_child(
        &self,
        child: Topic,
        schema: Option<Arc<str>>,
        link: NewLink,
    ) -> Result<Linked, MetaError> {
        let _ = self.refill_reserve().await;
        self.writing(move |transaction, version| {
            let mut child = child.clone();
            take_name(transaction, &child)?;
            first_schema(transaction, &mut child, schema.as_deref())?;
            linking::attach(transaction, child, &link, version)
        })
        .await
    }

    async fn attach(&self, child: &str, child_id: Incarnation, link: NewLink) -> Result<Linked, MetaError> {
        let child = child.to_owned();
        self.writing(move |transaction, version| {
            let child = expect_topic(&transaction.topics()?, &child, child_id)?;
            linking::attach(transaction, child, &link, version)
        })
        .await
    }

    async fn detach(&self, child: &str, epoch: u64) -> Result<(), MetaError> {
        let child = child.to_owned();
        let was_there = AtomicBool::new(false);
        self.making_room(move |transaction, version| {
            match linking::detach(transaction, &child, epoch, version) {
                Ok(()) => was_there.store(true, Ordering::Release),
                // See `delete_topic`: an earlier attempt may have succeeded after all.
                Err(Failure::Refused(MetaError::NotLinked { .. })) if was_there.load(Ordering::Acquire) => {}
                Err(failure) => return Err(failure),
            }
            Ok(())
        })
        .await
    }

    async fn links(&self) -> Result<Vec<Link>, MetaError> {
        self.reading(linking::links).await
    }

    async fn topic(&self, name: &str) -> Result<Option<Topic>, MetaError> {
        let name = name.to_owned();
        self.looking_up(move |transaction| find_topic(transaction, &name)).await
    }

    async fn topics(&self, after: Option<&str>, limit: usize) -> Result<Vec<Topic>, MetaError> {
        use std::ops::Bound::{Excluded, Unbounded};
        let after = after.map(str::to_owned);
        self.reading(move |transaction| {
            let start = after.as_deref().map_or(Unbounded, Excluded);
            transaction
                .open_table(TOPICS)?
                .range::<&str>((start, Unbounded))?
                .take(limit)
                .map(|entry| {
                    let (name, bytes) = entry?;
                    Ok(record::decode(name.value(), bytes.value())?)
                })
                .collect()
        })
        .await
    }

    async fn update_topic(
        &self,
        name: &str,
        id: Incarnation,
        change: TopicChange,
    ) -> Result<Topic, MetaError> {
        let (_turn, topic) = self.topic_in_turn(name, id).await;
        if let Some(topic) = topic
            && change
                == (TopicChange { record_version: Some(topic.record_version), ..TopicChange::default() })
        {
            return Ok(topic);
        }
        let name = name.to_owned();
        let takes_room = adds_schema(&change);
        let work = move |transaction: &Writing<'_>, version| {
            let mut topics = transaction.topics()?;
            let topic = expect_topic(&topics, &name, id)?;
            update(transaction, &mut topics, topic, &change, version)
        };
        if takes_room { self.writing(work).await } else { self.making_room(work).await }
    }

    async fn update_table(
        &self,
        name: &str,
        id: Incarnation,
        table: TableChange,
        change: TopicChange,
    ) -> Result<Result<Topic, TableRefusal>, MetaError> {
        let name = name.to_owned();
        // A full disk refuses only a new schema. A purge changes the table, and must work.
        let takes_room = adds_schema(&change);
        let work = move |transaction: &Writing<'_>, version| {
            let mut topics = transaction.topics()?;
            let topic = expect_topic(&topics, &name, id)?;
            match table.applied_to(&topic.table) {
                Ok(table) => {
                    update(transaction, &mut topics, Topic { table, ..topic }, &change, version).map(Ok)
                }
                Err(refusal) => Ok(Err(refusal)),
            }
        };
        if takes_room { self.writing(work).await } else { self.making_room(work).await }
    }

    async fn note_default_group(&self, name: &str, id: Incarnation) -> Result<(), MetaError> {
        let (_turn, topic) = self.topic_in_turn(name, id).await;
        if topic.is_some_and(|topic| topic.has_default_group) {
            return Ok(());
        }
        let name = name.to_owned();
        self.making_room(move |transaction: &Writing<'_>, version| {
            let mut topics = transaction.topics()?;
            let mut topic = Topic { has_default_group: true, ..expect_topic(&topics, &name, id)? };
            put(&mut topics, &mut topic, version)
        })
        .await
    }

    async fn step_move(&self, name: &str, id: Incarnation, step: MoveStep) -> Result<bool, MetaError> {
        let name = name.to_owned();
        // Paused shards wait for this, so it may use the reserve.
        self.making_room(move |transaction, version| moves::step(transaction, (&name, id), &step, version))
            .await
    }

    async fn remember(&self, learned: Vec<Learned>) -> Result<(), MetaError> {
        self.writing(move |transaction, _| history::remember(transaction, &learned)).await
    }

    async fn delete_topic(&self, name: &str, id: Incarnation) -> Result<(), MetaError> {
        let name = name.to_owned();
        let was_there = AtomicBool::new(false);
        self.making_room(move |transaction, version| {
            let mut topics = transaction.topics()?;
            let mut topic = match expect_topic(&topics, &name, id) {
                Ok(topic) => topic,
                // An earlier attempt took effect, although its last sync failed on a full disk.
                Err(Failure::Refused(MetaError::NotFound { .. })) if was_there.load(Ordering::Acquire) => {
                    return Ok(());
                }
                Err(failure) => return Err(failure),
            };
            was_there.store(true, Ordering::Release);
            if topic.schema_version > 0 {
                schemas::remove(transaction, id)?;
            }
            group::remove_all(transaction, id)?;
            linking::unlink(transaction, &mut topics, &mut topic, version)?;
            topics.remove(name.as_str())?;
            transaction.folded()?.remove(name.to_ascii_lowercase().as_str())?;
            transaction.deletion_of(id)?.insert(id.to_string().as_str(), name.as_str())?;
            Ok(())
        })
        .await
    }

    async fn schemas(&self, id: Incarnation) -> Result<Vec<SchemaVersion>, MetaError> {
        self.reading(move |transaction| schemas::all(transaction, id)).await
    }

    async fn schema(&self, id: Incarnation, version: u32) -> Result<Option<Arc<str>>, MetaError> {
        self.reading(move |transaction| schemas::one(transaction, id, version)).await
    }

    async fn create_group(&self, topic: &str, group: Group) -> Result<Group, MetaError> {
        let (_turn, found) = self.topic_in_turn(topic, group.topic).await;
        if found.is_some()
            && let Some(known) =
                self.groups_of(group.topic).await.into_iter().flatten().find(|one| one.name == group.name)
        {
            return Ok(known);
        }
        let topic = topic.to_owned();
        self.writing(move |transaction, version| group::create(transaction, &topic, group.clone(), version))
            .await
    }

    async fn groups(&self) -> Result<Vec<Group>, MetaError> {
        self.reading(group::all).await
    }

    async fn groups_of(&self, topic: Incarnation) -> Result<Vec<Group>, MetaError> {
        self.reading(move |transaction| group::of_topic(transaction, topic)).await
    }

    async fn touch_groups(&self, used: Vec<Group>) -> Result<(), MetaError> {
        self.writing(move |transaction, _| group::touch(transaction, &used)).await
    }

    async fn delete_group(&self, group: Group) -> Result<(), MetaError> {
        self.making_room(move |transaction, _| group::delete(transaction, &group)).await
    }

    async fn is_deleted(&self, id: Incarnation) -> Result<bool, MetaError> {
        self.reading(move |transaction| is_deleted(transaction, id)).await
    }

    async fn coordinators(&self) -> Result<BTreeMap<u32, u32>, MetaError> {
        self.reading(coordinators::all).await
    }

    async fn pick_coordinator(&self, slot: u32, shard: u32) -> Result<u32, MetaError> {
        self.writing(move |transaction, _| coordinators::pick(transaction, slot, shard)).await
    }

    async fn id(&self) -> Result<Option<u64>, MetaError> {
        self.reading(crate::id::find).await
    }

    async fn pick_id(&self, id: u64) -> Result<u64, MetaError> {
        self.making_room(move |transaction, _| crate::id::pick(transaction, id)).await
    }

    async fn create_user(&self, user: User) -> Result<User, MetaError> {
        self.writing(move |transaction, version| users::create(transaction, &user, version)).await
    }

    async fn user(&self, name: &str) -> Result<Option<User>, MetaError> {
        let name = name.to_owned();
        self.looking_up(move |transaction| users::find(transaction, &name)).await
    }

    async fn users(&self) -> Result<Vec<User>, MetaError> {
        self.reading(users::all).await
    }

    async fn update_user(&self, name: &str, change: UserChange) -> Result<User, MetaError> {
        let name = name.to_owned();
        // A leaked password must be changeable on a full disk too.
        self.making_room(move |transaction, version| users::update(transaction, &name, &change, version))
            .await
    }

    async fn delete_user(&self, name: &str) -> Result<(), MetaError> {
        let (name, was_there) = (name.to_owned(), AtomicBool::new(false));
        self.making_room(move |transaction, version| {
            match users::delete(transaction, &name, version) {
                Ok(()) => was_there.store(true, Ordering::Release),
                // See `delete_topic`: an earlier attempt may have succeeded after all.
                Err(Failure::Refused(MetaError::NoUser { .. })) if was_there.load(Ordering::Acquire) => {}
                Err(failure) => return Err(failure),
            }
            Ok(())
        })
        .await
    }

    async fn close(&self) {
        self.close_file().await;
    }
}
