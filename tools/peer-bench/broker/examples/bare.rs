//! The least that a broker of Narad's design must do for a lone message: one thread serves, and another writes, syncs
//! and reads back. With `INLINE=1`, the serving thread does it all, and a disk that hangs blocks every connection.
//!
//! Give it to `broker-bench` in place of `narad`, for the jobs `produce-1` and `waiting`. It knows no other client.

use std::{
    env,
    error::Error,
    fs::File,
    os::unix::fs::FileExt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
    thread,
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    runtime,
    sync::{Semaphore, oneshot},
};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;
type Committer = mpsc::Sender<oneshot::Sender<()>>;

const MESSAGE: [u8; 256] = [1; 256];
/// The file is written before the start, so no commit makes it longer.
const FILE_BYTES: u64 = 4 << 20;

struct Log {
    file: File,
    committed: AtomicU64,
    undelivered: Semaphore,
}

impl Log {
    fn commit(&self) {
        let at = self.committed.fetch_add(1, Ordering::Relaxed) * MESSAGE.len() as u64 % FILE_BYTES;
        self.file.write_all_at(&MESSAGE, at).expect("the write");
        self.file.sync_data().expect("the fsync");
        self.file.read_exact_at(&mut [0; MESSAGE.len()], at).expect("the read-back");
        self.undelivered.add_permits(1);
    }
}

fn main() -> Result<()> {
    let flag = |name| env::args().skip_while(|word| word != name).nth(1).ok_or(format!("{name} is missing"));
    let file = File::create_new(flag("--data-dir")?)?;
    (0..FILE_BYTES).step_by(4096).try_for_each(|at| file.write_all_at(&[0; 4096], at))?;
    file.sync_all()?;
    let log = Arc::new(Log { file, committed: AtomicU64::new(0), undelivered: Semaphore::new(0) });
    let committer = env::var_os("INLINE").is_none().then(|| commit_thread(Arc::clone(&log)));
    runtime::Builder::new_current_thread().enable_io().build()?.block_on(async {
        let listener = TcpListener::bind(flag("--addr")?).await?;
        loop {
            tokio::spawn(serve(listener.accept().await?.0, Arc::clone(&log), committer.clone()));
        }
    })
}

fn commit_thread(log: Arc<Log>) -> Committer {
    let (committer, producers): (Committer, _) = mpsc::channel();
    thread::spawn(move || {
        for producer in producers {
            log.commit();
            _ = producer.send(());
        }
    });
    committer
}

/// Takes each read for a whole request.
async fn serve(mut stream: TcpStream, log: Arc<Log>, committer: Option<Committer>) -> Result<()> {
    stream.set_nodelay(true)?;
    let mut request = [0; 4096];
    while stream.read(&mut request).await? > 0 {
        let body = if request.starts_with(b"POST /v1/topics/bench/produce") {
            if let Some(committer) = &committer {
                let (done, committed) = oneshot::channel();
                committer.send(done)?;
                committed.await?;
            } else {
                log.commit();
            }
            String::new()
        } else if request.starts_with(b"GET /v1/topics/bench/consume") {
            log.undelivered.acquire().await?.forget();
            r#"{"receipt_handle":"0"}"#.to_owned()
        } else {
            format!(r#"{{"high_watermark":{},"status":204}}"#, log.committed.load(Ordering::Relaxed))
        };
        let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(answer.as_bytes()).await?;
    }
    Ok(())
}
