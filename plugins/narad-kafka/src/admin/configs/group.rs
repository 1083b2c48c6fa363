//! The settings of a group. Only share groups have any.

use narad_broker::{Session, TableChange};

use super::entry::{Changes, Entry, Kind, Operation, Source, invalid};
use crate::{
    fault::Result,
    groups::group_fault,
    share::{
        Name,
        settings::{self, LOCK, RESET},
    },
};

pub(super) async fn entries(session: &Session, group: &str) -> Result<Vec<Entry>> {
    let given = session.own_table(&Name::new(group)?.coordinated()).await.map_err(group_fault)?;
    let entry = |name, kind, default: String| match given.get(name) {
        Some(value) => Entry { name, value: value.clone(), source: Source::Group, kind },
        None => Entry { name, value: default, source: Source::Default, kind },
    };
    // The real default is the visibility timeout of each topic.
    let lock = session.topic_defaults().visibility_timeout_ms.to_string();
    Ok(vec![entry(RESET, Kind::String, "latest".to_owned()), entry(LOCK, Kind::Int, lock)])
}

/// Makes all `changes`, or none.
pub(super) async fn alter(
    session: &Session,
    group: &str,
    changes: &Changes<'_>,
    validate_only: bool,
) -> Result<()> {
    let mut values = if changes.replaces_all { vec![(RESET, None), (LOCK, None)] } else { Vec::new() };
    for change in &changes.list {
        values.push(match change.operation {
            Operation::Set(value) => (change.name, Some(value)),
            Operation::Delete => (change.name, None),
            Operation::Append(_) | Operation::Subtract(_) => {
                return Err(invalid(change.name, "it is no list"));
            }
        });
    }
    let name = Name::new(group)?;
    let mut table = TableChange::default();
    for (key, value) in values {
        settings::check(key, value)?;
        if !validate_only {
            table.set(key, value.map(str::to_owned));
        }
    }
    // An empty change still needs the right to change.
    session.update_own_table(&name.coordinated(), table).await.map(drop).map_err(group_fault)
}
