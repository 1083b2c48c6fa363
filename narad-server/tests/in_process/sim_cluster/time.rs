//! Simulated time, which skips the waits of a cluster.
//!
//! Tokio's clock and the clock of the engine move together. They skip ahead only while all threads sleep. While a thread
//! works, or waits for a processor, they move by ticks. A tick that comes late is not made up for, so time slows down with
//! a busy machine. Only Linux shows what the threads do: elsewhere, nothing is skipped.
//!
//! The background threads of a store sleep in real time. A test that waits a fixed time for them calls [`sleep_really`].

use std::{
    env,
    ffi::OsString,
    fs::{self, File},
    io::Read,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    path::Path,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

use futures_util::future::poll_fn;
use narad_core::{
    clock::{Clock, SystemClock},
    internal::testkit::is_alone,
    runtime::Runtime,
    testkit::ManualClock,
};
use tokio::{
    runtime::{Builder, Handle},
    sync::{Notify, oneshot},
    time::Instant,
};

/// The step of time while threads work, and the least real time between two such steps. A skip begins with it too.
const TICK: Duration = Duration::from_millis(2);
/// The steps of a skip double up to this. A timer can be late by one step.
const LONGEST_STEP: Duration = Duration::from_millis(32);

static CLOCK: OnceLock<ManualClock> = OnceLock::new();
static ENGINES: Mutex<Vec<Runtime>> = Mutex::new(Vec::new());
/// Notified when tokio has no task to run.
static OUT_OF_TASKS: Notify = Notify::const_new();
static TICKED: Notify = Notify::const_new();
static REAL_SLEEPS: Mutex<Vec<RealSleep>> = Mutex::new(Vec::new());
/// How often the future of the test was polled.
static POLLS: AtomicU32 = AtomicU32::new(0);

/// A call of [`sleep_really`].
struct RealSleep {
    time: Duration,
    began: Instant,
    really_began: std::time::Instant,
}

impl RealSleep {
    /// Returns true if the sleep is over, or lags behind real time.
    fn allows_skip(&self) -> bool {
        self.began.elapsed() >= self.time || self.began.elapsed() < self.really_began.elapsed()
    }
}

/// Runs the body of a `#[test]` on simulated time. The test gets a process of its own, so that all threads are its own.
pub(crate) fn simulate(test: impl Future<Output = ()>) {
    if !is_alone() {
        return;
    }
    CLOCK.set(ManualClock::at(SystemClock::new().unix_ms())).unwrap();
    let mut builder = Builder::new_current_thread();
    builder.enable_all().start_paused(true).on_thread_park(|| OUT_OF_TASKS.notify_waiters());
    let runtime = builder.build().unwrap();
    runtime.spawn(move_time());
    let mut test = Box::pin(test);
    let counted = poll_fn(|context| {
        POLLS.fetch_add(1, Relaxed);
        test.as_mut().poll(context)
    });
    let outcome = catch_unwind(AssertUnwindSafe(|| runtime.block_on(counted)));
    // A drop would wait for the ticker, which ends with the process.
    runtime.shutdown_background();
    outcome.unwrap_or_else(|panic| resume_unwind(panic));
}

/// Returns the clock for the nodes: the simulated one within [`simulate`], and otherwise that of the system.
pub(crate) fn clock() -> Arc<dyn Clock> {
    match CLOCK.get() {
        Some(clock) => Arc::new(clock.clone()),
        None => Arc::new(SystemClock::new()),
    }
}

/// Sleeps for `time`. Meanwhile, simulated time does not overtake real time.
pub(crate) async fn sleep_really(time: Duration) {
    let sleep = RealSleep { time, began: Instant::now(), really_began: std::time::Instant::now() };
    REAL_SLEEPS.lock().unwrap().push(sleep);
    tokio::time::sleep(time).await;
}

/// Makes the timers of an engine follow simulated time. Its own thread would wait for them in real time.
pub(super) fn drive_timers(engine: &Runtime) {
    if CLOCK.get().is_some() {
        ENGINES.lock().unwrap().push(engine.clone());
    }
}

/// Moves both clocks for ever: by a tick, or by growing steps while nothing else can happen.
async fn move_time() {
    let own_threads = [thread_id(), start_ticker().await];
    // A stalled call of the simulated disk sleeps, although it stands for a thread that works.
    let has_stalls = env::var_os("NARAD_STALL_EVERY").is_some();
    let mut step = TICK;
    let mut may_skip = true;
    loop {
        tokio::select! {
            biased;
            () = TICKED.notified() => {
                advance(TICK).await;
                may_skip = true;
            }
            () = OUT_OF_TASKS.notified(), if may_skip && !has_stalls => {
                let is_allowed = REAL_SLEEPS.lock().unwrap().iter().all(RealSleep::allows_skip);
                may_skip = is_allowed && is_idle(&own_threads).await;
                if may_skip {
                    advance(step).await;
                }
                step = if may_skip { LONGEST_STEP.min(step * 2) } else { TICK };
            }
        }
    }
}

/// Starts the thread that ticks in real time, and returns its id. While a blocking task runs, tokio does not move its
/// paused clock by itself.
async fn start_ticker() -> Option<OsString> {
    let (started, id) = oneshot::channel();
    tokio::task::spawn_blocking(move || {
        _ = started.send(thread_id());
        loop {
            thread::sleep(TICK);
            TICKED.notify_one();
        }
    });
    id.await.unwrap()
}

async fn advance(time: Duration) {
    CLOCK.get().unwrap().advance(time);
    ENGINES.lock().unwrap().iter().for_each(|engine| _ = engine.run_due());
    tokio::time::advance(time).await;
}

/// Returns true if all other threads sleep, and none has woken a task before it fell asleep.
async fn is_idle(own_threads: &[Option<OsString>]) -> bool {
    let Ok(threads) = fs::read_dir("/proc/self/task") else { return false };
    let mut others = threads.flatten().filter(|thread| !own_threads.contains(&Some(thread.file_name())));
    if others.any(|thread| is_working(&thread.path())) || Handle::current().metrics().global_queue_depth() > 0
    {
        return false;
    }
    // The future of the test is in no queue.
    let polls = POLLS.load(Relaxed);
    tokio::task::yield_now().await;
    POLLS.load(Relaxed) == polls
}

/// Returns true if a thread runs, or waits for a processor or for the kernel.
fn is_working(thread: &Path) -> bool {
    // The line begins like `123 (name) R`, and the name has at most 15 bytes.
    let mut start = [0; 32];
    let is_read = File::open(thread.join("stat")).and_then(|mut stat| stat.read_exact(&mut start)).is_ok();
    let state = start.iter().rposition(|&byte| byte == b')').and_then(|end| start.get(end + 2));
    is_read && state != Some(&b'S')
}

fn thread_id() -> Option<OsString> {
    Some(fs::read_link("/proc/thread-self").ok()?.file_name()?.to_owned())
}
