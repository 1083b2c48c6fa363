//! Measures the load of the shards that this node serves, and says what etcd should have about each.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use crate::state::Report;

/// A stated load stays while the measured one is this near. So noise changes no key in etcd, and no decision.
const TOLERANCE: (f64, f64) = (0.125, 250.0);

/// What a shard has done, and what it keeps.
#[derive(Clone, Copy)]
pub(crate) struct Sample {
    /// Its calls and the KiB that it wrote to the bucket, since this node opened it.
    pub(crate) work: u64,
    pub(crate) partitions: u64,
}

/// Measures one shard for as long as one epoch lasts.
pub(crate) struct Meter {
    pub(crate) report: Report,
    begun: Instant,
    last: (Instant, u64),
    /// The moving average of the work a second.
    load: f64,
}

pub(crate) type Meters = BTreeMap<u32, Meter>;

impl Meter {
    /// Goes on from what the last owner has reported. Otherwise a busy shard would look idle after each hand-over.
    pub(crate) fn new(epoch: u64, before: Report, now: Instant) -> Self {
        let report = Report { epoch: Some(epoch), is_rested: false, ..before };
        Self { report, begun: now, last: (now, 0), load: before.load as f64 }
    }

    /// Returns true if it is time for a sample.
    pub(crate) fn is_due(&self, rest: Duration, now: Instant) -> bool {
        now - self.last.0 >= rest / 30
    }

    /// Takes a sample in. The average covers about a fifth of `rest`.
    pub(crate) fn add(&mut self, sample: Sample, rest: Duration, now: Instant) {
        let (seconds, work) = ((now - self.last.0).as_secs_f64(), sample.work.saturating_sub(self.last.1));
        if seconds > 0.0 {
            let share = 1.0 - (-seconds * 5.0 / rest.as_secs_f64()).exp();
            self.load += (work as f64 / seconds - self.load) * share;
            self.last = (now, sample.work);
        }
        let stated = self.report.load as f64;
        if (self.load - stated).abs() > (stated * TOLERANCE.0).max(TOLERANCE.1) {
            self.report.load = self.load as u64;
        }
        (self.report.partitions, self.report.is_rested) = (sample.partitions, now - self.begun >= rest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REST: Duration = Duration::from_secs(300);

    /// Returns the report after each sample. The samples are 10 seconds apart, and have these `rates`.
    fn reports(load_before: u64, rates: impl Iterator<Item = u64>) -> Vec<Report> {
        let (mut now, mut work) = (Instant::now(), 0);
        let mut meter = Meter::new(1, Report { load: load_before, ..Report::default() }, now);
        let sample = |rate| {
            (now, work) = (now + REST / 30, work + rate * 10);
            meter.add(Sample { work, partitions: 1 }, REST, now);
            meter.report
        };
        rates.map(sample).collect()
    }

    #[test]
    fn cl_15_noise_and_a_hand_over_leave_the_stated_load_alone() {
        let noisy = reports(10_000, [5_000, 15_000].into_iter().cycle().take(100));

        assert!(noisy.iter().all(|report| report.load == 10_000));
        assert_eq!(noisy.iter().position(|report| report.is_rested), Some(29));
    }

    #[test]
    fn cl_15_a_lasting_load_is_stated_before_the_shard_has_rested() {
        let last = *reports(0, std::iter::repeat_n(10_000, 29)).last().unwrap();

        assert!((8_500..=10_000).contains(&last.load) && !last.is_rested, "{last:?}");
    }
}
