//! Tracks each user's usage against its quotas.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use dashmap::DashMap;
use narad_meta::UserLimits;
use parking_lot::RwLock;

use super::{RateLimits, StoredBytes};
use crate::Caller;

/// Each user's usage against its quotas. Users without limits have no entry.
#[derive(Debug, Default)]
pub struct UserQuotas {
    rates: DashMap<Arc<str>, UserRates>,
    /// The users that have a storage limit.
    owners: RwLock<HashMap<Arc<str>, Owner>>,
    /// False while `owners` is empty.
    has_owners: AtomicBool,
}

/// The rates of a user, in each direction.
#[derive(Debug, Clone)]
pub struct UserRates {
    /// What the user produces.
    pub produced: Arc<RateLimits>,
    /// What the user consumes.
    pub consumed: Arc<RateLimits>,
}

/// A user with a storage limit.
#[derive(Debug, Clone)]
pub struct Owner {
    /// The limit, in bytes.
    pub most: u64,
    /// The bytes that the user's topics store.
    pub storage: Arc<StoredBytes>,
}

impl UserQuotas {
    /// Returns the caller's rate limits, if any.
    pub fn rates_of(&self, caller: &Caller) -> Option<UserRates> {
        let (name, limits) = caller.limits()?;
        if (limits.max_bytes_per_second, limits.max_messages_per_second) == (0, 0) {
            return None;
        }
        let before = self.rates.get(name).map(|rates| rates.clone());
        let of = |before: Option<&Arc<RateLimits>>| RateLimits::of_user(name, limits, before);
        let rates = UserRates {
            produced: of(before.as_ref().map(|before| &before.produced))?,
            consumed: of(before.as_ref().map(|before| &before.consumed))?,
        };
        if before.is_none_or(|before| !Arc::ptr_eq(&before.produced, &rates.produced)) {
            self.rates.insert(Arc::clone(name), rates.clone());
        }
        Some(rates)
    }

    /// Returns the owner of a topic, if its storage is limited.
    pub fn owner(&self, name: Option<&Arc<str>>) -> Option<Owner> {
        if !self.has_owners.load(Ordering::Acquire) {
            return None;
        }
        self.owners.read().get(name?).cloned()
    }

    /// Sets how much the topics of a user may store. If the user has no rate limit, also forgets its recent traffic.
    pub fn set_limits(&self, name: &Arc<str>, limits: &UserLimits) {
        if (limits.max_bytes_per_second, limits.max_messages_per_second) == (0, 0) {
            self.rates.remove(name);
        }
        let mut owners = self.owners.write();
        if limits.max_bytes == 0 {
            owners.remove(name);
        } else {
            let new = || Owner { most: 0, storage: Arc::default() };
            owners.entry(Arc::clone(name)).or_insert_with(new).most = limits.max_bytes;
        }
        self.has_owners.store(!owners.is_empty(), Ordering::Release);
    }

    /// Forgets a deleted user.
    pub fn forget(&self, name: &str) {
        self.set_limits(&name.into(), &UserLimits::default());
    }
}
