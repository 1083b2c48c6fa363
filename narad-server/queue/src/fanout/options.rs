//! The options of the fan-out.

use std::time::Duration;

/// Limits of the fan-out. The defaults suit a broker.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct FanoutOptions {
    /// Most messages in one pass.
    pub batch_records: usize,
    /// Most bytes in one pass. A larger message gets a pass of its own.
    pub batch_bytes: usize,
    /// How long a pass waits for more messages after the first one was announced, or for more to become due.
    pub linger: Duration,
    /// How long to wait before a failed cursor is retried.
    pub retry: Duration,
    /// Most passes that run at the same time. A parent leaves one of them to the others.
    pub parallel: usize,
    /// Most passes to one child that run at the same time, so that a slow child leaves room for others.
    pub parallel_per_child: usize,
    /// How long removing a link waits for a running pass.
    pub patience: Duration,
}

impl Default for FanoutOptions {
    fn default() -> Self {
        Self {
            batch_records: 4096,
            batch_bytes: 4 << 20,
            linger: Duration::from_millis(25),
            retry: Duration::from_secs(1),
            parallel: 16,
            parallel_per_child: 4,
            patience: Duration::from_secs(5),
        }
    }
}
