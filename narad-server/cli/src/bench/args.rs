//! The arguments of `narad bench`.

use std::{num::NonZeroU64, time::Duration};

use clap::Args;
use narad_core::units::{duration, size};

use super::body::{Batch, MAX_BATCH_MESSAGES};

/// The load to generate.
#[derive(Debug, Args)]
#[command(
    after_help = "Create a topic for the run with `narad topic add`, and delete it afterwards. A run can write gigabytes, \
    and --consume frees no disk space.\n\
    \n\
    A latency runs from sending a request to its 202, which is when its messages are synced to disk. With --rate it runs \
    from when the request was due, so that the time spent waiting for a slow broker counts. With --consume the latency is \
    that of a batch ack, and everything in the topic is consumed, what was there before included.\n\
    \n\
    A message is random letters, --size bytes long. In a batch it is a JSON string, and its two quotes count. A batch has \
    at most 16 MiB. Without a key its messages go to one \
    partition, and those of the next batch to the next one.\n\
    \n\
    Ctrl-C ends the run and the figures so far are shown. While it runs a line on standard error says how it goes. Exit \
    status: 0 when no request failed, else 1. With --json one object for each phase; latencies are in microseconds."
)]
pub struct BenchArgs {
    /// The topic
    pub(super) topic: String,
    /// Connections, each with one request at a time; at most 1024
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub(super) connections: u16,
    /// The size of a message, such as 256 or 64KiB; at most 1MiB
    #[arg(long, value_name = "SIZE", default_value = "256", value_parser = message_size)]
    pub(super) size: u64,
    /// Messages in each request, at most 1000; several are produced as a batch, all or none
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=MAX_BATCH_MESSAGES))]
    pub(super) batch: u16,
    /// Messages per second over all connections; by default as many as possible. The run includes the pause after
    /// the last request, and its last batch has only the messages that are due by the end
    #[arg(long, value_name = "N")]
    pub(super) rate: Option<NonZeroU64>,
    /// How long to produce
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration::parse)]
    pub(super) duration: Duration,
    /// End after this many messages, if that comes first
    #[arg(long, value_name = "N")]
    pub(super) messages: Option<u64>,
    /// The key of every message; without one, the partitions take turns
    #[arg(long, value_name = "K")]
    pub(super) key: Option<String>,
    /// Then consume and acknowledge everything that the topic holds, in batches of up to 100
    #[arg(long)]
    pub(super) consume: bool,
}

fn message_size(text: &str) -> Result<u64, String> {
    match size::parse(text) {
        Ok(bytes @ 1..=0x10_0000) => Ok(bytes),
        Ok(_) => Err("a message has 1 byte to 1MiB".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

impl BenchArgs {
    /// Returns the most messages of the run. At a fixed rate, these are the ones that are due within its duration.
    pub(super) fn most_messages(&self) -> u64 {
        let due = self.rate.and_then(|rate| self.duration.as_nanos().checked_mul(rate.get().into()));
        let due = due.and_then(|due| u64::try_from(due.div_ceil(1_000_000_000)).ok());
        due.into_iter().chain(self.messages).min().unwrap_or(u64::MAX)
    }

    /// Returns the batch to send in each request, or an error if it would be invalid. `None` if each request is a
    /// single message.
    pub(super) fn batch(&self) -> Option<Result<Batch, String>> {
        (self.batch > 1).then(|| Batch::new(self.batch.into(), self.size, self.key.as_deref()))
    }
}
