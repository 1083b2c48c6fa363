//! The rows of Markdown. A value is the median of the rounds, and a ratio is the median of the ratios within a round.

use crate::{
    jobs::{Baseline, Job},
    median::Median,
    server::Program,
    turn::Sample,
};

/// The samples of one build in one job, and those of the same rounds that it is compared with.
pub struct Series<'a> {
    /// The build, if there are several.
    pub build: Option<Program<'a>>,
    pub own: &'a [Sample],
    pub baseline: &'a [Sample],
    pub first_build: Option<&'a [Sample]>,
}

type Field = fn(&Sample) -> f64;

pub fn print_head() {
    println!("| what | result | compared with | processor time for a message | most memory | job |");
    println!("| --- | --- | --- | --- | --- | --- |");
}

pub fn print_rows(job: &Job, series: &Series<'_>) {
    let Series { build, own, baseline, first_build } = *series;
    let build = build.map(|build| format!(" ({build})")).unwrap_or_default();
    let other = match job.baseline {
        Baseline::Redis => "Redis".to_owned(),
        Baseline::OwnClients => "broker-bench".to_owned(),
        Baseline::Partitions(count) => format!("{count} partitions"),
    };
    let processor: Field = |sample| sample.processor_us;
    for figure in job.figures {
        let (what, result, unit) =
            (format!("{}{}{build}", job.what, figure.what), value(own, figure.of), figure.unit);
        let mut compared =
            format!("{} of {other}: {}", ratio(own, baseline, figure.of), value(baseline, figure.of));
        let mut cost = format!("{} µs; {other}: {}", value(own, processor), value(baseline, processor));
        if let Some(first) = first_build {
            compared += &format!("; {} of the first build", ratio(own, first, figure.of));
            cost += &format!("; {} of the first build", ratio(own, first, processor));
        }
        let memory = value(own, |sample| sample.peak_mb);
        println!("| {what} | {result} {unit} | {compared} | {cost} | {memory} MB | `{}` |", job.name);
    }
}

fn ratio(own: &[Sample], other: &[Sample], field: Field) -> Median {
    Median::of(own.iter().zip(other).map(|(own, other)| field(own) / field(other)))
}

/// Returns the median with about three significant digits, such as 0.25, 36.4 or 33,100.
fn value(samples: &[Sample], field: Field) -> String {
    let median = Median::of(samples.iter().map(field)).value;
    if median < 100.0 {
        return format!("{median:.*}", if median < 10.0 { 2 } else { 1 });
    }
    let step = 10f64.powf(median.log10().floor() - 2.0);
    let mut digits = format!("{:.0}", (median / step).round() * step);
    for at in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(at, ',');
    }
    digits
}
