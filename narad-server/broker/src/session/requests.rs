//! Each change of the metadata that a session can ask for: its arguments, its checks of rights, and its answer.
//!
//! In a cluster, requests and answers travel between nodes. So they have no password and no secret, only hashes.

use futures_util::future::BoxFuture;
use narad_core::identity::PartitionId;
use narad_meta::{
    Action, GivenUserLimits, Grant, Group, GroupStart, TableChange, Token, Topic, User, UserChange,
};
use narad_queue::Sought;
use serde::{Deserialize, Serialize};

use super::{Session, users::forbid_if};
use crate::{
    BrokerError,
    cluster::{LocalPartition, PartitionMove},
    link::wire,
    node,
    routing::{
        TopicRef,
        calls::{
            restores::{NewRestore, RestoreReport},
            {self},
        },
    },
    shard::{MessageCount, Seek},
    topics::{NewTopic, TopicEdit},
    users::NewPassword,
};

/// A change. The public method that asks for it has its description.
#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    CreateTopic(Box<NewTopic>),
    UpdateTopic(TopicRef, TopicEdit),
    UpdateTable(TopicRef, TableChange, TopicEdit),
    RemoveSchema(TopicRef),
    DeleteTopic(TopicRef),
    AcceptLoss(TopicRef),
    Attach {
        parent: TopicRef,
        child: TopicRef,
        delay_ms: u64,
    },
    Detach {
        parent: String,
        child: String,
    },
    CreateGroup {
        topic: String,
        name: String,
        start: GroupStart,
    },
    DeleteGroup {
        topic: String,
        name: String,
    },
    Purge {
        topic: String,
        group: Option<String>,
    },
    CreateUser(User),
    SetLimits {
        user: String,
        limits: GivenUserLimits,
    },
    SetGrants {
        user: String,
        grants: Vec<Grant>,
        /// The grants that the user must still have.
        base: Option<Vec<Grant>>,
    },
    SetPassword {
        user: String,
        password: NewPassword,
    },
    DeleteUser(String),
    AddToken {
        user: String,
        record: Token,
    },
    DeleteToken {
        user: String,
        id: String,
    },
    DeleteAccessKey {
        user: String,
        id: String,
    },
    Move {
        topic: String,
        partition: PartitionId,
        shard: u32,
    },
    MoveLocal {
        topic: String,
        partition: PartitionId,
        node: String,
    },
    AbortMove {
        topic: String,
        partition: PartitionId,
        target: Option<String>,
    },
    Spread(Option<String>),
    Forget {
        node: String,
        accept_loss: bool,
    },
    BeginRestore(NewRestore),
    /// Changes nothing: see [`Session::check_admin_at_leader`].
    CheckAdmin,
    /// Changes nothing. Fails unless the leader knows the caller as the owner of the topic.
    CheckOwner(TopicRef),
    Seek {
        topic: String,
        seek: Seek,
    },
    PurgeTopic {
        topic: TopicRef,
        is_dry_run: bool,
    },
}

impl Session {
    /// Checks that the caller may make a change, and makes it.
    pub(super) fn run(&self, request: Request) -> BoxFuture<'_, Result<Answer, BrokerError>> {
        Box::pin(async move {
            let (caller, parts) = (&self.caller, &self.parts);
            let (topics, users, shards) = (&parts.topics, &parts.users, &parts.shards);
            Ok(match request {
                Request::CreateTopic(mut new) => {
                    self.check(Action::Create, &new.name)?;
                    if let Some(of) = &mut new.parent {
                        // The caller's record of the parent may be old.
                        of.parent = self.still_owned(&TopicRef::of(&of.parent)).await?.record();
                    }
                    topics.create(caller, *new).await?.into()
                }
                Request::UpdateTopic(topic, edit) => {
                    let entry = self.still_owned(&topic).await?;
                    topics.update(caller, &entry.topic, &TableChange::default(), edit).await?.into()
                }
                Request::UpdateTable(topic, table, edit) => {
                    let entry = self.still_owned(&topic).await?;
                    topics.update_table(caller, &entry.topic, table, edit).await?.into()
                }
                Request::RemoveSchema(topic) => {
                    topics.remove_schema(&self.still_owned(&topic).await?.topic).await?.into()
                }
                Request::DeleteTopic(topic) => topics.delete(self.still_owned(&topic).await?).await?.into(),
                Request::AcceptLoss(topic) => {
                    topics.accept_loss(self.still_owned(&topic).await?).await?.into()
                }
                Request::Attach { parent, child, delay_ms } => {
                    let parent = self.still_owned(&parent).await?;
                    topics
                        .attach(&self.caller, parent, self.still_owned(&child).await?, delay_ms)
                        .await?
                        .into()
                }
                Request::Detach { parent, child } => {
                    // If the child does not exist, only the owner of the parent is told so.
                    let own_child = self.quiet().owned(&child).await.ok();
                    let parent = match own_child {
                        Some(_) => topics.get(&parent).await?,
                        None => self.owned(&parent).await?,
                    };
                    topics.detach(&parent, &child, own_child.map(|child| child.topic.id)).await?.into()
                }
                Request::CreateGroup { topic, name, start } => {
                    self.check(Action::Consume, &topic)?;
                    topics.create_group(&topics.get(&topic).await?, &name, start).await?.into()
                }
                Request::DeleteGroup { topic, name } => {
                    self.check(Action::Consume, &topic)?;
                    topics.delete_group(&topic, &name).await?.into()
                }
                Request::Purge { topic, group } => {
                    self.check(Action::Consume, &topic)?;
                    parts.messages.purge(&topic, group.as_deref()).await?.into()
                }
                Request::Seek { topic, seek } => {
                    self.check(Action::Consume, &topic)?;
                    calls::seek::seek(shards, &topics.get(&topic).await?.hosted, seek).await?.into()
                }
                Request::PurgeTopic { topic, is_dry_run } => {
                    parts.messages.purge_topic(self.still_owned(&topic).await?, is_dry_run).await?.into()
                }
                Request::CreateUser(user) => {
                    self.check_admin()?;
                    self.check_may_give(&user.grants)?;
                    users.create(user).await?.into()
                }
                Request::SetLimits { user, limits } => {
                    self.check_admin()?;
                    if limits == GivenUserLimits::default() {
                        return Err(BrokerError::invalid("body", "nothing to change"));
                    }
                    forbid_if(users.get(&user).await?.root, "root has no limits")?;
                    users.edit(user, UserChange { limits, ..UserChange::default() }).await?.into()
                }
                Request::SetGrants { user, grants, base } => {
                    self.check_admin()?;
                    forbid_if(caller.is(&user), "you cannot change your own grants")?;
                    self.check_may_give(&grants)?;
                    let user = users.get(&user).await?;
                    forbid_if(user.root, "root needs no grants")?;
                    users.set_grants(user, grants, base).await?.into()
                }
                Request::SetPassword { user, password } => {
                    self.password_owner(&user, password.is_confirmed).await?;
                    users.set_password(&user, password).await?.into()
                }
                Request::DeleteUser(user) => {
                    self.check_admin()?;
                    forbid_if(caller.is(&user), "you cannot delete yourself")?;
                    forbid_if(users.get(&user).await?.root, "root cannot be deleted")?;
                    users.delete(&user).await?.into()
                }
                Request::AddToken { user, record } => {
                    let user = self.token_owner(&user).await?;
                    self.check_may_let_in(&user)?;
                    users.add_token(user, record).await?.into()
                }
                Request::DeleteToken { user, id } => {
                    users.delete_token(self.token_owner(&user).await?, &id).await?.into()
                }
                Request::DeleteAccessKey { user, id } => {
                    users.delete_access_key(self.token_owner(&user).await?, &id).await?.into()
                }
                Request::Move { topic, partition, shard } => {
                    self.check_admin()?;
                    node::order_move(shards, &topic, partition, shard).await?.into()
                }
                Request::MoveLocal { topic, partition, node } => {
                    self.check_admin()?;
                    node::order_move_to_node(shards, &topic, partition, &node).await?.into()
                }
                Request::AbortMove { topic, partition, target } => {
                    self.check_admin()?;
                    node::abort_move(shards, &topic, partition, target.as_deref()).await?.into()
                }
                Request::Spread(topic) => {
                    self.check_admin()?;
                    node::spread(shards, topic.as_deref()).await?.into()
                }
                Request::Forget { node, accept_loss } => {
                    self.check_admin()?;
                    node::forget(shards, node, accept_loss).await?.into()
                }
                Request::BeginRestore(new) => {
                    self.check_admin()?;
                    parts.restores.begin(caller.clone(), new).await?.into()
                }
                Request::CheckOwner(topic) => self.still_owned(&topic).await.map(drop)?.into(),
                Request::CheckAdmin => self.check_admin()?.into(),
            })
        })
    }
}

/// Defines [`Answer`], and converts each kind of result to it and back.
macro_rules! answers {
    ($($variant:ident($type:ty)),*) => {
        /// The result of a [`Request`].
        #[derive(Serialize, Deserialize)]
        #[allow(clippy::large_enum_variant, reason = "changes are rare")]
        pub(super) enum Answer {
            $($variant($type),)*
        }

        $(impl From<$type> for Answer {
            fn from(result: $type) -> Self {
                Self::$variant(result)
            }
        }

        impl FromAnswer for $type {
            fn from_answer(answer: Answer) -> Result<Self, BrokerError> {
                match answer {
                    Answer::$variant(result) => Ok(result),
                    _ => Err(wire::unreadable("the answer does not fit the change")),
                }
            }
        })*
    };
}

/// What a [`Request`] can return.
pub(super) trait FromAnswer: Sized + Send + 'static {
    fn from_answer(answer: Answer) -> Result<Self, BrokerError>;
}

answers! {
    Done(()),
    Topic(Topic),
    User(User),
    Group((Group, bool)),
    Move(PartitionMove),
    Restore(RestoreReport),
    Lost(Vec<LocalPartition>),
    Sought(Vec<Sought>),
    Count(MessageCount)
}
