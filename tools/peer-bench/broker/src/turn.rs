//! One turn: a new server, a warm-up, the measured load, and the check that all accepted messages have arrived.

use std::{
    path::Path,
    rc::Rc,
    time::{Duration, Instant},
};

use tokio::{runtime, task::LocalSet, time};

use crate::{
    Result, command,
    connection::Connection,
    jobs::Load,
    load::Clients,
    server::{Program, Server},
    spread::Spread,
};

/// How long a server may take to start, or to catch up with the load.
const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub struct Sample {
    /// Messages a second.
    pub rate: f64,
    /// The server's processor time for a message, until consumers can read the last one.
    pub processor_us: f64,
    /// From a produce to its consumer. For Kafka's load, to its answer. 0 for other loads that are not paced.
    pub median_ms: f64,
    pub p99_ms: f64,
    /// The server's syncs for 1,000 messages.
    pub syncs: f64,
    /// Resident memory with an open topic, before the load.
    pub idle_mb: f64,
    pub peak_mb: f64,
}

pub fn take(program: Program<'_>, load: Load, duration: Duration, dir: &Path) -> Result<Sample> {
    let mut server = Server::start(program, dir, load.kafka)?;
    let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, async {
        let limit = 2 * PATIENCE + 10 * duration;
        let sample = time::timeout(limit, measure(&mut server, load, duration)).await;
        sample.map_err(|_| format!("a request or a message is still missing after {limit:?}"))?
    })
}

async fn measure(server: &mut Server, load: Load, duration: Duration) -> Result<Sample> {
    let mut control = server.ready().await?;
    if load.kafka {
        return measure_spread(server, load, duration);
    }
    let clients = Clients::new(load, server.protocol);
    let (create, first_messages) = server.protocol.create(load.partitions, load.delayed);
    control.ask(&create).await?;
    for produce in &first_messages {
        control.ask(produce).await?;
    }
    clients.accepted.set(first_messages.len());
    arrival(server, &mut control, &clients).await?;
    let idle_mb = server.memory_mb("VmRSS")?;

    clients.fill(&mut control).await?;
    run(server, &clients, load, duration / 4).await?;
    arrival(server, &mut control, &clients).await?;

    let (done_before, before) = (clients.done(), Before::now(server, idle_mb)?);
    let (elapsed, delays) = run(server, &clients, load, duration).await?;
    arrival(server, &mut control, &clients).await?;
    before.sample(server, clients.done() - done_before, elapsed, delays)
}

fn measure_spread(server: &Server, load: Load, duration: Duration) -> Result<Sample> {
    let mut clients = Spread::connect(server.kafka.unwrap_or(server.address), server.kafka.is_some(), load)?;
    let idle_mb = server.memory_mb("VmRSS")?;
    clients.run(Duration::from_secs(1))?;
    let before = Before::now(server, idle_mb)?;
    let (elapsed, delays) = clients.run(duration)?;
    before.sample(server, delays.len() * load.batch, elapsed, delays)
}

/// What a server had used before the measured load.
struct Before {
    processor_time: Duration,
    syncs: f64,
    idle_mb: f64,
}

impl Before {
    fn now(server: &Server, idle_mb: f64) -> Result<Self> {
        Ok(Self { processor_time: server.processor_time()?, syncs: server.syncs(), idle_mb })
    }

    fn sample(
        self,
        server: &Server,
        messages: usize,
        elapsed: Duration,
        mut delays: Vec<Duration>,
    ) -> Result<Sample> {
        let messages = messages as f64;
        let processor_time = server.processor_time()? - self.processor_time;
        delays.sort();
        let percentile_ms = |percent: usize| {
            delays.get(delays.len() * percent / 100).map_or(0.0, |delay| delay.as_secs_f64() * 1e3)
        };
        Ok(Sample {
            rate: messages / elapsed.as_secs_f64(),
            processor_us: processor_time.as_secs_f64() * 1e6 / messages,
            median_ms: percentile_ms(50),
            p99_ms: percentile_ms(99),
            syncs: (server.syncs() - self.syncs) * 1e3 / messages,
            idle_mb: self.idle_mb,
            peak_mb: server.memory_mb("VmHWM")?,
        })
    }
}

/// Returns how long the load took, and the delays of a paced one.
async fn run(
    server: &Server,
    clients: &Rc<Clients>,
    load: Load,
    duration: Duration,
) -> Result<(Duration, Vec<Duration>)> {
    if load.by_command {
        let (messages, elapsed) = command::produce(server, load, duration)?;
        clients.accepted.update(|accepted| accepted + messages);
        return Ok((elapsed, Vec::new()));
    }
    if load.backlog > 0 {
        return Ok((clients.drain(server, duration).await?, Vec::new()));
    }
    let outcome = if load.paced {
        (duration, clients.pace(server, duration).await?)
    } else {
        (clients.saturate(server, duration).await?, Vec::new())
    };
    clients.check_acks()?;
    Ok(outcome)
}

/// Waits until consumers can read exactly as many messages as were accepted.
async fn arrival(server: &Server, control: &mut Connection, clients: &Clients) -> Result<()> {
    let (accepted, until) = (clients.accepted.get(), Instant::now() + PATIENCE);
    loop {
        // Asking costs the server processor time, so the first question is mostly the last.
        time::sleep(Duration::from_millis(50)).await;
        let stored = server.protocol.counted(control.ask(&server.protocol.count()).await?)?;
        if stored == accepted {
            return Ok(());
        }
        if stored > accepted || Instant::now() > until {
            return Err(format!("{accepted} messages were accepted, and {stored} are stored").into());
        }
    }
}
