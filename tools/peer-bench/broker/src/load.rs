//! The clients. They all run on one thread, and their produces are prepared before the clock starts.

use std::{
    cell::Cell,
    rc::Rc,
    time::{Duration, Instant},
};

use tokio::{task::JoinSet, time::sleep};

use crate::{
    Result,
    connection::Connection,
    jobs::Load,
    protocol::{Protocol, Request},
    server::Server,
};

pub const PAYLOAD_BYTES: usize = 256;
/// The number of different payloads, and of different keys.
const PAYLOADS: usize = 4000;
/// In this time a consumer begins to wait, and the server becomes idle.
const PAUSE: Duration = Duration::from_millis(3);

/// The state that all clients of a server share.
pub struct Clients {
    load: Load,
    produces: Vec<Request>,
    sent: Cell<usize>,
    /// Messages since the server started.
    pub accepted: Cell<usize>,
    /// Includes the delayed messages, which no consumer waits for.
    acked: Cell<usize>,
    last_answer: Cell<Instant>,
}

/// Returns a JSON object with digits that hardly compress.
fn payload(number: usize) -> String {
    let mut text = format!(r#"{{"number":{number},"data":""#);
    let mut state = number as u64;
    while text.len() < PAYLOAD_BYTES {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        text += &format!("{:x}", state >> 32);
    }
    text.truncate(PAYLOAD_BYTES - 2);
    text + "\"}"
}

/// Returns a JSON string in which about every eighth character is an escaped quote.
fn quoted_payload(number: usize) -> String {
    let mut text = payload(number).replace('"', "").replace(['0', '1'], r#"\""#);
    let room = PAYLOAD_BYTES - 2;
    text.truncate(room);
    // The cut may leave half an escape.
    format!("\"{:room$}\"", text.trim_end_matches('\\'))
}

impl Clients {
    pub fn new(load: Load, protocol: &dyn Protocol) -> Rc<Self> {
        let payloads: Vec<_> =
            (0..PAYLOADS).map(if load.quoted { quoted_payload } else { payload }).collect();
        let produces = payloads.chunks_exact(load.batch).enumerate().map(|(number, batch)| match batch {
            [payload] => protocol.produce(load.keys.then_some(number), payload),
            _ => protocol.produce_batch(batch),
        });
        Rc::new(Self {
            load,
            produces: produces.collect(),
            sent: Cell::new(0),
            accepted: Cell::new(0),
            acked: Cell::new(if load.delayed { load.partitions } else { 0 }),
            last_answer: Cell::new(Instant::now()),
        })
    }

    /// Produces as fast as the server answers, for `duration`. Consumers go on until they have acked every message.
    /// Returns the time until the last answer.
    pub async fn saturate(self: &Rc<Self>, server: &Server, duration: Duration) -> Result<Duration> {
        let (mut producers, mut consumers) = (JoinSet::new(), JoinSet::new());
        let Load { partitions, consume_max, pinned, lockstep, .. } = self.load;
        for number in 0..if pinned { partitions } else { self.load.consumers } {
            let consume = server.protocol.consume(number, consume_max, pinned);
            consumers.spawn_local(Rc::clone(self).consume(server.connect().await?, consume));
        }
        let mut connections = Vec::new();
        for _ in 0..self.load.producers {
            connections.push(server.connect().await?);
        }
        if lockstep {
            self.consume_all(server).await?;
        }
        let began = Instant::now();
        for (number, connection) in connections.into_iter().enumerate() {
            let consume = lockstep.then(|| server.protocol.consume(number, 1, false));
            producers.spawn_local(Rc::clone(self).produce(connection, consume, began + duration));
        }
        while let Some(ended) = producers.join_next().await {
            ended??;
        }
        while !consumers.is_empty() && self.acked.get() < self.accepted.get() {
            if let Some(failed) = consumers.try_join_next() {
                failed??;
            }
            sleep(PAUSE).await;
        }
        consumers.shutdown().await;
        Ok(self.last_answer.get() - began)
    }

    /// Produces the backlog of the load.
    pub async fn fill(&self, connection: &mut Connection) -> Result<()> {
        for _ in 0..self.load.backlog {
            connection.ask(self.next_produce()?).await?;
            self.add(&self.accepted, self.load.batch);
        }
        Ok(())
    }

    /// Consumes the backlog for `duration`, or until a consumer could find it empty. Returns the time until the last answer.
    pub async fn drain(self: &Rc<Self>, server: &Server, duration: Duration) -> Result<Duration> {
        let (began, mut consumers) = (Instant::now(), JoinSet::<Result<()>>::new());
        for number in 0..self.load.consumers {
            let consume = if self.load.binary {
                server.protocol.consume_binary(number, self.load.consume_max)
            } else {
                server.protocol.consume(number, self.load.consume_max, false)
            };
            let (clients, mut connection) = (Rc::clone(self), server.connect().await?);
            consumers.spawn_local(async move {
                while began.elapsed() < duration
                    && clients.left() > clients.load.consume_max * clients.load.consumers
                {
                    clients.consume_once(&mut connection, &consume).await?;
                }
                Ok(())
            });
        }
        consumers.join_all().await.into_iter().collect::<Result<()>>()?;
        Ok(self
            .last_answer
            .get()
            .checked_duration_since(began)
            .ok_or("the backlog is too small: use fewer --seconds")?)
    }

    /// Returns the number of messages that are not acked yet.
    fn left(&self) -> usize {
        self.accepted.get() - self.acked.get()
    }

    /// Returns the number of messages so far that count for the rate.
    pub fn done(&self) -> usize {
        if self.load.backlog > 0 { self.acked.get() } else { self.accepted.get() }
    }

    /// Sends single messages to a consumer that waits, for `duration`. Returns how long each took to arrive.
    pub async fn pace(&self, server: &Server, duration: Duration) -> Result<Vec<Duration>> {
        let (mut producer, mut consumer) = (server.connect().await?, server.connect().await?);
        let consume = server.protocol.consume(0, 1, false);
        self.consume_all(server).await?;
        let (until, mut delays) = (Instant::now() + duration, Vec::new());
        while Instant::now() < until {
            consumer.send(&consume).await?;
            sleep(PAUSE).await;
            let (produce, sent) = (self.next_produce()?, Instant::now());
            producer.send(produce).await?;
            let (ack, count) = loop {
                match consumer.delivery(&consume).await? {
                    Some(delivery) => break delivery,
                    None => consumer.send(&consume).await?,
                }
            };
            delays.push(sent.elapsed());
            producer.receive(produce).await?;
            self.add(&self.accepted, 1);
            consumer.ack(&ack, count).await?;
            self.add(&self.acked, count);
        }
        Ok(delays)
    }

    /// Returns an error unless consumers, if there are any, have acked as many messages as were accepted.
    pub fn check_acks(&self) -> Result<()> {
        let (accepted, acked) = (self.accepted.get(), self.acked.get());
        if (self.load.consumers > 0 || self.load.pinned || self.load.lockstep) && acked != accepted {
            return Err(format!("{accepted} messages were accepted, and {acked} acked").into());
        }
        Ok(())
    }

    fn next_produce(&self) -> Result<&Request> {
        let number = self.sent.replace(self.sent.get() + 1);
        Ok(self.produces.get(number % self.produces.len()).ok_or("no produce is prepared")?)
    }

    fn add(&self, counter: &Cell<usize>, messages: usize) {
        counter.set(counter.get() + messages);
        self.last_answer.set(Instant::now());
    }

    async fn produce(
        self: Rc<Self>,
        mut connection: Connection,
        consume: Option<Request>,
        until: Instant,
    ) -> Result<()> {
        while self.last_answer.get() < until {
            connection.ask(self.next_produce()?).await?;
            self.add(&self.accepted, self.load.batch);
            if let Some(consume) = &consume {
                while !self.consume_once(&mut connection, consume).await? {}
            }
        }
        Ok(())
    }

    /// Consumes the messages that opened the partitions.
    async fn consume_all(&self, server: &Server) -> Result<()> {
        let (mut connection, consume) = (server.connect().await?, server.protocol.consume(0, 1, false));
        while self.acked.get() < self.accepted.get() {
            self.consume_once(&mut connection, &consume).await?;
        }
        Ok(())
    }

    /// Returns only with an error.
    async fn consume(self: Rc<Self>, mut connection: Connection, consume: Request) -> Result<()> {
        loop {
            self.consume_once(&mut connection, &consume).await?;
        }
    }

    /// Returns false if there was no message.
    async fn consume_once(&self, connection: &mut Connection, consume: &Request) -> Result<bool> {
        connection.send(consume).await?;
        let Some((ack, count)) = connection.delivery(consume).await? else { return Ok(false) };
        connection.ack(&ack, count).await?;
        self.add(&self.acked, count);
        Ok(true)
    }
}
