//! The arguments and subcommands of `narad`.

use std::path::PathBuf;

use clap::{Parser, Subcommand};
use narad_cli::{EVERYWHERE, Target};

#[cfg(feature = "bucket")]
use super::bucket;
use super::{completions, config, front_end_flags::FrontEndFlags, man, plugin, restore};
use crate::config::{Flag, Overrides};

/// The command line's arguments.
#[derive(Debug, Parser)]
#[command(
    name = "narad",
    version,
    about = "A message broker, its client, and a reader of its files",
    after_help = "Exit status: 0 when all of it worked; 2 for arguments that make no sense, and for a log command \
        that could not look at what it was given; 1 for everything else that failed.",
    propagate_version = true
)]
pub struct Args {
    #[command(flatten)]
    pub(super) target: Target,

    /// Write one JSON object per line, for programs
    #[arg(long, global = true, help_heading = EVERYWHERE)]
    pub(super) json: bool,

    #[command(subcommand)]
    pub(super) command: Command,
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Run a broker
    Serve(ServeArgs),
    #[command(flatten)]
    Client(narad_cli::Command),
    /// Create and change the topics, groups and SQS queues that a file declares
    Apply(narad_cli::ApplyArgs),
    /// Restore a backup, or one topic from it
    Restore(restore::RestoreArgs),
    /// Inspect a running broker
    #[command(subcommand)]
    Server(ServerCommand),
    /// Show the nodes and shards of a cluster, drain a node, or move shards and partitions
    #[command(subcommand)]
    Cluster(narad_cli::ClusterCommand),
    /// Check an object store, or copy a data directory out of it
    #[cfg(feature = "bucket")]
    #[command(subcommand)]
    Bucket(bucket::BucketCommand),
    /// Check, describe and show the settings of `serve`
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Show the plugins that this program is built with
    #[command(subcommand)]
    Plugin(plugin::PluginCommand),
    /// Write a completion script for a shell
    Completions(completions::CompletionsArgs),
    /// Write the manual pages, one for each command
    Man(man::ManArgs),
}

/// The subcommands of `narad server`.
#[derive(Debug, Subcommand)]
pub(super) enum ServerCommand {
    /// Run a broker, as `narad serve` does
    #[command(hide = true)]
    Start(ServeArgs),
    #[command(flatten)]
    Running(narad_cli::ServerCommand),
}

/// Settings of `serve` that override the configuration.
#[derive(Debug, clap::Args)]
pub(super) struct ServeArgs {
    /// For development: no users, loopback only, data in ~/.narad/data
    #[arg(long)]
    dev: bool,
    /// Read settings from this file (TOML or JSON, by its extension)
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// Create the missing topics, groups and queues of this file before serving, and make its changes that protect messages. `narad apply` makes all
    #[arg(long, value_name = "FILE")]
    pub(super) apply: Option<PathBuf>,
    /// Listen here; port 0 picks a free one and prints it
    #[arg(long, value_name = "HOST:PORT")]
    addr: Option<String>,
    /// Listen on this port: like --addr :PORT, but with --dev only on loopback
    #[arg(long, value_name = "PORT", conflicts_with = "addr")]
    port: Option<u16>,
    #[command(flatten)]
    front_ends: FrontEndFlags,
    /// Keep data here
    #[arg(long, value_name = "DIR")]
    pub(super) data_dir: Option<PathBuf>,
    /// Keep the data directory in this object store, such as s3://bucket/prefix
    #[arg(long, value_name = "URL")]
    pub(super) bucket: Option<String>,
    /// Run as a node of a cluster, with these etcd servers: URLs, separated by commas
    #[arg(long, value_name = "URLS")]
    etcd: Option<String>,
    /// In a cluster: the URL at which others reach this node's API
    #[arg(long, value_name = "URL")]
    advertise: Option<String>,
    /// Take the bucket over at once, even if another broker uses it
    #[arg(long)]
    take_over: bool,
    /// Wait for the active broker even if it has the same `node.id`
    #[arg(long, hide = true, conflicts_with = "take_over")]
    standby: bool,
}

impl ServeArgs {
    /// Returns the flags that [`Overrides`] has no field for.
    pub(super) fn more_flags(&self) -> Vec<Flag> {
        let flags =
            [("cluster.etcd", &self.etcd, "--etcd"), ("cluster.advertise", &self.advertise, "--advertise")];
        let given = flags.into_iter().filter_map(|(key, value, flag)| Some((key, value.clone()?, flag)));
        given.chain(self.front_ends.0.iter().cloned()).collect()
    }
}

impl From<ServeArgs> for Overrides {
    fn from(args: ServeArgs) -> Self {
        let host = if args.dev { "127.0.0.1" } else { "" };
        let addr = args.addr.or_else(|| args.port.map(|port| format!("{host}:{port}")));
        let ServeArgs { dev, config, data_dir, bucket, take_over, standby, .. } = args;
        Self { dev, config, addr, data_dir, bucket, take_over, standby }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    fn parse(line: &str) -> Result<Args, clap::Error> {
        Args::try_parse_from(line.split_whitespace())
    }

    #[test]
    fn the_arguments_are_consistent() {
        Args::command().debug_assert();
    }

    #[test]
    fn every_form_in_the_manual_parses() {
        for line in [
            "narad serve --dev --config f.toml --addr 127.0.0.1:0 --data-dir d",
            "narad serve --bucket s3://b/narad --take-over",
            "narad topic add t --partitions 6 --retention 7d --visibility-timeout 30s",
            "narad topic add t --retention forever",
            "narad topic ls --json",
            "narad topic info t --partition 1",
            "narad topic edit t --retention 2h --max-in-flight 10",
            "narad topic edit t --codec zstd",
            "narad topic add t --retention size --codec {\"name\":\"zstd\",\"level\":3}",
            "narad topic rm t",
            "narad topic edit t --schema f",
            "narad topic schema t --at 1",
            "narad pub t hello --key k --partition 2",
            "narad pub t --file f",
            "narad pub t --lines",
            "narad topic seek t --group g --to earliest --dry-run",
            "narad topic seek t --partition 0 --offset 7",
            "narad topic purge t --dry-run",
            "narad apply f.toml --dry-run",
            "narad serve --apply f.toml",
            "narad pub t --lines - --in-flight 8 --failed f",
            "narad --server broker:1 sub t --max 3 --no-ack --raw --wait 1.5s --partition 0",
            "narad replay t --partition 0 --from 3 --to 9",
            "narad user add ann --grant produce:orders,eu-* --grant admin --password-file -",
            "narad user ls --user admin",
            "narad user grant ann --none",
            "narad user passwd ann",
            "narad user rm ann",
            "narad --server broker:1 --user ann ctx add prod --no-password",
            "narad ctx ls",
            "narad ctx select prod",
            "narad ctx rm prod",
            "narad --context prod topic ls",
            "narad log dump d --from 1 --to 2 --payload",
            "narad log verify d",
            "narad log verify s3://b/narad",
            "narad sub t --peek --max 3 --partition 1",
            "narad backup /backups/monday",
            "narad restore /backups/monday --data-dir d",
            "narad restore s3://b/monday --bucket s3://b/new",
            "narad restore s3://b/monday --topic t --as u",
            "narad restore s3://b/monday --data-dir d --topic t --as u --config f.toml",
            "narad bench t --connections 4 --size 64KiB --rate 100 --duration 5s --consume",
            "narad bench t --batch 1000 --messages 100000 --key k",
            "narad server report --names",
            "narad server ready",
            // Scripts written for other clients of this API use these forms.
            "narad server start --dev --port 7942 --data-dir d",
            "narad topics ls -s broker:1 -u ann",
            "narad topic add t --visibility 30s",
            "narad topic rm t -f",
            "narad pub t hello -k key",
            "narad pub t -f file",
            "narad user add ann --user-password-stdin",
            "narad completions zsh",
            "narad man d",
            "narad config check --config f.toml --dev",
            "narad config schema",
            "narad plugin ls --json",
            #[cfg(feature = "bucket")]
            "narad bucket check s3://b/narad",
            #[cfg(feature = "bucket")]
            "narad bucket download s3://b/narad d --topic t",
            "narad --json config show --addr :1",
        ] {
            parse(line).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }

    #[test]
    fn what_makes_no_sense_is_refused() {
        for line in [
            "narad",
            "narad pub t hello --file f",
            "narad pub t --file f --lines g",
            "narad pub t hello --in-flight 3",
            "narad pub t --lines f --in-flight 0",
            "narad pub t hello --failed f",
            "narad replay t --from 3",
            "narad topic edit t",
            "narad topic seek t",
            "narad topic seek t --to 7",
            "narad topic seek t --offset 7",
            "narad topic seek t --to latest --partition 0 --offset 7",
            "narad topic add t --retention 5",
            "narad topic add t --partitions 0",
            "narad sub t --wait 5",
            "narad sub t --max 0",
            "narad sub t --peek --no-ack",
            "narad restore /backups/monday",
            "narad restore /backups/monday --topic t --config f.toml",
            "narad restore /backups/monday --bucket s3://b/new --topic t",
            "narad restore /backups/monday --data-dir d --as u",
            "narad bench",
            "narad user add ann --grant produce",
            "narad user grant ann",
            "narad user add ann --password secret",
            "narad bench t --size 2MiB",
            "narad bench t --rate 0",
            "narad bench t --batch 0",
            "narad bench t --batch 1001",
            "narad completions tcsh",
            "narad serve --port 1 --addr :2",
        ] {
            assert!(parse(line).is_err(), "{line} was taken");
        }
    }
}
