//! `narad backup`: asks the broker for a backup, and waits until it is complete.

use std::time::Duration;

use narad_core::internal::count::counted;
use tokio::time::sleep;

use crate::{
    client::{Client, model::Backup},
    error::{CliError, Outcome},
    output::{Output, human_bytes, progress},
};

/// How often to ask for the progress.
const LOOK: Duration = Duration::from_millis(100);

/// Where the backup goes.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "The broker writes the backup, and serves meanwhile. DIR is on its machine. `narad restore` puts a backup back. \
    If this command is interrupted, the backup goes on: --cancel stops it."
)]
pub struct BackupArgs {
    /// An empty or new directory, as an absolute path, or a URL such as s3://bucket/backups/monday
    #[arg(value_name = "DIR|URL", required_unless_present = "cancel")]
    to: Option<String>,
    /// Cancel the backup that runs, and remove what it has written
    #[arg(long, conflicts_with = "to")]
    cancel: bool,
}

/// Runs the command.
pub(super) async fn run(args: BackupArgs, client: &Client, out: &mut Output) -> Result<Outcome, CliError> {
    let BackupArgs { to: Some(to), cancel: false } = args else { return cancel(client, out).await };
    let mut backup = client.begin_backup(&to).await?;
    let bar = progress(Some(0), "{bar:30} {percent:>3} %  {binary_bytes} of {binary_total_bytes}");
    while backup.state == "running" {
        bar.set_length(backup.total_bytes);
        bar.set_position(backup.linked_bytes.saturating_add(backup.copied_bytes));
        sleep(LOOK).await;
        backup = client.backup(&backup.id).await?;
    }
    bar.finish_and_clear();
    if out.is_json() {
        out.object(&backup)?;
    } else if backup.state == "done" {
        out.line(summary(&backup))?;
        if let Some(count) = backup.left_out.filter(|count| *count > 0) {
            out.remark(format_args!(
                "{count} symbolic links and special files are not in the backup: its backup.json names them"
            ));
        }
    }
    if let Some(error) = backup.error {
        out.flush()?;
        return Err(CliError::Other(format!("the backup failed: {error}").into()));
    }
    Ok(Outcome::Complete)
}

async fn cancel(client: &Client, out: &mut Output) -> Result<Outcome, CliError> {
    // The backup may have been completed just now.
    match client.cancel_backup().await?.filter(|backup| backup.state != "done") {
        None => return Err(CliError::Other("no backup is running".into())),
        Some(backup) if out.is_json() => out.object(&backup)?,
        Some(backup) => out.line(format_args!("cancelled the backup to {}", backup.to))?,
    }
    Ok(Outcome::Complete)
}

fn summary(backup: &Backup) -> String {
    let linked = match backup.linked_bytes {
        0 => String::new(),
        bytes => format!(", {} linked", human_bytes(bytes)),
    };
    let took = Duration::from_millis(backup.took_ms).as_secs_f64();
    format!(
        "backed up {} to {}: {} copied{linked}, {} files in {took:.1} s",
        counted(backup.topics.unwrap_or_default(), "topic"),
        backup.to,
        human_bytes(backup.copied_bytes),
        backup.files,
    )
}
