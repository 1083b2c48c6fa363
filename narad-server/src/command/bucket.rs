//! `narad bucket`: checks an object store before a broker relies on it, and copies a data directory out of one.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use clap::Subcommand;
use narad_broker::internal::backup::copy_side_by_side;
use narad_bucket::{BucketSnapshot, check_conditions, last_owner, shards::prefix_of};
use narad_cli::{CliError, Outcome, Output, block_on, human_bytes};
use narad_core::{
    disk::{Disk, FileKind, OpenMode, OsDisk},
    internal::{DiskExt, FileExt},
};
use serde_json::json;
use tokio::{runtime::Handle, task::block_in_place};

use super::new_directory::fill_new_directory;

/// The size of the copy buffer, in bytes.
const STEP: usize = 1 << 20;

/// The subcommands of `narad bucket`.
#[derive(Debug, Subcommand)]
pub(super) enum BucketCommand {
    /// Check that a bucket gives the guarantees that `serve --bucket` relies on
    #[command(
        after_help = "Writes a few objects, one of 20 MiB, and deletes them. Exit status: 0 if the bucket is fit, 1 if it \
        ignores a condition or refuses a request, 2 if there was no answer."
    )]
    Check {
        /// The bucket, such as s3://bucket/prefix
        url: String,
    },
    /// Copy the data directory out of a bucket, to serve it without the bucket
    #[command(
        after_help = "Changes nothing in the bucket. Stop the broker first: otherwise the copy is what a crash would have left at \
        that moment, and later messages are only in the bucket. If the copy is interrupted, no broker starts on it. Delete it and \
        repeat the command."
    )]
    Download(DownloadArgs),
}

/// What to copy, and where to.
#[derive(Debug, clap::Args)]
pub(super) struct DownloadArgs {
    /// The bucket, such as s3://bucket/prefix
    url: String,
    /// A new or empty directory for `serve --data-dir`
    dir: PathBuf,
    /// Copy only this topic, to DIR/NAME, for `narad topic adopt`. DIR can be the directory `topics` of another broker
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
}

/// Runs the command.
pub(super) fn run(command: BucketCommand, out: &mut Output) -> Result<Outcome, CliError> {
    match command {
        BucketCommand::Check { url } => check(&url, out),
        BucketCommand::Download(args) => block_on(async { block_in_place(|| download(&args, out)) }),
    }
}

fn check(url: &str, out: &mut Output) -> Result<Outcome, CliError> {
    let cannot_inspect = |reason: String| CliError::Bucket { url: url.to_owned(), reason };
    let (store, prefix) = narad_bucket::open(url).map_err(|error| cannot_inspect(error.to_string()))?;
    match block_on(async { Ok(check_conditions(&*store, &prefix).await) })? {
        Ok(()) => {}
        Err(unfit) if unfit.is_lasting() => return Err(CliError::Other(unfit.into())),
        Err(unanswered) => return Err(cannot_inspect(unanswered.to_string())),
    }
    out.result(
        &json!({ "url": url, "fit": true }),
        format!("{url} can be used with `narad serve --bucket`"),
    )?;
    Ok(Outcome::Complete)
}

/// Checks the URL and the variables of its store. Sends no request.
pub(super) fn check_url(url: &str) -> Result<(), String> {
    match narad_bucket::open(url) {
        Ok(_) => Ok(()),
        Err(object_store::Error::Generic { source, .. }) => Err(source.to_string()),
        Err(error) => Err(error.to_string()),
    }
}

/// Opens the data directory in a bucket, or a part of it, for reading. File paths begin with `url`. Must be called in a
/// tokio context that allows blocking.
pub(super) fn open(url: &str) -> Result<Arc<dyn Disk>, CliError> {
    Ok(snapshot(url)?)
}

fn snapshot(url: &str) -> Result<Arc<BucketSnapshot>, CliError> {
    let (store, path) = narad_bucket::open(url).map_err(|error| CliError::cannot_inspect(url, error))?;
    let opened = Handle::current().block_on(async {
        let Some(prefix) = BucketSnapshot::find_prefix(&*store, &path).await? else { return Ok(None) };
        let below = path.parts().count() - prefix.parts().count();
        let dir = Path::new(url).ancestors().nth(below).unwrap_or(Path::new(url));
        BucketSnapshot::open(store, &prefix, dir).await.map(Some)
    });
    match opened {
        Ok(Some(disk)) => Ok(Arc::new(disk)),
        Ok(None) => Err(CliError::cannot_inspect(url, "no broker keeps its data there")),
        Err(error) => Err(CliError::cannot_inspect(url, error)),
    }
}

fn download(DownloadArgs { url, dir, topic }: &DownloadArgs, out: &mut Output) -> Result<Outcome, CliError> {
    let first = snapshot(url)?;
    let mut copy = Download { bucket: Arc::<BucketSnapshot>::clone(&first), files: 0, bytes: 0 };
    let (from, to) = match topic {
        Some(topic) => (Path::new(url).join("topics").join(topic), dir.join(topic)),
        None => (PathBuf::from(url), dir.clone()),
    };
    // Fails for a wrong name before anything is written.
    copy.bucket.list(&from).map_err(cannot_read(&from))?;
    if topic.is_none() && copy.bucket.metadata(&from.join("meta")).is_err() {
        return Err(CliError::cannot_inspect(url, "it is only a part of a data directory"));
    }
    let shards = other_shards(url)?;
    if !shards.is_empty() {
        require_rest(url, &first)?;
        shards.iter().try_for_each(|(_, url, shard)| require_rest(&url.to_string_lossy(), shard))?;
    }
    if let Some(topic) = topic {
        if shards.iter().any(|(_, url, shard)| shard.metadata(&url.join("topics").join(topic)).is_ok()) {
            let reason = format!(
                "topic {topic} lies in the shards of a cluster, so it can be downloaded only with all others"
            );
            return Err(CliError::cannot_inspect(url, reason));
        }
        OsDisk.create_dir_all_durable(dir).map_err(CliError::cannot_write(dir))?;
        copy.topic(&from, &to)?;
    } else {
        let all = || {
            copy.content(&from, &to)?;
            for (place, from, shard) in shards {
                let to = to.join(place);
                OsDisk.create_dir_all_durable(&to).map_err(CliError::cannot_write(&to))?;
                copy.bucket = shard;
                copy.content(&from, &to)?;
            }
            Ok(())
        };
        fill_new_directory(&to, all)?;
    }
    let Download { files, bytes, .. } = copy;
    let object = json!({ "url": url, "dir": to, "files": files, "bytes": bytes });
    out.result(&object, format!("copied {files} files ({}) to {}", human_bytes(bytes), to.display()))?;
    Ok(Outcome::Complete)
}

/// A shard in a bucket: its place in the data directory, its URL, and its files.
type Shard = (String, PathBuf, Arc<BucketSnapshot>);

/// Fails if a shard has changed since it was `read`. Shards from different instants could lack the copies of messages.
fn require_rest(url: &str, read: &BucketSnapshot) -> Result<(), CliError> {
    if snapshot(url)?.changes() == read.changes() {
        return Ok(());
    }
    Err(CliError::cannot_inspect(url, "its shards are changing: stop all nodes first, or use `narad backup`"))
}

/// Opens the shards after the first, which a cluster has left.
fn other_shards(url: &str) -> Result<Vec<Shard>, CliError> {
    let (store, prefix) = narad_bucket::open(url).map_err(|error| CliError::cannot_inspect(url, error))?;
    let mut shards = Vec::new();
    for number in 1.. {
        let owner = Handle::current().block_on(last_owner(&*store, &prefix_of(&prefix, number)));
        if owner.map_err(|error| CliError::cannot_inspect(url, error))?.is_none() {
            break;
        }
        let place = format!("shards/{number}");
        let url = format!("{}/{place}", url.trim_end_matches('/'));
        shards.push((place, PathBuf::from(&url), snapshot(&url)?));
    }
    Ok(shards)
}

fn cannot_read(path: &Path) -> impl Fn(io::Error) -> CliError {
    move |source| CliError::Input { name: path.display().to_string(), source }
}

/// A copy to the local disk.
struct Download {
    bucket: Arc<dyn Disk>,
    files: u64,
    bytes: u64,
}

impl Download {
    /// Copies a topic. Its directory has a temporary name until the copy is complete.
    fn topic(&mut self, from: &Path, to: &Path) -> Result<(), CliError> {
        let error = CliError::cannot_write(to);
        if OsDisk.metadata(to).is_ok() {
            return Err(error(io::ErrorKind::AlreadyExists.into()));
        }
        let incomplete = to.with_added_extension("incomplete");
        OsDisk.create_dir(&incomplete).map_err(CliError::cannot_write(&incomplete))?;
        self.content(from, &incomplete)?;
        let folder = narad_core::internal::parent_of(to);
        OsDisk.rename(&incomplete, to).and_then(|()| OsDisk.sync_dir(folder)).map_err(error)
    }

    /// Copies the contents of a directory and syncs them.
    fn content(&mut self, from: &Path, to: &Path) -> Result<(), CliError> {
        let (mut dirs, mut files, mut unlisted) =
            (Vec::new(), Vec::new(), vec![(from.to_owned(), to.to_owned())]);
        while let Some((from, to)) = unlisted.pop() {
            for entry in self.bucket.list(&from).map_err(cannot_read(&from))? {
                let (from, to) = (from.join(&entry.name), to.join(&entry.name));
                if entry.kind == FileKind::Directory {
                    OsDisk.create_dir(&to).map_err(CliError::cannot_write(&to))?;
                    unlisted.push((from, to));
                } else {
                    let len = self.bucket.metadata(&from).map_err(cannot_read(&from))?.len;
                    files.push((from, to, len));
                }
            }
            dirs.push(to);
        }
        let sizes = copy_side_by_side(&files, |&(.., len)| len, |(from, to, _)| self.file(from, to))?;
        self.files += sizes.len() as u64;
        self.bytes += sizes.iter().sum::<u64>();
        dirs.iter().rev().try_for_each(|dir| OsDisk.sync_dir(dir).map_err(CliError::cannot_write(dir)))
    }

    /// Returns the size of the file.
    fn file(&self, from: &Path, to: &Path) -> Result<u64, CliError> {
        let (read_error, write_error) = (cannot_read(from), CliError::cannot_write(to));
        let source = self.bucket.open(from, OpenMode::Read).map_err(&read_error)?;
        let target = OsDisk.open(to, OpenMode::CreateNew).map_err(write_error)?;
        let (mut buf, mut at) = (vec![0; STEP], 0);
        loop {
            let read = source.read_full_at(&mut buf, at).map_err(&read_error)?;
            let Some(content) = buf.get(..read).filter(|content| !content.is_empty()) else { break };
            target.write_all_at(content, at).map_err(|(_, error)| write_error(error))?;
            at += read as u64;
        }
        target.sync_data().map_err(write_error)?;
        Ok(at)
    }
}
