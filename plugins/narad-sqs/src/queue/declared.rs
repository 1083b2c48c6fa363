//! Turns a queue that a file declares into the change that `CreateQueue`, or `SetQueueAttributes` and `TagQueue`, would make.

use std::collections::BTreeMap;

use narad_broker::{
    GivenSettings, TableChange,
    internal::{ChangedSetting, DeclaredQueue, QueueChange, QueueMistake},
};

use super::{ACCOUNT, Edit, Queue, check_name, policies::why_no_target, view::RETENTION};
use crate::{actions::tags, fault::Fault};

type Texts = BTreeMap<String, String>;

/// The broker's [`QueueRules`](narad_broker::internal::QueueRules). A name that ends with `.fifo` makes a FIFO queue.
///
/// # Errors
/// What those actions would refuse.
pub fn queue_rules(declared: DeclaredQueue<'_>) -> Result<QueueChange, QueueMistake> {
    let DeclaredQueue { name, attributes, tags, now_ms, is_encrypted, .. } = declared;
    let existing = declared.existing.map(|topic| Queue { topic });
    let is_fifo = name.ends_with(".fifo");
    let says_fifo = attributes.get("FifoQueue").map(|value| value.eq_ignore_ascii_case("true"));
    check_name(name, says_fifo.unwrap_or(is_fifo)).map_err(of(""))?;
    if existing.as_ref().is_some_and(|queue| queue.is_fifo() != is_fifo) {
        let reason =
            "a topic of this name exists, and it is fixed whether a topic keeps the order of each key";
        return Err(QueueMistake { key: String::new(), reason: reason.to_owned() });
    }
    let mut differing = Texts::new();
    // SQS itself refuses `FifoQueue = false`.
    for (key, value) in
        attributes.iter().filter(|(key, value)| is_fifo || *key != "FifoQueue" || *value != "false")
    {
        let alone = Edit::check(Texts::from([(key.clone(), value.clone())]), name, is_fifo, is_encrypted)
            .map_err(of(key))?;
        let differs = |queue: &Queue| {
            if key == RETENTION.name {
                alone.value(key) != Some(&queue.real_retention())
            } else {
                alone.differs_from(queue, &arn).is_some()
            }
        };
        if existing.as_ref().is_none_or(differs) {
            differing.insert(key.clone(), value.clone());
        }
    }
    Edit::check(
        attributes
            .iter()
            .filter(|(key, _)| *key != "FifoQueue")
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect(),
        name,
        is_fifo,
        is_encrypted,
    )
    .map_err(of(""))?;
    let target = declared.dead_letter.filter(|_| differing.contains_key("RedrivePolicy"));
    if let Some(reason) = target.and_then(|topic| why_no_target(&Queue { topic }, name, is_fifo)) {
        return Err(QueueMistake { key: "RedrivePolicy".to_owned(), reason: reason.to_owned() });
    }
    let edit = Edit::check(differing.clone(), name, is_fifo, is_encrypted).map_err(of(""))?;
    edit.check_throughput_limit(existing.as_ref()).map_err(of("FifoThroughputLimit"))?;
    let Some(queue) = existing else {
        let (settings, mut table) = edit.for_new(now_ms);
        tags::put(&mut table, name, std::iter::empty(), tags).map_err(of("tags"))?;
        return Ok(QueueChange { settings, table, changed: Vec::new() });
    };
    let (settings, mut table) = if differing.is_empty() {
        (GivenSettings::default(), TableChange::default())
    } else {
        edit.for_existing(&queue, now_ms)
    };
    let present: BTreeMap<&str, &str> = queue.tags().collect();
    let mut new_tags = tags.clone();
    new_tags.retain(|key, value| present.get(&**key) != Some(&&**value));
    tags::put(&mut table, name, present.keys().copied(), &new_tags).map_err(of("tags"))?;
    let mut before = queue.attributes(&arn, is_encrypted);
    before.insert(RETENTION.name, queue.real_retention());
    let of_attributes = differing.iter().map(|(key, value)| {
        ChangedSetting::new(
            key,
            before.get(&**key).cloned(),
            Some(&**value).filter(|value| !value.is_empty()),
        )
    });
    let of_tags = new_tags.iter().map(|(key, value)| {
        ChangedSetting::new(format!("tags.{key}"), present.get(&**key).copied(), &**value)
    });
    Ok(QueueChange { settings, table, changed: of_attributes.chain(of_tags).collect() })
}

fn of(key: &str) -> impl FnOnce(Fault) -> QueueMistake {
    move |fault| QueueMistake { key: key.to_owned(), reason: fault.message }
}

fn arn(queue: &str) -> String {
    format!("arn:aws:sqs:us-east-1:{ACCOUNT}:{queue}")
}
