//! `serve --apply FILE`: makes the topics, groups and queues of a file before any client is served.

use std::{
    fmt::Display,
    path::{Path, PathBuf},
    time::Duration,
};

use narad_broker::{
    Broker, ErrorKind,
    internal::{Declarations, apply_at_start},
    security::Caller,
};
use narad_core::internal::text;
use tokio::time::{Instant, sleep};

use super::ServeError;

/// As for the body of `/v1/apply`.
const MAX_FILE_BYTES: usize = 1 << 20;
/// How long the start waits for shards or nodes that are away.
const TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(500);

/// A file of topics that was read.
#[derive(Debug)]
pub(crate) struct TopicsFile {
    path: PathBuf,
    declarations: Declarations,
}

impl TopicsFile {
    pub(crate) fn read(path: &Path) -> Result<Self, ServeError> {
        let text = text::read_file(path, MAX_FILE_BYTES).map_err(|error| failure(path, error))?;
        let declarations = Declarations::parse(text.as_bytes()).map_err(|error| failure(path, error))?;
        Ok(Self { path: path.to_owned(), declarations })
    }

    /// Creates what is missing and adds protections, with the rights of an admin. New topics get no owner.
    pub(super) async fn apply(&self, broker: &Broker) -> Result<(), ServeError> {
        let session = broker.session(Caller::anybody());
        let end = Instant::now() + TIMEOUT;
        loop {
            match apply_at_start(&session, &self.declarations).await {
                Ok(applied) => {
                    for change in &applied.changes {
                        let settings = Vec::from_iter(change.settings.iter().map(|setting| &setting.key));
                        tracing::info!(%change, ?settings, "applied");
                    }
                    // In one line, because the log leaves out the repeats of a warning.
                    if !applied.left.is_empty() {
                        let differences = applied.left.join(". ");
                        tracing::warn!(file = %self.path.display(), %differences, "a start makes only changes that protect messages; see narad apply");
                    }
                    return Ok(());
                }
                Err(error)
                    if Instant::now() < end
                        && error
                            .cause
                            .as_ref()
                            .is_some_and(|cause| cause.kind() == ErrorKind::Unavailable) =>
                {
                    tracing::warn!(file = %self.path.display(), %error, "the file cannot be applied yet");
                    sleep(PAUSE).await;
                }
                Err(error) => return Err(failure(&self.path, error)),
            }
        }
    }
}

fn failure(path: &Path, reason: impl Display) -> ServeError {
    ServeError::Apply { file: path.to_owned(), reason: reason.to_string() }
}
