//! Reports skipped offsets as ranges, so that a damaged segment takes one line and not a million.

use crate::output::Output;

/// The offsets skipped so far.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    run: Option<Run>,
    count: u64,
}

#[derive(Debug)]
struct Run {
    first: u64,
    last: u64,
    /// Why the first of them was skipped.
    why: String,
}

impl Gaps {
    /// Notes that `offset` was skipped. Reports the previous range if `offset` does not continue it.
    pub(super) fn pass_over(&mut self, offset: u64, why: String, out: &Output) {
        self.count += 1;
        match &mut self.run {
            Some(run) if run.last.checked_add(1) == Some(offset) => run.last = offset,
            _ => {
                self.report(out);
                self.run = Some(Run { first: offset, last: offset, why });
            }
        }
    }

    /// Notes that all offsets from `first` to `last` were skipped, and reports them.
    pub(super) fn pass_over_all(&mut self, first: u64, last: u64, why: String, out: &Output) {
        self.report(out);
        self.count += (last - first).saturating_add(1);
        self.run = Some(Run { first, last, why });
        self.report(out);
    }

    /// Reports the current range, which has ended.
    pub(super) fn report(&mut self, out: &Output) {
        if let Some(Run { first, last, why }) = self.run.take() {
            if first == last {
                out.complain(format_args!("offset {first}: passed over: {why}"));
            } else {
                out.complain(format_args!("offsets {first} to {last}: passed over: {why}"));
            }
        }
    }

    /// Returns true if no offset was skipped.
    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }
}
