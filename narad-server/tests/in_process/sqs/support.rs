//! A broker with the SQS front end, and a client of the JSON protocol.

use std::{net::SocketAddr, ops::Deref, sync::Arc, time::Duration};

use narad_broker::internal::Opening;
use narad_core::{
    disk::Disk,
    internal::{metrics::series::Families, testkit::seed},
    runtime::{Runtime, RuntimeOptions},
    store::StoreOptions,
    testkit::{ManualClock, SimDisk},
};
use narad_server::{
    broker::{
        Broker, Readiness, Session, TopicEdit, default_plugins,
        front_end::{Address, FrontEnd, Section, Socket, Stopper},
        settings::BrokerSettings,
    },
    config::{Config, Overrides, load},
    security::{Access, Caller},
};
use serde_json::{Value, json};
use tokio::{io::AsyncWriteExt, net::TcpStream, task::JoinHandle, time::Instant};

/// Longer than anything takes unless it is stuck.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

pub(crate) fn config() -> Config {
    let overrides = Overrides { dev: true, data_dir: Some("/data".into()), ..Overrides::default() };
    let mut config = load(&overrides, []).unwrap().0;
    config.storage.prepare_segments = false;
    config.access_key_secret = Some("the secret of access keys".into());
    config
}

pub(crate) fn front_end() -> narad_sqs::Sqs {
    let mut settings = narad_sqs::Settings::default();
    settings.addr = Some(Address::loopback(0));
    settings.front_end().unwrap().unwrap()
}

/// Returns the front end with the setting `sqs.public_url`, or `None` if that is refused.
pub(crate) fn front_end_at(url: &str) -> Option<narad_sqs::Sqs> {
    let mut settings = narad_sqs::Settings::default();
    (settings.addr, settings.public_url) = (Some(Address::loopback(0)), Some(url.to_owned()));
    settings.front_end().ok().flatten()
}

pub(crate) fn arn(queue: &str) -> String {
    format!("arn:aws:sqs:us-east-1:000000000000:{queue}")
}

pub(crate) fn redrive(target: &str, count: u32) -> String {
    json!({ "deadLetterTargetArn": arn(target), "maxReceiveCount": count }).to_string()
}

pub(crate) fn bodies(messages: &[Value]) -> Vec<&str> {
    messages.iter().map(|message| message["Body"].as_str().unwrap()).collect()
}

/// The front end of one broker, with a client of it.
pub(crate) struct Sqs {
    pub(crate) addr: SocketAddr,
    pub(crate) http: reqwest::Client,
    stopper: Stopper,
    serving: JoinHandle<()>,
}

/// The code of an error, as the query protocol has it, and its message.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Refused {
    pub(crate) code: String,
    pub(crate) message: String,
}

pub(crate) async fn outcome(response: reqwest::Response) -> Result<Value, Refused> {
    let code = response.headers().get("x-amzn-query-error").map(|code| code.to_str().unwrap().to_owned());
    assert_eq!(code.is_none(), response.status() == 200);
    let body: Value = response.json().await.unwrap();
    let Some(code) = code else { return Ok(body) };
    let code = code.split(';').next().unwrap().trim_start_matches("AWS.SimpleQueueService.").to_owned();
    Err(Refused { code, message: body["message"].as_str().unwrap().to_owned() })
}

impl Sqs {
    pub(crate) async fn on(broker: &Broker) -> Self {
        Self::serve(broker, front_end()).await
    }

    pub(crate) async fn serve(broker: &Broker, front_end: narad_sqs::Sqs) -> Self {
        let (socket, stopper) =
            (Socket::bind(&Address::loopback(0), true).await.unwrap(), Stopper::default());
        let (addr, listener) = (socket.addr(), socket.listen(broker, 100).unwrap());
        let serving = tokio::spawn(front_end.serve(listener, broker.clone(), stopper.stop()));
        Self {
            addr,
            http: test_support::clean_env::client_builder().timeout(PATIENCE).build().unwrap(),
            stopper,
            serving,
        }
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.addr)
    }

    pub(crate) fn request(&self, action: &str, parameters: &Value) -> reqwest::RequestBuilder {
        self.http
            .post(self.url("/"))
            .header("x-amz-target", format!("AmazonSQS.{action}"))
            .body(parameters.to_string())
    }

    /// Sends a request on a connection of its own.
    pub(crate) async fn begin(&self, action: &str, parameters: Value) -> TcpStream {
        let (mut stream, body) = (TcpStream::connect(self.addr).await.unwrap(), parameters.to_string());
        let head = format!("POST / HTTP/1.1\r\nhost: localhost\r\nx-amz-target: AmazonSQS.{action}");
        stream
            .write_all(format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).as_bytes())
            .await
            .unwrap();
        stream
    }

    pub(crate) async fn call(&self, action: &str, parameters: Value) -> Result<Value, Refused> {
        outcome(self.request(action, &parameters).send().await.unwrap()).await
    }

    /// Calls an action of a queue.
    pub(crate) async fn at(
        &self,
        queue: &str,
        action: &str,
        mut parameters: Value,
    ) -> Result<Value, Refused> {
        parameters["QueueUrl"] = self.url(&format!("/000000000000/{queue}")).into();
        self.call(action, parameters).await
    }

    /// Creates a queue. It is a FIFO queue that deduplicates by content if its name says so.
    pub(crate) async fn create(&self, name: &str, mut attributes: Value) {
        if name.ends_with(".fifo") {
            (attributes["FifoQueue"], attributes["ContentBasedDeduplication"]) =
                ("true".into(), "true".into());
        }
        self.call("CreateQueue", json!({ "QueueName": name, "Attributes": attributes })).await.unwrap();
    }

    /// Sends a message. Its group is the first character of its body.
    pub(crate) async fn send(&self, queue: &str, body: &str) -> Value {
        self.at(queue, "SendMessage", json!({ "MessageBody": body, "MessageGroupId": &body[..1] }))
            .await
            .unwrap()
    }

    /// Receives up to ten messages with all their attributes, without waiting.
    pub(crate) async fn receive(&self, queue: &str) -> Vec<Value> {
        self.receive_with(queue, json!({})).await
    }

    pub(crate) async fn receive_with(&self, queue: &str, mut parameters: Value) -> Vec<Value> {
        for (name, default) in [
            ("MaxNumberOfMessages", json!(10)),
            ("AttributeNames", json!(["All"])),
            ("MessageAttributeNames", json!(["All"])),
        ] {
            parameters.as_object_mut().unwrap().entry(name).or_insert(default);
        }
        self.at(queue, "ReceiveMessage", parameters).await.unwrap()["Messages"]
            .as_array()
            .cloned()
            .unwrap_or_default()
    }

    pub(crate) async fn delete(&self, queue: &str, message: &Value) -> Result<(), Refused> {
        self.at(queue, "DeleteMessage", json!({ "ReceiptHandle": message["ReceiptHandle"] })).await.map(drop)
    }

    pub(crate) async fn hide(&self, queue: &str, message: &Value, seconds: u64) -> Result<(), Refused> {
        let parameters = json!({ "ReceiptHandle": message["ReceiptHandle"], "VisibilityTimeout": seconds });
        self.at(queue, "ChangeMessageVisibility", parameters).await.map(drop)
    }

    pub(crate) async fn attributes(&self, queue: &str) -> Value {
        self.at(queue, "GetQueueAttributes", json!({ "AttributeNames": ["All"] })).await.unwrap()["Attributes"].take()
    }

    /// Returns the numbers of visible, leased and delayed messages.
    pub(crate) async fn counts(&self, queue: &str) -> [usize; 3] {
        let attributes = self.attributes(queue).await;
        ["", "NotVisible", "Delayed"].map(|kind| {
            attributes[format!("ApproximateNumberOfMessages{kind}")].as_str().unwrap().parse().unwrap()
        })
    }

    pub(crate) async fn stop(self) {
        self.stopper.begin(Instant::now() + PATIENCE);
        self.serving.await.unwrap();
    }
}

/// A single broker with the front end.
pub(crate) struct Bed {
    pub(crate) sqs: Sqs,
    pub(crate) broker: Broker,
    pub(crate) session: Session,
    pub(crate) clock: ManualClock,
    pub(crate) disk: SimDisk,
    adjust: fn(&mut StoreOptions),
}

impl Deref for Bed {
    type Target = Sqs;

    fn deref(&self) -> &Sqs {
        &self.sqs
    }
}

impl Bed {
    pub(crate) async fn start() -> Self {
        Self::start_with(Access::Loopback).await
    }

    pub(crate) async fn start_with(access: Access) -> Self {
        let clock = ManualClock::new();
        Self::open(SimDisk::with_clock(seed(), Arc::new(clock.clone())), clock, access, |_| ()).await
    }

    /// Like [`start`](Self::start), and retention looks at the logs all the time.
    pub(crate) async fn start_sweeping() -> Self {
        let clock = ManualClock::new();
        let disk = SimDisk::with_clock(seed(), Arc::new(clock.clone()));
        Self::open(disk, clock, Access::Loopback, |options| options.sweep_interval = Duration::from_millis(5))
            .await
    }

    async fn open(disk: SimDisk, clock: ManualClock, access: Access, adjust: fn(&mut StoreOptions)) -> Self {
        let (mut options, mut settings) = (RuntimeOptions::default(), BrokerSettings::from(&config()));
        (options.disk, options.clock, settings.access) =
            (Arc::new(disk.process()), Arc::new(clock.clone()), access);
        let broker = Opening::default()
            .adjust(adjust)
            .open(Runtime::new(options), default_plugins().unwrap(), settings)
            .await
            .unwrap();
        until(async || matches!(broker.readiness().await, Readiness::Ready { .. })).await;
        Self {
            sqs: Sqs::on(&broker).await,
            session: broker.session(Caller::anybody()),
            broker,
            clock,
            disk,
            adjust,
        }
    }

    pub(crate) async fn limit_bytes(&self, queue: &str, max_bytes: u64) {
        let settings = serde_json::from_value(json!({ "max_bytes": max_bytes })).unwrap();
        let topic = self.session.topic(queue).await.unwrap();
        self.session.update_topic(&topic, TopicEdit { settings, ..TopicEdit::default() }).await.unwrap();
    }

    /// Returns how many messages the metrics count as refused.
    pub(crate) async fn rejections(&self) -> u64 {
        let mut families = Families::default();
        self.broker.add_all_series(&mut families).await;
        let count = |line: &str| {
            line.strip_prefix("narad_produce_rejections_total")?.split_once(' ')?.1.parse::<u64>().ok()
        };
        narad_http::metrics_text(&families).lines().filter_map(count).sum()
    }

    pub(crate) fn disk_has(&self, path: &str) -> bool {
        self.disk.metadata(path.as_ref()).is_ok()
    }

    pub(crate) fn pass(&self, seconds: u64) {
        self.clock.advance(Duration::from_secs(seconds));
    }

    pub(crate) async fn restart(self) -> Self {
        self.sqs.stop().await;
        self.broker.close(PATIENCE).await.unwrap();
        Self::open(self.disk, self.clock, self.broker.access(), self.adjust).await
    }

    /// Cuts the power, and starts another broker on the same disk.
    pub(crate) async fn crash(self) -> Self {
        self.disk.power_loss();
        self.sqs.serving.abort();
        let (killed, access) = (self.broker.clone(), self.broker.access());
        tokio::spawn(async move { killed.close(Duration::ZERO).await });
        Self::open(self.disk, self.clock, access, self.adjust).await
    }
}

pub(crate) async fn until(holds: impl AsyncFn() -> bool) {
    let begun = Instant::now();
    while !holds().await {
        assert!(begun.elapsed() < PATIENCE, "it never happened");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
