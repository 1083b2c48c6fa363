//! Rate limits of topics and users, in bytes and messages per second.

use std::{sync::Arc, time::Duration};

use narad_meta::{TopicSettings, UserLimits};

use super::{
    bucket::Bucket,
    exceeded::{Exceeded, Scope},
};

/// The two rates of a topic, or of a user in one direction.
#[derive(Debug)]
pub struct RateLimits {
    scope: Scope,
    bytes: Option<Bucket>,
    messages: Option<Bucket>,
}

/// The size of a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Amount {
    /// The bytes of keys, payloads and headers.
    pub bytes: u64,
    /// The messages.
    pub messages: u64,
}

impl Amount {
    /// Adds up messages, given by the size of each.
    pub fn of(sizes: impl Iterator<Item = usize>) -> Self {
        sizes.fold(Self::default(), |sum, size| Self {
            bytes: sum.bytes.saturating_add(size as u64),
            messages: sum.messages.saturating_add(1),
        })
    }
}

impl RateLimits {
    /// Returns the rate limits of a topic; `None` if it has none. `before` holds the topic's limits before a change.
    /// Unchanged limits keep their state. New limits start without the debt of the old ones.
    pub fn of_topic(
        name: &Arc<str>,
        settings: &TopicSettings,
        before: Option<&Arc<Self>>,
    ) -> Option<Arc<Self>> {
        let limits = (settings.max_bytes_per_second, settings.max_messages_per_second);
        Self::new(limits, before, || Scope::Topic(Arc::clone(name)))
    }

    /// Like [`of_topic`](Self::of_topic), for a user in one direction.
    pub fn of_user(name: &Arc<str>, limits: &UserLimits, before: Option<&Arc<Self>>) -> Option<Arc<Self>> {
        let limits = (limits.max_bytes_per_second, limits.max_messages_per_second);
        Self::new(limits, before, || Scope::User(Arc::clone(name)))
    }

    fn new(
        limits: (u64, u64),
        before: Option<&Arc<Self>>,
        scope: impl FnOnce() -> Scope,
    ) -> Option<Arc<Self>> {
        if limits == (0, 0) {
            return None;
        }
        if let Some(before) = before.filter(|before| before.limits() == limits) {
            return Some(Arc::clone(before));
        }
        let (bytes, messages) = (Bucket::new(limits.0), Bucket::new(limits.1));
        Some(Arc::new(Self { scope: scope(), bytes, messages }))
    }

    fn limits(&self) -> (u64, u64) {
        let of = |bucket: &Option<Bucket>| bucket.as_ref().map_or(0, Bucket::per_second);
        (of(&self.bytes), of(&self.messages))
    }

    /// Checks that a request may pass now, without counting it.
    ///
    /// # Errors
    /// `Rate` if a limit is used up.
    pub fn check(&self, now: Duration) -> Result<(), Exceeded> {
        for (limit, bucket) in
            [("max_bytes_per_second", &self.bytes), ("max_messages_per_second", &self.messages)]
        {
            let Some(bucket) = bucket else { continue };
            let wait = bucket.time_until_available(now);
            if !wait.is_zero() {
                let (scope, most) = (self.scope.clone(), bucket.per_second());
                return Err(Exceeded::Rate { scope, limit, most, wait });
            }
        }
        Ok(())
    }

    /// Counts a request against the limits.
    pub fn take(&self, amount: Amount, now: Duration) {
        if let Some(bytes) = &self.bytes {
            bytes.take(amount.bytes, now);
        }
        if let Some(messages) = &self.messages {
            messages.take(amount.messages, now);
        }
    }
}
