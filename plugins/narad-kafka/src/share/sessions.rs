//! The share sessions of one connection. Other connections of the same user can use them, but none outlives it.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::future::join_all;
use kafka_protocol::{ResponseError, messages::GroupId, protocol::StrBytes};
use narad_broker::{Amend, GroupStart, Proof, Session, Topic, security::Caller};
use parking_lot::Mutex;
use uuid::Uuid;

use super::{
    directory::Key,
    name::Name,
    receipts::Held,
    session::{OPEN, Place, ShareSession},
};
use crate::{
    context::{Connection, Context, Shared},
    fault::{Fault, Result},
    ids,
};

/// A consumer has one session, and a connection of its own.
const MAX_SESSIONS: usize = 8;
const MAX_MEMBER_ID_BYTES: usize = 255;

pub(super) type Handle = Arc<Mutex<ShareSession>>;

#[derive(Default)]
pub(crate) struct Sessions {
    /// A session that has ended stays here until the next one opens.
    open: Mutex<Vec<Handle>>,
    watched: OnceLock<()>,
}

pub(crate) fn check_member_id(id: &str) -> Result<()> {
    if (1..=MAX_MEMBER_ID_BYTES).contains(&id.len()) {
        return Ok(());
    }
    Err(Fault::new(
        ResponseError::InvalidRequest,
        format!("a member id has 1 to {MAX_MEMBER_ID_BYTES} bytes"),
    ))
}

/// Returns the session of a request, and takes its epoch. The epoch 0 replaces the session.
pub(super) async fn enter(
    context: &Context,
    group: Option<&GroupId>,
    member: Option<&StrBytes>,
    epoch: i32,
) -> Result<Handle> {
    let sessions = &context.connection.share;
    let group = Name::new(group.map_or("", |group| group.as_str()))?;
    let member = member.map_or("", StrBytes::as_str);
    check_member_id(member)?;
    let key = Key { user: context.session.caller().name().cloned(), group, member: member.to_owned() };
    let known = sessions.find(&key).or_else(|| context.shared.share.find(&key));
    let handle = if epoch == OPEN {
        if let Some(old) = &known {
            end(&context.shared, old).await;
        }
        let broker = context.shared.broker.session(Caller::anybody());
        let handle = sessions.add(ShareSession::new(key.clone(), broker))?;
        context.shared.share.insert(key, &handle);
        sessions.watched.get_or_init(|| watch(context));
        handle
    } else {
        let not_found = || Fault::new(ResponseError::ShareSessionNotFound, "the member has no share session");
        known.ok_or_else(not_found)?
    };
    handle.lock().advance(epoch)?;
    Ok(handle)
}

/// Ends a session, and gives its leases back.
pub(super) async fn end(shared: &Shared, handle: &Handle) {
    let key = handle.lock().key.clone();
    shared.share.remove(&key, handle);
    handle.lock().end();
    give_back(handle, |_| true).await;
}

/// Returns the topic with this id, if the caller may see it.
pub(super) async fn topic_of(context: &Context, handle: &Handle, id: Uuid) -> Result<Arc<Topic>> {
    let known = handle.lock().names.get(&id).cloned();
    if let Some(name) = known
        && let Ok(topic) = context.session.shared_topic(&name).await
        && ids::topic_id(&topic) == id
    {
        return Ok(topic);
    }
    let topic = ids::topic_with_id(&context.session, id).await?;
    handle.lock().names.insert(id, Arc::clone(&topic.name));
    Ok(Arc::new(topic))
}

/// Ends the sessions of a connection. Call it after the connection's last handler has returned.
pub(crate) async fn end_sessions(shared: &Shared, connection: &Connection) {
    let open = mem::take(&mut *connection.share.open.lock());
    join_all(open.iter().map(|handle| end(shared, handle))).await;
}

/// Gives leases back when their partitions leave this node.
fn watch(context: &Context) {
    let connection = Arc::clone(&context.connection);
    let shared = Arc::clone(&context.shared);
    let mut owners = context.session.watch_owners();
    context.shared.spawn(async move {
        loop {
            tokio::select! {
                () = connection.ended() => return,
                () = owners.changed() => {}
            }
            let open = connection.share.open.lock().clone();
            for handle in open {
                follow_owners(&shared, &handle).await;
            }
        }
    });
}

impl Sessions {
    fn find(&self, key: &Key) -> Option<Handle> {
        let is_it = |session: &ShareSession| session.key == *key && !session.has_ended;
        self.open.lock().iter().find(|handle| is_it(&handle.lock())).cloned()
    }

    fn add(&self, session: ShareSession) -> Result<Handle> {
        let mut open = self.open.lock();
        open.retain(|handle| !handle.lock().has_ended);
        if open.len() >= MAX_SESSIONS {
            let reason = format!("a connection has at most {MAX_SESSIONS} share sessions");
            return Err(Fault::new(ResponseError::ShareSessionLimitReached, reason));
        }
        let handle = Arc::new(Mutex::new(session));
        open.push(Arc::clone(&handle));
        Ok(handle)
    }
}

/// Gives back the leases of the partitions that other nodes have by now. Ends a session that has no others.
async fn follow_owners(shared: &Shared, handle: &Handle) {
    let (broker, topics) = {
        let session = handle.lock();
        let topics: BTreeMap<_, _> =
            session.names.clone().into_iter().chain(session.leases.topics()).collect();
        (session.broker.clone(), topics)
    };
    let mut elsewhere = BTreeSet::new();
    for (id, name) in topics {
        for (partition, owner) in (0..).zip(broker.owners(&name).await.unwrap_or_default()) {
            if owner.is_some_and(|owner| *owner.member.id != *shared.broker.node_id()) {
                elsewhere.insert((id, partition));
            }
        }
    }
    let have_all_left = {
        let wanted = &handle.lock().wanted;
        !wanted.is_empty() && wanted.is_subset(&elsewhere)
    };
    if have_all_left {
        end(shared, handle).await;
    } else {
        give_back(handle, |place| elsewhere.contains(place)).await;
    }
}

async fn give_back(handle: &Handle, is_given: impl Fn(&Place) -> bool) {
    let (broker, group, held) = {
        let mut session = handle.lock();
        (session.broker.clone(), session.key.group.clone(), session.leases.take(is_given))
    };
    join_all(held.iter().map(|held| release(&broker, &group, held))).await;
}

/// Ends the leases of one partition, at whichever node has it.
async fn release(broker: &Session, group: &Name, held: &Held) {
    let changes = Vec::from_iter(held.receipts().map(|receipt| (receipt, Amend::Renew(Duration::ZERO))));
    let release = async {
        group.consumer(broker, &held.topic, GroupStart::Latest)?.amend(&changes, Proof::Lease).await
    };
    if let Err(error) = Box::pin(release).await {
        tracing::debug!(topic = %held.topic, %error, "the leases of a share session stay until they run out");
    }
}
