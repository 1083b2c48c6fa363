//! Asks Linux for a short time slice for the threads that do file I/O. Threads that they start inherit it.
//!
//! Such a thread sleeps several times in each fsync. On busy cores, it then waits for the running thread's slice to end,
//! and all its producers wait too. Since Linux 6.12, a thread with a shorter slice goes first. It gets no larger share.

/// Shortens the slice of the calling thread, if the system allows that. Keeps its policy and nice value.
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
pub(super) fn shorten() {
    use std::{fs, sync::LazyLock};

    /// The shortest slice that Linux grants.
    const SLICE_NS: u64 = 100_000;
    const THIS_THREAD: i32 = 0;
    /// A seccomp filter may kill the process for these calls, as systemd's `SystemCallFilter=~@resources` does.
    static IS_UNFILTERED: LazyLock<bool> = LazyLock::new(|| {
        fs::read_to_string("/proc/self/status").is_ok_and(|status| status.contains("\nSeccomp:\t0\n"))
    });

    if *IS_UNFILTERED
        && let Ok(mut attributes) = uapi::sched_getattr(THIS_THREAD, 0)
        && attributes.sched_policy == uapi::c::SCHED_OTHER.cast_unsigned()
    {
        attributes.sched_runtime = SLICE_NS;
        _ = uapi::sched_setattr(THIS_THREAD, &attributes, 0);
    }
}

/// Other systems have no such call, and uapi supports no other processor.
#[cfg(not(all(target_os = "linux", target_arch = "x86_64")))]
pub(super) fn shorten() {}
