//! `narad pub`: publishes one message from the arguments, a file or standard input, or every line of a file; see
//! [`lines`].

use std::{
    ffi::OsString,
    future::pending,
    io::{self, Read},
    os::unix::ffi::OsStringExt,
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use clap::{ArgGroup, Args};
use narad_core::{internal::count::counted, units::duration};
use serde_json::json;

use crate::{
    client::{Client, Target},
    error::{CliError, Outcome},
    lines,
    output::Output,
    produce,
    replay::instant,
    retry::Retry,
    terminal::stdin_is_terminal,
};

/// What to publish. A message has at most [`lines::MAX_MESSAGE`] bytes.
#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("source").args(["message", "file", "lines", "tombstone"]),
    after_help = "Without MESSAGE, --file or --lines the message is all of standard input, byte for byte. A message has \
        at most 1 MiB (1048576 bytes).\n\
        \n\
        With --lines each line is a message, without its line end (LF, CRLF, or CR in a file without LF); empty lines are left out and counted. A \
        byte order mark is removed and UTF-16 becomes UTF-8; --raw keeps every byte but the LF. The lines \
        go in batches, one after the other, so each partition gets them in the order of the input. With --key or --partition \
        that is one partition; otherwise the batches are spread over the partitions. What a busy broker \
        refuses (429, 503) is tried again after the time it asks for. A broker that restarts, also behind a proxy (502, 503, \
        504), is waited for, and stores a repeated request only once. Each line that was not accepted is listed on \
        standard error with its number and the reason (with --json: on standard output, before the summary). A line \
        whose answer never came is listed as unknown: it may have been accepted. --failed FILE keeps every \
        refused and unknown line as it was sent, and `narad pub TOPIC --lines FILE` sends exactly these again (add --raw if it was given); a line \
        above the limit is kept too, up to 64 MiB. A FILE that has content is replaced only at the end, so a filter can \
        read it into the pipe, and its old lines stay in FILE.before.RANDOM. If that pipe is empty or publishing stops, FILE stays, and a file beside it has the failed lines.\n\
        \n\
        When the broker goes away or refuses everything, publishing stops and names two lines: the one from which \
        nothing was sent, and the first that was not accepted, which may lie up to --in-flight lines before it. \
        `tail -n +LINE FILE | narad pub TOPIC --lines -` with the latter sends everything that is missing and may \
        repeat lines that were accepted; with the former it sends the rest, and the file of --failed what is missing \
        before."
)]
pub struct PubArgs {
    /// The topic
    topic: String,
    /// The message
    message: Option<OsString>,
    /// Publish this file as one message; - is standard input
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Publish each line of this file as a message; without FILE, or with -, of standard input. Add --key or --partition to keep all in order
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = "-")]
    lines: Option<PathBuf>,
    /// Publish a tombstone: a message without a payload, which deletes its key in a compacted topic
    #[arg(long, requires = "key")]
    tombstone: bool,
    /// The key of the message, or of every line; it picks the partition
    #[arg(short, long, value_name = "K")]
    key: Option<String>,
    /// Publish to this partition, whatever the key
    #[arg(long, value_name = "P")]
    partition: Option<u32>,
    /// A header of the message, or of every line. Names are stored in lower case
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE", value_parser = header)]
    headers: Vec<(String, String)>,
    /// Consumers get the message after this time, such as 10m
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    deliver_after: Option<Duration>,
    /// Consumers get the message at this time, such as 2026-01-31T09:00:00Z or 2026-01-31T10:00:00+01:00
    #[arg(long, value_name = "TIME", value_parser = instant, conflicts_with = "deliver_after")]
    deliver_at: Option<u64>,
    /// Store the message only once, even if the command is repeated with the same key within 10 minutes
    #[arg(long, value_name = "K", conflicts_with = "lines")]
    idempotency_key: Option<String>,
    /// Store the message only if it gets this offset. Otherwise the error names the next offset
    #[arg(long, value_name = "OFFSET", requires = "partition", conflicts_with_all = ["lines", "idempotency_key"])]
    expected_offset: Option<u64>,
    /// Give up when the broker was busy or away for this long, such as 10s; a request gets at least 5s. Without it, a
    /// busy broker is tried six more times, and one that is away for 30s
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    wait: Option<Duration>,
    /// With --lines: keep every byte of a line, also a carriage return or a byte order mark
    #[arg(long, requires = "lines", conflicts_with_all = ["message", "file"])]
    raw: bool,
    /// With --lines: most lines that wait for an answer at once, up to 1024; 1 sends each line alone
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u16).range(1..=1024),
        conflicts_with_all = ["message", "file"])]
    in_flight: u16,
    /// With --lines: most retries of a line [default: see --wait]
    #[arg(long, value_name = "N", conflicts_with_all = ["message", "file"])]
    retries: Option<u32>,
    /// With --lines: save every line that was refused, too long or not answered in this file, replacing it at the end
    #[arg(long, value_name = "FILE", requires = "lines", conflicts_with_all = ["message", "file"])]
    failed: Option<PathBuf>,
}

/// Runs the command.
pub(super) async fn run(args: PubArgs, client: &Client, out: &mut Output) -> Result<Outcome, CliError> {
    let client = &client.within(args.wait);
    let target = Target {
        topic: args.topic,
        key: args.key,
        is_tombstone: args.tombstone,
        partition: args.partition,
        headers: args.headers,
        deliver_after: args.deliver_after,
        deliver_at: args.deliver_at,
    };
    let retry = Retry::of_producer(args.retries, args.wait);
    if let Some(path) = args.lines {
        let in_flight = usize::from(args.in_flight);
        let options = lines::Options { in_flight, retry };
        let source = lines::Source::open(&path, args.raw)?;
        let failed = lines::FailedFile::create(args.failed.as_deref(), &path)?;
        return lines::publish(client, &target, source, options, failed, out).await;
    }
    let message = match (args.message, args.file) {
        (Some(message), _) => message.into_vec(),
        (None, Some(path)) => read_whole(&path)?,
        (None, None) if args.tombstone => Vec::new(),
        (None, None) if stdin_is_terminal() => {
            return Err(CliError::Usage(format!(
                "nothing to publish: give `narad pub {} MESSAGE`, --file FILE or --lines FILE, or pipe it in",
                target.topic
            )));
        }
        (None, None) => read_whole(Path::new("-"))?,
    };
    let (bytes, message) = (message.len(), Bytes::from(message));
    if let Some(expected) = args.expected_offset {
        return append(client, retry, &target, (expected, &message), out).await;
    }
    let (target, message) = (&target, &message);
    let call =
        |client: Client, key: String| async move { client.produce(target, &key, message.clone()).await };
    produce::once(client, retry, args.idempotency_key.as_deref(), pending(), call).await.0?;
    let object = json!({ "topic": target.topic, "accepted": 1, "bytes": bytes });
    out.result(&object, format_args!("accepted, {}", counted(bytes as u64, "byte")))?;
    Ok(Outcome::Complete)
}

/// Publishes a message at an expected offset. It goes as a batch of one.
async fn append(
    client: &Client,
    retry: Retry,
    target: &Target,
    (offset, message): (u64, &Bytes),
    out: &mut Output,
) -> Result<Outcome, CliError> {
    let body = &lines::append_body(target, offset, message);
    // The offset keeps repeats out, so the request needs no key.
    let call = |client: Client, _| async move { client.append(&target.topic, offset, body.clone()).await };
    produce::once(client, retry, None, pending(), call).await.0?;
    let bytes = message.len();
    let Target { topic, partition, .. } = target;
    let object =
        json!({ "topic": topic, "accepted": 1, "bytes": bytes, "partition": partition, "offset": offset });
    out.result(&object, format_args!("accepted at offset {offset}, {}", counted(bytes as u64, "byte")))?;
    Ok(Outcome::Complete)
}

fn header(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("a header is NAME=VALUE")?;
    let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    if name.is_empty() || !name.bytes().all(is_token) {
        return Err(format!("{name:?} cannot be sent as the name of a header"));
    }
    if value.bytes().any(|byte| byte.is_ascii_control()) {
        return Err(format!("the value of {name} has control characters"));
    }
    Ok((name.to_owned(), value.to_owned()))
}

/// Reads one message, byte for byte. Stops reading as soon as it is too large.
fn read_whole(path: &Path) -> Result<Vec<u8>, CliError> {
    let (mut bytes, most) = (Vec::new(), lines::MAX_MESSAGE as u64 + 1);
    let read = lines::open_input(path).and_then(|input| input.take(most).read_to_end(&mut bytes));
    read.map_err(|source| lines::input_error(path, source))?;
    if bytes.len() > lines::MAX_MESSAGE {
        let reason = format!(
            "it is too large: a message has at most {} bytes (1 MiB); --lines sends each line as a message",
            lines::MAX_MESSAGE
        );
        return Err(lines::input_error(path, io::Error::new(io::ErrorKind::FileTooLarge, reason)));
    }
    Ok(bytes)
}
