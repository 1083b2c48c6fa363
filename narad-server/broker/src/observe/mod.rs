//! What the broker reports.

pub(crate) mod activity;
pub(crate) mod group_series;
pub mod metric_names;
pub(crate) mod metrics;
