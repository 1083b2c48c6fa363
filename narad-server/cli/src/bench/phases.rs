//! Runs the phases of a benchmark: first produce, then consume.

use std::{
    pin::pin,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::{Duration, Instant},
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::{task::coop::unconstrained, time::timeout};

use super::{
    BenchArgs,
    body::Batch,
    connections, drain,
    figures::{Figures, Phase},
    live,
    produce::{self, Load},
};
use crate::{
    client::{Client, Repeater},
    error::{CliError, Outcome},
    output::Output,
    terminal::interrupted,
};

/// How long running requests may take after an interrupt.
const GRACE: Duration = Duration::from_secs(3);

/// Runs the command.
pub(crate) async fn run(mut args: BenchArgs, client: &Client, out: &mut Output) -> Result<Outcome, CliError> {
    let batch = args.batch().transpose().map_err(CliError::Usage)?;
    // A missing topic or server is a mistake, so report it before measuring.
    client.with_own_pool().topic(&args.topic, None).await?;
    let mut repeaters = connections::open(client, args.connections, out).await;
    args.connections = u16::try_from(repeaters.len()).unwrap_or(args.connections);
    let (clean, interrupted) = produce_all(&args, batch, client, &mut repeaters, out).await?;
    if !args.consume || interrupted {
        return Ok(Outcome::of(clean));
    }
    out.flush()?;
    let drained = drain_all(&args, &mut repeaters, out).await?;
    Ok(Outcome::of(clean && drained))
}

/// Returns whether everything worked, and whether the user interrupted the run.
async fn produce_all(
    args: &BenchArgs,
    batch: Option<Batch>,
    client: &Client,
    repeaters: &mut [Repeater<'_>],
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
        left: AtomicU64::new(args.most_messages()),
        end,
    };
    let connections: FuturesUnordered<_> = (0..args.connections)
        .zip(requests)
        .zip(repeaters)
        .map(|((index, request), repeater)| produce::connection(&load, args, index, request, repeater))
        .collect();
    let work = async {
        all(connections).await;
        load.finish(args, started).await;
    };
    let interrupted = tokio::select! {
        never = live::show("produce", &figures, started, out) => match never {},
        interrupted = interruptible(work, &stop) => interrupted,
    };
    let figures = figures.into_inner();
    let phase = Phase {
        name: "produce",
        request: if args.batch > 1 { "batch produce" } else { "produce" },
        batch: Some(args.batch),
        topic: &args.topic,
        connections: args.connections,
        took: started.elapsed(),
        interrupted,
    };
    figures.report(phase, out)?;
    Ok((figures.errors() == 0, interrupted))
}

/// Returns true if everything worked.
async fn drain_all(
    args: &BenchArgs,
    repeaters: &mut [Repeater<'_>],
    out: &mut Output,
) -> Result<bool, CliError> {
    let (figures, stop, started) = (Mutex::new(Figures::new()?), AtomicBool::new(false), Instant::now());
    let connections: FuturesUnordered<_> = repeaters
        .iter_mut()
        .map(|repeater| drain::connection(repeater, &args.topic, &figures, &stop))
        .collect();
    let interrupted = tokio::select! {
        never = live::show("consume", &figures, started, out) => match never {},
        interrupted = interruptible(all(connections), &stop) => interrupted,
    };
    let figures = figures.into_inner();
    let phase = Phase {
        name: "consume",
        request: "batch ack",
        batch: None,
        topic: &args.topic,
        connections: args.connections,
        took: figures.last_ack.unwrap_or(started).duration_since(started),
        interrupted,
    };
    figures.report(phase, out)?;
    Ok(figures.errors() == 0)
}

/// Runs the connections to their end.
async fn all(mut connections: FuturesUnordered<impl Future<Output = ()>>) {
    // All connections are one task. With tokio's budget for a task, most of their polls would be in vain.
    while unconstrained(connections.next()).await.is_some() {}
}

/// Runs `work`. After an interrupt, sets `stop`, gives the work a moment to end, and returns true.
async fn interruptible(work: impl Future<Output = ()>, stop: &AtomicBool) -> bool {
    let mut work = pin!(work);
    tokio::select! {
        biased;
        () = interrupted() => {}
        () = &mut work => return false,
    }
    stop.store(true, Ordering::Relaxed);
    _ = timeout(GRACE, work).await;
    true
}
