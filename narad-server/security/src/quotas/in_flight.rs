//! Limits the requests that one caller has in flight: by user, or by address while security is off.

use std::{fmt, net::IpAddr, sync::Arc};

use dashmap::DashMap;
use foldhash::fast::RandomState;

use crate::Caller;

/// The user or address that a request counts against.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Identity {
    /// A user.
    User(Arc<str>),
    /// A client address, while security is off.
    Address(IpAddr),
}

impl Identity {
    /// Returns the identity of `caller`, which connects from `address`.
    pub fn of(caller: &Caller, address: IpAddr) -> Self {
        caller.name().map_or(Self::Address(address), |name| Self::User(Arc::clone(name)))
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(name) => f.write_str(name),
            Self::Address(address) => write!(f, "{address}"),
        }
    }
}

/// The caller has as many requests in flight as it may.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{count} requests in flight already")]
pub struct TooManyInFlight {
    /// How many are in flight.
    pub count: u32,
}

/// Counts the requests in flight of each caller, up to a limit.
#[derive(Debug, Clone)]
pub struct InFlightLimit {
    limit: u32,
    taken: Arc<DashMap<Identity, u32, RandomState>>,
}

/// A request in flight. It ends when this is dropped.
#[derive(Debug)]
pub struct Slot {
    identity: Identity,
    /// `None` if there is no limit.
    limit: Option<InFlightLimit>,
}

impl Slot {
    /// Returns whose request it is.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }
}

impl InFlightLimit {
    /// Allows each caller at most `limit` requests in flight; 0 means no limit.
    pub fn new(limit: u32) -> Self {
        Self { limit, taken: Arc::default() }
    }

    /// Begins a request.
    ///
    /// # Errors
    /// The caller has too many in flight.
    pub fn take(&self, identity: Identity) -> Result<Slot, TooManyInFlight> {
        if self.limit == 0 {
            return Ok(Slot { identity, limit: None });
        }
        let mut count = self.taken.entry(identity.clone()).or_insert(0);
        if *count >= self.limit {
            return Err(TooManyInFlight { count: *count });
        }
        *count = count.saturating_add(1);
        Ok(Slot { identity, limit: Some(self.clone()) })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let Some(limit) = &self.limit else { return };
        limit.taken.remove_if_mut(&self.identity, |_, count| {
            *count -= 1;
            *count == 0
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_comes_free_when_the_request_ends_and_others_have_their_own() {
        let address = |last| Identity::Address([127, 0, 0, last].into());
        let (slots, user) = (InFlightLimit::new(1), Identity::User("ann".into()));
        let held = slots.take(address(1)).unwrap();
        assert!(matches!(slots.take(address(1)), Err(TooManyInFlight { count: 1 })));
        assert!(slots.take(address(2)).is_ok() && slots.take(user).is_ok());
        drop(held);
        assert!(slots.take(address(1)).is_ok());
        assert!(slots.taken.is_empty());
    }
}
