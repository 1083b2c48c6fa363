//! Applies a file: rehearses all its changes, and then makes them one by one.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::future::BoxFuture;
use narad_meta::{Action, MetaError, internal::MAX_GROUPS};
use narad_security::audit::Change;

use super::{
    Applied, AppliedChange, ApplyError, Declarations,
    file::{DeclaredGroup, Entry},
    steps::{Comparison, Difference, Step},
};
use crate::{BrokerError, ErrorKind, session::Session, shard::OtherShards, topics::Planned};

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
    Box::pin(async move {
        // This node's copy of the topics may be old.
        let confirmed = Arc::clone(&session.parts().shards).confirm_metadata().await;
        confirmed.map_err(|error| ApplyError { message: error.to_string(), cause: Some(Box::new(error)) })?;
        let run = Run { session };
        let entries = run.in_order(file).await?;
        let mut changes = Vec::new();
        let mut planned = Planned::default();
        for entry in &entries {
            run.rehearse(entry, &mut planned, &mut changes).await?;
        }
        if !is_dry_run && !changes.is_empty() {
            changes.clear();
            for entry in &entries {
                let made = run.make(entry, &mut changes).await;
                made.map_err(|error| error.after(changes.len()))?;
            }
        }
        Ok(Applied { dry_run: is_dry_run, changes })
    })
}

struct Run<'a> {
    session: &'a Session,
}

impl Run<'_> {
    /// Puts dead-letter topics and parents before the entries that name them.
    async fn in_order<'f>(&self, file: &'f Declarations) -> Result<Vec<&'f Entry>, ApplyError> {
        let mut waiting: BTreeMap<&str, &Entry> = file.0.iter().map(|entry| (&*entry.name, entry)).collect();
        let needs = |entry: &'f Entry| [entry.dead_letter.as_deref(), entry.parent()].into_iter().flatten();
        let mut ordered = Vec::new();
        for first in &file.0 {
            let mut path = Vec::from_iter(waiting.remove(&*first.name));
            while let Some(&entry) = path.last() {
                if let Some(needed) = needs(entry).find_map(|name| waiting.remove(name)) {
                    path.push(needed);
                    continue;
                }
                for name in needs(entry).filter(|name| path.iter().any(|earlier| earlier.name == *name)) {
                    // The checks of routes decide about a topic that exists.
                    if let Err(BrokerError::NoTopic(_)) = self.session.parts().topics.get(name).await {
                        let key = if entry.parent() == Some(name) { "parent" } else { "dead_letter" };
                        let reason = format!(
                            "{} {}: {key}: {name} leads back to {}, so neither can be created first",
                            entry.word(),
                            entry.name,
                            entry.name
                        );
                        return Err(ApplyError::at(entry.line_of(key), reason));
                    }
                }
                ordered.extend(path.pop());
            }
        }
        Ok(ordered)
    }

    async fn difference(&self, entry: &Entry, planned: &Planned) -> Result<Difference, ApplyError> {
        Comparison { session: self.session, planned, entry }.difference().await
    }

    async fn rehearse(
        &self,
        entry: &Entry,
        planned: &mut Planned,
        changes: &mut Vec<AppliedChange>,
    ) -> Result<(), ApplyError> {
        let difference = self.difference(entry, planned).await?;
        for step in &difference.steps {
            let action = if matches!(step, Step::Create { .. }) { "topic.create" } else { "topic.change" };
            let checked = self.rehearse_step(&entry.name, step, planned).await;
            let checked = self.session.audit_refusal(Change::new(action, &entry.name), checked).await;
            checked.map_err(|error| entry.refused(error))?;
        }
        changes.extend(change_of(entry, difference));
        let groups = self.new_groups(entry).await?;
        changes.extend(groups.into_iter().map(|group| new_group(entry, group)));
        Ok(())
    }

    async fn rehearse_step(&self, name: &str, step: &Step, planned: &mut Planned) -> Result<(), BrokerError> {
        let session = self.session;
        let topics = &session.parts().topics;
        match step {
            Step::Create { new, spread, table } => {
                session.check(Action::Create, name)?;
                new.parent.iter().try_for_each(|of| session.check_owns(&of.parent))?;
                topics.rehearse_create(session.caller(), (new, *spread), table, planned).await
            }
            Step::Update { edit, table } => {
                let topic = topics.after(planned, name).await?;
                session.check_owns(&topic)?;
                topics.rehearse_update(session.caller(), (&topic, edit), table, planned).await
            }
            Step::Attach(of) => {
                let topic = topics.after(planned, name).await?;
                session.check_owns(&topic).and(session.check_owns(&of.parent))?;
                topics.rehearse_attach(of, &topic, planned).await
            }
        }
    }

    /// Returns the groups of an entry that its topic lacks, and checks that the caller can create them.
    async fn new_groups<'f>(&self, entry: &'f Entry) -> Result<Vec<&'f DeclaredGroup>, ApplyError> {
        let parts = self.session.parts();
        let present = match parts.topics.get(&entry.name).await {
            Ok(topic) => parts.shards.groups(&topic.hosted),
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
        match new.get(MAX_GROUPS.saturating_sub(present.len())) {
            Some(extra) => {
                Err(entry
                    .refused_at(extra.line, MetaError::TooManyGroups { topic: entry.name.clone() }.into()))
            }
            None => Ok(new),
        }
    }

    async fn make(&self, entry: &Entry, changes: &mut Vec<AppliedChange>) -> Result<(), ApplyError> {
        for attempt in 1..=ATTEMPTS {
            let difference = self.difference(entry, &Planned::default()).await?;
            match self.make_steps(&entry.name, &difference.steps).await {
                Ok(()) => {
                    changes.extend(change_of(entry, difference));
                    break;
                }
                // Another caller may have made the change first. The next comparison shows it.
                Err(error)
                    if attempt < ATTEMPTS
                        && matches!(error.kind(), ErrorKind::Conflict | ErrorKind::Invalid) => {}
                Err(error) => return Err(entry.refused(error)),
            }
        }
        for group in self.new_groups(entry).await? {
            let create =
                async { self.session.consumer(&entry.name)?.create_group(&group.name, group.start).await };
            match create.await {
                Ok((_, true)) => changes.push(new_group(entry, group)),
                Ok((_, false)) | Err(BrokerError::GroupExists { .. }) => {}
                Err(error) => return Err(entry.refused_at(group.line, error)),
            }
        }
        Ok(())
    }

    async fn make_steps(&self, name: &str, steps: &[Step]) -> Result<(), BrokerError> {
        let session = self.session;
        for step in steps {
            match step {
                Step::Create { new, spread, table } => {
                    session.create(new.clone(), *spread, table.clone()).await?
                }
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
        }
        Ok(())
    }
}

fn change_of(entry: &Entry, difference: Difference) -> Option<AppliedChange> {
    let action = if matches!(difference.steps.first()?, Step::Create { .. }) { "create" } else { "change" };
    Some(AppliedChange {
        action,
        kind: entry.word(),
        name: entry.name.clone(),
        topic: None,
        line: entry.line,
        settings: difference.changed,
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
