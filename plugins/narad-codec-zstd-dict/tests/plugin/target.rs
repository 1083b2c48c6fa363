//! Checks that small frames of real records become at most half as large as with plain zstd at the same level.

use narad_core::{format::Record, testkit::SimDisk};

use crate::support::{self, codec, maintain, record, total};

fn measure(name: &str, records: &[Record]) {
    let (sample, later) = records.split_at(records.len().min(2000) / 2);
    let codec = codec(&SimDisk::new(1));
    let plain = total(&codec, later);
    maintain(&codec, sample);
    let with = total(&codec, later);
    println!(
        "{name}: {plain} bytes plain, {with} with a dictionary: {:.2} times",
        plain as f64 / with as f64
    );
    assert!(with * 2 <= plain, "{name}: {plain} bytes plain, {with} with a dictionary");
}

#[test]
fn real_records_a_frame_each_take_half_of_what_plain_zstd_takes() {
    if let Ok(samples) = std::env::var("NARAD_SAMPLES") {
        for file in ["flights.jsonl", "earthquakes.jsonl"] {
            let lines = std::fs::read_to_string(format!("{samples}/data/{file}")).unwrap();
            let lines = lines.lines().zip(0..).map(|(line, n)| record(n, line.as_bytes().to_vec()));
            measure(file, &lines.collect::<Vec<_>>());
        }
    }
    measure("records made here", &support::records("order", 0..3000));
}
