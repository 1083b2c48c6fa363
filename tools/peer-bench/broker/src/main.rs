//! Measures builds of the broker and Redis Streams in turns, and prints rows of Markdown; see ../README.md.

mod command;
mod connection;
mod cycle;
mod http;
mod jobs;
mod load;
#[path = "../../src/median.rs"]
mod median;
mod protocol;
mod resp;
mod server;
mod spread;
mod table;
mod turn;

use std::{env, mem, path::PathBuf, process::ExitCode, time::Duration};

use jobs::{Baseline, JOBS, Job, Load};
use server::{Build, Program};
use turn::Sample;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const USAGE: &str = "\
broker-bench [--jobs NAME,...] [--rounds N] [--seconds S] [--dir DIR] [--consumers N] [--random] ([NAME=VALUE...] NARAD)...
broker-bench cycle PORT SECONDS [QUEUE_URL]

  NARAD      a `narad` program. Further ones are also compared with the first
  NAME=VALUE an environment variable for the next program
  --jobs     names of jobs, or their first words, such as `produce` (all)
  --rounds   how often each server has its turn (9)
  --seconds  how long a turn is measured (1)
  --dir      a directory on the disk to measure (the temporary directory)

For the jobs `spread`:
  --consumers  so many consumers share the partitions, and read along (0)
  --random     the payloads do not compress";

struct Options {
    builds: Vec<Build>,
    jobs: Vec<&'static Job>,
    rounds: usize,
    duration: Duration,
    dir: PathBuf,
    consumers: usize,
    random: bool,
}

fn main() -> ExitCode {
    let outcome = match env::args().skip(1).collect::<Vec<_>>().split_first() {
        Some((first, arguments)) if first == "cycle" => cycle::run(arguments),
        _ => options().and_then(|options| run(&options)),
    };
    let Err(error) = outcome else { return ExitCode::SUCCESS };
    eprintln!("broker-bench: {error}");
    ExitCode::FAILURE
}

fn usage() -> String {
    let names: Vec<_> = JOBS.iter().map(|job| job.name).collect();
    format!("{USAGE}\n\njobs: {}", names.join(" "))
}

fn options() -> Result<Options> {
    let mut options = Options {
        builds: Vec::new(),
        jobs: JOBS.iter().collect(),
        rounds: 9,
        duration: Duration::from_secs(1),
        dir: env::temp_dir(),
        consumers: 0,
        random: false,
    };
    let (mut arguments, mut variables) = (env::args().skip(1), Vec::new());
    while let Some(argument) = arguments.next() {
        let mut value = || arguments.next().ok_or_else(|| format!("{argument} needs a value"));
        match argument.as_str() {
            "--jobs" => options.jobs = jobs::named(&value()?).map_err(|why| format!("{why}\n{}", usage()))?,
            "--rounds" => {
                let rounds = value()?.parse().ok().filter(|&rounds| rounds > 0);
                options.rounds = rounds.ok_or("--rounds needs a whole number above 0")?;
            }
            "--seconds" => {
                let seconds = value()?.parse().ok().filter(|seconds| (0.01..=3600.0).contains(seconds));
                options.duration = Duration::from_secs_f64(seconds.ok_or("--seconds needs 0.01 to 3600")?);
            }
            "--consumers" => {
                options.consumers = value()?.parse().or(Err("--consumers needs a whole number"))?
            }
            "--random" => options.random = true,
            "--dir" => options.dir = value()?.into(),
            _ if argument.starts_with('-') => return Err(usage().into()),
            _ => match argument.split_once('=').filter(|(name, _)| !name.contains('/')) {
                Some((name, value)) => variables.push((name.to_owned(), value.to_owned())),
                None => {
                    options.builds.push(Build { path: argument.into(), variables: mem::take(&mut variables) })
                }
            },
        }
    }
    if let Some((name, _)) = variables.first() {
        return Err(format!("{name} must come before the program that it is for").into());
    }
    if options.builds.is_empty() { Err(usage().into()) } else { Ok(options) }
}

fn run(options: &Options) -> Result<()> {
    table::print_head();
    for job in &options.jobs {
        let Options { consumers, random, .. } = *options;
        let load = if job.load.kafka { Load { consumers, random, ..job.load } } else { job.load };
        let builds = options.builds.iter().map(Program::Narad);
        let mut turns: Vec<_> = builds.clone().map(|build| (build, load)).collect();
        match job.baseline {
            Baseline::Redis => turns.push((Program::Redis, load)),
            Baseline::OwnClients => {
                turns.extend(builds.map(|build| (build, Load { by_command: false, ..load })));
            }
            Baseline::Partitions(partitions) => {
                turns.extend(builds.map(|build| (build, Load { partitions, ..load })));
            }
        }
        let samples = in_turns(&turns, options).map_err(|error| format!("{}: {error}", job.name))?;
        let (of_builds, of_baselines) = samples.split_at(options.builds.len());
        // All builds share the one series of Redis.
        let series = options.builds.iter().zip(of_builds).zip(of_baselines.iter().cycle());
        for (number, ((build, own), baseline)) in series.enumerate() {
            let build = (options.builds.len() > 1).then_some(Program::Narad(build));
            let first_build = of_builds.first().filter(|_| number > 0).map(Vec::as_slice);
            table::print_rows(job, &table::Series { build, own, baseline, first_build });
        }
    }
    Ok(())
}

/// Returns the samples of each turn, one for each round.
fn in_turns(turns: &[(Program<'_>, Load)], options: &Options) -> Result<Vec<Vec<Sample>>> {
    let mut samples = vec![Vec::new(); turns.len()];
    for round in 0..options.rounds {
        let mut order: Vec<_> = turns.iter().zip(&mut samples).collect();
        // A turn can pay for the files that the one before it deleted, so none is always the last.
        order.rotate_left(round % turns.len());
        for (&(program, load), samples) in order {
            let sample = turn::take(program, load, options.duration, &options.dir);
            samples.push(sample.map_err(|error| format!("{program}: {error}"))?);
        }
    }
    Ok(samples)
}
