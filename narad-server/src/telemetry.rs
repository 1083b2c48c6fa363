//! Re-exports narad-telemetry: log output and export to a collector.

#[doc(inline)]
pub use narad_telemetry::*;

/// Starts the log and the export with the settings in `config`. See [`narad_telemetry::start`].
pub fn start(config: &crate::config::Config) -> Telemetry {
    narad_telemetry::start(&config.log, &config.telemetry, &config.node.id)
}
