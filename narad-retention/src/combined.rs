//! The policies `any` and `all`, which combine others.

use std::{sync::Arc, time::Duration};

use narad_core::plugin::{RetentionDecision, RetentionPolicy, RetentionView};

/// The list of policies is empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("of: name at least one policy")]
pub struct NoPolicies;

/// Expires what at least one of its policies expires. The reason is that of the policy that expires most.
///
/// Use it to set several bounds, for example one week and 10 GiB. Segments roll at the shortest roll age of its
/// policies, so that each policy can delete records in time.
#[derive(Debug, Clone)]
pub struct Any(Vec<Arc<dyn RetentionPolicy>>);

impl Any {
    /// Combines `policies`.
    ///
    /// # Errors
    /// If the list is empty.
    pub fn new(policies: Vec<Arc<dyn RetentionPolicy>>) -> Result<Self, NoPolicies> {
        if policies.is_empty() { Err(NoPolicies) } else { Ok(Self(policies)) }
    }
}

impl RetentionPolicy for Any {
    fn name(&self) -> &str {
        "any"
    }

    fn roll_age(&self) -> Option<Duration> {
        self.0.iter().filter_map(|policy| policy.roll_age()).min()
    }

    fn roll_bytes(&self, partitions: u32) -> Option<u64> {
        self.0.iter().filter_map(|policy| policy.roll_bytes(partitions)).min()
    }

    fn decide(&self, view: &RetentionView<'_>) -> RetentionDecision {
        let decisions = decisions(&self.0, view);
        // On a tie, the first policy supplies the reason.
        let most = decisions.reduce(|most, next| if next.expire > most.expire { next } else { most });
        most.filter(|most| most.expire > 0).unwrap_or(RetentionDecision::KEEP)
    }
}

/// Expires only what all of its policies expire. The reason is that of the policy that keeps most.
///
/// Use it to delete only what is safe to delete, for example consumed records, but not within an hour. Segments roll
/// at the longest roll age of its policies. Before that, at least one policy keeps the records anyway.
#[derive(Debug, Clone)]
pub struct All(Vec<Arc<dyn RetentionPolicy>>);

impl All {
    /// Combines `policies`.
    ///
    /// # Errors
    /// If the list is empty, because it would expire everything.
    pub fn new(policies: Vec<Arc<dyn RetentionPolicy>>) -> Result<Self, NoPolicies> {
        if policies.is_empty() { Err(NoPolicies) } else { Ok(Self(policies)) }
    }
}

impl RetentionPolicy for All {
    fn name(&self) -> &str {
        "all"
    }

    fn roll_age(&self) -> Option<Duration> {
        self.0.iter().filter_map(|policy| policy.roll_age()).max()
    }

    fn roll_bytes(&self, partitions: u32) -> Option<u64> {
        self.0.iter().filter_map(|policy| policy.roll_bytes(partitions)).max()
    }

    fn decide(&self, view: &RetentionView<'_>) -> RetentionDecision {
        let decisions = decisions(&self.0, view);
        let least = decisions.reduce(|least, next| if next.expire < least.expire { next } else { least });
        least.filter(|least| least.expire > 0).unwrap_or(RetentionDecision::KEEP)
    }
}

/// Returns the decision of each policy, limited to the number of segments.
fn decisions(
    policies: &[Arc<dyn RetentionPolicy>],
    view: &RetentionView<'_>,
) -> impl Iterator<Item = RetentionDecision> {
    policies.iter().map(|policy| {
        let decision = policy.decide(view);
        RetentionDecision::expire(decision.expire.min(view.segments.len()), decision.reason)
    })
}
