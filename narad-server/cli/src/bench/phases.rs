//! Runs the phases of a benchmark: first produce, then consume.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::{Duration, Instant},
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::task::coop::unconstrained;

use super::{
    BenchArgs,
    body::Batch,
    drain,
    figures::{Figures, Phase},
    live,
    produce::{self, Load},
};
use crate::{
    client::Client,
    error::{CliError, Outcome},
    output::Output,
    terminal::interrupted,
};

/// Runs the command.
pub(crate) async fn run(args: BenchArgs, client: &Client, out: &mut Output) -> Result<Outcome, CliError> {
    let batch = args.batch().transpose().map_err(CliError::Usage)?;
    // A missing topic or server is a mistake, so report it before measuring.
    client.topic(&args.topic, None).await?;
    let (clean, interrupted) = produce_all(&args, batch, client, out).await?;
    if !args.consume || interrupted {
        return Ok(Outcome::of(clean));
    }
    out.flush()?;
    let drained = drain_all(&args, client, out).await?;
    Ok(Outcome::of(clean && drained))
}

/// Returns whether everything worked, and whether the user interrupted the run.
async fn produce_all(
    args: &BenchArgs,
    batch: Option<Batch>,
    client: &Client,
    out: &mut Output,
) -> Result<(bool, bool), CliError> {
    let requests = produce::requests(client, args, batch.as_ref())?;
    let (figures, stop, started) = (Mutex::new(Figures::new()?), AtomicBool::new(false), Instant::now());
    // The limit prevents an overflow; no run lasts a year.
    let end = started + args.duration.min(Duration::from_secs(365 * 24 * 3600));
    let load = Load {
        client,
        batch,
        figures: &figures,
        stop: &stop,
        left: AtomicU64::new(args.messages.unwrap_or(u64::MAX)),
        end,
    };
    let connections: FuturesUnordered<_> = (0..args.connections)
        .zip(requests)
        .map(|(index, request)| produce::connection(&load, args, index, request))
        .collect();
    let interrupted = tokio::select! {
        never = live::show("produce", &figures, started, out) => match never {},
        (_, interrupted) = all(connections, &stop) => interrupted,
    };
    let figures = figures.into_inner();
    // At a fixed rate, the pause after the last request counts too.
    let planned = args.rate.map_or(0.0, |rate| figures.messages as f64 / rate.get() as f64);
    let took = started.elapsed().max(Duration::from_secs_f64(planned));
    let phase = Phase {
        name: "produce",
        request: if args.batch > 1 { "batch produce" } else { "produce" },
        batch: Some(args.batch),
        topic: &args.topic,
        connections: args.connections,
        took,
        interrupted,
    };
    figures.report(phase, out)?;
    Ok((figures.errors() == 0, interrupted))
}

/// Returns true if everything worked.
async fn drain_all(args: &BenchArgs, client: &Client, out: &mut Output) -> Result<bool, CliError> {
    let (figures, stop, started) = (Mutex::new(Figures::new()?), AtomicBool::new(false), Instant::now());
    let connections: FuturesUnordered<_> =
        (0..args.connections).map(|_| drain::connection(client, &args.topic, &figures, &stop)).collect();
    let (last, interrupted) = tokio::select! {
        never = live::show("consume", &figures, started, out) => match never {},
        ended = all(connections, &stop) => ended,
    };
    // Do not count the last wait, which found no more messages.
    let last = last.into_iter().flatten().max().unwrap_or(started);
    let phase = Phase {
        name: "consume",
        request: "batch ack",
        batch: None,
        topic: &args.topic,
        connections: args.connections,
        took: last.duration_since(started),
        interrupted,
    };
    let figures = figures.into_inner();
    figures.report(phase, out)?;
    Ok(figures.errors() == 0)
}

/// Runs the connections to their end. An interrupt stops them early. Returns their results, and whether there was an
/// interrupt.
async fn all<T>(
    mut connections: FuturesUnordered<impl Future<Output = T>>,
    stop: &AtomicBool,
) -> (Vec<T>, bool) {
    let mut interrupted = std::pin::pin!(interrupted());
    let (mut ended, mut was_interrupted) = (Vec::new(), false);
    loop {
        tokio::select! {
            () = &mut interrupted, if !was_interrupted => {
                was_interrupted = true;
                stop.store(true, Ordering::Relaxed);
            }
            // All connections are one task. With tokio's budget for a task, most of their polls would be in vain.
            next = unconstrained(connections.next()) => match next {
                Some(end) => ended.push(end),
                None => return (ended, was_interrupted),
            },
        }
    }
}
