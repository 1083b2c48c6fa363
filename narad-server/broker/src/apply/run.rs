//! Applies a file: rehearses all its changes, and then makes them one by one.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use narad_meta::{Action, GroupStart, MAX_GROUPS, MetaError};
use narad_security::audit::Change;

use super::{
    Applied, AppliedChange, ApplyError, Declarations,
    file::{DeclaredGroup, Entry},
    order::in_order,
    steps::{Comparison, Difference, Step},
};
use crate::{
    BrokerError, ErrorKind, hooks::queue_rules::ChangedSetting, session::Session, shard::OtherShards,
    topics::Planned,
};

/// How often an entry is compared with the broker, while another caller applies the same file.
const ATTEMPTS: usize = 5;

/// Gives the broker what a file declares, with the rights of `session`. The audit log gets each change as if the caller had
/// asked for it alone. Several callers can apply the same file at once.
///
/// # Errors
/// A change cannot be made; nothing was changed then. Or the broker has failed on the way, which the error says.
pub fn apply<'a>(
    session: &'a Session,
    file: &'a Declarations,
    is_dry_run: bool,
) -> BoxFuture<'a, Result<Applied, ApplyError>> {
    Box::pin(Run { session, is_dry_run, is_start: false }.apply(file))
}

/// Like [`apply`], but changes a topic that exists only where that protects its messages. So a restart with an old file
/// loses nothing. Each other difference is in [`Applied::left`].
///
/// # Errors
/// A topic, queue or group cannot be created, or cannot get a protection that the file declares.
pub fn apply_at_start<'a>(
    session: &'a Session,
    file: &'a Declarations,
) -> BoxFuture<'a, Result<Applied, ApplyError>> {
    Box::pin(Run { session, is_dry_run: false, is_start: true }.apply(file))
}

struct Run<'a> {
    session: &'a Session,
    is_dry_run: bool,
    is_start: bool,
}

impl Run<'_> {
    async fn apply(self, file: &Declarations) -> Result<Applied, ApplyError> {
        // This node's copy of the topics may be old.
        let confirmed = Arc::clone(&self.session.parts().shards).confirm_metadata().await;
        confirmed.map_err(|error| ApplyError { message: error.to_string(), cause: Some(Box::new(error)) })?;
        let entries = in_order(self.session, file).await?;
        let mut applied = Applied { dry_run: self.is_dry_run, changes: Vec::new(), left: Vec::new() };
        let mut planned = Planned::default();
        let mut are_new = Vec::new();
        for entry in &entries {
            are_new.push(self.rehearse(entry, &mut planned, &mut applied).await?);
        }
        if !self.is_dry_run && !applied.changes.is_empty() {
            applied.changes.clear();
            for (entry, is_new) in entries.into_iter().zip(are_new) {
                let made = self.make(entry, is_new, &mut applied.changes).await;
                made.map_err(|error| error.after(applied.changes.len()))?;
            }
        }
        Ok(applied)
    }

    async fn difference(&self, entry: &Entry, planned: &Planned) -> Result<Difference, ApplyError> {
        // A file has thousands of entries, and most comparisons wait for nothing.
        tokio::task::coop::consume_budget().await;
        Comparison { session: self.session, planned, entry, is_start: self.is_start }.difference().await
    }

    /// Returns true if the entry's topic is new.
    async fn rehearse(
        &self,
        entry: &Entry,
        planned: &mut Planned,
        applied: &mut Applied,
    ) -> Result<bool, ApplyError> {
        let Difference { steps, changed, left } = self.difference(entry, planned).await?;
        let is_new = matches!(steps.first(), Some(Step::Create(_)));
        for step in &steps {
            let mut checked = self.rehearse_step(&entry.name, step, planned).await;
            if !self.is_dry_run {
                let action = if is_new { "topic.create" } else { "topic.change" };
                checked = self.session.audit_refusal(Change::new(action, &entry.name), checked).await;
            }
            checked.map_err(|error| entry.refused(error))?;
        }
        applied.left.extend(left);
        applied.changes.extend(change_of(entry, &steps, changed));
        let groups = self.new_groups(entry).await?;
        applied.changes.extend(groups.into_iter().map(|group| new_group(entry, group)));
        Ok(is_new)
    }

    async fn rehearse_step(&self, name: &str, step: &Step, planned: &mut Planned) -> Result<(), BrokerError> {
        let session = self.session;
        let topics = &session.parts().topics;
        match step {
            Step::Create(new) => {
                session.check(Action::Create, name)?;
                new.parent.iter().try_for_each(|of| session.check_owns(&of.parent))?;
                topics.rehearse_create(session.caller(), new, planned).await
            }
            Step::Update { edit, table } => {
                let topic = topics.after(planned, name).await?;
                session.check_owns(&topic)?;
                topics.rehearse_update(session.caller(), (&topic, edit), table, planned).await
            }
            Step::Attach(of) => {
                let topic = topics.after(planned, name).await?;
                session.check_owns(&topic).and(session.check_owns(&of.parent))?;
                topics.rehearse_attach(session.caller(), of, &topic, planned).await
            }
        }
    }

    /// Returns the groups of an entry that its topic lacks, and checks that the caller can create them.
    async fn new_groups<'f>(&self, entry: &'f Entry) -> Result<Vec<&'f DeclaredGroup>, ApplyError> {
        let parts = self.session.parts();
        let present = match parts.topics.get(&entry.name).await {
            // One that has expired is left to its next consumer, which must learn what it has lost.
            Ok(topic) => {
                let stored = parts.shards.meta.groups_of(topic.topic.id).await;
                stored.map_err(|error| entry.refused(error.into()))?
            }
            Err(BrokerError::NoTopic(_)) => Vec::new(),
            Err(error) => return Err(entry.refused(error)),
        };
        let is_new = |group: &&DeclaredGroup| present.iter().all(|other| *other.name != group.name);
        let new: Vec<_> = entry.groups.iter().filter(is_new).collect();
        if let Some(first) = new.first() {
            self.session
                .check(Action::Consume, &entry.name)
                .map_err(|error| entry.refused_at(first.line, error))?;
        }
        let in_use = present.iter().filter(|group| !group.is_expired).count();
        match new.get(MAX_GROUPS.saturating_sub(in_use)) {
            Some(extra) => {
                Err(entry
                    .refused_at(extra.line, MetaError::TooManyGroups { topic: entry.name.clone() }.into()))
            }
            None => Ok(new),
        }
    }

    async fn make(
        &self,
        entry: &Entry,
        is_new: bool,
        changes: &mut Vec<AppliedChange>,
    ) -> Result<(), ApplyError> {
        let before = changes.len();
        for attempt in 1..=ATTEMPTS {
            let Difference { steps, changed, .. } = self.difference(entry, &Planned::default()).await?;
            // The entry counts once, as soon as its first step is made.
            let mut change = change_of(entry, &steps, changed).filter(|_| changes.len() == before);
            match self.make_steps(&entry.name, &steps, || changes.extend(change.take())).await {
                Ok(()) => break,
                // Another caller may have made the change first. The next comparison shows it.
                Err(error)
                    if attempt < ATTEMPTS
                        && matches!(error.kind(), ErrorKind::Conflict | ErrorKind::Invalid) => {}
                Err(error) => return Err(entry.refused(error)),
            }
        }
        for group in self.new_groups(entry).await? {
            // A new topic may have got messages already.
            let start =
                if is_new && group.start == GroupStart::Latest { GroupStart::Earliest } else { group.start };
            let create = async { self.session.consumer(&entry.name)?.create_group(&group.name, start).await };
            match create.await {
                Ok((_, true)) => changes.push(new_group(entry, group)),
                Ok((_, false)) | Err(BrokerError::GroupExists { .. }) => {}
                Err(error) => return Err(entry.refused_at(group.line, error)),
            }
        }
        Ok(())
    }

    async fn make_steps(
        &self,
        name: &str,
        steps: &[Step],
        mut on_made: impl FnMut(),
    ) -> Result<(), BrokerError> {
        let session = self.session;
        for step in steps {
            match step {
                Step::Create(new) => session.create_topic(new.clone()).await?,
                Step::Update { edit, table } if table.is_empty() => {
                    session.update_topic(&session.topic(name).await?, edit.clone()).await?
                }
                Step::Update { edit, table } => {
                    session.update_table(&session.topic(name).await?, table.clone(), edit.clone()).await?
                }
                Step::Attach(of) => {
                    session.attach(&of.parent, &session.topic(name).await?, of.delay_ms).await?
                }
            };
            on_made();
        }
        Ok(())
    }
}

fn change_of(entry: &Entry, steps: &[Step], settings: Vec<ChangedSetting>) -> Option<AppliedChange> {
    let action = if matches!(steps.first()?, Step::Create(_)) { "create" } else { "change" };
    Some(AppliedChange {
        action,
        kind: entry.word(),
        name: entry.name.clone(),
        topic: None,
        line: entry.line,
        settings,
    })
}

fn new_group(entry: &Entry, group: &DeclaredGroup) -> AppliedChange {
    let topic = Some(entry.name.clone());
    AppliedChange {
        action: "create",
        kind: "group",
        name: group.name.clone(),
        topic,
        line: group.line,
        settings: Vec::new(),
    }
}
