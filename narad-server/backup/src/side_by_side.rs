//! Copies small files side by side. In an object store each file costs a request, and most of a broker's files are small.

use std::{
    panic::resume_unwind,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    thread,
};

use tokio::runtime::Handle;

const THREADS: usize = 16;
/// Larger files are copied one at a time: each needs large buffers, and keeps a disk busy.
const SMALL: u64 = 1 << 20;

/// Calls `copy` for each file, and returns the results in the order of `files`. `len` gives the size of a file.
///
/// # Errors
/// A copy has failed. No further one begins, and all running ones have ended.
pub fn copy_side_by_side<F: Sync, T: Send, E: Send>(
    files: &[F],
    len: impl Fn(&F) -> u64,
    copy: impl Fn(&F) -> Result<T, E> + Sync,
) -> Result<Vec<T>, E> {
    let (small, large): (Vec<_>, Vec<_>) = files.iter().enumerate().partition(|(_, file)| len(file) <= SMALL);
    let (next, runtime) = (AtomicUsize::new(0), Handle::try_current().ok());
    let numbered = |&(index, file): &(usize, &F)| copy(file).map(|copied| (index, copied));
    let work = || {
        // A disk may need the caller's runtime.
        let _entered = runtime.as_ref().map(Handle::enter);
        let own = std::iter::from_fn(|| small.get(next.fetch_add(1, Relaxed)));
        own.map(numbered).collect::<Result<Vec<_>, E>>().inspect_err(|_| next.store(small.len(), Relaxed))
    };
    let mut copied = thread::scope(|scope| {
        // If the system has no more threads, the others do the work.
        let spawn = |_| thread::Builder::new().name("narad-copy".into()).spawn_scoped(scope, work).ok();
        let others: Vec<_> = (1..THREADS.min(small.len())).map_while(spawn).collect();
        let mut copied = work()?;
        for other in others {
            copied.extend(other.join().unwrap_or_else(|panic| resume_unwind(panic))?);
        }
        Ok(copied)
    })?;
    for file in &large {
        copied.push(numbered(file)?);
    }
    copied.sort_unstable_by_key(|&(index, _)| index);
    Ok(copied.into_iter().map(|(_, copied)| copied).collect())
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn large_files_stay_with_the_caller_and_the_results_keep_their_order() {
        let (sizes, caller) = (Vec::from_iter((SMALL - 50..SMALL + 50).rev()), thread::current().id());
        let copy = |&len: &u64| (len <= SMALL || thread::current().id() == caller).then_some(len).ok_or(len);

        assert_eq!(copy_side_by_side(&sizes, |&len| len, copy).unwrap(), sizes);
    }

    #[test]
    fn each_thread_has_the_runtime_and_its_failure_counts() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let (_entered, all, caller) = (runtime.enter(), Barrier::new(THREADS), thread::current().id());
        let copy = |_: &u64| {
            all.wait();
            if thread::current().id() == caller { Ok(()) } else { Err(Handle::try_current().is_ok()) }
        };

        assert_eq!(copy_side_by_side(&[0; THREADS], |&len| len, copy), Err(true));
    }
}
