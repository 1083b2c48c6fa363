//! Metadata and admin requests at the nodes of a cluster, with a simulated bucket, etcd and network.

use std::{collections::BTreeSet, sync::Arc};

use kafka_protocol::{
    ResponseError::{CorruptMessage, LeaderNotAvailable, NotLeaderOrFollower, OutOfOrderSequenceNumber},
    messages::{
        CreateTopicsRequest, DeleteRecordsRequest, DescribeLogDirsRequest, ListOffsetsRequest,
        MetadataRequest, MetadataResponse,
        create_topics_request::CreatableTopic,
        delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic},
        list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
    },
};
use narad_broker::{
    Broker, DeliverTime, Message, NewTopic,
    internal::Opening,
    security::{Access, Caller},
    settings::BrokerSettings,
};
use narad_bucket::testkit::{Faults, SimBucket};
use narad_cluster::{
    Node, Options, Services,
    testkit::{SimEtcd, SimNetwork},
};
use narad_core::{
    internal::testkit::seed,
    runtime::{Runtime, RuntimeOptions},
    testkit::SimDisk,
};
use narad_kafka::Settings;

use crate::{
    damage::{NAMED, code_at, degraded, flip},
    rig::{Batch, Client, Listening, PATIENCE, fetch_request, name, produce_request, registry, until},
};

const PARTITIONS: i32 = 6;

pub(crate) struct Surroundings {
    bucket: SimBucket,
    etcd: SimEtcd,
    network: SimNetwork,
    pub(crate) shards: u32,
    pub(crate) access: Access,
}

pub(crate) struct Member {
    node: Node,
    disk: Arc<SimDisk>,
    to_etcd: SimEtcd,
    pub(crate) to_nodes: SimNetwork,
    pub(crate) broker: Broker,
    pub(crate) kafka: Listening,
}

impl Surroundings {
    pub(crate) fn new() -> Self {
        let etcd = SimEtcd::default();
        etcd.keep_leases();
        Self {
            bucket: SimBucket::new(seed(), Faults::default()),
            etcd,
            network: SimNetwork::default(),
            shards: 2,
            access: Access::Loopback,
        }
    }

    /// Starts a node. The others do not know its listener until it is advertised.
    pub(crate) async fn join(&self, name: &str) -> Member {
        let disk = Arc::new(SimDisk::new(seed()).process());
        let mut options = Options::default();
        options.shards = self.shards;
        options.bucket_url = "sim://bucket".to_owned();
        options.name = name.to_owned();
        options.addr = name.to_owned();
        options.advertise = format!("http://{name}");
        let mut runtime = RuntimeOptions::default();
        runtime.disk = disk.clone();
        let mut settings = BrokerSettings::default();
        settings.access = self.access;
        settings.node.id = name.to_owned();
        settings.storage.data_dir = "/data".into();
        settings.storage.prepare_segments = false;
        let to_etcd = self.etcd.handle();
        let to_nodes = self.network.at(name);
        let services = Services {
            coordinator: Arc::new(to_etcd.clone()),
            network: Arc::new(to_nodes.clone()),
            store: Arc::new(self.bucket.clone()),
            prefix: "narad".into(),
            disk: disk.clone(),
        };
        let open = async |cluster| {
            Opening::default().join(Runtime::new(runtime), registry(), settings, cluster).await
        };
        let (node, broker) = Box::pin(Node::join(services, options, open, |_| ())).await.unwrap();
        Member {
            node,
            disk,
            to_etcd,
            to_nodes,
            kafka: Listening::on(&broker, Settings::default()).await,
            broker,
        }
    }

    /// Ends the lease of a node, so that the others take its shards over.
    pub(crate) fn expire(&self, name: &str) {
        self.etcd.expire(name);
    }
}

impl Member {
    /// Ends the node as a kill would. Its lease goes on.
    pub(crate) fn kill(self) {
        self.kafka.abort();
        self.disk.crash_process();
        self.node.disks()().iter().for_each(|disk| disk.abandon());
        self.to_etcd.cable.set_cut(true);
        self.to_nodes.cable.set_cut(true);
        drop(self.node);
        tokio::spawn(async move { self.broker.close(std::time::Duration::ZERO).await });
    }

    fn advertise(&self) {
        self.broker.advertise("kafka", &self.kafka.addr.to_string());
    }

    fn number(&self) -> i32 {
        self.broker.cluster().unwrap().member(self.broker.node_id()).unwrap().number.cast_signed()
    }

    /// Asks for Metadata until the partitions have exactly these leaders.
    async fn until_leaders(&self, expected: &[i32]) -> MetadataResponse {
        let mut client = Client::connect(self.kafka.addr).await;
        let mut metadata = MetadataResponse::default();
        until(async || {
            metadata = client.call(12, MetadataRequest::default().with_topics(None)).await;
            let leaders =
                metadata.topics.iter().flat_map(|topic| &topic.partitions).map(|one| one.leader_id.0);
            BTreeSet::from_iter(leaders) == expected.iter().copied().collect()
        })
        .await;
        metadata
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ka_81_each_node_names_all_nodes_and_the_owners_and_follows_a_hand_over() {
    let cluster = Surroundings::new();
    let mut a = cluster.join("a").await;
    let b = cluster.join("b").await;
    b.advertise();
    let mut at_b = Client::connect(b.kafka.addr).await;
    let topic = CreatableTopic::default().with_name(name("t")).with_num_partitions(PARTITIONS);
    let create = CreateTopicsRequest::default().with_topics(vec![topic]);
    until(async || at_b.call(7, create.clone()).await.topics[0].error_code == 0).await;

    // For Kafka's clients, an owner that does not listen is away.
    let alone = b.until_leaders(&[-1, b.number()]).await;
    assert_eq!((alone.brokers.len(), alone.controller_id.0), (1, b.number()));
    for partition in alone.topics[0].partitions.iter().filter(|partition| partition.leader_id.0 == -1) {
        assert_eq!(partition.error_code, LeaderNotAvailable.code());
    }

    a.advertise();
    let of_a = a.until_leaders(&[a.number(), b.number()]).await;
    let of_b = b.until_leaders(&[a.number(), b.number()]).await;
    let nodes = Vec::from_iter(
        of_b.brokers.iter().map(|node| (node.node_id.0, format!("{}:{}", node.host, node.port))),
    );
    assert_eq!(nodes, [&a, &b].map(|member| (member.number(), member.kafka.addr.to_string())));
    assert_eq!(
        (&of_a.brokers, &of_a.topics, &of_a.cluster_id),
        (&of_b.brokers, &of_b.topics, &of_b.cluster_id)
    );

    // Requests for records and their sizes concern only the partitions of their node.
    let is_own = |index: i32| of_b.topics[0].partitions[index as usize].leader_id.0 == b.number();
    let all = (0..PARTITIONS).map(|index| DeleteRecordsPartition::default().with_partition_index(index));
    let trim = DeleteRecordsTopic::default().with_name(name("t")).with_partitions(all.collect());
    let trim = DeleteRecordsRequest::default().with_topics(vec![trim]);
    let expected = Vec::from_iter(
        (0..PARTITIONS).map(|index| if is_own(index) { 0 } else { NotLeaderOrFollower.code() }),
    );
    until(async || {
        let trimmed = at_b.call(2, trim.clone()).await;
        trimmed.topics[0].partitions.iter().map(|partition| partition.error_code).eq(expected.iter().copied())
    })
    .await;
    let foreign = (0..PARTITIONS).find(|index| !is_own(*index)).unwrap();
    let produced = at_b.call(9, produce_request("t", &[(foreign, Batch::of_values(&["a"]))])).await;
    let fetched = at_b.fetch_all(fetch_request(&[("t", foreign, 5)])).await;
    let end = ListOffsetsPartition::default().with_partition_index(foreign).with_timestamp(-1);
    let end = ListOffsetsTopic::default().with_name(name("t")).with_partitions(vec![end]);
    let listed = at_b.call(7, ListOffsetsRequest::default().with_topics(vec![end])).await;
    let codes = [
        produced.responses[0].partition_responses[0].error_code,
        fetched[0].error_code,
        listed.topics[0].partitions[0].error_code,
    ];
    assert_eq!(codes, [NotLeaderOrFollower.code(); 3]);
    let sizes = at_b.call(4, DescribeLogDirsRequest::default().with_topics(None)).await;
    let shown = sizes.results[0].topics[0].partitions.iter().map(|partition| partition.partition_index);
    assert!(shown.eq((0..PARTITIONS).filter(|index| is_own(*index))), "{sizes:?}");

    a.node.leave(PATIENCE).await;
    a.broker.close(PATIENCE).await.unwrap();
    a.node.end().await;
    assert_eq!(b.until_leaders(&[b.number()]).await.cluster_id, of_a.cluster_id);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ka_24_a_node_reports_a_gap_only_after_the_producer_has_gone_back_to_its_oldest_batch() {
    let cluster = Surroundings::new();
    let a = cluster.join("a").await;
    a.advertise();
    let mut client = Client::connect(a.kafka.addr).await;
    let topic = CreatableTopic::default().with_name(name("t")).with_num_partitions(1);
    let create = CreateTopicsRequest::default().with_topics(vec![topic]);
    until(async || client.call(7, create.clone()).await.topics[0].error_code == 0).await;
    let batch = |first| Batch::of_values(&["x"]).by(7, 0, first);
    until(async || client.put("t", batch(0)).await == Ok(0)).await;

    // The batch before it may still wait at the partition's last owner.
    assert_eq!(client.put("t", batch(2)).await, Err(NotLeaderOrFollower.code()));

    assert_eq!(client.put("t", batch(2)).await, Err(OutOfOrderSequenceNumber.code()));
    assert_eq!(client.put("t", batch(1)).await, Ok(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rc_10_the_owner_names_damage_and_another_node_takes_the_acceptance() {
    let cluster = Surroundings::new();
    let a = cluster.join("a").await;
    // A bucket would repair the file.
    let settings = serde_json::json!({"partitions": 1, "codec": "none", "durability": "local"});
    let new = NewTopic {
        name: "t".to_owned(),
        settings: serde_json::from_value(settings).unwrap(),
        ..NewTopic::default()
    };
    until(async || a.broker.session(Caller::anybody()).create_topic(new.clone()).await.is_ok()).await;
    let b = cluster.join("b").await;
    let mut client = Client::connect(a.kafka.addr).await;
    for value in ["first", "broken", "third"] {
        // So large a batch goes straight to a frame of its own.
        let value = value.to_owned() + &"x".repeat(100_000);
        until(async || client.put("t", Batch::of_values(&[&value])).await.is_ok()).await;
    }
    let is_segment = |path: &std::path::PathBuf| path.ends_with("t/p00000/00000000000000000000.log");
    a.disk.alter(a.disk.paths().into_iter().find(is_segment).unwrap(), |bytes| flip(bytes));
    let is_named = async || degraded(&a.broker).await.iter().any(|entry| entry == NAMED);
    assert_eq!(code_at(&mut client, 1).await, CorruptMessage.code());
    assert!(is_named().await);

    let at_b = b.broker.session(Caller::anybody());
    let topic = at_b.topic("t").await.unwrap();
    until(async || at_b.accept_loss(&topic).await.is_ok()).await;

    assert_eq!(client.get("t", 1).await.offsets, [2]);
    assert!(!is_named().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ka_11_another_node_shows_the_delayed_message_that_holds_a_reader_up() {
    let cluster = Surroundings::new();
    let a = cluster.join("a").await;
    // A local partition stays at its node.
    let settings = serde_json::json!({"partitions": 1, "durability": "local"});
    let new = NewTopic {
        name: "t".to_owned(),
        settings: serde_json::from_value(settings).unwrap(),
        ..NewTopic::default()
    };
    let at_a = a.broker.session(Caller::anybody());
    until(async || at_a.create_topic(new.clone()).await.is_ok()).await;
    for deliver in [Some(DeliverTime::After(std::time::Duration::from_secs(3600))), None] {
        let message = Message { payload: "x".into(), deliver, ..Message::default() };
        until(async || at_a.producer("t").unwrap().produce(message.clone()).await.is_ok()).await;
    }
    let b = cluster.join("b").await;
    let at_b = b.broker.session(Caller::anybody());
    let mut client = Client::connect(a.kafka.addr).await;

    until(async || {
        client.fetch_all(fetch_request(&[("t", 0, 0)])).await;
        let statuses = at_b.node_statuses().await.unwrap_or_default();
        let names_it = |entry: &String| entry.starts_with("t/0: message 0 is delayed until ");
        statuses.get("a").is_some_and(|status| status.degraded.iter().any(names_it))
    })
    .await;
}
