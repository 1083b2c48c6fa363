//! Keeps the groups that have members, and runs their timers. Nothing of a group stays here after its last member.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::FutureExt;
use narad_broker::{Attendance, Coordinator, OwnerWatch, Session};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until},
};

use super::{
    access::{Access, group_fault},
    member_ids::MemberIds,
    protocol::Group,
};
use crate::{context::Shared, fault::Result};

/// The groups of this node that have members.
#[derive(Default)]
pub(crate) struct Groups {
    live: Mutex<BTreeMap<String, Arc<Live>>>,
    /// A watch of the broker's metadata, and how often it has reported a change.
    metadata: Mutex<Option<(OwnerWatch, u64)>>,
    pub(super) member_ids: MemberIds,
}

struct Live {
    id: String,
    coordinator: Coordinator,
    /// `None` once the group has ended. A later group of this name is another `Live`.
    open: Mutex<Option<Open>>,
    /// Tells the timer that the group has ended, or must be looked at earlier.
    changed: Notify,
}

struct Open {
    group: Group,
    /// When the timer looks at the group next.
    timer_at: Instant,
    _attendance: Attendance,
}

impl Groups {
    /// Reads a group. One without members looks like a new one.
    pub(super) fn read<T>(&self, id: &str, read: impl FnOnce(&Group) -> T) -> T {
        let live = self.find(id);
        let open = live.as_ref().map(|live| live.open.lock());
        match open.as_ref().and_then(|open| open.as_ref()) {
            Some(open) => read(&open.group),
            None => read(&Group::default()),
        }
    }

    /// Changes a group, without adding a member. One without members looks like a new one.
    pub(super) fn update<T>(&self, id: &str, change: impl FnOnce(&mut Group, Instant) -> T) -> T {
        let outcome = match self.find(id) {
            Some(live) => self.change(&live, change),
            None => Err(change),
        };
        outcome.unwrap_or_else(|change| change(&mut Group::default(), Instant::now()))
    }

    /// Like [`update`](Self::update), for a change that may add a member.
    pub(super) async fn admit<T>(
        &self,
        access: &Access<'_>,
        mut change: impl FnOnce(&mut Group, Instant) -> T,
    ) -> Result<T> {
        loop {
            let (live, is_new) = match self.find(access.id) {
                Some(live) => (live, false),
                None => self.begin(access).await?,
            };
            let outcome = self.change(&live, change);
            if is_new {
                let shared = &access.context.shared;
                shared.spawn(run_timer(Arc::clone(shared), live));
            }
            match outcome {
                Ok(outcome) => return Ok(outcome),
                Err(unused) => change = unused,
            }
        }
    }

    /// Returns true if an earlier coordinator had this member, and nobody has joined since. It may still commit, as before
    /// any rebalance. A client that is told it is a stranger drops its progress, and Quix Streams then ends.
    pub(super) fn is_left_over(&self, id: &str, member_id: &str) -> bool {
        self.member_ids.is_inherited(member_id)
            && !self.read(id, Group::has_members)
            && !self.member_ids.has_ended(id)
    }

    /// Returns the ids of the groups that have members.
    pub(super) fn ids(&self) -> Vec<String> {
        self.live.lock().keys().cloned().collect()
    }

    /// Returns a number that changes when topics or grants may have changed.
    pub(super) fn metadata_version(&self, session: &Session) -> u64 {
        let mut metadata = self.metadata.lock();
        let (watch, version) = metadata.get_or_insert_with(|| (session.watch_owners(), 1));
        if watch.changed().now_or_never().is_some() {
            *version = version.wrapping_add(1);
        }
        *version
    }

    /// Returns a group, unless its shard has left this node meanwhile. Its members have joined elsewhere then.
    fn find(&self, id: &str) -> Option<Arc<Live>> {
        let live = self.live.lock().get(id).cloned()?;
        if live.coordinator.has_left() {
            self.end(&live);
            return None;
        }
        Some(live)
    }

    /// Adds an empty group, unless another request was faster. Returns the group, with true if it is new.
    async fn begin(&self, access: &Access<'_>) -> Result<(Arc<Live>, bool)> {
        let live = Arc::new(Live {
            id: access.id.to_owned(),
            coordinator: access.coordinator.clone(),
            open: Mutex::new(None),
            changed: Notify::new(),
        });
        let weak = Arc::downgrade(&live);
        let members = move || Some(weak.upgrade()?.open.lock().as_ref()?.group.members());
        let attendance =
            access.coordinator.attend(move || members().unwrap_or_default()).await.map_err(group_fault)?;
        *live.open.lock() =
            Some(Open { group: Group::default(), timer_at: Instant::now(), _attendance: attendance });
        let listed = Arc::clone(self.live.lock().entry(live.id.clone()).or_insert_with(|| Arc::clone(&live)));
        let is_new = Arc::ptr_eq(&listed, &live);
        Ok((listed, is_new))
    }

    /// Runs `change`, and ends the group if nothing is left of it. Gives `change` back if the group has ended before.
    fn change<T, F: FnOnce(&mut Group, Instant) -> T>(&self, live: &Arc<Live>, change: F) -> Result<T, F> {
        let mut guard = live.open.lock();
        let Some(open) = guard.as_mut() else { return Err(change) };
        let had_members = open.group.has_members();
        let outcome = change(&mut open.group, Instant::now());
        if had_members && !open.group.has_members() {
            self.member_ids.note_end(&live.id);
        }
        match open.group.deadline() {
            Some(deadline) if deadline < open.timer_at => live.changed.notify_one(),
            Some(_) => {}
            None => self.end_locked(live, &mut guard),
        }
        Ok(outcome)
    }

    fn end(&self, live: &Arc<Live>) {
        self.end_locked(live, &mut live.open.lock());
    }

    fn end_locked(&self, live: &Arc<Live>, open: &mut Option<Open>) {
        if open.take().is_some() {
            self.live.lock().remove(&live.id);
            live.changed.notify_one();
        }
    }

    /// Removes the members whose time is over. Returns when to do that next, or `None` if the group has ended.
    fn expire(&self, live: &Arc<Live>) -> Option<Instant> {
        self.change(live, Group::expire).ok()?;
        let mut open = live.open.lock();
        let open = open.as_mut()?;
        open.timer_at = open.group.deadline()?;
        Some(open.timer_at)
    }
}

async fn run_timer(shared: Arc<Shared>, live: Arc<Live>) {
    while let Some(deadline) = shared.groups.expire(&live) {
        tokio::select! {
            () = sleep_until(deadline) => {}
            () = live.changed.notified() => {}
            () = live.coordinator.left() => shared.groups.end(&live),
        }
    }
}
