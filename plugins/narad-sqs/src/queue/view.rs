//! Reads the attributes of a queue from its topic.

use std::{collections::BTreeMap, sync::Arc};

use narad_broker::Topic;

use super::policies;
use crate::fault::{BAD_ATTRIBUTE_NAME, Fault, Result};

/// The account in URLs and ARNs.
pub(crate) const ACCOUNT: &str = "000000000000";
/// The key of an attribute in a topic's table is this and its name.
pub(super) const ATTRIBUTE: &str = "sqs.";
/// The key of a tag is this and its name.
pub(crate) const TAG: &str = "sqs.tag.";
/// Stored if `CreateQueue` has made the topic.
pub(super) const CREATED: &str = "CreatedTimestamp";
pub(super) const MODIFIED: &str = "LastModifiedTimestamp";

/// The shortest `retention_ms` of a topic.
pub(super) const HOUR_MS: u64 = 3_600_000;

/// An attribute that is a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Number {
    pub(super) name: &'static str,
    pub(super) least: u32,
    pub(super) most: u32,
    pub(super) default: u32,
}

pub(crate) const DELAY: Number = Number { name: "DelaySeconds", least: 0, most: 900, default: 0 };
pub(crate) const MAX_SIZE: Number =
    Number { name: "MaximumMessageSize", least: 1024, most: 1 << 20, default: 1 << 20 };
pub(crate) const VISIBILITY: Number =
    Number { name: "VisibilityTimeout", least: 0, most: 43_200, default: 30 };
pub(crate) const WAIT: Number =
    Number { name: "ReceiveMessageWaitTimeSeconds", least: 0, most: 20, default: 0 };
pub(super) const RETENTION: Number =
    Number { name: "MessageRetentionPeriod", least: 60, most: 1_209_600, default: 345_600 };
pub(super) const KEY_REUSE: Number =
    Number { name: "KmsDataKeyReusePeriodSeconds", least: 60, most: 86_400, default: 300 };
pub(super) const NUMBERS: [Number; 6] = [DELAY, MAX_SIZE, VISIBILITY, WAIT, RETENTION, KEY_REUSE];

/// The attributes of FIFO queues alone, with the values that they can have. The first is the default.
pub(super) const OF_FIFO: [(&str, [&str; 2]); 3] = [
    ("ContentBasedDeduplication", ["false", "true"]),
    ("DeduplicationScope", ["queue", "messageGroup"]),
    ("FifoThroughputLimit", ["perQueue", "perMessageGroupId"]),
];

const OTHERS: [&str; 13] = [
    "All",
    "ApproximateNumberOfMessages",
    "ApproximateNumberOfMessagesDelayed",
    "ApproximateNumberOfMessagesNotVisible",
    CREATED,
    "FifoQueue",
    "KmsMasterKeyId",
    MODIFIED,
    "Policy",
    "QueueArn",
    "RedriveAllowPolicy",
    "RedrivePolicy",
    "SqsManagedSseEnabled",
];

/// Refuses a name that no attribute of a queue has.
pub(crate) fn check_attribute_name(name: &str) -> Result<()> {
    let mut names =
        NUMBERS.iter().map(|number| number.name).chain(OF_FIFO.map(|(name, _)| name)).chain(OTHERS);
    if names.any(|known| known == name) { Ok(()) } else { Err(unknown_attribute(name)) }
}

pub(super) fn unknown_attribute(name: &str) -> Fault {
    BAD_ATTRIBUTE_NAME.says(format!("Unknown Attribute {name}."))
}

/// A topic, seen as a queue.
#[derive(Debug, Clone)]
pub(crate) struct Queue {
    pub(crate) topic: Arc<Topic>,
}

impl Queue {
    pub(crate) fn name(&self) -> &str {
        &self.topic.name
    }

    pub(crate) fn is_fifo(&self) -> bool {
        self.topic.settings.ordered
    }

    pub(crate) fn deduplicates_by_content(&self) -> bool {
        self.stored("ContentBasedDeduplication") == Some("true")
    }

    pub(crate) fn deduplicates_by_group(&self) -> bool {
        self.is_fifo() && self.stored("DeduplicationScope") == Some("messageGroup")
    }

    /// Returns an attribute that was set.
    pub(super) fn stored(&self, name: &str) -> Option<&str> {
        self.topic
            .table
            .iter()
            .find(|(key, _)| key.strip_prefix(ATTRIBUTE) == Some(name))
            .map(|(_, value)| &**value)
    }

    /// Returns an attribute. If it was never set, the topic's own setting or the default counts.
    pub(crate) fn number(&self, number: Number) -> u32 {
        let seconds = |ms: u64| ms.div_ceil(1000).min(number.most.into()) as u32;
        let stored = if number == RETENTION { self.retention_period() } else { self.stored_number(number) };
        let settings = &self.topic.settings;
        stored.unwrap_or_else(|| match number {
            VISIBILITY => seconds(settings.visibility_timeout_ms),
            RETENTION if settings.retention_ms > 0 => seconds(settings.retention_ms),
            RETENTION => number.most,
            _ => number.default,
        })
    }

    fn stored_number(&self, number: Number) -> Option<u32> {
        self.stored(number.name)?.parse().ok()
    }

    /// Returns the period that was set, unless the topic has got another retention since: over `/v1`, or by a restore.
    fn retention_period(&self) -> Option<u32> {
        let (seconds, settings) = (self.stored_number(RETENTION)?, &self.topic.settings);
        let ms = u64::from(seconds) * 1000;
        let age = settings
            .retention
            .as_ref()
            .and_then(|policy| policy.get("of")?.get(0)?.get("retention_ms")?.as_u64());
        let is_in_force = match self.stored(CREATED) {
            Some(_) => age == Some(ms),
            None => settings.retention_ms == ms.max(HOUR_MS),
        };
        is_in_force.then_some(seconds)
    }

    /// Returns the retention that is in force: seconds, `forever` or a policy. The attribute cannot show more than 14 days.
    pub(super) fn real_retention(&self) -> String {
        let settings = &self.topic.settings;
        match (self.retention_period(), &settings.retention, settings.retention_ms) {
            (Some(seconds), ..) => seconds.to_string(),
            (None, Some(policy), _) => policy.to_string(),
            (None, None, 0) => "forever".to_owned(),
            (None, None, ms) => ms.div_ceil(1000).to_string(),
        }
    }

    /// Returns the time before which messages have expired. `None` if only the topic's retention ends them.
    pub(crate) fn expired_before_ms(&self, now_ms: i64) -> Option<i64> {
        Some(now_ms - 1000 * i64::from(self.retention_period()?))
    }

    pub(crate) fn tags(&self) -> impl Iterator<Item = (&str, &str)> {
        self.topic.table.iter().filter_map(|(key, value)| Some((key.strip_prefix(TAG)?, &**value)))
    }

    /// Returns all attributes, except the numbers of messages. `arn` returns the ARN of a queue.
    /// They report encryption only if the topic's codec encrypts, whatever was set.
    pub(crate) fn attributes(
        &self,
        arn: &dyn Fn(&str) -> String,
        is_encrypted: bool,
    ) -> BTreeMap<&'static str, String> {
        let stored = |name| self.stored(name).map(str::to_owned);
        let created = (self.topic.created_at_ms / 1000).to_string();
        let key = stored("KmsMasterKeyId").filter(|_| is_encrypted);
        let is_managed = is_encrypted && self.stored("SqsManagedSseEnabled") != Some("false");
        let shows_reuse = key.is_some() || self.number(KEY_REUSE) != KEY_REUSE.default;
        let numbers = NUMBERS.into_iter().filter(|number| *number != KEY_REUSE || shows_reuse);
        let mut all: BTreeMap<_, _> =
            numbers.map(|number| (number.name, self.number(number).to_string())).collect();
        let others = [
            ("QueueArn", Some(arn(self.name()))),
            (MODIFIED, stored(MODIFIED).or_else(|| Some(created.clone()))),
            (CREATED, Some(created)),
            ("SqsManagedSseEnabled", Some(is_managed.to_string())),
            ("KmsMasterKeyId", key),
            ("Policy", stored("Policy")),
            ("RedriveAllowPolicy", stored("RedriveAllowPolicy")),
            ("RedrivePolicy", policies::redrive_policy_of(self, arn)),
            ("FifoQueue", self.is_fifo().then(|| "true".to_owned())),
        ];
        all.extend(others.into_iter().filter_map(|(name, value)| Some((name, value?))));
        if self.is_fifo() {
            all.extend(
                OF_FIFO.map(|(name, [default, _])| (name, self.stored(name).unwrap_or(default).to_owned())),
            );
        }
        all
    }
}
