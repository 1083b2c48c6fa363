//! The inputs of a plain `cargo test`. Their seeds are fixed, so a failure comes from a change of the code.
//! bolero draws new seeds for each run, and is asked for inputs only with `BOLERO_RANDOM_TEST_TIME_MS`.

use std::{
    fmt::Debug,
    panic::{AssertUnwindSafe, catch_unwind},
};

use bolero::{
    ValueGenerator,
    generator::bolero_generator::driver::{ByteSliceDriver, Options},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

/// The number of inputs for a decoder.
const DECODER_CASES: u64 = 50_000;
/// The number of inputs for a target that opens directories.
const DIRECTORY_CASES: u64 = 2_000;

/// Returns how many inputs bolero may draw after its corpus. A fuzzing engine ignores this.
pub fn drawn() -> usize {
    if std::env::var_os("BOLERO_RANDOM_TEST_TIME_MS").is_some() { usize::MAX } else { 0 }
}

/// Runs `target` on fixed inputs of up to `max_len` bytes.
pub fn fixed_bytes(max_len: usize, target: impl Fn(&[u8])) {
    for seed in 0..DECODER_CASES {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut input = vec![0; rng.random_range(0..=max_len)];
        rng.fill(&mut input[..]);
        run(seed, &input[..], &target);
    }
}

/// Runs `target` on fixed values of `generator`.
pub fn fixed_values<T: Debug>(generator: &impl ValueGenerator<Output = T>, target: impl Fn(&T)) {
    for seed in 0..DIRECTORY_CASES {
        let bytes: [u8; 4096] = StdRng::seed_from_u64(seed).random();
        let input = generator.generate(&mut ByteSliceDriver::new(&bytes, &Options::default()));
        run(seed, &input.expect("any bytes give a value"), &target);
    }
}

fn run<T: Debug + ?Sized>(seed: u64, input: &T, target: impl Fn(&T)) {
    let passes = catch_unwind(AssertUnwindSafe(|| target(input))).is_ok();
    assert!(passes, "the input of seed {seed} fails: {input:?}");
}
