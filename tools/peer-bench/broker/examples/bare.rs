//! The least that a broker of Narad's design must do: a thread on each core serves, and another writes, syncs, reads back
//! and checks all messages that have arrived. One more commits as many bytes to a partition, and only then do consumers get
//! an answer. Answers are fixed texts, about as long as Narad's. It parses only the JSON of batches, and has
//! no topics, rights, metrics or leases. As in Narad, a serving thread commits a lone message.
//!
//! Give it to `broker-bench` in place of `narad`, for the jobs `produce`, `flow`, `batch` and `waiting`.
//! It knows no other client.
//! With `ONE_THREAD=1`, a single thread serves, however many cores there are.
//! With `INLINE=1`, the serving thread commits each message alone, and a disk that hangs blocks every connection.

#[path = "../../src/bare_log.rs"]
mod bare_log;
#[path = "../../../../narad-server/produce_log/src/thread_lender.rs"]
#[expect(dead_code, reason = "this server never notes that it is busy")]
mod thread_lender;

use std::{
    env,
    error::Error,
    fs,
    io::Write,
    iter, mem,
    path::PathBuf,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
        mpsc,
    },
    thread,
    time::Duration,
};

use bare_log::BareLog;
use crc32c::crc32c;
use memchr::{memchr_iter, memmem};
use thread_lender::ThreadLender;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    runtime::{Builder, Handle},
    sync::{Semaphore, oneshot},
};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;
/// Takes the bytes of a request, and answers how many of its messages are already in their partition.
type Committer = mpsc::Sender<(Vec<u8>, oneshot::Sender<usize>)>;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const MESSAGE_BYTES: usize = 256;
/// The fewest messages in a commit to a partition without consumers.
const GATHERED: usize = 2048;
/// How long messages gather for a partition with consumers.
const LINGER: Duration = Duration::from_millis(5);
/// The most messages in a consume with `max`.
const BATCH: usize = 100;
const DATE: &str = "date: Thu, 01 Jan 1970 00:00:00 GMT";
/// The fields that `/v1` gives each delivery.
const FIELDS: &str = concat!(
    r#""topic":"bench","partition":0,"offset":1000,"payload_type":"json","timestamp":1000000000,"#,
    r#""receipt_handle":"0:1000:1000000000000000000","deliveries":1"#,
);

struct Log {
    file: Mutex<BareLog>,
    committed: AtomicUsize,
    is_read: AtomicBool,
    undelivered: Semaphore,
    /// Each running produce holds a clone.
    producers: Arc<()>,
    thread_lender: Option<Arc<ThreadLender>>,
}

impl Log {
    /// Commits `bytes`, and returns how many messages they hold.
    fn commit(&self, bytes: &mut [u8]) -> usize {
        let (messages, crc) = (bytes.len() / MESSAGE_BYTES, crc32c(bytes));
        self.file.lock().expect("no commit panics").commit(bytes);
        assert_eq!(crc32c(bytes), crc, "other bytes were read back");
        self.committed.fetch_add(messages, Ordering::Relaxed);
        messages
    }
}

fn main() -> Result<()> {
    let mut runtime = match env::var_os("ONE_THREAD") {
        Some(_) => Builder::new_current_thread(),
        None => Builder::new_multi_thread(),
    };
    runtime.enable_all().build()?.block_on(listen())
}

async fn listen() -> Result<()> {
    let flag = |name| env::args().skip_while(|word| word != name).nth(1).ok_or(format!("{name} is missing"));
    let dir = PathBuf::from(flag("--data-dir")?);
    fs::create_dir(&dir)?;
    let (file, partition) =
        (BareLog::create(&dir.join("log")).into(), BareLog::create(&dir.join("partition")));
    let log = Arc::new(Log {
        file,
        committed: 0.into(),
        is_read: false.into(),
        undelivered: Semaphore::new(0),
        producers: Arc::default(),
        thread_lender: ThreadLender::start(),
    });
    let committer = env::var_os("INLINE").is_none().then(|| commit_thread(Arc::clone(&log), partition));
    let listener = TcpListener::bind(flag("--addr")?).await?;
    loop {
        tokio::spawn(serve(listener.accept().await?.0, Arc::clone(&log), committer.clone()));
    }
}

fn commit_thread(log: Arc<Log>, partition: BareLog) -> Committer {
    let (committer, waiting): (Committer, _) = mpsc::channel();
    let (serving, copy) = (Handle::current(), copy_thread(Arc::clone(&log), partition));
    thread::spawn(move || {
        let (mut joined, mut gathered) = (Vec::new(), 0);
        for first in &waiting {
            let mut producers: Vec<_> = iter::once(first).chain(waiting.try_iter()).collect();
            if producers.len() == 1 {
                // A lone request could have gone straight to its partition.
                let (mut bytes, producer) = producers.remove(0);
                _ = producer.send(log.commit(&mut bytes));
            } else {
                joined.clear();
                producers.iter().for_each(|(bytes, _)| joined.extend_from_slice(bytes));
                gathered += log.commit(&mut joined);
                // One task wakes them all: each wake from this thread would cost a system call.
                serving.spawn(async { producers.into_iter().for_each(|(_, producer)| _ = producer.send(0)) });
            }
            if gathered >= if log.is_read.load(Ordering::Relaxed) { 1 } else { GATHERED } {
                copy.send(mem::take(&mut gathered)).expect("no copy panics");
            }
        }
    });
    committer
}

/// Returns where to send the number of messages that wait for the partition.
fn copy_thread(log: Arc<Log>, mut partition: BareLog) -> mpsc::Sender<usize> {
    let (serving, (copy, copies)) = (Handle::current(), mpsc::channel());
    thread::spawn(move || {
        let mut filler = Vec::new();
        for first in &copies {
            thread::sleep(LINGER);
            let (messages, log) = (first + copies.try_iter().sum::<usize>(), Arc::clone(&log));
            filler.resize(messages * MESSAGE_BYTES, 1);
            partition.commit(&mut filler);
            serving.spawn(async move { log.undelivered.add_permits(messages) });
        }
    });
    copy
}

/// Assumes that one read is one request. A batch is read until `]}`.
async fn serve(mut stream: TcpStream, log: Arc<Log>, committer: Option<Committer>) -> Result<()> {
    stream.set_nodelay(true)?;
    let delivery = format!(r#"{{{FIELDS},"payload":"{:MESSAGE_BYTES$}"}}"#, "");
    let (mut request, mut answer) = (Vec::with_capacity(4096), Vec::new());
    while stream.read_buf(&mut request).await? > 0 {
        let (text, times) = if request.starts_with(b"POST /v1/topics/bench/produce/batch") {
            while !request.ends_with(b"]}") && stream.read_buf(&mut request).await? > 0 {}
            produce(payloads_of_batch(&request).ok_or("an invalid batch")?, &log, committer.as_ref()).await?;
            ("", 0)
        } else if request.starts_with(b"POST /v1/topics/bench/produce") {
            // Pads the short requests of the set-up, so that each counts as one message.
            request.resize(request.len().max(MESSAGE_BYTES), 0);
            produce(request[request.len() - MESSAGE_BYTES..].to_vec(), &log, committer.as_ref()).await?;
            ("", 0)
        } else if request.starts_with(b"GET /v1/topics/bench/consume") {
            log.is_read.store(true, Ordering::Relaxed);
            tokio::select! {
                biased;
                first = log.undelivered.acquire() => first?.forget(),
                // A consumer that has left must take no message.
                _ = stream.read_u8() => break,
            }
            let more = if memmem::find(&request, b"&max=").is_some() { BATCH - 1 } else { 0 };
            (&*delivery, 1 + log.undelivered.forget_permits(more))
        } else if request.starts_with(b"POST /v1/topics/bench/ack?") {
            ("", 0)
        } else if request.starts_with(b"POST /v1/topics/bench/ack") {
            (r#"{"status":204}"#, 1 + memchr_iter(b',', &request).count())
        } else {
            (&*format!(r#"{{"high_watermark":{},"name":"bench"}}"#, log.committed.load(Ordering::Relaxed)), 1)
        };
        answer.clear();
        match text.len() * times {
            0 => write!(answer, "HTTP/1.1 204 No Content\r\n{DATE}\r\n\r\n")?,
            length => write!(answer, "HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n{DATE}\r\n\r\n")?,
        }
        (0..times).for_each(|_| answer.extend_from_slice(text.as_bytes()));
        stream.write_all(&answer).await?;
        request.clear();
    }
    Ok(())
}

fn payloads_of_batch(request: &[u8]) -> Option<Vec<u8>> {
    #[derive(serde::Deserialize)]
    struct Batch<'a> {
        #[serde(borrow)]
        messages: Vec<Message<'a>>,
    }
    #[derive(serde::Deserialize)]
    struct Message<'a> {
        #[serde(borrow)]
        payload: &'a serde_json::value::RawValue,
    }
    let (_, body) = str::from_utf8(request).ok()?.split_once("\r\n\r\n")?;
    let batch: Batch<'_> = serde_json::from_str(body).ok()?;
    Some(batch.messages.iter().map(|message| message.payload.get()).collect::<String>().into_bytes())
}

async fn produce(mut bytes: Vec<u8>, log: &Arc<Log>, committer: Option<&Committer>) -> Result<()> {
    let running = Arc::clone(&log.producers);
    let is_lone = bytes.len() == MESSAGE_BYTES && Arc::strong_count(&running) == 2;
    let visible = match committer {
        None => log.commit(&mut bytes),
        Some(_) if is_lone && let Some(loan) = log.thread_lender.as_ref().and_then(ThreadLender::lend) => {
            let (is_read, log) = (log.is_read.load(Ordering::Relaxed), Arc::clone(log));
            return Ok(loan
                .run(is_read, move || log.undelivered.add_permits(log.commit(&mut bytes)))
                .await?);
        }
        Some(committer) => {
            let (done, committed) = oneshot::channel();
            committer.send((bytes, done))?;
            committed.await?
        }
    };
    log.undelivered.add_permits(visible);
    if visible > 0 && log.is_read.load(Ordering::Relaxed) {
        // The consumer gets its answer first.
        tokio::task::yield_now().await;
    }
    Ok(())
}
