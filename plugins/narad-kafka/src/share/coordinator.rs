//! The share groups that this node coordinates. A group is here only while it has members.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::Arc,
};

use kafka_protocol::{ResponseError, messages::ShareGroupHeartbeatRequest};
use narad_broker::{Coordinator, Session};
use parking_lot::Mutex;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep_until},
};

use super::{
    members::{JOIN, MAX_TEXT_BYTES, Members, Profile, unknown_member},
    name::Name,
};
use crate::{
    context::{Context, Shared},
    fault::{Fault, Result},
    groups::{Claim, Kind, group_fault},
};

const MAX_GROUPS: usize = 100_000;

/// The share groups that have members, by their id.
#[derive(Default)]
pub(crate) struct Groups(Mutex<BTreeMap<String, Group>>);

struct Group {
    members: Members,
    claim: Claim,
    /// Dropping it ends the group's task.
    _task: oneshot::Sender<()>,
}

/// Fails unless this node coordinates the name, and no consumer group has it.
pub(super) async fn coordinate(context: &Context, name: &Name) -> Result<Coordinator> {
    let coordinator = context.session.coordinate(&name.coordinated()).await.map_err(group_fault)?;
    if context.shared.registry.kind_of(name.id()) == Some(Kind::Consumer) {
        return Err(other_kind(name));
    }
    Ok(coordinator)
}

/// Fails unless the caller may consume all `topics`.
pub(super) fn check_rights<'a>(
    session: &Session,
    topics: impl IntoIterator<Item = &'a String>,
) -> Result<()> {
    topics.into_iter().try_for_each(|topic| session.consumer(topic).map(drop)).map_err(group_fault)
}

fn other_kind(name: &Name) -> Fault {
    let reason = format!("group {} is not a share group: it has the members of a consumer group", name.id());
    Fault::new(ResponseError::GroupIdNotFound, reason)
}

impl Groups {
    /// Calls `look` with the members of a group, if it has any.
    pub(super) fn with<T>(&self, name: &Name, look: impl FnOnce(&Members) -> T) -> Option<T> {
        self.0.lock().get(name.id()).map(|group| look(&group.members))
    }

    /// Checks the sender of a heartbeat. Returns its profile, still with the old assignment.
    pub(super) fn profile(
        &self,
        context: &Context,
        name: &Name,
        request: &ShareGroupHeartbeatRequest,
    ) -> Result<Profile> {
        let mut profile = if request.member_epoch == JOIN {
            self.with(name, |members| check_rights(&context.session, members.topics())).transpose()?;
            let client_id = context.client_id.as_str();
            Profile {
                client_id: client_id
                    .get(..client_id.floor_char_boundary(MAX_TEXT_BYTES))
                    .unwrap_or_default()
                    .to_owned(),
                host: format!("/{}", context.connection.peer.ip().to_canonical()),
                payer: context.payer(),
                ..Profile::default()
            }
        } else {
            let known = |members: &Members| {
                members.get(&request.member_id, request.member_epoch).map(|member| member.profile.clone())
            };
            let profile = self.with(name, known).ok_or_else(unknown_member)??;
            check_rights(&context.session, &profile.topics)?;
            profile
        };
        if let Some(topics) = &request.subscribed_topic_names {
            profile.topics = BTreeSet::from_iter(topics.iter().map(|topic| topic.as_str().to_owned()));
            check_rights(&context.session, &profile.topics)?;
        }
        if let Some(rack) = &request.rack_id {
            profile.rack = Some(rack.as_str().to_owned());
        }
        Ok(profile)
    }

    /// Takes a heartbeat. Returns the member's epoch.
    pub(super) fn beat(
        &self,
        shared: &Arc<Shared>,
        coordinator: Coordinator,
        name: &Name,
        request: &ShareGroupHeartbeatRequest,
        profile: Profile,
    ) -> Result<i32> {
        let mut groups = self.0.lock();
        let is_full = groups.len() >= MAX_GROUPS;
        let group = match groups.entry(name.id().to_owned()) {
            Entry::Occupied(group) => group.into_mut(),
            Entry::Vacant(_) if request.member_epoch != JOIN => return Err(unknown_member()),
            Entry::Vacant(_) if is_full => {
                let reason = format!("a node coordinates at most {MAX_GROUPS} share groups");
                return Err(Fault::new(ResponseError::PolicyViolation, reason));
            }
            Entry::Vacant(place) => {
                let claim = shared.registry.claim(name.id(), Kind::Share).map_err(|_| other_kind(name))?;
                let (task, ended) = oneshot::channel();
                shared.spawn(tend(Arc::clone(shared), name.clone(), coordinator, ended));
                place.insert(Group { members: Members::default(), claim, _task: task })
            }
        };
        let epoch = group.members.beat(&request.member_id, request.member_epoch, profile, Instant::now())?;
        if request.subscribed_topic_names.is_some() {
            group.publish();
        }
        Ok(epoch)
    }

    pub(super) fn leave(&self, session: &Session, name: &Name, member: &str) -> Result<()> {
        let known = |members: &Members| {
            members.by_id.get(member).map(|one| check_rights(session, &one.profile.topics))
        };
        self.with(name, known).flatten().transpose()?;
        self.change(name, |members| members.leave(member));
        Ok(())
    }

    /// Lets `change` remove members. A group ends with its last one.
    fn change<T>(&self, name: &Name, change: impl FnOnce(&mut Members) -> T) -> Option<T> {
        let mut groups = self.0.lock();
        let group = groups.get_mut(name.id())?;
        let outcome = change(&mut group.members);
        group.publish();
        if group.members.by_id.is_empty() {
            groups.remove(name.id());
        }
        Some(outcome)
    }
}

impl Group {
    fn publish(&self) {
        self.claim.set_topics(self.members.topics().into_iter().cloned());
    }
}

/// Removes the members of a group when their sessions end, and all of them when the name leaves this node.
async fn tend(shared: Arc<Shared>, name: Name, coordinator: Coordinator, mut ended: oneshot::Receiver<()>) {
    while let Some(next) = shared.share.change(&name, |members| members.expire(Instant::now())).flatten() {
        tokio::select! {
            biased;
            _ = &mut ended => return,
            () = coordinator.left() => {
                shared.share.change(&name, |members| members.by_id.clear());
                return;
            }
            () = sleep_until(next) => {}
        }
    }
}
