//! The least that a broker of Narad's design must do for single messages: one thread serves, and another writes, syncs
//! and reads back all that have arrived. It parses no request, writes each message once, and has no leases.
//!
//! Give it to `broker-bench` in place of `narad`, for the jobs `produce`, `flow` and `waiting`. It knows no other client.
//! With `INLINE=1`, the serving thread commits each message alone, and a disk that hangs blocks every connection.

use std::{
    env,
    error::Error,
    fs::File,
    iter,
    os::unix::fs::FileExt,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
        mpsc,
    },
    thread,
};

use memchr::{memchr_iter, memmem};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    runtime::Handle,
    sync::{Semaphore, oneshot},
};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;
type Committer = mpsc::Sender<oneshot::Sender<()>>;

const MESSAGE_BYTES: usize = 256;
/// The file is written before the start, and commits overwrite it in a circle.
const FILE_BYTES: usize = 4 << 20;
/// The most messages in a consume with `max`.
const BATCH: usize = 100;

struct Log {
    file: File,
    committed: AtomicUsize,
    undelivered: Semaphore,
}

impl Log {
    fn commit(&self, messages: usize) {
        let at = (self.committed.fetch_add(messages, Ordering::Relaxed) * MESSAGE_BYTES % FILE_BYTES) as u64;
        let mut bytes = vec![1; messages * MESSAGE_BYTES];
        self.file.write_all_at(&bytes, at).expect("the write");
        self.file.sync_data().expect("the fsync");
        self.file.read_exact_at(&mut bytes, at).expect("the read-back");
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let flag = |name| env::args().skip_while(|word| word != name).nth(1).ok_or(format!("{name} is missing"));
    let file = File::create_new(flag("--data-dir")?)?;
    (0..FILE_BYTES as u64).step_by(4096).try_for_each(|at| file.write_all_at(&[0; 4096], at))?;
    file.sync_all()?;
    let log = Arc::new(Log { file, committed: AtomicUsize::new(0), undelivered: Semaphore::new(0) });
    let committer = env::var_os("INLINE").is_none().then(|| commit_thread(Arc::clone(&log)));
    let listener = TcpListener::bind(flag("--addr")?).await?;
    loop {
        tokio::spawn(serve(listener.accept().await?.0, Arc::clone(&log), committer.clone()));
    }
}

fn commit_thread(log: Arc<Log>) -> Committer {
    let (committer, waiting): (Committer, _) = mpsc::channel();
    let serving = Handle::current();
    thread::spawn(move || {
        for first in &waiting {
            let producers: Vec<_> = iter::once(first).chain(waiting.try_iter()).collect();
            log.commit(producers.len());
            let log = Arc::clone(&log);
            // One task wakes them all: each wake from this thread would cost a system call.
            serving.spawn(async move {
                log.undelivered.add_permits(producers.len());
                producers.into_iter().for_each(|producer| _ = producer.send(()));
            });
        }
    });
    committer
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
