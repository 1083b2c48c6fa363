//! Chooses the order in which the entries of a file are applied.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    ApplyError, Declarations,
    file::{Entry, Kind},
};
use crate::{BrokerError, session::Session};

/// Puts each entry after those that it [needs](needs_of).
///
/// # Errors
/// Two new topics need each other.
pub(super) async fn in_order<'f>(
    session: &Session,
    file: &'f Declarations,
) -> Result<Vec<&'f Entry>, ApplyError> {
    let mut waiting: BTreeMap<&str, &Entry> = file.0.iter().map(|entry| (&*entry.name, entry)).collect();
    let all_needs = needs_of(session, &waiting).await;
    let needs = |entry: &Entry| all_needs.get(&*entry.name).into_iter().flatten().copied();
    let mut ordered = Vec::new();
    let mut unordered: BTreeSet<&str> = waiting.keys().copied().collect();
    for first in &file.0 {
        let mut path = Vec::from_iter(waiting.remove(&*first.name));
        while let Some(&entry) = path.last() {
            if let Some(needed) = needs(entry).find_map(|name| waiting.remove(name)) {
                path.push(needed);
                continue;
            }
            for name in needs(entry).filter(|name| unordered.contains(name)) {
                // The checks of routes decide about a topic that exists.
                if let Err(BrokerError::NoTopic(_)) = session.parts().topics.get(name).await {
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
            unordered.remove(&*entry.name);
            ordered.extend(path.pop());
        }
    }
    Ok(ordered)
}

/// Returns what must come before each entry: its dead-letter topic and its parent. But a topic that begins to encrypt comes
/// after the topics that it already copies to.
async fn needs_of<'f>(
    session: &Session,
    entries: &BTreeMap<&'f str, &'f Entry>,
) -> BTreeMap<&'f str, Vec<&'f str>> {
    let mut needs = BTreeMap::new();
    for (&name, &entry) in entries {
        needs.insert(
            name,
            Vec::from_iter([entry.dead_letter.as_deref(), entry.parent()].into_iter().flatten()),
        );
    }
    for (&name, &entry) in entries {
        let Kind::Topic(declared) = &entry.kind else { continue };
        let Some(codec) = declared.settings.get("codec") else { continue };
        let targets = session.parts().topics.encrypted_before(session.caller(), name, codec).await;
        for target in targets.unwrap_or_default() {
            let Some((&target, _)) = entries.get_key_value(&*target) else { continue };
            needs.entry(target).or_default().retain(|needed| *needed != name);
            needs.entry(name).or_default().push(target);
        }
    }
    needs
}
