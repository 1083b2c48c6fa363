//! Runs `narad bench` in place of this program's clients.

use std::{
    process::{Command, Stdio},
    time::Duration,
};

use crate::{Result, http::values, jobs::Load, load::PAYLOAD_BYTES, server::Server};

/// Runs `narad bench` from the same binary as `server`. Returns the number of messages and the time that it reports. Blocks.
pub fn produce(server: &Server, load: Load, duration: Duration) -> Result<(usize, Duration)> {
    let topic = "bench";
    let output = Command::new(&server.program)
        // With a login, it could ask for a password.
        .env_remove("NARAD_CONTEXT")
        .env_remove("NARAD_USER")
        .args(["bench", topic, "--json"])
        .arg(format!("--server=http://{}", server.address))
        .arg(format!("--connections={}", load.producers))
        .arg(format!("--batch={}", load.batch))
        .arg(format!("--size={PAYLOAD_BYTES}"))
        .arg(format!("--duration={}ms", duration.as_millis()))
        .stderr(Stdio::inherit())
        .output()?;
    let failed = || format!("`narad bench` failed: {}", String::from_utf8_lossy(&output.stdout));
    if !output.status.success() {
        return Err(failed().into());
    }
    let field = |name| values(&output.stdout, name, b',').next().ok_or_else(failed);
    Ok((field(r#""messages":"#)?.parse()?, Duration::from_secs_f64(field(r#""seconds":"#)?.parse()?)))
}
