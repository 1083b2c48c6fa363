//! Turns the spans of `tracing` into those of OTLP.
//!
//! A span is encoded while it runs, straight into the bytes that are sent. The way through OpenTelemetry's SDK builds
//! each span three times, which costs about as much as the produce that it describes. Only the SDK's sampler is used.

mod encode;
mod fields;
mod layer;
mod open;
mod sampler;
#[cfg(test)]
mod tests;

pub(super) use self::{encode::requests, layer::layer, sampler::Sampler};
