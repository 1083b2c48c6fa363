//! A session gives one caller access to the broker. Apart from `compat.rs`, it is the only way to its operations.
//!
//! Each call checks what the caller may do, so front ends check nothing themselves.

mod audit;
mod consumer;
mod producer;
mod tokens;

use std::net::{IpAddr, Ipv4Addr};

use narad_core::{identity::PartitionId, store::TopicDirectory, units::secret::Secret};
use narad_meta::{Action, GivenSettings, GivenUserLimits, Grant, SchemaVersion, Topic, User};

pub use self::{consumer::Consumer, producer::Producer};

use crate::{
    Activity, Broker, BrokerError, Child, Description, NewTopic, NewUser, Page, TopicEdit,
    backup::{BackupReport, without_password},
    security::{Caller, audit::Change, quotas::Identity},
    users::{
        accounts::{admins_only, forbidden},
        limits::Payer,
    },
};

/// One caller's handle to the broker. Cheap to clone.
///
/// A missing topic is `NoTopic` for every caller. Produce, consume and create first need a grant that matches the name:
/// without one they return `Forbidden`, whether the topic exists or not.
#[derive(Debug, Clone)]
pub struct Session {
    broker: Broker,
    caller: Caller,
    address: IpAddr,
}

impl Broker {
    /// Returns a session for `caller`.
    pub fn session(&self, caller: Caller) -> Session {
        Session { broker: self.clone(), caller, address: Ipv4Addr::UNSPECIFIED.into() }
    }
}

impl Session {
    /// Sets the caller's address. While security is off, requests in flight are counted by address.
    #[must_use]
    pub fn at(self, address: IpAddr) -> Self {
        Self { address, ..self }
    }

    /// Replaces the caller.
    #[must_use]
    pub fn with_caller(self, caller: Caller) -> Self {
        Self { caller, ..self }
    }

    /// Returns the caller.
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Begins to produce to `topic`.
    ///
    /// # Errors
    /// `Forbidden`; `TooManyInFlight`.
    pub fn producer<'a>(&'a self, topic: &'a str) -> Result<Producer<'a>, BrokerError> {
        self.check(Action::Produce, topic)?;
        let slot = self.broker.0.produces.take(self.identity())?;
        Ok(Producer::new(&self.broker, topic, self.payer(), slot))
    }

    /// Returns whose quotas the caller's produces count against.
    fn payer(&self) -> Payer {
        let rates = self.broker.0.user_quotas.rates_of(&self.caller);
        Payer::Caller(rates.map(|rates| rates.produced))
    }

    /// Begins to consume from `topic`.
    ///
    /// # Errors
    /// `Forbidden`.
    pub fn consumer<'a>(&'a self, topic: &'a str) -> Result<Consumer<'a>, BrokerError> {
        self.check(Action::Consume, topic)?;
        Ok(Consumer::new(self, topic))
    }

    /// The topic called `name`, if the caller may see it.
    ///
    /// # Errors
    /// `TopicName`, `NoTopic`, `Forbidden`.
    pub async fn topic(&self, name: &str) -> Result<Topic, BrokerError> {
        let topic = self.broker.topic_unchecked(name).await?;
        if self.caller.may_see(&topic) {
            return Ok(topic);
        }
        Err(forbidden(format!("no grant for topic {}", topic.name)))
    }

    /// The topic called `name`, if the caller owns it. Call it before a change of the topic.
    ///
    /// # Errors
    /// `TopicName`, `NoTopic`, `Forbidden`.
    pub async fn own_topic(&self, name: &str) -> Result<Topic, BrokerError> {
        self.audit_refusal(Change::new("topic.change", name), self.find_own(name).await).await
    }

    async fn find_own(&self, name: &str) -> Result<Topic, BrokerError> {
        let topic = self.broker.topic_unchecked(name).await?;
        self.check_owns(&topic)?;
        Ok(topic)
    }

    /// Lists the topics that the caller may see, in name order, starting after `after`. Returns at most `limit` topics,
    /// and never more than 1000.
    ///
    /// # Errors
    /// A failure of the metastore.
    pub async fn topics(&self, after: Option<&str>, limit: usize) -> Result<Page, BrokerError> {
        self.broker.topics_as(&self.caller, after, limit).await
    }

    /// Returns up to an hour of activity after `since` (Unix milliseconds) for the topics that the caller may see.
    pub async fn activity(&self, since: i64) -> Activity {
        self.broker.activity(&self.caller, since).await
    }

    /// Returns the topic, its schema and the state of all its partitions, or just of the partition `only`. The
    /// positions are those of `group`, or of the default group.
    ///
    /// # Errors
    /// As [`topic`](Self::topic); `Invalid` for a partition that the topic does not have. With a group also `NoGroup`,
    /// and `Forbidden` without a grant to consume.
    pub async fn describe(
        &self,
        name: &str,
        only: Option<PartitionId>,
        group: Option<&str>,
    ) -> Result<Description, BrokerError> {
        if group.is_some() {
            self.check(Action::Consume, name)?;
        }
        self.broker.describe_unchecked(&self.topic(name).await?, only, group).await
    }

    /// Returns the topic `name` with every version of its schema, in order.
    ///
    /// # Errors
    /// As [`topic`](Self::topic).
    pub async fn schema_versions(&self, name: &str) -> Result<(Topic, Vec<SchemaVersion>), BrokerError> {
        self.broker.schema_versions_unchecked(self.topic(name).await?).await
    }

    /// Returns the topic and its children, sorted by name, each with its lag.
    ///
    /// # Errors
    /// As [`topic`](Self::topic).
    pub async fn children(&self, parent: &str) -> Result<(Topic, Vec<Child>), BrokerError> {
        self.broker.children_unchecked(&self.topic(parent).await?).await
    }

    /// Checks the grant to create a topic called `name`. [`create_topic`](Self::create_topic) checks it too.
    ///
    /// # Errors
    /// `Forbidden`.
    pub async fn may_create(&self, name: &str) -> Result<(), BrokerError> {
        self.audit_refusal(Change::new("topic.create", name), self.check(Action::Create, name)).await
    }

    /// Creates a topic that belongs to the caller. It takes messages at once.
    ///
    /// # Errors
    /// `Forbidden`, including when the caller does not own the parent; `Quota`; `TopicName`, `Invalid`, `TopicExists`,
    /// `TopicExistsInOtherCase`; `Storage` if something other than a topic's directory is in its place and cannot be
    /// moved. With a parent also the errors of [`attach`](Self::attach); no topic is created then.
    pub async fn create_topic(&self, new: NewTopic) -> Result<Topic, BrokerError> {
        let change = Change::new("topic.create", &new.name)
            .with_settings(&new.settings)
            .with("schema", new.schema.is_some().then_some(true))
            .with("parent", new.parent.as_ref().map(|of| &*of.parent.name))
            .with("delay_ms", new.parent.as_ref().map(|of| of.delay_ms));
        self.audited(change, |session| async move {
            session.check(Action::Create, &new.name)?;
            if let Some(of) = &new.parent {
                session.check_owns(&session.broker.0.catalog.same(&of.parent).await?.topic)?;
            }
            session.broker.create_topic_as(&session.caller, new).await
        })
        .await
    }

    /// Changes `topic`, but never a later topic of the same name. Open logs, waiting consumers and produces use the new
    /// settings before this returns.
    ///
    /// # Errors
    /// `NoTopic`, `Forbidden`; `Invalid`, including when nothing would change or the number of partitions would not
    /// grow; `SchemaConflict`; `Link` if the retention is too short for a child's delay.
    pub async fn update_topic(&self, topic: &Topic, edit: TopicEdit) -> Result<Topic, BrokerError> {
        let topic = topic.clone();
        let change = Change::new("topic.update", &topic.name)
            .with_settings(&edit.settings)
            .with("schema", edit.schema.is_some().then_some(true));
        self.audited(change, |session| async move {
            session.check_still_owns(&topic).await?;
            session.broker.update_topic_as(&session.caller, &topic, edit).await
        })
        .await
    }

    /// Removes the schema of `topic` with all its versions, also from the children that have the same one. The topic
    /// then accepts any payload, and its next schema is version 1. Does nothing if there is no schema.
    ///
    /// # Errors
    /// `NoTopic`, `Forbidden`; a failure of the metastore.
    pub async fn remove_schema(&self, topic: &Topic) -> Result<Topic, BrokerError> {
        let topic = topic.clone();
        self.audited(Change::new("topic.remove_schema", &topic.name), |session| async move {
            session.check_still_owns(&topic).await?;
            session.broker.remove_schema(&topic).await
        })
        .await
    }

    /// Returns why `topic` is not served (a plugin that it needs is missing), or `None` if it is served.
    pub async fn why_unserved(&self, topic: &Topic) -> Option<String> {
        let entry = self.broker.0.catalog.same(topic).await.ok()?;
        entry.queue().err().map(|error| error.to_string())
    }

    /// Deletes `topic`, but never a later topic of the same name. Its children become independent topics and keep their
    /// messages.
    ///
    /// # Errors
    /// `NoTopic`, `Forbidden`; a failure of the metastore, which leaves the topic as it was; `FilesRemain` if the topic
    /// is deleted but its directory could not be moved.
    pub async fn delete_topic(&self, topic: &Topic) -> Result<(), BrokerError> {
        let topic = topic.clone();
        self.audited(Change::new("topic.delete", &topic.name), |session| async move {
            session.check_still_owns(&topic).await?;
            session.broker.delete_topic_unchecked(&topic).await
        })
        .await
    }

    /// Accepts the loss of the messages in partitions whose files are missing. These partitions are served again, and
    /// their next messages get offsets starting at the next multiple of 2^32. Changes nothing when no files are
    /// missing.
    ///
    /// # Errors
    /// `NoTopic`, `Forbidden`, `Unserved`; a failure of the disk or the metastore, after which the call can be
    /// repeated.
    pub async fn accept_loss(&self, topic: &Topic) -> Result<Topic, BrokerError> {
        let topic = topic.clone();
        self.audited(Change::new("topic.accept_loss", &topic.name), |session| async move {
            session.check_still_owns(&topic).await?;
            session.broker.accept_loss(&topic).await
        })
        .await
    }

    /// Makes `child` a child of `parent`, and returns the parent. From now on, each message committed to the parent is
    /// copied to the child once it is `delay_ms` old.
    ///
    /// # Errors
    /// `NoTopic` and `Forbidden` for either topic; `Invalid` for a delay of more than a year; `Link` if the topics
    /// cannot be linked. Also fails if a partition of the parent cannot be opened, because copying begins at its end.
    pub async fn attach(&self, parent: &Topic, child: &Topic, delay_ms: u64) -> Result<Topic, BrokerError> {
        let (parent, child) = (parent.clone(), child.clone());
        let name = format!("{}/{}", parent.name, child.name);
        self.audited(Change::new("topic.attach", &name).with("delay_ms", delay_ms), |session| async move {
            session.check_still_owns(&parent).await?;
            session.check_still_owns(&child).await?;
            session.broker.attach_unchecked(&parent, &child, delay_ms).await
        })
        .await
    }

    /// Removes the link between a parent and a child, for the owner of either. The child keeps its messages, and gets
    /// no new ones after this returns.
    ///
    /// # Errors
    /// `NoTopic` for the parent, `Forbidden`; `NoChild`, or `TopicName` when no topic can have that child's name.
    pub async fn detach(&self, parent: &str, child: &str) -> Result<(), BrokerError> {
        let (link, parent, name) = (format!("{parent}/{child}"), parent.to_owned(), child.to_owned());
        self.audited(Change::new("topic.detach", &link), |session| async move {
            // If the child does not exist, only the owner of the parent is told so.
            let own_child = session.find_own(&name).await.ok();
            let parent = match own_child {
                Some(_) => session.broker.topic_unchecked(&parent).await?,
                None => session.find_own(&parent).await?,
            };
            session.broker.detach_unchecked(&parent, &name, own_child.map(|child| child.id)).await
        })
        .await
    }

    /// Returns the directories below `topics/` that belong to no topic, sorted by name. Some were copied from
    /// elsewhere, some are quarantined.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin; a failure of the disk or the metastore.
    pub async fn directories(&self) -> Result<Vec<TopicDirectory>, BrokerError> {
        admins_only(&self.caller)?;
        self.broker.directories_unchecked().await
    }

    /// Adopts a directory as a topic, with the messages and consumer positions in it. Unless `settings` says otherwise,
    /// the topic keeps its messages forever and has the partitions of the directory.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin; `NoDirectory`; `NameTaken` if another topic has the name; `Invalid`
    /// for settings that do not fit.
    pub async fn adopt_topic(&self, directory: &str, settings: GivenSettings) -> Result<Topic, BrokerError> {
        let name = directory.to_owned();
        self.audited(Change::new("topic.adopt", directory).with_settings(&settings), |session| async move {
            admins_only(&session.caller)?;
            session.broker.adopt_topic_as(&session.caller, &name, settings).await
        })
        .await
    }

    /// Starts a backup of the whole data directory. `to` is an empty or missing directory on the broker's machine, or
    /// the URL of an object store. The backup includes every message accepted before this call.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin; `Invalid`; `BackupRuns`. Later errors are in the report.
    pub async fn begin_backup(&self, to: &str) -> Result<BackupReport, BrokerError> {
        let target = to.to_owned();
        self.audited(Change::new("backup.begin", &without_password(to)), |session| async move {
            admins_only(&session.caller)?;
            session.broker.begin_backup(&target)
        })
        .await
    }

    /// Returns the backups since the broker started, newest first. Only the most recent ones are kept.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin.
    pub fn backups(&self) -> Result<Vec<BackupReport>, BrokerError> {
        admins_only(&self.caller)?;
        Ok(self.broker.backups())
    }

    /// Cancels the backup `id`: it fails, and its files are removed. A backup that has ended stays as it is. Returns
    /// the report.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin; `NoBackup`.
    pub async fn cancel_backup(&self, id: &str) -> Result<BackupReport, BrokerError> {
        let backup = id.to_owned();
        self.audited(Change::new("backup.cancel", id), |session| async move {
            admins_only(&session.caller)?;
            session.broker.cancel_backup(&backup).await
        })
        .await
    }

    /// Creates a user.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin, and root when `admin` is among the grants; `Invalid`; `UserExists`.
    pub async fn create_user(&self, new: NewUser) -> Result<User, BrokerError> {
        let change =
            Change::new("user.create", &new.name).with("grants", &new.grants).with_fields(new.limits);
        self.audited(
            change,
            |session| async move { session.broker.create_user_as(&session.caller, new).await },
        )
        .await
    }

    /// Every user, in name order.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin.
    pub async fn users(&self) -> Result<Vec<User>, BrokerError> {
        self.broker.users_as(&self.caller).await
    }

    /// The user `name`.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin; `NoUser`.
    pub async fn user(&self, name: &str) -> Result<User, BrokerError> {
        self.broker.user_as(&self.caller, name).await
    }

    /// Changes the limits of a user. They apply from the user's next request.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin, and always for root; `Invalid` if nothing would change; `NoUser`.
    pub async fn set_limits(&self, name: &str, limits: GivenUserLimits) -> Result<User, BrokerError> {
        let user = name.to_owned();
        self.audited(Change::new("user.set_limits", name).with_fields(limits), |session| async move {
            session.broker.set_limits(&session.caller, &user, limits).await
        })
        .await
    }

    /// Replaces the grants of a user. They apply from the user's next request.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin. Also for the caller's own grants, for those of root, and for `admin`
    /// unless the caller is root.
    pub async fn set_grants(&self, name: &str, grants: Vec<Grant>) -> Result<User, BrokerError> {
        let user = name.to_owned();
        self.audited(Change::new("user.set_grants", name).with("grants", &grants), |session| async move {
            session.broker.set_grants_as(&session.caller, &user, grants).await
        })
        .await
    }

    /// Sets a new password for a user. It applies from the user's next request. A non-admin caller can change only its
    /// own password, and has to give `current`.
    ///
    /// # Errors
    /// `Forbidden` for another user's password unless the caller is an admin, for root's unless the caller is root, and
    /// if `current` is wrong or required but missing; `Throttled`; `Invalid`; `NoUser`; `UserChanged`.
    pub async fn set_password(
        &self,
        name: &str,
        new: Secret,
        current: Option<Secret>,
    ) -> Result<(), BrokerError> {
        let user = name.to_owned();
        self.audited(Change::new("user.set_password", name), |session| async move {
            session.broker.set_password_as(&session.caller, &user, new, current).await
        })
        .await
    }

    /// Deletes a user. Its topics stay, without an owner.
    ///
    /// # Errors
    /// `Forbidden` unless the caller is an admin, and always for root and for the caller itself; `NoUser`.
    pub async fn delete_user(&self, name: &str) -> Result<(), BrokerError> {
        let user = name.to_owned();
        self.audited(Change::new("user.delete", name), |session| async move {
            session.broker.delete_user_as(&session.caller, &user).await
        })
        .await
    }

    /// Returns the identity that this session's requests are attributed to.
    pub fn identity(&self) -> Identity {
        Identity::of(&self.caller, self.address)
    }

    fn check(&self, action: Action, topic: &str) -> Result<(), BrokerError> {
        if self.caller.may(action, topic) { Ok(()) } else { Err(forbidden(self.caller.lacks(action, topic))) }
    }

    fn check_owns(&self, topic: &Topic) -> Result<(), BrokerError> {
        if self.caller.owns(topic) {
            return Ok(());
        }
        Err(forbidden(format!("topic {} belongs to another user", topic.name)))
    }

    /// Checks ownership against the current record, because `topic` may be stale or forged.
    async fn check_still_owns(&self, topic: &Topic) -> Result<(), BrokerError> {
        self.check_owns(&self.broker.0.catalog.same(topic).await?.topic)
    }
}
