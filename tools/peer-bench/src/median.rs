//! The median of some rounds, and how exact it is.

use std::fmt;

/// With six or more independent rounds, `low` to `high` is a confidence interval of about 95 %. With fewer, it spans all.
pub struct Median {
    pub value: f64,
    low: f64,
    high: f64,
}

impl Median {
    pub fn of(rounds: impl IntoIterator<Item = f64>) -> Self {
        let mut rounds = Vec::from_iter(rounds);
        rounds.sort_by(f64::total_cmp);
        let (count, last) = (rounds.len() as f64, rounds.len().saturating_sub(1));
        let at = |index| rounds.get(index).copied().unwrap_or(f64::NAN);
        // The number of rounds below the true median has a binomial distribution. This is its normal approximation.
        let outside = ((count - 1.96 * count.sqrt() - 1.0) / 2.0) as usize;
        let value = f64::midpoint(at(last / 2), at(last.div_ceil(2)));
        Self { value, low: at(outside), high: at(last - outside) }
    }
}

impl fmt::Display for Median {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:.2} ({:.2} to {:.2})", self.value, self.low, self.high)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interval_has_the_ranks_of_the_sign_test() {
        let of = |count: u32| Median::of((1..=count).rev().map(f64::from)).to_string();
        assert_eq!(of(1), "1.00 (1.00 to 1.00)");
        assert_eq!(of(6), "3.50 (1.00 to 6.00)");
        assert_eq!(of(9), "5.00 (2.00 to 8.00)");
        assert_eq!(of(45), "23.00 (16.00 to 30.00)");
        assert_eq!(of(100), "50.50 (40.00 to 61.00)");
    }
}
