//! The jobs: the load of each, what it is compared with, and which figures it reports.

use crate::turn::Sample;

/// The clients of a job. Each has a connection of its own, with one request at a time.
#[derive(Clone, Copy)]
pub struct Load {
    pub partitions: usize,
    pub producers: usize,
    /// Messages in a produce.
    pub batch: usize,
    /// Each payload is a string with many escaped quotes, in place of an object.
    pub quoted: bool,
    pub keys: bool,
    pub consumers: usize,
    /// Each producer consumes and acks a message before it sends the next, in place of `consumers`.
    pub lockstep: bool,
    /// Each partition has a consumer of its own, in place of `consumers`.
    pub pinned: bool,
    /// Each partition begins with a message that is not due before the job ends.
    pub delayed: bool,
    /// So many produces come before the clock starts. Unless it is 0, only consumers are measured.
    pub backlog: usize,
    /// The most messages in a consume, and so in an ack.
    pub consume_max: usize,
    /// Consumers ask for the binary form, as the clients do.
    pub binary: bool,
    /// Sends one message at a time to a consumer that waits for it, with pauses.
    pub paced: bool,
    /// Produces with `narad bench`.
    pub by_command: bool,
    /// Uses the clients of [`crate::spread`], and so Kafka's protocol.
    pub kafka: bool,
    /// The payloads of those clients are random bytes. Otherwise they are all alike.
    pub random: bool,
}

#[derive(Clone, Copy)]
pub enum Baseline {
    /// Redis, with the job's load on one stream, or on one for each partition of Kafka.
    Redis,
    /// The measured build, with this program's clients in place of `narad bench`.
    OwnClients,
    /// The measured build, with the job's load on this many partitions.
    Partitions(usize),
}

/// A row of the table.
pub struct Figure {
    /// Follows the description of the job.
    pub what: &'static str,
    pub unit: &'static str,
    pub of: fn(&Sample) -> f64,
}

pub struct Job {
    pub name: &'static str,
    pub what: &'static str,
    pub load: Load,
    pub baseline: Baseline,
    pub figures: &'static [Figure],
}

const RATE: &[Figure] = &[Figure { what: "", unit: "a second", of: |sample| sample.rate }];
const DELAY: &[Figure] = &[
    Figure { what: ", median", unit: "ms", of: |sample| sample.median_ms },
    Figure { what: ", p99", unit: "ms", of: |sample| sample.p99_ms },
];
const RATE_AND_COSTS: &[Figure] = &[
    Figure { what: "", unit: "a second", of: |sample| sample.rate },
    Figure { what: ", p99 of a request", unit: "ms", of: |sample| sample.p99_ms },
    Figure { what: ", syncs", unit: "for 1,000 records", of: |sample| sample.syncs },
];
const MEMORY: &[Figure] = &[
    Figure { what: ", idle", unit: "MB", of: |sample| sample.idle_mb },
    Figure { what: ", at most with 256 connections", unit: "MB", of: |sample| sample.peak_mb },
];

const fn producers(producers: usize) -> Load {
    Load {
        partitions: 6,
        producers,
        batch: 1,
        quoted: false,
        keys: false,
        consumers: 0,
        lockstep: false,
        pinned: false,
        backlog: 0,
        delayed: false,
        consume_max: 1,
        binary: false,
        paced: false,
        by_command: false,
        kafka: false,
        random: false,
    }
}

const fn lockstep(clients: usize) -> Load {
    Load { lockstep: true, ..producers(clients) }
}

const KEYS: Load = Load { keys: true, ..producers(64) };
const FLOW: Load = Load { consumers: 64, ..producers(64) };
const FLOW_IN_BATCHES: Load = Load { consumers: 2, consume_max: 100, ..producers(64) };

const fn against_redis(name: &'static str, what: &'static str, load: Load) -> Job {
    Job { name, what, load, baseline: Baseline::Redis, figures: RATE }
}

const fn spread(name: &'static str, what: &'static str, partitions: usize, load: Load) -> Job {
    let load = Load { partitions, ..load };
    Job { name, what, load, baseline: Baseline::Partitions(6), figures: RATE }
}

const fn command(name: &'static str, what: &'static str, load: Load) -> Job {
    let load = Load { by_command: true, ..load };
    Job { name, what, load, baseline: Baseline::OwnClients, figures: RATE }
}

const fn kafka(name: &'static str, what: &'static str, partitions: usize) -> Job {
    let load = Load { kafka: true, partitions, batch: 50, ..producers(16) };
    Job { figures: RATE_AND_COSTS, ..against_redis(name, what, load) }
}

pub const JOBS: &[Job] = &[
    against_redis("produce-1", "single messages, 1 connection", producers(1)),
    against_redis("produce-4", "single messages, 4 connections", producers(4)),
    against_redis("produce-16", "single messages, 16 connections", producers(16)),
    against_redis("produce-64", "single messages, 64 connections", producers(64)),
    against_redis("produce-256", "single messages, 256 connections", producers(256)),
    spread("partitions-60", "64 connections, 60 partitions", 60, producers(64)),
    spread("partitions-600", "64 connections, 600 partitions", 600, producers(64)),
    spread("keys-60", "64 connections, 60 partitions, with keys", 60, KEYS),
    spread("keys-600", "64 connections, 600 partitions, with keys", 600, KEYS),
    spread("consumers-single", "64 + 64 connections, 600 partitions", 600, FLOW),
    spread(
        "consumers-delayed",
        "64 + 64 connections, a delayed message in each of 600 partitions",
        600,
        Load { delayed: true, ..FLOW },
    ),
    spread("consumers-batch", "2 consumers with batches, 600 partitions", 600, FLOW_IN_BATCHES),
    spread(
        "consumers-pinned",
        "a consumer for each of 600 partitions",
        600,
        Load { pinned: true, ..FLOW_IN_BATCHES },
    ),
    spread(
        "consumers-keys",
        "2 consumers with batches, 600 partitions, with keys",
        600,
        Load { keys: true, ..FLOW_IN_BATCHES },
    ),
    spread(
        "backlog-single",
        "64 consumers of a backlog in 600 partitions",
        600,
        Load { backlog: 600, batch: 1000, ..FLOW },
    ),
    spread(
        "backlog-batch",
        "2 consumers with batches, a backlog in 600 partitions",
        600,
        Load { backlog: 600, batch: 1000, ..FLOW_IN_BATCHES },
    ),
    against_redis(
        "drain",
        "2 consumers consume and ack a backlog, in batches of 100",
        Load { backlog: 1000, batch: 1000, binary: true, ..FLOW_IN_BATCHES },
    ),
    against_redis("flow-single", "produce, consume and ack, 64 + 64 connections", FLOW),
    against_redis(
        "flow-batch",
        "64 single producers, 2 consumers with batches of up to 100",
        FLOW_IN_BATCHES,
    ),
    against_redis("lockstep-4", "4 connections each produce, consume and ack in turn", lockstep(4)),
    against_redis("lockstep-16", "16 connections each produce, consume and ack in turn", lockstep(16)),
    against_redis("lockstep-64", "64 connections each produce, consume and ack in turn", lockstep(64)),
    against_redis(
        "lockstep-keys",
        "64 connections each produce, consume and ack in turn, with keys",
        Load { keys: true, ..lockstep(64) },
    ),
    Job {
        figures: DELAY,
        ..against_redis(
            "waiting",
            "from a produce to a consumer that waits",
            Load { consumers: 1, paced: true, ..producers(1) },
        )
    },
    against_redis(
        "batch-1",
        "messages in batches of 1,000, 1 connection",
        Load { batch: 1000, ..producers(1) },
    ),
    against_redis(
        "batch-4",
        "messages in batches of 1,000, 4 connections",
        Load { batch: 1000, ..producers(4) },
    ),
    against_redis(
        "batch-quoted",
        "messages in batches of 1,000, 1 connection, strings with escaped quotes",
        Load { batch: 1000, quoted: true, ..producers(1) },
    ),
    kafka("spread-1", "Kafka, records with keys in 1 partition", 1),
    kafka("spread-12", "Kafka, records with keys in 12 partitions", 12),
    kafka("spread-120", "Kafka, records with keys in 120 partitions", 120),
    kafka("spread-600", "Kafka, records with keys in 600 partitions", 600),
    command("command-1", "`narad bench`, 1 connection", producers(1)),
    command("command-64", "`narad bench`, 64 connections", producers(64)),
    command("command-256", "`narad bench`, 256 connections", producers(256)),
    command(
        "command-batch",
        "`narad bench`, batches of 1,000, 4 connections",
        Load { batch: 1000, ..producers(4) },
    ),
    Job { figures: MEMORY, ..against_redis("memory", "resident memory", producers(256)) },
];

/// Returns the jobs of a list such as `produce,batch-4`.
pub fn named(list: &str) -> Result<Vec<&'static Job>, String> {
    let mut jobs = Vec::new();
    for name in list.split(',') {
        let before = jobs.len();
        jobs.extend(JOBS.iter().filter(|job| job.name == name || job.name.split('-').next() == Some(name)));
        if jobs.len() == before {
            return Err(format!("there is no job {name:?}"));
        }
    }
    Ok(jobs)
}
