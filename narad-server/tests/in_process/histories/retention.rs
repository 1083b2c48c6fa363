//! The documented rules of retention: what each policy may delete, and what none may.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::histories::model::{
    AUDIT, Claim, DEAD, DEFAULT, Group, HOUR_MS, Model, Name, ORDERS, Place, Topic,
};

/// For how long retries can keep a message that has expired.
const KEPT_FOR_RETRIES_MS: i64 = 13 * HOUR_MS;

/// A retention policy.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) enum Retention {
    #[default]
    Forever,
    Age(i64),
    /// Keeps settled messages for this many seconds.
    Consumed(u32),
    /// A size that every segment exceeds.
    Tiny,
    /// A size in bytes of several segments, in a topic with one partition. At least half of it stays.
    Size(usize),
    /// A size that no history reaches.
    Huge,
    Any(&'static [Self]),
    All(&'static [Self]),
}

impl Retention {
    /// Segments are small only where a policy ends them by their age, so `size` deletes most beside such a policy.
    pub(crate) const CHOICES: [Self; 10] = [
        Self::Forever,
        Self::Age(HOUR_MS),
        Self::Age(72 * HOUR_MS),
        Self::Consumed(0),
        Self::Tiny,
        Self::Any(&[Self::Age(HOUR_MS), Self::Huge]),
        Self::Any(&[Self::Age(HOUR_MS), Self::Consumed(0)]),
        Self::Any(&[Self::Consumed(1), Self::Tiny]),
        Self::All(&[Self::Age(HOUR_MS), Self::Consumed(0)]),
        Self::All(&[Self::Age(HOUR_MS), Self::Tiny]),
    ];

    pub(crate) fn setting(self) -> Value {
        let of = |parts: &[Self]| parts.iter().map(|part| part.setting()).collect::<Vec<_>>();
        match self {
            Self::Forever => json!("forever"),
            Self::Age(ms) => json!({"name": "age", "retention_ms": ms}),
            Self::Consumed(seconds) => json!({"name": "consumed", "keep": format!("{seconds}s")}),
            Self::Tiny => json!({"name": "size", "max": 1}),
            Self::Size(max) => json!({"name": "size", "max": max}),
            Self::Huge => json!({"name": "size", "max": "1GiB"}),
            Self::Any(parts) => json!({"name": "any", "of": of(parts)}),
            Self::All(parts) => json!({"name": "all", "of": of(parts)}),
        }
    }

    /// Returns true if the broker may refuse a delay because of this policy.
    pub(crate) fn has_age(self) -> bool {
        match self {
            Self::Age(_) => true,
            Self::Any(parts) | Self::All(parts) => parts.iter().any(|part| part.has_age()),
            _ => false,
        }
    }

    pub(crate) fn keeps_new_messages(self) -> bool {
        !self.expires(0, false, usize::MAX)
    }

    fn expires(self, age_ms: i64, is_settled: bool, newer_bytes: usize) -> bool {
        match self {
            Self::Forever | Self::Huge => false,
            Self::Age(ms) => age_ms >= ms,
            Self::Consumed(_) => is_settled,
            Self::Tiny => true,
            Self::Size(max) => newer_bytes >= max / 2,
            Self::Any(parts) => parts.iter().any(|part| part.expires(age_ms, is_settled, newer_bytes)),
            Self::All(parts) => parts.iter().all(|part| part.expires(age_ms, is_settled, newer_bytes)),
        }
    }
}

impl Model {
    /// Returns true if `consumed` must keep what the default group has not settled. It always must for named groups.
    fn waits_for_default_group(&self, name: Name) -> bool {
        let topic = &self.topics[name];
        let has_other_readers = topic.groups.len() > 1 || name == ORDERS && self.link_ms.is_some();
        let has_acked = topic.groups[DEFAULT].claims.values().any(|claim| !claim.may_be_open());
        topic.is_queue || topic.was_asked || has_acked || !has_other_readers
    }

    /// Takes note of the oldest offset of each partition, and checks that retention had the right to delete the rest.
    pub(crate) fn kept_from(&mut self, name: Name, oldest: &[u64], now_ms: i64) {
        let copies = self.topics[AUDIT].coming.iter().filter(|_| name == ORDERS);
        let uncopied: BTreeMap<Place, i64> = copies.filter_map(|one| Some((one.from?, one.at_ms))).collect();
        let skips_default = !self.waits_for_default_group(name);
        let Topic { records, groups, retention, max_deliveries, .. } = self.topic(name);
        let (mut newer_bytes, mut dying) = (0, Vec::new());
        for (place, stored) in records.iter_mut().rev() {
            // A message is settled before the model can see its dead letter.
            let is_over = |claim: &Claim| {
                claim.is_settled
                    || claim.must_die(*max_deliveries)
                    || claim.is_uncertain && *max_deliveries > 0
            };
            let has_settled = |group: &Group| group.claims.get(place).is_none_or(is_over);
            let is_settled =
                groups.values().skip(skips_default.into()).all(has_settled) && !uncopied.contains_key(place);
            let age_ms = now_ms - stored.record.committed_at_ms;
            let mut claims = groups.values().filter_map(|group| group.claims.get(place));
            let is_retried = claims.any(|claim| !is_over(claim) && claim.waits_for_retry(now_ms));
            let is_held = is_retried && age_ms < KEPT_FOR_RETRIES_MS
                || !is_settled && stored.delivery_ms().is_some_and(|at| now_ms < at + HOUR_MS)
                || uncopied.get(place).is_some_and(|at| now_ms < *at);
            stored.may_go |= !is_held && retention.expires(age_ms, is_settled, newer_bytes);
            newer_bytes += stored.record.payload.len();
            stored.is_deleted = place.offset < oldest[place.partition as usize];
            for claim in groups.values().filter_map(|group| group.claims.get(place)) {
                // Nobody waits for the dead letter of a deleted message, but its move may have begun.
                if stored.is_deleted && claim.must_die(*max_deliveries) {
                    dying.push(stored.id);
                }
            }
            assert!(
                stored.may_go || !stored.is_deleted,
                "{retention:?} deleted {} of {name} at {place:?}, {age_ms} ms old",
                stored.id
            );
        }
        if name == ORDERS {
            let deleted: BTreeSet<Place> =
                records.iter().filter(|(_, one)| one.is_deleted).map(|(place, _)| *place).collect();
            self.give_up_copies(|place| deleted.contains(&place));
            self.topic(DEAD).may_come.extend(dying);
        }
    }
}
