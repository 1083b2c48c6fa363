//! Limits the memory that outlives its request: the members of groups, and share sessions.
//!
//! This budget is apart from that of requests, so members that stay for long never stop a produce.

use kafka_protocol::ResponseError;
use narad_broker::{
    Identity,
    front_end::{Held, Memory},
    security::refusals,
};

/// The error for a member that finds no room. Clients try again after it.
pub(crate) const FULL: ResponseError = ResponseError::CoordinatorNotAvailable;
/// The cause of [`FULL`] in words.
pub(crate) const FULL_REASON: &str =
    "the memory for members of groups (http.max_body_memory_bytes) is used up";
/// What a member takes without its texts and lists, in bytes. This includes a group that has no other member.
pub(crate) const MEMBER_BYTES: usize = 1024;
/// A charge grows in steps of so many bytes.
const STEP: usize = 1024;

/// Returns about how many bytes `texts` take in a collection.
pub(crate) fn size_of_texts<T: AsRef<str>>(texts: impl IntoIterator<Item = T>) -> usize {
    texts.into_iter().map(|text| text.as_ref().len() + 64).sum()
}

/// A caller's access to the budget. The default has no limit.
#[derive(Debug, Clone, Default)]
pub(crate) struct Payer(Option<(Memory, Identity)>);

/// A part of the budget, until this is dropped. It never shrinks, so a full budget refuses only what grows.
#[derive(Debug, Default)]
pub(crate) struct Charge {
    bytes: usize,
    held: Vec<Held>,
}

impl Payer {
    pub(crate) fn new(budget: Memory, caller: Identity) -> Self {
        Self(Some((budget, caller)))
    }

    /// Takes what `paid` lacks to cover `bytes`. Fails with [`FULL`].
    pub(crate) fn pay(&self, bytes: usize, paid: Option<&Charge>) -> Result<Charge, ResponseError> {
        let bytes = bytes.saturating_sub(paid.map_or(0, |paid| paid.bytes)).next_multiple_of(STEP);
        let Some((budget, caller)) = self.0.as_ref().filter(|_| bytes > 0) else {
            return Ok(Charge::default());
        };
        let Ok(held) = budget.hold(bytes + Memory::FREE, caller) else {
            refusals::log(Some(caller), None, "members", &FULL_REASON);
            return Err(FULL);
        };
        Ok(Charge { bytes, held: vec![held] })
    }
}

impl Charge {
    pub(crate) fn add(&mut self, more: Self) {
        self.bytes += more.bytes;
        self.held.extend(more.held);
    }
}
