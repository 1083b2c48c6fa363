//! Records with keys, as Java's Kafka client sends them: each request has a few records for each of many partitions.
//! Redis gets a stream for each partition, and a pipeline for each request. Each connection has a thread.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Error, Read, Result, Write},
    net::{SocketAddr, TcpStream},
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
    thread,
    time::{Duration, Instant, SystemTime},
};

use crate::{jobs::Load, load::PAYLOAD_BYTES};

/// A list of one topic, up to its name.
const TOPIC: &[u8] = b"\0\0\0\x01\0\x06spread";
const KEY: &str = "customer";
/// How long an answer may take, and how long consumers may need to catch up.
const PATIENCE: Duration = Duration::from_secs(60);
/// How long a consumer's request waits for a record.
const WAIT_MS: u32 = 100;

/// The connections of a load. The topic has no other records than theirs.
pub struct Spread {
    producers: Vec<Client>,
    consumers: Vec<Client>,
    /// The records that consumers have yet to read.
    unread: usize,
}

struct Client {
    socket: BufReader<TcpStream>,
    is_kafka: bool,
    load: Load,
    random: u64,
    /// The partitions of a consumer, each with its next offset or the two halves of its last id.
    positions: BTreeMap<usize, (u64, u64)>,
}

impl Spread {
    /// Creates the topic, and opens each partition with a record.
    pub fn connect(address: SocketAddr, is_kafka: bool, load: Load) -> Result<Self> {
        let connect = |number: usize| {
            let socket = TcpStream::connect(address)?;
            socket.set_nodelay(true)?;
            socket.set_read_timeout(Some(PATIENCE))?;
            let own = (number..load.partitions).step_by(load.consumers.max(1));
            let positions = own.map(|partition| (partition, (0, 0))).collect();
            let random = (number as u64) << 40;
            Ok(Client { socket: BufReader::new(socket), is_kafka, load, random, positions })
        };
        let mut first = connect(load.producers)?;
        if is_kafka {
            first.call(
                19,
                2,
                &[TOPIC, &int(load.partitions), &[0, 1], &[0; 8], &int(60_000), &[0]].concat(),
            )?;
        }
        first.produce(&(0..load.partitions).map(|partition| (partition, 1)).collect())?;
        Ok(Self {
            producers: (0..load.producers).map(connect).collect::<Result<_>>()?,
            consumers: (0..load.consumers.min(load.partitions)).map(connect).collect::<Result<_>>()?,
            unread: load.partitions,
        })
    }

    /// Produces for `duration`. Consumers go on until they have read every record.
    /// Returns the time until the last record, and how long each produce took.
    pub fn run(&mut self, duration: Duration) -> Result<(Duration, Vec<Duration>)> {
        let (began, producing) = (Instant::now(), AtomicUsize::new(self.producers.len()));
        let (accepted, read) = (AtomicUsize::new(std::mem::take(&mut self.unread)), AtomicUsize::new(0));
        let produce = |client: &mut Client| {
            let times = client.produce_until(began + duration);
            accepted.fetch_add(times.as_ref().map_or(0, Vec::len) * client.load.batch, SeqCst);
            producing.fetch_sub(1, SeqCst);
            Ok((began.elapsed(), times?))
        };
        let consume = |client: &mut Client| {
            let mut last = Duration::ZERO;
            while (producing.load(SeqCst) > 0 || read.load(SeqCst) < accepted.load(SeqCst))
                && began.elapsed() < duration + PATIENCE
            {
                let records = if client.is_kafka { client.fetch()? } else { client.xread()? };
                read.fetch_add(records, SeqCst);
                last = if records > 0 { began.elapsed() } else { last };
            }
            Ok((last, Vec::new()))
        };
        let outcomes: Result<Vec<_>> = thread::scope(|scope| {
            let producers = self.producers.iter_mut().map(|client| scope.spawn(|| produce(client)));
            let consumers = self.consumers.iter_mut().map(|client| scope.spawn(|| consume(client)));
            let threads: Vec<_> = producers.chain(consumers).collect();
            threads.into_iter().map(|thread| thread.join().expect("no client panics")).collect()
        });
        let (ends, times): (Vec<_>, Vec<_>) = outcomes?.into_iter().unzip();
        let (accepted, read) = (accepted.into_inner(), read.into_inner());
        if !self.consumers.is_empty() && read != accepted {
            return Err(Error::other(format!("{accepted} records were accepted, and {read} read")));
        }
        Ok((ends.into_iter().max().unwrap_or_default(), times.concat()))
    }
}

impl Client {
    /// SplitMix64.
    fn random(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.random ^ (self.random >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    fn payload(&mut self) -> [u8; PAYLOAD_BYTES] {
        let mut payload = [b'x'; PAYLOAD_BYTES];
        if self.load.random {
            payload.as_chunks_mut().0.fill_with(|| self.random().to_le_bytes());
        }
        payload
    }

    fn produce_until(&mut self, until: Instant) -> Result<Vec<Duration>> {
        let mut times = Vec::new();
        while Instant::now() < until {
            let mut counts = BTreeMap::new();
            for _ in 0..self.load.batch {
                *counts.entry(self.random() as usize % self.load.partitions).or_default() += 1;
            }
            let sent = Instant::now();
            self.produce(&counts)?;
            times.push(sent.elapsed());
        }
        Ok(times)
    }

    /// Sends so many records to each partition. A refusal is an error.
    fn produce(&mut self, counts: &BTreeMap<usize, usize>) -> Result<()> {
        if !self.is_kafka {
            return self.xadd(counts);
        }
        let mut body = [&[255; 4], &int(60_000), TOPIC, &int(counts.len())].concat();
        for (&partition, &records) in counts {
            let batch = self.batch(records);
            body.extend([int(partition), int(batch.len())].as_flattened());
            body.extend(batch);
        }
        let answer = self.call(0, 3, &body)?;
        let mut rest = answer.get(8 + TOPIC.len()..).unwrap_or_default();
        counts.keys().try_for_each(|_| partition_of(take(&mut rest, 22)?).map(drop))
    }

    fn batch(&mut self, records: usize) -> Vec<u8> {
        let now = (SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64).to_be_bytes();
        let mut checked = [&[0, 0][..], &int(records - 1), &now, &now, &[255; 14], &int(records)].concat();
        for index in 0..records {
            let mut record = vec![0, 0];
            varint(&mut record, index);
            varint(&mut record, KEY.len());
            record.extend(KEY.as_bytes());
            varint(&mut record, PAYLOAD_BYTES);
            record.extend(self.payload());
            record.push(0);
            varint(&mut checked, record.len());
            checked.extend(record);
        }
        let crc = crc32c::crc32c(&checked).to_be_bytes();
        [&[0; 8][..], &int(checked.len() + 9), &[255, 255, 255, 255, 2], &crc, &checked].concat()
    }

    /// Returns the number of new records.
    fn fetch(&mut self) -> Result<usize> {
        let limits = [[255; 4], WAIT_MS.to_be_bytes(), int(1), int(50 << 20)];
        let mut body = [limits.as_flattened(), &[0], TOPIC, &int(self.positions.len())].concat();
        for (&partition, (offset, _)) in &self.positions {
            body.extend([&int(partition)[..], &offset.to_be_bytes(), &int(1 << 20)].concat());
        }
        let answer = self.call(1, 4, &body)?;
        let (mut rest, mut records) = (answer.get(12 + TOPIC.len()..).unwrap_or_default(), 0);
        while !rest.is_empty() {
            let head = take(&mut rest, 30)?;
            let (next, _) = self.positions.entry(partition_of(head)?).or_default();
            let mut batches = take(&mut rest, number(&head[26..]) as usize)?;
            // The last batch may be cut off.
            while let Some(length) = batches.get(8..12).map(number)
                && let Ok(batch) = take(&mut batches, 12 + length as usize)
            {
                let end = number(&batch[..8]) + number(&batch[23..27]) + 1;
                records += (end - std::mem::replace(next, end)) as usize;
            }
        }
        Ok(records)
    }

    fn call(&mut self, key: u8, version: u8, body: &[u8]) -> Result<Vec<u8>> {
        let request = [&int(body.len() + 10)[..], &[0, key, 0, version, 0, 0, 0, 1, 0, 0], body].concat();
        self.socket.get_mut().write_all(&request)?;
        let mut length = [0; 4];
        self.socket.read_exact(&mut length)?;
        let mut answer = vec![0; number(&length) as usize];
        self.socket.read_exact(&mut answer)?;
        Ok(answer)
    }

    fn xadd(&mut self, counts: &BTreeMap<usize, usize>) -> Result<()> {
        let mut request = Vec::new();
        for (partition, &records) in counts {
            for _ in 0..records {
                write!(request, "*5\r\n$4\r\nXADD\r\n$5\r\n{partition:05}\r\n$1\r\n*\r\n")?;
                write!(request, "${}\r\n{KEY}\r\n${PAYLOAD_BYTES}\r\n", KEY.len())?;
                request.extend(self.payload());
                request.extend(b"\r\n");
            }
        }
        self.socket.get_mut().write_all(&request)?;
        let mut text = Vec::new();
        (0..counts.values().sum()).try_for_each(|_: usize| self.resp(&mut text).map(drop))
    }

    /// Returns the number of new records.
    fn xread(&mut self) -> Result<usize> {
        let streams = self.positions.keys().map(|partition| format!(" {partition:05}"));
        let ids = self.positions.values().map(|(time, sequence)| format!(" {time}-{sequence}"));
        let request =
            format!("XREAD COUNT 4000 BLOCK {WAIT_MS} STREAMS{}\r\n", String::from_iter(streams.chain(ids)));
        self.socket.get_mut().write_all(request.as_bytes())?;
        let (mut text, mut id, mut records) = (Vec::new(), Vec::new(), 0);
        for _ in 0..self.resp(&mut text)? {
            // A pair of the stream's name and its entries.
            self.resp(&mut text)?;
            self.resp(&mut text)?;
            let partition = decimal(&text)? as usize;
            for _ in 0..self.resp(&mut text)? {
                // A pair of the id and a list of the key and the payload.
                self.resp(&mut text)?;
                self.resp(&mut id)?;
                (0..3).try_for_each(|_| self.resp(&mut text).map(drop))?;
                records += 1;
            }
            let mut halves = id.split(|&byte| byte == b'-');
            let mut half = || decimal(halves.next().unwrap_or_default());
            self.positions.insert(partition, (half()?, half()?));
        }
        Ok(records)
    }

    /// Reads a string into `text`, or the head of a list. Returns the length of either.
    fn resp(&mut self, text: &mut Vec<u8>) -> Result<u64> {
        text.clear();
        self.socket.read_until(b'\n', text)?;
        match text.trim_ascii_end() {
            b"*-1" => Ok(0),
            [b'*', count @ ..] => decimal(count),
            [b'$', length @ ..] => {
                let length = decimal(length)?;
                text.resize(length as usize + 2, 0);
                self.socket.read_exact(text)?;
                text.truncate(length as usize);
                Ok(length)
            }
            other => Err(Error::other(format!("it answered {:?}", String::from_utf8_lossy(other)))),
        }
    }
}

fn int(value: usize) -> [u8; 4] {
    (value as u32).to_be_bytes()
}

fn varint(out: &mut Vec<u8>, value: usize) {
    let mut rest = value << 1;
    while rest >= 128 {
        out.push(rest as u8 | 128);
        rest >>= 7;
    }
    out.push(rest as u8);
}

fn number(big_endian: &[u8]) -> u64 {
    big_endian.iter().fold(0, |number, &byte| (number << 8) | u64::from(byte))
}

fn decimal(digits: &[u8]) -> Result<u64> {
    String::from_utf8_lossy(digits).parse().map_err(Error::other)
}

fn take<'a>(bytes: &mut &'a [u8], length: usize) -> Result<&'a [u8]> {
    bytes.split_off(..length).ok_or_else(|| Error::other("an answer is too short"))
}

/// Returns the partition that a result of Kafka begins with, unless an error code follows it.
fn partition_of(result: &[u8]) -> Result<usize> {
    match (number(&result[..4]), number(&result[4..6])) {
        (partition, 0) => Ok(partition as usize),
        (partition, code) => Err(Error::other(format!("partition {partition} answered with error {code}"))),
    }
}
