//! What front ends get whose clients go to the owner of a partition: members, owners, and calls that stay here.

use std::{collections::BTreeMap, time::Duration};

use narad_broker::front_end::{Address, FrontEnd, Listener, Stop};
use narad_cluster::Coordinator;
use narad_server::{
    broker::{
        Broker, BrokerError, Consume, Offset, PartitionId, ReadRun, Session, Settle,
        internal::cluster::{Order, Owner},
    },
    security::Caller,
    serve::Builder,
};
use serde_json::json;
use tokio::time::timeout;

use crate::{
    cluster::support::{
        NODES, calm, contents, create, kill, message, move_to, partition_at, request, shard_at, start, until,
    },
    sim_cluster::{PATIENCE, simulate},
};

/// Waits until `session` names `node` as the owner. Looks only when the watch says so.
async fn until_owner(session: &Session, partition: PartitionId, node: &str) -> Owner {
    let mut watch = session.watch_owners();
    loop {
        match session.owners("t").await.unwrap().remove(partition.0 as usize) {
            Some(owner) if *owner.member.id == *node => return owner,
            other => assert!(timeout(PATIENCE, watch.changed()).await.is_ok(), "the owner stays {other:?}"),
        }
    }
}

fn read(partition: PartitionId, from: u32, wait: Duration) -> ReadRun {
    ReadRun { partition, from: from.into(), max: 10, max_bytes: 1 << 20, wait }
}

#[track_caller]
fn assert_owner_is(outcome: Result<impl std::fmt::Debug, BrokerError>, node: &str) {
    let names_it = matches!(&outcome, Err(BrokerError::NotOwner { owner: Some(owner) }) if **owner == *node);
    assert!(names_it, "{outcome:?}");
}

#[test]
fn cl_32_members_have_their_front_ends_and_numbers_that_outlast_etcd() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let session = cluster.session("a");
        let numbers = || Vec::from_iter(session.members().iter().map(|member| member.number));
        let mut watch = session.watch_owners();

        cluster.nodes["b"].broker.advertise("kafka", "b.example:9092");

        let expected = BTreeMap::from([("kafka".to_owned(), "b.example:9092".to_owned())]);
        while session.members()[1].front_ends != expected {
            timeout(PATIENCE, watch.changed()).await.unwrap();
        }
        // These are the first 31 bits of the SHA-256 of the names.
        assert_eq!(numbers(), [0xca97_8112 >> 1, 0x3e23_e816 >> 1, 0x2e7d_2c03 >> 1]);
        let before = numbers();
        cluster.stop("c").await;
        cluster.etcd.wipe();
        cluster.start(&["c"]).await;
        let is_written = async || {
            cluster.etcd.list().await.unwrap().entries.iter().any(|one| one.value.contains("b.example"))
        };
        until("b has written its front ends again", is_written).await;
        until("all are members again", async || numbers() == before).await;
        assert_eq!(session.members()[1].front_ends, expected);
    });
}

#[test]
fn cl_32_a_node_with_the_number_of_another_does_not_join() {
    simulate(async {
        let mut cluster = calm();
        cluster.start(&["n18622"]).await;

        let refusal = cluster.join("n41826", "other").await.err().unwrap();

        assert!(refusal.to_string().contains("same number as node n18622"), "{refusal}");
    });
}

#[test]
fn cl_32_the_epoch_of_a_partition_grows_with_each_hand_over_move_and_takeover() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let session = cluster.session("a");
        let partition = partition_at(&cluster, &create(&session, "t", json!({})).await, "b");
        let (shard, mut epochs) = (shard_at(&cluster, "b"), Vec::new());
        for node in ["b", "c", "b"] {
            session.order(Order::Place { shard, node: node.to_owned() }).await.unwrap();
            epochs.push(until_owner(&session, partition, node).await.epoch);
        }
        cluster.settle().await;

        // The new shard has had fewer owners than the old one.
        move_to(&cluster, "t", partition, "c").await;
        let moved = until_owner(&session, partition, "c").await;
        for node in NODES {
            assert_eq!(until_owner(&cluster.session(node), partition, "c").await, moved);
        }
        let shard = shard_at(&cluster, "c") as usize;
        kill(&mut cluster, "c").await;
        epochs.extend([moved.epoch, until_owner(&session, partition, cluster.owners()[shard]).await.epoch]);

        assert!(epochs.is_sorted_by(|one, next| one < next), "{epochs:?}");
    });
}

#[test]
fn cl_32_calls_that_stay_here_work_at_the_owner_and_name_it_elsewhere() {
    simulate(async {
        let cluster = start(calm()).await;
        let (owner, other) = (cluster.session("b"), cluster.session("c"));
        let partition = partition_at(&cluster, &create(&owner, "t", json!({})).await, "b");
        let append = async |session: &Session, text| {
            session.producer("t").unwrap().append_here(partition, vec![message(text, None); 2]).await
        };
        let (here, elsewhere) = (owner.consumer("t").unwrap(), other.consumer("t").unwrap());
        let consume = Consume { partition: Some(partition), ..request(PATIENCE) };

        assert_eq!(append(&owner, "1").await.unwrap().start, Offset::ZERO);
        assert_owner_is(append(&other, "refused").await, "b");
        assert_eq!(append(&owner, "2").await.unwrap().start.get(), 2);

        assert_eq!(contents(&other, "t", partition).await, ["1", "1", "2", "2"]);
        assert_eq!(here.read_run_here(read(partition, 0, Duration::ZERO)).await.unwrap().records.len(), 4);
        assert_owner_is(elsewhere.read_run_here(read(partition, 0, Duration::ZERO)).await, "b");
        here.offset_at_here(partition, 0).await.unwrap();
        assert_owner_is(elsewhere.offset_at_here(partition, 0).await, "b");
        assert_owner_is(elsewhere.consume_here(consume).await, "b");
        let receipt = here.consume_here(consume).await.unwrap()[0].receipt;
        assert_owner_is(elsewhere.settle_here(receipt, Settle::Ack).await, "b");
        assert_owner_is(elsewhere.reject_here(receipt, None).await, "b");
        here.settle_here(receipt, Settle::Ack).await.unwrap();
    });
}

#[test]
fn cl_32_calls_that_wait_here_do_not_follow_their_partition() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("b");
        let partition = partition_at(&cluster, &create(&session, "t", json!({})).await, "b");
        let consumer = session.consumer("t").unwrap();

        let (read, consumed, ()) = tokio::join!(
            consumer.read_run_here(read(partition, 0, PATIENCE)),
            consumer.consume_here(Consume { partition: Some(partition), ..request(PATIENCE) }),
            async {
                move_to(&cluster, "t", partition, "c").await;
                session.producer("t").unwrap().append(partition, vec![message("at c", None)]).await.unwrap();
            }
        );

        // On a slow machine, the switch takes longer than a read waits for it.
        assert!(matches!(read, Err(BrokerError::NotOwner { .. } | BrokerError::Away(_))), "{read:?}");
        assert!(consumed.unwrap_or_default().is_empty());
    });
}

/// A front end that serves no client.
struct Idle {
    name: &'static str,
    addr: Address,
    advertise: Option<&'static str>,
}

impl FrontEnd for Idle {
    fn name(&self) -> &str {
        self.name
    }

    fn addr(&self) -> &Address {
        &self.addr
    }

    fn advertise(&self) -> Option<&str> {
        self.advertise
    }

    async fn serve(self, listener: Listener, _: Broker, stop: Stop) {
        listener.serve(&stop, |_, _| async {}).await;
    }
}

#[test]
fn cl_32_a_single_broker_is_the_only_member_and_owns_everything() {
    simulate(async {
        let (dir, mut config) = (tempfile::tempdir().unwrap(), calm().config);
        (config.storage.data_dir, config.http.addr) = (dir.path().to_owned(), Address::loopback(0));
        let builder = Builder::new()
            .unwrap()
            .front_end(Idle { name: "plain", addr: Address::loopback(0), advertise: None })
            .front_end(Idle { name: "named", addr: Address::loopback(0), advertise: Some("example:1") });
        let server = builder.start(config).await.unwrap();
        let session = server.broker().session(Caller::anybody());
        let mut watch = session.watch_owners();

        create(&session, "t", json!({})).await;

        timeout(PATIENCE, watch.changed()).await.unwrap();
        let [member] = &session.members()[..] else { panic!("{:?}", session.members()) };
        let plain = server.front_ends().find(|(name, _)| *name == "plain").unwrap().1.to_string();
        assert_eq!(Vec::from_iter(member.front_ends.values()), ["example:1", &plain]);
        assert_eq!(session.owners("t").await.unwrap()[2].as_ref().unwrap().member, *member);
        assert_eq!(session.coordinator_of("g").await.unwrap().unwrap().member, *member);
        let producer = session.producer("t").unwrap();
        assert_eq!(
            producer.append_here(PartitionId(2), vec![message("m", None)]).await.unwrap().start.get(),
            0
        );
        server.shutdown().await.unwrap();
    });
}
