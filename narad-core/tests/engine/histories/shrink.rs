//! Makes a failing history shorter and simpler, as long as it still fails.

use super::steps::{Drive, Plan};

/// The most histories to try.
const TRIES: usize = 1000;
/// The number of disk seeds to try with each of them.
const CHANCES: u64 = 8;

struct Shrinking<F> {
    plan: Plan,
    why: String,
    tries: usize,
    fails: F,
}

/// Returns the shortest failing history found, and its failure.
pub fn shrink(plan: Plan, why: String, fails: impl Fn(&Plan) -> Option<String>) -> (Plan, String) {
    let mut shrinking = Shrinking { plan, why, tries: 0, fails };
    loop {
        let before = (shrinking.plan.steps.len(), shrinking.plan.weight());
        shrinking.drop_runs();
        shrinking.simplify();
        if (shrinking.plan.steps.len(), shrinking.plan.weight()) == before || shrinking.tries >= TRIES {
            return (shrinking.plan, shrinking.why);
        }
    }
}

impl<F: Fn(&Plan) -> Option<String>> Shrinking<F> {
    /// Tries a plan, and keeps it if it still fails.
    fn keep(&mut self, plan: Plan) -> bool {
        if self.tries >= TRIES {
            return false;
        }
        self.tries += 1;
        // Without a step, the disk's random choices hit other calls, so try a few seeds.
        for chance in 0..CHANCES {
            let mut plan = plan.clone();
            plan.setup.disk_seed = plan.setup.disk_seed.wrapping_add(chance);
            if let Some(why) = (self.fails)(&plan) {
                (self.plan, self.why) = (plan, why);
                return true;
            }
        }
        false
    }

    /// Drops runs of steps: first half of them, then a quarter, down to single ones.
    fn drop_runs(&mut self) {
        let mut run = self.plan.steps.len().div_ceil(2);
        while run > 0 {
            let mut end = self.plan.steps.len();
            while end > 0 {
                let start = end.saturating_sub(run);
                let mut shorter = self.plan.clone();
                shorter.steps.drain(start..end);
                self.keep(shorter);
                end = start.min(self.plan.steps.len());
            }
            run /= 2;
        }
    }

    /// Simplifies the drive and each step.
    fn simplify(&mut self) {
        if self.plan.setup.drive == Drive::Garbled {
            let mut plain = self.plan.clone();
            plain.setup.drive = Drive::Honest;
            self.keep(plain);
        }
        for index in 0..self.plan.steps.len() {
            loop {
                let plainer = self.plan.steps[index].plainer();
                let kept = plainer.into_iter().any(|step| {
                    let mut plan = self.plan.clone();
                    plan.steps[index] = step;
                    self.keep(plan)
                });
                if !kept {
                    break;
                }
            }
        }
    }
}
