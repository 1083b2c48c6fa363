//! A bounded queue and the task that sends its items. Adding an item never waits: if the queue is full, the item is
//! counted and dropped. Items wait in the queue while the collector is away.

use std::{fmt::Debug, pin::pin, time::Duration};

use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, timeout},
};

use crate::failures;

/// The queue holds this many full batches.
const BATCHES: usize = 4;
/// How long a batch that is not full waits for more items.
const LINGER: Duration = Duration::from_secs(1);
/// How often to check the queue during that wait.
const TICK: Duration = Duration::from_millis(10);
/// How often to check the queue while a batch is being sent.
const LOOK: Duration = Duration::from_millis(100);

/// The sending end of the queue.
#[derive(Debug)]
pub(super) struct Queue<T> {
    items: mpsc::Sender<T>,
    /// The failure kind under which dropped items are counted.
    dropped: &'static str,
}

impl<T> Queue<T> {
    /// Creates a queue for `capacity` items, and its receiving end.
    pub(super) fn new(dropped: &'static str, capacity: usize) -> (Self, mpsc::Receiver<T>) {
        let (items, waiting) = mpsc::channel(capacity);
        (Self { items, dropped }, waiting)
    }

    /// Adds an item, or counts it as dropped if the queue is full.
    pub(super) fn offer(&self, item: T) {
        if self.items.try_send(item).is_err() {
            failures::count(self.dropped);
        }
    }
}

/// Sends items in batches until `ending` is true and the queue is empty, or until `send` returns false.
///
/// `want` is called with false while the queue is full, because new items are then useless.
pub(super) async fn send_all<T, F>(
    mut waiting: mpsc::Receiver<T>,
    mut ending: watch::Receiver<bool>,
    want: impl Fn(bool),
    send: impl Fn(Vec<T>) -> F,
) where
    F: Future<Output = bool>,
{
    let (mut batch, full) = (Vec::new(), waiting.max_capacity() / BATCHES);
    loop {
        tokio::select! {
            taken = waiting.recv_many(&mut batch, full) => if taken == 0 { return },
            () = ended(&mut ending) => {
                if waiting.is_empty() {
                    return;
                }
            }
        }
        // The task looks now and then. If it waited for items, each of them would wake it.
        let until = Instant::now() + LINGER;
        while batch.len() + waiting.len() < full && Instant::now() < until && !*ending.borrow() {
            sleep(TICK).await;
        }
        while batch.len() < full
            && let Ok(item) = waiting.try_recv()
        {
            batch.push(item);
        }
        if batch.is_empty() {
            continue;
        }
        if !watching(&waiting, &want, send(std::mem::take(&mut batch))).await {
            return;
        }
        want(true);
    }
}

/// Returns the result of `sending`. If the queue fills up meanwhile, calls `want` with false.
async fn watching<T>(
    waiting: &mpsc::Receiver<T>,
    want: &impl Fn(bool),
    sending: impl Future<Output = bool>,
) -> bool {
    let mut sending = pin!(sending);
    loop {
        match timeout(LOOK, &mut sending).await {
            Ok(goes_on) => return goes_on,
            Err(_) if waiting.capacity() == 0 => want(false),
            Err(_) => {}
        }
    }
}

/// Waits for the shutdown.
pub(super) async fn ended(ending: &mut watch::Receiver<bool>) {
    // The sender lives as long as the tasks.
    let _ = ending.wait_for(|&ending| ending).await;
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;
    use tokio::time::sleep_until;

    use super::*;

    const WAITING: usize = 2048;
    const BATCH: usize = WAITING / BATCHES;

    #[tokio::test(start_paused = true)]
    async fn items_leave_in_batches_and_what_waits_leaves_at_the_end() {
        let (queue, waiting) = Queue::new("test_dropped", WAITING);
        let (end, ending) = watch::channel(false);
        let sent = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&sent);
        let send = move |batch: Vec<u32>| {
            seen.lock().push(batch);
            async { true }
        };
        let sending = tokio::spawn(send_all(waiting, ending, |_| {}, send));
        queue.offer(1);
        queue.offer(2);
        tokio::time::sleep(LINGER * 2).await;
        assert_eq!(*sent.lock(), [vec![1, 2]]);
        queue.offer(3);
        tokio::task::yield_now().await;
        end.send_replace(true);
        sending.await.unwrap();
        assert_eq!(*sent.lock(), [vec![1, 2], vec![3]]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_offer_never_waits_and_what_does_not_fit_is_counted_and_no_more_is_wanted() {
        let (queue, waiting) = Queue::new("test_overflow", WAITING);
        let (_end, ending) = watch::channel(false);
        let wanted = Arc::new(Mutex::new(true));
        let told = Arc::clone(&wanted);
        let send = |_: Vec<usize>| std::future::pending();
        let hanging = tokio::spawn(send_all(waiting, ending, move |more| *told.lock() = more, send));
        for item in 0..WAITING + BATCH + 100 {
            if item == WAITING {
                assert!(*wanted.lock());
            }
            queue.offer(item);
            if item == BATCH {
                // The first batch is taken and hangs.
                tokio::time::sleep(LINGER * 2).await;
            }
        }
        let dropped = failures::counted("test_overflow");
        assert!((1..=100 + BATCH as u64).contains(&dropped), "{dropped}");
        tokio::time::sleep(LOOK * 2).await;
        assert!(!*wanted.lock());
        hanging.abort();
    }

    #[tokio::test(start_paused = true)]
    async fn items_are_wanted_and_kept_while_the_collector_is_away() {
        let (queue, waiting) = Queue::new("test_away", WAITING);
        let (end, ending) = watch::channel(false);
        let (sent, back) = (Arc::new(Mutex::new(Vec::new())), Instant::now() + Duration::from_secs(60));
        let seen = Arc::clone(&sent);
        let send = move |batch: Vec<usize>| {
            seen.lock().extend(batch);
            async move {
                sleep_until(back).await;
                true
            }
        };
        let sending = tokio::spawn(send_all(waiting, ending, |more| assert!(more), send));

        for item in 0..WAITING {
            queue.offer(item);
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        end.send_replace(true);
        sending.await.unwrap();

        assert!(*sent.lock() == (0..WAITING).collect::<Vec<_>>());
    }
}
