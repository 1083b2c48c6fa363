//! The simulated time on which the other tests run.

use std::{
    thread,
    time::{Duration, Instant},
};

use tokio::{sync::oneshot, time::sleep};

use crate::sim_cluster::{clock, simulate, sleep_really};

const WORK: Duration = Duration::from_millis(100);
/// More than a step of a skip.
const SLACK: Duration = Duration::from_millis(50);

#[test]
#[cfg(target_os = "linux")]
fn time_skips_while_all_threads_sleep() {
    if std::env::var_os("NARAD_STALL_EVERY").is_some() {
        return eprintln!("nothing is skipped while the disk stalls");
    }
    simulate(async {
        let minute = Duration::from_secs(60);
        let begun = Instant::now();

        sleep(minute).await;

        assert!(clock().monotonic() >= minute);
        assert!(begun.elapsed() < minute);
    });
}

#[test]
fn time_does_not_run_ahead_of_a_thread_that_works() {
    simulate(async {
        let (done, lead) = oneshot::channel();
        let begun = Instant::now();

        thread::spawn(move || {
            while begun.elapsed() < WORK {
                std::hint::spin_loop();
            }
            done.send(clock().monotonic().saturating_sub(begun.elapsed()))
        });

        assert!(lead.await.unwrap() < SLACK);
    });
}

#[test]
fn a_real_sleep_is_not_skipped() {
    simulate(async {
        let begun = Instant::now();

        sleep_really(WORK + SLACK).await;

        assert!(begun.elapsed() >= WORK);
    });
}
