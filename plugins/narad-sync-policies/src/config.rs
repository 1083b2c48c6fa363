//! The configuration types of the sync policies, and their registration.

use std::{num::NonZeroU32, sync::Arc};

use narad_core::{
    origin,
    plugin::{NoConfig, Registry, RegistryError},
    units::{duration, size},
};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::{Adaptive, AdaptiveLimits, Budget, EveryWrite, Never};

/// The smallest budget. With less, the commits of a broker would need a longer wait than the engine allows.
const SMALLEST_BUDGET: u32 = 25;

/// The configuration of the policy `budget`.
#[derive(Debug, Clone, Copy, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct BudgetConfig {
    /// How many fsyncs a second the disk allows: at least 25.
    fsyncs_per_second: u32,
}

/// The configuration of the policy `adaptive`.
#[derive(Debug, Clone, Copy, PartialEq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct AdaptiveConfig {
    /// The share of the time that fsyncs may take, above 0 and at most 1.
    pub share: f64,
    /// The shortest time that a record waits for its sync, such as "10ms".
    pub min_wait: duration::WithUnits,
    /// The longest time that a record waits for its sync, such as "1s".
    pub max_wait: duration::WithUnits,
    /// Sync at once when this much is unsynced: bytes, or a size such as "8MiB".
    pub max_unsynced: size::WithUnits,
}

impl Default for AdaptiveConfig {
    fn default() -> Self {
        let AdaptiveLimits { share, min_wait, max_wait, max_unsynced } = AdaptiveLimits::default();
        Self {
            share,
            min_wait: duration::WithUnits(min_wait),
            max_wait: duration::WithUnits(max_wait),
            max_unsynced: size::WithUnits(max_unsynced),
        }
    }
}

impl From<AdaptiveConfig> for AdaptiveLimits {
    fn from(config: AdaptiveConfig) -> Self {
        Self {
            share: config.share,
            min_wait: config.min_wait.0,
            max_wait: config.max_wait.0,
            max_unsynced: config.max_unsynced.0,
        }
    }
}

/// Registers `every-write`, `adaptive`, `budget` and `never`. All policies `budget` of one registry share their budget.
///
/// # Errors
/// `Duplicate` if one of the names is taken.
pub fn register(registry: &mut Registry) -> Result<(), RegistryError> {
    registry.sync(origin!(), "every-write", |NoConfig {}, _| Ok(Arc::new(EveryWrite)))?;
    registry.sync(origin!(), "adaptive", |config: AdaptiveConfig, _| {
        Ok(Arc::new(Adaptive::new(config.into())?))
    })?;
    let slots = Arc::default();
    registry.sync(origin!(), "budget", move |BudgetConfig { fsyncs_per_second }, _| {
        let budget = NonZeroU32::new(fsyncs_per_second).filter(|budget| budget.get() >= SMALLEST_BUDGET);
        let budget = budget.ok_or_else(|| {
            format!("fsyncs_per_second is {fsyncs_per_second}; the least is {SMALLEST_BUDGET}")
        })?;
        Ok(Arc::new(Budget::sharing(Arc::clone(&slots), budget)))
    })?;
    registry.sync(origin!(), "never", |NoConfig {}, _| Ok(Arc::new(Never)))
}
