//! What the three batch actions share: the rules for their entries, and the form of their answer.

use serde::Deserialize;
use serde_json::{Value, json};

use crate::fault::{BAD_ENTRY_ID, EMPTY_BATCH, Result, SAME_ENTRY_ID, TOO_MANY_ENTRIES};

const MAX_ENTRIES: usize = 10;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Batch<E> {
    pub(super) queue_url: Option<String>,
    entries: Option<Vec<E>>,
}

impl<E> Batch<E> {
    /// Checks the number of entries and their ids. Returns the ids, and the entries.
    pub(super) fn entries(
        self,
        action: &str,
        id_of: fn(&mut E) -> Option<String>,
    ) -> Result<(Vec<String>, Vec<E>)> {
        let (mut entries, mut ids) = (self.entries.unwrap_or_default(), Vec::new());
        match entries.len() {
            0 => {
                return Err(EMPTY_BATCH
                    .says(format!("There should be at least one {action}RequestEntry in the request.")));
            }
            1..=MAX_ENTRIES => {}
            count => {
                let text = format!(
                    "Maximum number of entries per request are {MAX_ENTRIES}. You have sent {count}."
                );
                return Err(TOO_MANY_ENTRIES.says(text).refused_by("message"));
            }
        }
        for id in entries.iter_mut().map(|entry| id_of(entry).unwrap_or_default()) {
            if !(1..=80).contains(&id.len())
                || !id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
            {
                return Err(BAD_ENTRY_ID.says(
                    "A batch entry id can only contain alphanumeric characters, hyphens and underscores. It can be at most 80 \
                     letters long.",
                ));
            }
            if ids.contains(&id) {
                return Err(SAME_ENTRY_ID.says(format!("Id {id} repeated.")));
            }
            ids.push(id);
        }
        Ok((ids, entries))
    }
}

/// Returns the answer of a batch from the outcome of each entry.
pub(super) fn answer(ids: Vec<String>, outcomes: Vec<Result<Value>>) -> Value {
    let (mut successful, mut failed) = (Vec::new(), Vec::new());
    for (id, outcome) in ids.into_iter().zip(outcomes) {
        match outcome {
            Ok(Value::Object(mut result)) => {
                result.insert("Id".to_owned(), id.into());
                successful.push(result.into());
            }
            Ok(_) => successful.push(json!({ "Id": id })),
            Err(fault) => failed.push(json!({
                "Id": id, "SenderFault": fault.code.is_of_sender(), "Code": fault.code.query, "Message": fault.message,
            })),
        }
    }
    Value::from_iter([("Successful", successful), ("Failed", failed)])
}
