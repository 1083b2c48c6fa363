//! Runs short reads that arrive together on one blocking thread.
//!
//! After a change of the metadata, each running request looks up its topic and user again. With a thread for each, the
//! allocator would keep memory for dozens of threads.

use std::panic::{AssertUnwindSafe, catch_unwind};

use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot},
    task::spawn_blocking,
};

type Job = Box<dyn FnOnce() + Send>;

/// The lookups whose thread has not begun yet.
#[derive(Default)]
pub(crate) struct Lookups(Mutex<Option<mpsc::UnboundedSender<Job>>>);

impl Lookups {
    /// Runs `work` on a blocking thread. The receiver fails if `work` panics, or if the runtime shuts down.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (answer, answered) = oneshot::channel();
        let mut job: Job = Box::new(move || _ = answer.send(work()));
        let mut waiting = self.0.lock();
        if let Some(waiting) = &*waiting {
            let Err(refused) = waiting.send(job) else { return answered };
            job = refused.0;
        }
        let (sender, mut jobs) = mpsc::unbounded_channel();
        _ = waiting.insert(sender).send(job);
        drop(waiting);
        spawn_blocking(move || {
            // Later lookups take another thread, so that a read that hangs does not hold them up.
            jobs.close();
            while let Some(job) = jobs.blocking_recv() {
                _ = catch_unwind(AssertUnwindSafe(job));
            }
        });
        answered
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::{runtime::Builder, task, time::timeout};

    use super::*;

    #[test]
    fn waiting_lookups_share_a_task_even_if_one_panics_or_is_dropped() {
        let runtime = Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
        runtime.block_on(async {
            let (lookups, (hold, held)) = (Lookups::default(), oneshot::channel::<()>());
            spawn_blocking(|| held.blocking_recv());

            drop(lookups.run(task::id));
            let first = lookups.run(task::id);
            let panics = lookups.run(|| panic!("on purpose"));
            let last = lookups.run(task::id);
            drop(hold);

            assert!(panics.await.is_err());
            assert_eq!(first.await.unwrap(), last.await.unwrap());
        });
    }

    #[tokio::test]
    async fn a_new_lookup_passes_one_that_hangs() {
        let (lookups, (_hold, held)) = (Lookups::default(), oneshot::channel::<()>());
        let (begin, begun) = oneshot::channel();
        let _hangs = lookups.run(|| (begin.send(()), held.blocking_recv()));
        begun.await.unwrap();

        assert_eq!(timeout(Duration::from_secs(60), lookups.run(|| 7)).await, Ok(Ok(7)));
    }
}
