//! `narad restore`: restores a whole backup, or one topic from it.

#[cfg(feature = "bucket")]
mod to_bucket;
#[cfg(not(feature = "bucket"))]
#[path = "restore/no_bucket.rs"]
mod to_bucket;

use std::{
    fs, io,
    os::unix::fs::{MetadataExt, lchown},
    path::{Path, PathBuf},
    sync::Arc,
};

use narad_broker::{
    BrokerError,
    internal::{
        backup::{BackupDir, Manifest, Restored, damaged_segments, restore},
        is_needed_for, separate_from_backup,
    },
    settings::BrokerSettings,
};
use narad_cli::{CliError, Outcome, Output, block_on, human_bytes};
use narad_core::{
    disk::{Disk, OsDisk},
    internal::{RESTORING, count::counted, if_there, mark_origin, parent_of},
};
use narad_meta::TopicName;
use serde_json::json;
use tokio::task::block_in_place;

use super::new_directory::fill_new_directory;
use crate::{
    config::Overrides,
    serve::{Builder, backup_folder, is_copy_of_bucket},
};

/// The marker in the directory of a single broker's local topic.
const NOT_IN_BUCKET: &str = "NOT-IN-BUCKET";
const NAME_TAKEN: &str = "the topic exists; restore a copy with --as NEW";
const START_FIRST: &str =
    "start its broker first. It has a bucket, so its start would remove the restored files";
const NO_COPY: &str = "the topic is encrypted, wholly or in part, or a plugin or file of it is missing here. A copy could not read encrypted messages, \
    because they belong to the original. Restore it without --as, or to another broker";

/// What to restore, and where to.
#[derive(Debug, clap::Args)]
#[command(
    group(clap::ArgGroup::new("to").args(["data_dir", "bucket", "topic"]).required(true).multiple(true)),
    after_help = "Checks all files against the backup's manifest. Without --topic, DIR becomes a complete data directory for \
    `narad serve --data-dir DIR`. With --bucket, a broker or the nodes of a cluster can start on URL, and DIR is needed only \
    for local topics. With --topic alone, the running broker or cluster reads the backup itself, and an admin must ask. If this \
    command is interrupted, that goes on. With --topic and --data-dir, DIR is the data directory of a single broker: if it runs, it \
    serves the topic at once. Otherwise start it and run `narad topic adopt NAME`. If the broker has a bucket, start it before the \
    restore. With --data-dir, run this command as the user that runs the broker."
)]
pub(super) struct RestoreArgs {
    /// The directory or URL that `narad backup` has written
    #[arg(value_name = "DIR|URL")]
    from: String,
    /// The data directory to restore to. It must be new or empty, except with --topic
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The bucket to restore to, such as s3://bucket/prefix. It must be empty
    #[arg(long, value_name = "URL", conflicts_with = "topic")]
    bucket: Option<String>,
    /// Restore only this topic. Without --data-dir, the running broker or cluster does it
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Restore the topic under another name, as a copy
    #[arg(long = "as", value_name = "NEW", requires = "topic")]
    new_name: Option<String>,
    /// The broker's configuration file, if the topic needs plugins with settings from there
    #[arg(long, value_name = "FILE", requires_all = ["topic", "data_dir"])]
    config: Option<PathBuf>,
}

/// Runs the command.
pub(super) fn run(
    args: RestoreArgs,
    target: &narad_cli::Target,
    builder: Builder,
    out: &mut Output,
) -> Result<Outcome, CliError> {
    let RestoreArgs { from, data_dir, bucket, topic, new_name, config } = args;
    let Some(topic) = topic else {
        let (data_dir, bucket) = (data_dir.as_deref(), bucket.as_deref());
        return block_on(async { block_in_place(|| restore_all(&from, data_dir, bucket, out)) });
    };
    let Some(data_dir) = data_dir else {
        return narad_cli::restore_topic(target, &from, &topic, new_name.as_deref(), out);
    };
    let name = new_name.as_ref().unwrap_or(&topic);
    // A topic has no directory before its first message.
    let other_broker = format!("If another broker uses {}, name it with --server", data_dir.display());
    if is_in_use(&data_dir)
        && let Some(broker) = narad_cli::broker_with_topic(target, name)
    {
        return Err(CliError::Other(format!("{name} on {broker}: {NAME_TAKEN}. {other_broker}").into()));
    }
    let (path, damaged) = block_on(async {
        let one = OneTopic { topic: &topic, name, is_copy: new_name.is_some(), data_dir: &data_dir };
        one.restore(&from, config, builder).await
    })?;
    let object = json!({ "from": from, "topic": name, "dir": path });
    out.result(&object, format!("restored topic {topic} to {}", path.display()))?;
    out.flush()?;
    let outcome = report_damage(&damaged, &data_dir, out);
    if is_in_use(&data_dir) {
        let adopted = narad_cli::adopt(target, name, out);
        if adopted.is_err() {
            out.remark(format!(
                "its files are in place: `narad topic adopt {name}` lets the broker serve them. {other_broker}"
            ));
        }
        return adopted.map(|adopted| if damaged.is_empty() { adopted } else { outcome });
    }
    out.remark(format!(
        "no broker uses {}: start one, and run `narad topic adopt {name}`",
        data_dir.display()
    ));
    Ok(outcome)
}

/// Returns true if a broker uses the data directory.
fn is_in_use(data_dir: &Path) -> bool {
    let lock = data_dir.join("LOCK");
    // Locking creates the file. If root created it, the broker's user could not open it.
    OsDisk.metadata(&lock).is_ok()
        && OsDisk.lock(&lock).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
}

/// Locks the folder `topics` until the result is dropped. Otherwise one restore could delete the unfinished files of
/// another, which would then install only a part of its topic.
fn lock_out_other_restores(topics: &Path) -> Result<fs::File, CliError> {
    let locked = fs::File::open(topics).and_then(|folder| match folder.try_lock() {
        Ok(()) => Ok(folder),
        Err(fs::TryLockError::WouldBlock) => Err(io::Error::other("another restore is running: wait for it")),
        Err(fs::TryLockError::Error(error)) => Err(error),
    });
    locked.map_err(CliError::cannot_write(topics))
}

/// Opens a backup and reads its manifest.
fn open(from: &str) -> Result<(BackupDir, Manifest), CliError> {
    let backup = if from.contains("://") {
        backup_folder(from).map_err(|reason| CliError::cannot_inspect(from, reason))?
    } else {
        BackupDir { disk: Arc::new(OsDisk), dir: from.into(), can_link: false }
    };
    let manifest = Manifest::read(&*backup.disk, &backup.dir).map_err(cannot_read(from))?;
    Ok((backup, manifest))
}

fn cannot_read(from: &str) -> impl Fn(io::Error) -> CliError {
    move |source| CliError::Input { name: from.to_owned(), source }
}

/// Blames `to` for errors that only a write can cause, and the backup for all others.
fn cannot_copy(from: &str, to: &Path) -> impl Fn(io::Error) -> CliError {
    move |source| match source.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => CliError::cannot_write(to)(source),
        _ => cannot_read(from)(source),
    }
}

fn restore_all(
    from: &str,
    data_dir: Option<&Path>,
    bucket: Option<&str>,
    out: &mut Output,
) -> Result<Outcome, CliError> {
    // The arguments have at least one of the two.
    let to = bucket.map(Path::new).or(data_dir).unwrap_or(Path::new(""));
    let (manifest, Restored { files, bytes }, damaged) = match bucket {
        Some(url) => to_bucket::restore_all(from, url, data_dir)?,
        None => {
            let (backup, manifest) = open(from)?;
            let copy = || copy_and_check(&backup, &manifest, |_| true, to).map_err(cannot_copy(from, to));
            let (restored, damaged) = fill_new_directory(to, copy)?;
            (manifest, restored, damaged)
        }
    };
    let topics = manifest.topics.len();
    let object = json!({
        "from": from, "dir": data_dir, "bucket": bucket, "topics": topics, "files": files, "bytes": bytes,
        "taken_at_ms": manifest.taken_at_ms,
    });
    let what = format!("{} ({} in {files} files)", counted(topics as u64, "topic"), human_bytes(bytes));
    out.result(&object, format!("restored {what} to {}", to.display()))?;
    if let (Some(_), Some(dir)) = (bucket, data_dir) {
        out.remark(format!("start the broker, or one of the nodes, with --data-dir {}", dir.display()));
    }
    Ok(report_damage(&damaged, to, out))
}

/// Copies files out of the backup. Also returns the linked segments with damaged frames.
fn copy_and_check(
    backup: &BackupDir,
    manifest: &Manifest,
    wants: impl Fn(&Path) -> bool,
    to: &Path,
) -> io::Result<(Restored, Vec<String>)> {
    let restored = restore(backup, manifest, &wants, &OsDisk, to)?;
    Ok((restored, damaged_segments(manifest, &wants, &OsDisk, to)?))
}

/// Names the damaged segments. They stay restored, because the broker may have had the same damage before the backup.
fn report_damage(damaged: &[String], data_dir: &Path, out: &Output) -> Outcome {
    for path in damaged {
        out.complain(format_args!(
            "{path} is damaged in the backup, and is restored as it is: `narad log verify {}` names the lost messages",
            data_dir.display()
        ));
    }
    Outcome::of(damaged.is_empty())
}

/// Restores one topic to the data directory of a broker, which can be running.
struct OneTopic<'a> {
    topic: &'a str,
    /// Its new name.
    name: &'a str,
    /// True if it is a topic of its own, and no later life of the original.
    is_copy: bool,
    data_dir: &'a Path,
}

impl OneTopic<'_> {
    async fn restore(
        self,
        from: &str,
        config: Option<PathBuf>,
        builder: Builder,
    ) -> Result<(PathBuf, Vec<String>), CliError> {
        let topics = self.data_dir.join("topics");
        if OsDisk.metadata(&topics).is_err() {
            let reason = "it is not the data directory of a broker: it has no folder `topics`";
            return Err(CliError::cannot_inspect(self.data_dir, reason));
        }
        let no_name = |_| CliError::Usage(format!("\"{}\" cannot be the name of a topic", self.name));
        TopicName::new(self.name).map_err(no_name)?;
        let scratch = topics.join(format!("{RESTORING}{}", self.name));
        let _lock = lock_out_other_restores(&topics)?;
        // An earlier attempt may have been killed.
        if let Err(error) = block_in_place(|| fs::remove_dir_all(&scratch))
            && error.kind() != io::ErrorKind::NotFound
        {
            let reason = format!("an interrupted restore left it: delete it ({error})");
            return Err(CliError::CannotWrite { path: scratch, source: io::Error::other(reason) });
        }
        let restored = self.restore_in(&scratch, &topics.join(self.name), from, config, builder).await;
        _ = block_in_place(|| fs::remove_dir_all(&scratch));
        restored
    }

    /// Prepares the topic in a scratch data directory, then moves it into place.
    async fn restore_in(
        &self,
        scratch: &Path,
        to: &Path,
        from: &str,
        config: Option<PathBuf>,
        builder: Builder,
    ) -> Result<(PathBuf, Vec<String>), CliError> {
        if OsDisk.metadata(to).is_ok() {
            let reason =
                format!("{NAME_TAKEN}. If a delete has left this directory, adopt it and delete it again");
            return Err(CliError::cannot_write(to)(io::Error::new(io::ErrorKind::AlreadyExists, reason)));
        }
        let overrides = Overrides { config, data_dir: Some(scratch.to_owned()), ..Overrides::default() };
        let read = builder.settings(&overrides, &[]).map_err(|errors| CliError::Other(errors.into()));
        let settings = BrokerSettings::from(&read?.config);
        let (_, damaged) = block_in_place(|| {
            let (backup, manifest) = open(from)?;
            fill_new_directory(scratch, || {
                let wants = |path: &Path| is_needed_for(self.topic, path);
                copy_and_check(&backup, &manifest, wants, scratch).map_err(cannot_copy(from, self.data_dir))
            })
        })?;
        let separated = separate_from_backup(builder.into_registry(), settings, self.topic).await;
        let is_plain = separated.map_err(|error| match error {
            BrokerError::NoTopic(name) => {
                cannot_read(from)(io::Error::other(format!("the backup has no topic {name}")))
            }
            error => CliError::Other(error.into()),
        })?;
        if self.is_copy && !is_plain {
            return Err(CliError::Other(format!("{}: {NO_COPY}", self.topic).into()));
        }
        let found = scratch.join("topics").join(self.topic);
        // A start can recognise the directory of a local topic by its marker.
        let is_local_original = !self.is_copy && OsDisk.metadata(&found.join(NOT_IN_BUCKET)).is_ok();
        let has_bucket =
            is_copy_of_bucket(&OsDisk, self.data_dir).map_err(|error| CliError::Other(error.into()))?;
        if has_bucket && !is_in_use(self.data_dir) && !is_local_original {
            return Err(CliError::Other(format!("{}: {START_FIRST}", self.data_dir.display()).into()));
        }
        block_in_place(|| {
            if self.is_copy {
                mark_origin(&OsDisk, &found, None).map_err(io::Error::other)?;
            }
            give_to_owner_of(self.data_dir, &found)?;
            // A broker that was killed in a restore of this name would take the directory for its own, and remove it.
            if_there(fs::remove_dir_all(to.with_file_name(format!("{RESTORING}~{}", self.name))))?;
            OsDisk.rename(&found, to)?;
            OsDisk.sync_dir(parent_of(to))
        })
        .map_err(CliError::cannot_write(to))?;
        Ok((to.to_owned(), damaged))
    }
}

/// Recursively changes the owner of `path` to the owner of `dir`, if this process is allowed to. Otherwise a broker
/// that runs as its own user could not read what root restores.
fn give_to_owner_of(dir: &Path, path: &Path) -> io::Result<()> {
    let (owner, own) = (fs::metadata(dir)?, fs::symlink_metadata(path)?);
    if (owner.uid(), owner.gid()) == (own.uid(), own.gid()) {
        return Ok(());
    }
    if own.is_dir() {
        for entry in fs::read_dir(path)? {
            give_to_owner_of(dir, &entry?.path())?;
        }
    }
    lchown(path, Some(owner.uid()), Some(owner.gid()))
}
