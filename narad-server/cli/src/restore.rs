//! `narad restore --topic` without a directory: asks the broker to restore a topic, and waits until it has.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::{
    Target, block_on,
    client::{Client, model::Restore},
    error::{CliError, Outcome},
    output::Output,
};

/// How often to ask for the outcome.
const LOOK: Duration = Duration::from_millis(200);
/// How long the broker may be away meanwhile, as in a restart.
const PATIENCE: Duration = Duration::from_secs(30);

/// Lets the `target` broker restore `topic` from the backup `from`, as a copy if it has a `new_name`.
///
/// # Errors
/// The reason why the restore failed.
pub fn restore_topic(
    target: &Target,
    from: &str,
    topic: &str,
    new_name: Option<&str>,
    out: &mut Output,
) -> Result<Outcome, CliError> {
    let client = target.client()?;
    let restore =
        block_on(async { outcome(&client, client.begin_restore(from, topic, new_name).await?).await })?;
    if out.is_json() {
        out.object(&restore)?;
    }
    if let Some(error) = restore.error {
        out.flush()?;
        return Err(CliError::Other(format!("the restore failed: {error}").into()));
    }
    if !out.is_json() {
        out.line(format_args!(
            "restored topic {}. It keeps its messages until you set a retention",
            restore.topic
        ))?;
    }
    let Some(damaged) = restore.damaged else {
        out.complain(format_args!(
            "the broker was interrupted at the end, and no longer knows whether the backup had damaged segments"
        ));
        return Ok(Outcome::of(false));
    };
    for path in &damaged {
        out.complain(format_args!("{path} is damaged in the backup, and is restored as it is"));
    }
    Ok(Outcome::of(damaged.is_empty()))
}

/// Waits until a restore has ended.
async fn outcome(client: &Client, mut restore: Restore) -> Result<Restore, CliError> {
    let mut answered = Instant::now();
    while restore.state == "running" {
        sleep(LOOK).await;
        match client.restore(&restore.id).await {
            Ok(now) => (restore, answered) = (now, Instant::now()),
            Err(error)
                if !error.is_busy() && error.status().is_some_and(|status| status.is_client_error()) =>
            {
                return Err(error.into());
            }
            Err(_) if answered.elapsed() < PATIENCE => {}
            Err(error) => {
                let topic = restore.topic;
                let reason =
                    format!("{error}. The restore may go on: it has finished once the topic {topic} exists");
                return Err(CliError::Other(reason.into()));
            }
        }
    }
    Ok(restore)
}
