//! `narad apply`: sends a file of topics, groups and queues to the broker, which reads and applies it.

use std::{
    io,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use clap::Args;
use hyper::StatusCode;
use narad_core::internal::{count::counted, text};
use serde_json::{Value, json};

use crate::{
    client::ClientError,
    error::{CliError, Outcome},
    lines::input_error,
    output::Output,
    target::Target,
    terminal::block_on,
};

/// The largest body that the broker takes.
const MAX_FILE_BYTES: usize = 1 << 20;

/// The file to apply.
#[derive(Debug, Args)]
#[command(
    after_help = "The file is TOML, with tables such as [topics.NAME], [topics.NAME.groups.GROUP] and [queues.NAME]. \
    No topic, queue or group is deleted, and a setting that the file does not name stays as it is. A mistake names its line before anything changes."
)]
pub struct ApplyArgs {
    /// The file; - is standard input
    file: PathBuf,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
}

/// Runs the command against the broker that `target` names.
///
/// # Errors
/// The reason why the command failed.
pub fn apply(args: &ApplyArgs, target: &Target, out: &mut Output) -> Result<Outcome, CliError> {
    let file = read(&args.file).map_err(|source| input_error(&args.file, source))?;
    let client = target.client()?;
    let applied = block_on(async {
        client.apply(file, args.dry_run).await.map_err(|error| in_file(&args.file, error))
    })?;
    let changes = applied.changes;
    if out.is_json() {
        out.object(&json!({ "dry_run": args.dry_run, "changes": changes, "left": applied.left }))?;
        return Ok(Outcome::Complete);
    }
    for change in &changes {
        let topic = change.topic.as_ref().map(|topic| format!(" of {topic}")).unwrap_or_default();
        out.line(format_args!("{} {} {}{topic}", change.action, change.kind, change.name))?;
        for setting in &change.settings {
            out.line(format_args!("  {}: {} -> {}", setting.key, shown(&setting.from), shown(&setting.to)))?;
        }
    }
    for left in &applied.left {
        out.line(text::escaped(left))?;
    }
    let count = counted(changes.len() as u64, "change");
    match (changes.is_empty(), args.dry_run) {
        (true, _) => out.line("nothing to change")?,
        (false, true) => out.line(format_args!("would make {count}"))?,
        (false, false) => out.line(format_args!("made {count}"))?,
    }
    Ok(Outcome::Complete)
}

fn read(path: &Path) -> io::Result<Bytes> {
    let is_stdin = path == Path::new("-");
    let text = if is_stdin {
        text::read(io::stdin(), MAX_FILE_BYTES)
    } else {
        text::read_file(path, MAX_FILE_BYTES)
    }?;
    Ok(Bytes::copy_from_slice(text.as_bytes()))
}

/// Names the file in an error that is about its content.
fn in_file(path: &Path, error: ClientError) -> CliError {
    match error {
        ClientError::Refused {
            status: StatusCode::BAD_REQUEST | StatusCode::CONFLICT | StatusCode::NOT_FOUND,
            message,
            ..
        } => CliError::Other(format!("{}: {message}", path.display()).into()),
        error => error.into(),
    }
}

fn shown(value: &Value) -> String {
    match value {
        Value::Null => "(none)".to_owned(),
        Value::String(word) => text::escaped(word).into_owned(),
        other => other.to_string(),
    }
}
