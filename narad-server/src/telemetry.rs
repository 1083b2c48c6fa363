//! The log output and the export to a collector, from narad-telemetry.

#[doc(inline)]
pub use narad_telemetry::*;

/// Starts the log and the export with the settings in `config`. See [`narad_telemetry::start`].
pub fn start(config: &crate::config::Config) -> Telemetry {
    narad_telemetry::start(&config.log, &config.telemetry, &config.node.id)
}
