//! Builds the codec from a configuration, writes a log with it, and reads the log again.
//!
//! `cargo run -p custom-codec [DIRECTORY]`, where DIRECTORY is new or empty.

use std::{env, path::PathBuf};

use narad_core::{
    format::Batch,
    identity::LogIdentity,
    log::{Log, LogOptions},
    plugin::{PluginContext, Registry},
    runtime::Runtime,
};
use serde_json::json;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = env::args_os().nth(1).map_or_else(|| env::temp_dir().join("custom-codec"), PathBuf::from);
    let mut registry = Registry::new();
    custom_codec::register(&mut registry)?;
    let context = PluginContext::new(LogIdentity::named("readings"));
    let codec = registry.build_codec(&json!("run-length"), &context)?;

    let runtime = Runtime::default();
    let open = || Log::open(&runtime, &dir, LogOptions::new("readings", codec.clone()));
    let log = open()?;
    let payload = "0".repeat(10_000);
    let offsets = log.commit(Batch::of(b"sensor-1", payload.as_bytes()))?;
    println!("{} bytes are {} on disk", payload.len(), log.stats().bytes);
    log.close()?;

    let log = open()?;
    let record = log.records(offsets.start).next().ok_or("the record is gone")??;
    assert_eq!(record.payload, payload.as_bytes());
    println!("read {} bytes back after reopening", record.payload.len());
    Ok(log.close()?)
}
