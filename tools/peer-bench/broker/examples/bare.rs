//! The least that a broker of Narad's design must do for single messages: a thread on each core serves, and another
//! writes, syncs and reads back all that have arrived. One more copies them to a partition, and only then do consumers
//! get them. It parses no request, and has no checksums or leases.
//!
//! Give it to `broker-bench` in place of `narad`, for the jobs `produce`, `flow` and `waiting`. It knows no other client.
//! With `ONE_THREAD=1`, a single thread serves, however many cores there are.
//! With `INLINE=1`, the serving thread commits each message alone, and a disk that hangs blocks every connection.

#[path = "../../src/bare_log.rs"]
mod bare_log;

use std::{
    env,
    error::Error,
    fs, iter, mem,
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
use memchr::{memchr_iter, memmem};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    runtime::{Builder, Handle},
    sync::{Semaphore, oneshot},
};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;
type Committer = mpsc::Sender<oneshot::Sender<()>>;

const MESSAGE_BYTES: usize = 256;
/// The fewest messages in a commit to a partition without consumers.
const GATHERED: usize = 2048;
/// How long messages gather for a partition with consumers.
const LINGER: Duration = Duration::from_millis(5);
/// The most messages in a consume with `max`.
const BATCH: usize = 100;

struct Log {
    file: Mutex<BareLog>,
    committed: AtomicUsize,
    is_read: AtomicBool,
    undelivered: Semaphore,
}

impl Log {
    fn commit(&self, messages: usize) {
        self.file.lock().expect("no commit panics").commit(messages * MESSAGE_BYTES);
        self.committed.fetch_add(messages, Ordering::Relaxed);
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
    let log =
        Arc::new(Log { file, committed: 0.into(), is_read: false.into(), undelivered: Semaphore::new(0) });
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
        let mut gathered = 0;
        for first in &waiting {
            let producers: Vec<_> = iter::once(first).chain(waiting.try_iter()).collect();
            log.commit(producers.len());
            // A lone message could have gone straight to its partition.
            let direct = usize::from(producers.len() == 1);
            gathered += producers.len() - direct;
            if gathered >= if log.is_read.load(Ordering::Relaxed) { 1 } else { GATHERED } {
                copy.send(mem::take(&mut gathered)).expect("no copy panics");
            }
            let log = Arc::clone(&log);
            // One task wakes them all: each wake from this thread would cost a system call.
            serving.spawn(async move {
                log.undelivered.add_permits(direct);
                producers.into_iter().for_each(|producer| _ = producer.send(()));
            });
        }
    });
    committer
}

/// Returns where to send the number of messages that wait for the partition.
fn copy_thread(log: Arc<Log>, mut partition: BareLog) -> mpsc::Sender<usize> {
    let (serving, (copy, copies)) = (Handle::current(), mpsc::channel());
    thread::spawn(move || {
        for first in &copies {
            thread::sleep(LINGER);
            let (messages, log) = (first + copies.try_iter().sum::<usize>(), Arc::clone(&log));
            partition.commit(messages * MESSAGE_BYTES);
            serving.spawn(async move { log.undelivered.add_permits(messages) });
        }
    });
    copy
}

/// Takes each read for a whole request.
async fn serve(mut stream: TcpStream, log: Arc<Log>, committer: Option<Committer>) -> Result<()> {
    stream.set_nodelay(true)?;
    let delivery = format!(r#"{{"receipt_handle":"0","payload":"{:MESSAGE_BYTES$}"}}"#, "");
    let mut request = Vec::with_capacity(4096);
    while stream.read_buf(&mut request).await? > 0 {
        let body = if request.starts_with(b"POST /v1/topics/bench/produce") {
            produce(&log, committer.as_ref()).await?;
            String::new()
        } else if request.starts_with(b"GET /v1/topics/bench/consume") {
            log.is_read.store(true, Ordering::Relaxed);
            tokio::select! {
                biased;
                first = log.undelivered.acquire() => first?.forget(),
                // A consumer that has left must take no message.
                _ = stream.read_u8() => break,
            }
            let more = if memmem::find(&request, b"&max=").is_some() { BATCH - 1 } else { 0 };
            delivery.repeat(1 + log.undelivered.forget_permits(more))
        } else if request.starts_with(b"POST /v1/topics/bench/ack") {
            r#"{"status":204}"#.repeat(1 + memchr_iter(b',', &request).count())
        } else {
            format!(r#"{{"high_watermark":{},"name":"bench"}}"#, log.committed.load(Ordering::Relaxed))
        };
        let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(answer.as_bytes()).await?;
        request.clear();
    }
    Ok(())
}

async fn produce(log: &Log, committer: Option<&Committer>) -> Result<()> {
    let Some(committer) = committer else {
        log.commit(1);
        log.undelivered.add_permits(1);
        return Ok(());
    };
    let (done, committed) = oneshot::channel();
    committer.send(done)?;
    Ok(committed.await?)
}
