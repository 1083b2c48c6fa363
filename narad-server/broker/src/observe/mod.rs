//! What the broker reports about itself: metrics, recent activity, readiness, and the audit log.

mod activity;
mod audit_log;
mod compaction_series;
mod for_caller;
mod group_series;
pub mod metric_names;
mod metrics;
mod offset_group_series;
mod readiness;
mod state;

pub use self::activity::{Activity, ActivitySample, TopicActivity};
pub(crate) use self::{audit_log::AuditLog, state::Observer};
