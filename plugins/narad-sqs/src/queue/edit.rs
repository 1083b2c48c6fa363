//! Checks the attributes that a client sets, and turns them into settings and table entries of a topic.

use std::collections::BTreeMap;

use narad_broker::{GivenSettings, TableChange, UpTo, front_end::check_json};
use serde_json::{Value, json};

use super::{
    Queue,
    policies::{Redrive, allowed_sources, check_policy},
    view::{
        ATTRIBUTE, CREATED, HOUR_MS, KEY_REUSE, MODIFIED, NUMBERS, Number, OF_FIFO, RETENTION, VISIBILITY,
        unknown_attribute,
    },
};
use crate::{
    actions::Context,
    fault::{BAD_ATTRIBUTE_NAME, BAD_ATTRIBUTE_VALUE, BAD_VALUE, Fault, Result},
};

/// How many messages of a queue can be leased at a time.
const MAX_LEASES: u64 = 120_000;
/// How many messages can be deleted behind one that keeps coming back before `/readyz` names it.
const MAX_DELETED_AHEAD: u64 = 1_000_000;
const KEY: &str = "KmsMasterKeyId";
const MANAGED: &str = "SqsManagedSseEnabled";

/// Checks the name of a new queue.
pub(crate) fn check_name(name: &str, is_fifo: bool) -> Result<()> {
    let is_plain = |part: &str| {
        !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let plain = if is_fifo { name.strip_suffix(".fifo") } else { Some(name) };
    match (name.len() <= 80 && plain.is_some_and(is_plain), is_fifo) {
        (true, _) => Ok(()),
        (false, false) => Err(BAD_VALUE.says("Can only include alphanumeric characters, hyphens, or underscores. 1 to 80 in length")),
        (false, true) => Err(BAD_VALUE.says(
            "The name of a FIFO queue can only include alphanumeric characters, hyphens, or underscores, must end with .fifo \
             suffix and be 1 to 80 in length.",
        )),
    }
}

/// Attributes that were checked.
#[derive(Debug, Default)]
pub(crate) struct Edit {
    is_fifo: bool,
    /// True if the queue has a codec that encrypts, or gets one by default.
    is_encrypted: bool,
    /// Each as it is answered back. `None` removes it.
    values: BTreeMap<String, Option<String>>,
    /// The `RedrivePolicy` as it was given, for errors.
    given_redrive: String,
    /// The `RedrivePolicy`, unless it has no effect.
    redrive: Option<Redrive>,
}

impl Edit {
    /// Checks the form of the attributes that are given for the queue `name`.
    pub(crate) fn check(
        given: BTreeMap<String, String>,
        name: &str,
        is_fifo: bool,
        is_encrypted: bool,
    ) -> Result<Self> {
        let mut edit = Self { is_fifo, is_encrypted, ..Self::default() };
        for (attribute, text) in given {
            check_json(text.as_bytes()).map_err(|why| {
                BAD_ATTRIBUTE_VALUE
                    .says(format!("Invalid value for the parameter {attribute}. Reason: {why}."))
            })?;
            let value = match &*attribute {
                "RedrivePolicy" if !["", "{}"].contains(&text.trim()) => {
                    let (redrive, answer) = Redrive::parse(&text)?;
                    // AWS lets a queue be its own target. Its messages then stay, as they do without a policy.
                    edit.redrive = (redrive.target != name).then_some(redrive);
                    edit.given_redrive = text;
                    Some(answer)
                }
                _ => checked(&attribute, text, is_fifo)?,
            };
            edit.values.insert(attribute, value);
        }
        if edit.value(KEY).is_some() && edit.value(MANAGED) == Some("true") {
            return Err(BAD_ATTRIBUTE_NAME.says(
                "You can use one type of server-side encryption (SSE) at one time. You can either enable KMS SSE or SQS SSE.",
            ));
        }
        Ok(edit)
    }

    /// Checks that the dead-letter queue takes the dead letters of the queue `name`. The caller needs a grant for it.
    pub(crate) async fn check_dead_letter_queue(&self, name: &str, context: &Context<'_>) -> Result<()> {
        let Some(text) = self.value("RedrivePolicy") else { return Ok(()) };
        let (redrive, _) = Redrive::parse(text)?;
        redrive.check_target(&self.given_redrive, name, self.is_fifo, context).await
    }

    /// Checks that the throughput limit fits the deduplication scope. `queue` has the values that are not given.
    pub(crate) fn check_throughput_limit(&self, queue: Option<&Queue>) -> Result<()> {
        let names = ["FifoThroughputLimit", "DeduplicationScope"];
        let is_changed = names.iter().any(|name| self.value(name).is_some());
        let [limit, scope] = names.map(|name| self.value(name).or_else(|| queue?.stored(name)));
        if is_changed && limit == Some("perMessageGroupId") && scope != Some("messageGroup") {
            return Err(BAD_ATTRIBUTE_VALUE.says(
                "Invalid value for the parameter FifoThroughputLimit. Reason: To set FifoThroughputLimit to \
                 perMessageGroupId, the DeduplicationScope must be messageGroup.",
            ));
        }
        Ok(())
    }

    pub(super) fn value(&self, name: &str) -> Option<&str> {
        self.values.get(name)?.as_deref()
    }

    fn number(&self, number: Number) -> Option<u64> {
        self.value(number.name)?.parse().ok()
    }

    /// Returns the name of an attribute that `queue` has with another value.
    pub(crate) fn differs_from(&self, queue: &Queue, arn: &dyn Fn(&str) -> String) -> Option<&str> {
        let mut current = queue.attributes(arn, self.is_encrypted);
        current.insert(KEY_REUSE.name, queue.number(KEY_REUSE).to_string());
        // Documents are the same whatever their spaces are, and ARNs whatever their regions are.
        let meaning = |name: &str, text: &str| match name {
            "RedrivePolicy" => {
                Redrive::parse(text).ok().map(|(redrive, _)| json!([redrive.target, redrive.count]))
            }
            _ => Some(serde_json::from_str(text).unwrap_or_else(|_| Value::from(text))),
        };
        let differs = |name: &&String| {
            self.value(name).map(|text| meaning(name, text))
                != current.get(name.as_str()).map(|text| meaning(name, text))
        };
        self.values.keys().find(differs).map(String::as_str)
    }

    /// Returns the settings and the table of a new queue.
    pub(crate) fn for_new(mut self, now_ms: i64) -> (GivenSettings, TableChange) {
        for number in [RETENTION, VISIBILITY] {
            self.values.entry(number.name.to_owned()).or_insert_with(|| Some(number.default.to_string()));
        }
        self.values.insert(CREATED.to_owned(), Some((now_ms / 1000).to_string()));
        let settings = GivenSettings {
            partitions: UpTo::new(1).ok(),
            ordered: Some(self.is_fifo),
            // Only for consumers of `/v1`. To them, 0 means the default.
            visibility_timeout_ms: self.number(VISIBILITY).and_then(|seconds| UpTo::new(seconds * 1000).ok()),
            max_in_flight_per_partition: UpTo::new(MAX_LEASES).ok(),
            max_acked_ahead_per_partition: UpTo::new(MAX_DELETED_AHEAD).ok(),
            ..self.settings(true)
        };
        (settings, self.table())
    }

    /// Returns the changes to the settings and the table of `queue`.
    pub(crate) fn for_existing(mut self, queue: &Queue, now_ms: i64) -> (GivenSettings, TableChange) {
        self.values.insert(MODIFIED.to_owned(), Some((now_ms / 1000).to_string()));
        (self.settings(queue.stored(CREATED).is_some()), self.table())
    }

    /// A topic that was not made as a queue keeps messages that were deleted: others may want to read them again.
    fn settings(&self, was_made_as_queue: bool) -> GivenSettings {
        let mut settings = GivenSettings::default();
        match self.number(RETENTION).map(|seconds| seconds * 1000) {
            Some(ms) if was_made_as_queue => {
                settings.retention =
                    Some(json!({ "name": "any", "of": [{ "name": "age", "retention_ms": ms }, "consumed"] }));
            }
            Some(ms) => settings.retention_ms = UpTo::new(ms.max(HOUR_MS)).ok(),
            None => {}
        }
        // The broker refuses the codec if it has no keys.
        if !self.is_encrypted && (self.value(KEY).is_some() || self.value(MANAGED) == Some("true")) {
            settings.codec = Some(json!("aead"));
        }
        if self.values.contains_key("RedrivePolicy") {
            settings.dead_letter = Some(self.redrive.as_ref().map_or("", |redrive| &redrive.target).into());
            settings.max_deliveries =
                self.redrive.as_ref().and_then(|redrive| UpTo::new(redrive.count.into()).ok());
        }
        settings
    }

    fn table(mut self) -> TableChange {
        // Each kind of encryption turns the other one off.
        if self.value(KEY).is_some() {
            self.values.insert(MANAGED.to_owned(), Some("false".to_owned()));
        } else if self.value(MANAGED) == Some("true") {
            self.values.insert(KEY.to_owned(), None);
        }
        let mut table = TableChange::default();
        for (name, value) in self.values.into_iter().filter(|(name, _)| name != "FifoQueue") {
            table.set([ATTRIBUTE, &name].concat(), value);
        }
        table
    }
}

fn bad_attribute(name: &str) -> Fault {
    BAD_ATTRIBUTE_VALUE.says(format!("Invalid value for the parameter {name}."))
}

/// Returns an attribute as it is answered back, or `None` if the value removes it.
fn checked(name: &str, text: String, is_fifo: bool) -> Result<Option<String>> {
    let one_of = |values: [&str; 2]| {
        let value = values.into_iter().find(|value| value.eq_ignore_ascii_case(&text));
        value.map(|value| Some(value.to_owned())).ok_or_else(|| bad_attribute(name))
    };
    if let Some(number) = NUMBERS.iter().find(|number| number.name == name) {
        let value =
            text.trim().parse::<u32>().ok().filter(|value| (number.least..=number.most).contains(value));
        return value.map(|value| Some(value.to_string())).ok_or_else(|| bad_attribute(name));
    }
    if let Some(&(_, values)) = OF_FIFO.iter().find(|(known, _)| is_fifo && *known == name) {
        return one_of(values);
    }
    match name {
        "FifoQueue" if is_fifo => one_of(["true"; 2]).map_err(|fault| {
            BAD_ATTRIBUTE_VALUE.says(fault.message + " Reason: Modifying queue type is not supported.")
        }),
        "DeduplicationScope" | "FifoThroughputLimit" => Err(BAD_ATTRIBUTE_NAME
            .says(format!("You can specify the {name} only when FifoQueue is set to true."))),
        MANAGED => one_of(["true", "false"]),
        "RedrivePolicy" => Ok(None),
        KEY | "Policy" | "RedriveAllowPolicy" if text.is_empty() => Ok(None),
        KEY => Ok(Some(text)),
        "Policy" => check_policy(&text).map(|()| Some(text)),
        "RedriveAllowPolicy" => allowed_sources(&text).map(|_| Some(text)),
        _ => Err(unknown_attribute(name)),
    }
}
