//! The random seed of a test run. Set it to reproduce a failure. Also decides how many rounds a test runs.

/// The environment variable with the seed of the run to repeat.
const VARIABLE: &str = "NARAD_SEED";

/// Returns the seed of this run: `NARAD_SEED` (decimal, or hexadecimal after `0x`), or a random one.
///
/// # Panics
/// When `NARAD_SEED` is invalid: a run that was meant to repeat another must not pass by chance.
pub fn seed() -> u64 {
    match std::env::var(VARIABLE) {
        Ok(text) => parse(&text).unwrap_or_else(|| panic!("{VARIABLE}={text}: not a number")),
        Err(_) => rand::random(),
    }
}

/// Returns true if `NARAD_ALL_SEEDS` is set, as in the soak. Without it, long tests run a part of their rounds.
pub fn all_seeds() -> bool {
    std::env::var_os("NARAD_ALL_SEEDS").is_some()
}

/// Returns how many of `all` rounds to run: a quarter, rounded up, or all with [`all_seeds`].
pub fn scaled(all: u64) -> u64 {
    if all_seeds() { all } else { all.div_ceil(4) }
}

/// Returns true if the case with this number runs: every fourth does, or each with [`all_seeds`].
pub fn is_sampled(number: u64) -> bool {
    number.is_multiple_of(4) || all_seeds()
}

fn parse(text: &str) -> Option<u64> {
    match text.strip_prefix("0x") {
        Some(hex) => u64::from_str_radix(hex, 16).ok(),
        None => text.parse().ok(),
    }
}

/// Prints its seed when the test that holds it panics. A [`SimDisk`](super::SimDisk) contains one.
#[derive(Debug)]
pub struct SeedGuard(u64);

impl SeedGuard {
    /// Creates a guard for `seed`.
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// The seed.
    pub fn get(&self) -> u64 {
        self.0
    }
}

impl Drop for SeedGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("repeat this run with {VARIABLE}={}", self.0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn a_seed_is_decimal_or_hexadecimal_and_nothing_else() {
        assert_eq!(parse("17"), Some(17));
        assert_eq!(parse("0xff"), Some(255));
        assert_eq!(parse("seven"), None);
    }
}
