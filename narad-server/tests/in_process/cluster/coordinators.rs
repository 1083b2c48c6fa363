//! The coordinator of a name, and its tables.

use std::{path::Path, sync::Arc, time::Duration};

use futures_util::future::join_all;
use narad_core::{
    internal::{
        DiskExt,
        testkit::{CallKind, Failure, Fault, Gate, seed},
    },
    runtime::{Runtime, RuntimeOptions},
    testkit::SimDisk,
};
use narad_server::{
    broker::{
        Action, Broker, BrokerError, Coordinator, ErrorKind, Grant, NewUser, Readiness, Secret, Session,
        TableChange, default_plugins,
        internal::{
            backup::{BackupState, Manifest, restore},
            cluster::Order,
        },
    },
    security::Caller,
};
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::{
    cluster::support::{
        NODES, calm, create, move_to, partition_at, shard_at, start, start_with_long_proofs, until,
    },
    sim_cluster::{PATIENCE, SimCluster, backup_dir, simulate},
};

const FILE: &str = "/data/coordinators/tables";

fn set(key: &str, value: impl ToString) -> TableChange {
    TableChange::default().set(key, Some(value.to_string())).clone()
}

/// Returns the value of `key` in the own table of `name`, once `session` coordinates that.
async fn value(session: &Session, name: &str, key: &str) -> Option<String> {
    until("the node coordinates the name", async || session.coordinate(name).await.is_ok()).await;
    session.coordinate(name).await.unwrap().table(None).await.unwrap().get(key).cloned()
}

/// Returns a name that `node` coordinates, and its coordinator.
pub(crate) async fn name_at(cluster: &SimCluster, node: &str) -> (String, Coordinator) {
    for name in (0..100).map(|number| format!("test.{number}")) {
        if let Ok(coordinator) = cluster.session(node).coordinate(&name).await {
            return (name, coordinator);
        }
    }
    panic!("{node} coordinates no name");
}

/// Waits until the node `a` names a coordinator other than `not`, and returns that.
pub(crate) async fn coordinator_after(cluster: &SimCluster, name: &str, not: &str) -> Session {
    let (session, found) = (cluster.session("a"), std::sync::Mutex::new(None));
    until("the name has another coordinator", async || {
        let owner = session.coordinator_of(name).await.unwrap().filter(|owner| *owner.member.id != *not);
        owner.map(|owner| found.lock().unwrap().replace(owner.member.id)).is_some()
    })
    .await;
    cluster.session(&found.into_inner().unwrap().unwrap())
}

/// Opens a single broker without a bucket.
async fn single(disk: &SimDisk) -> (Broker, Session) {
    let mut options = RuntimeOptions::default();
    options.disk = Arc::new(disk.process());
    let broker =
        Broker::open(Runtime::new(options), default_plugins().unwrap(), &calm().config).await.unwrap();
    (broker.clone(), broker.session(Caller::anybody()))
}

#[test]
fn cl_32_a_table_follows_its_shard_and_the_old_coordinator_hears_of_it() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let (name, first) = name_at(&cluster, "b").await;
        first.update_table(None, set("at", "b")).await.unwrap();
        let refusal = cluster.session("c").coordinate(&name).await.unwrap_err();
        assert!(
            matches!(&refusal, BrokerError::NotOwner { owner: Some(owner) } if **owner == *"b"),
            "{refusal}"
        );
        // A move pauses the shard, which stays.
        let partition = partition_at(&cluster, &create(&cluster.session("a"), "t", json!({})).await, "b");
        move_to(&cluster, "t", partition, "c").await;
        first.update_table(None, set("after the move", 1)).await.unwrap();
        assert!(timeout(Duration::ZERO, first.left()).await.is_err());

        cluster.stop("b").await;

        timeout(PATIENCE, first.left()).await.unwrap();
        assert_eq!(first.table(None).await.unwrap_err().kind(), ErrorKind::Unavailable);
        let next = coordinator_after(&cluster, &name, "b").await;
        assert_eq!(value(&next, &name, "at").await.unwrap(), "b");
        assert_eq!(value(&next, &name, "after the move").await.unwrap(), "1");
        assert_eq!(next.coordinated_names().await.unwrap(), [name]);
    });
}

#[test]
fn cl_32_any_node_reads_and_changes_the_own_table_of_a_name() {
    simulate(async {
        let cluster = start(calm()).await;
        let (name, coordinator) = name_at(&cluster, "b").await;

        let changed = cluster.session("c").update_own_table(&name, set("lock", 5)).await.unwrap();

        assert_eq!(changed["lock"], "5");
        assert_eq!(coordinator.table(None).await.unwrap(), changed);
        for node in NODES {
            assert_eq!(cluster.session(node).own_table(&name).await.unwrap(), changed);
            let mut if_free = set("lock", 6);
            if_free.only_if("lock", None);
            let refusal = cluster.session(node).update_own_table(&name, if_free).await.unwrap_err();
            assert!(matches!(refusal, BrokerError::Table(_)), "{node}: {refusal:?}");
        }
    });
}

#[test]
fn cl_32_a_replaced_coordinator_acknowledges_no_change_and_the_next_has_all_others() {
    simulate(async {
        let cluster = start_with_long_proofs().await;
        let (name, old) = name_at(&cluster, "b").await;
        old.update_table(None, set("offset", 1)).await.unwrap();
        old.update_table(None, set("offset", 2)).await.unwrap();

        cluster.nodes["b"].to_etcd.set_cut(true);
        cluster.etcd.expire("b");
        let next = coordinator_after(&cluster, &name, "b").await;

        assert!(old.update_table(None, set("offset", 3)).await.is_err());
        assert_eq!(value(&next, &name, "offset").await.unwrap(), "2");
        timeout(PATIENCE, old.left()).await.unwrap();
    });
}

#[test]
fn cl_32_after_a_failure_commits_do_not_ask_the_leader_for_deleted_topics_for_a_while() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let session = cluster.session("a");
        let (name, first) = name_at(&cluster, "b").await;
        let shard = shard_at(&cluster, "b");
        let topic = create(&session, "t", json!({})).await;
        first.update_table(Some("t"), set("offset", 1)).await.unwrap();
        session.delete_topic(&topic).await.unwrap();
        // A node that starts now knows only later deletes.
        cluster.stop("b").await;
        cluster.start(&["b"]).await;
        session.order(Order::Place { shard, node: "b".to_owned() }).await.unwrap();
        value(&cluster.session("b"), &name, "n").await;
        cluster.settle().await;
        let coordinator = cluster.session("b").coordinate(&name).await.unwrap();
        cluster.nodes["b"].to_nodes.set_cut(true);
        coordinator.update_table(None, set("n", 1)).await.unwrap();
        cluster.nodes["b"].to_nodes.set_cut(false);
        cluster.settle().await;
        let mut question = cluster.snares.break_under("is_deleted");

        coordinator.update_table(None, set("n", 2)).await.unwrap();
        assert!(question.try_recv().is_err());

        sleep(Duration::from_secs(30)).await;
        coordinator.update_table(None, set("n", 3)).await.unwrap();
        question.try_recv().unwrap();
    });
}

#[test]
fn cl_32_cl_27_names_keep_their_tables_with_more_shards_and_in_a_backup() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let mut names = Vec::new();
        for node in NODES {
            let (name, coordinator) = name_at(&cluster, node).await;
            coordinator.update_table(None, set("at", node)).await.unwrap();
            names.push((name, node));
        }
        cluster.options.shards = 4;
        cluster.start(&["d"]).await;
        until("there are four shards", async || cluster.owners().len() == 4).await;
        cluster.settle().await;
        let session = cluster.session("d");
        for (name, node) in &names {
            let owner = coordinator_after(&cluster, name, "no node").await;
            assert_eq!(value(&owner, name, "at").await.unwrap(), *node);
            // The new node has not looked the name up before.
            let agree = async || {
                session.coordinator_of(name).await.unwrap() == owner.coordinator_of(name).await.unwrap()
            };
            until("the nodes name the same coordinator", agree).await;
        }

        session.begin_backup("sim://backup").await.unwrap();
        let state = || session.backups().unwrap().remove(0).state;
        until("the backup ends", async || !matches!(state(), BackupState::Running)).await;
        let (backup, disk) = (backup_dir(&cluster.backups, "sim://backup"), SimDisk::new(seed()));
        let manifest = Manifest::read(&*backup.disk, &backup.dir).unwrap();
        disk.create_dir_all_durable(Path::new("/data")).unwrap();
        restore(&backup, &manifest, |_| true, &disk, Path::new("/data")).unwrap();

        // No topic tells this broker that there are several shards.
        let (_broker, restored) = single(&disk).await;
        for (name, node) in &names {
            assert_eq!(value(&restored, name, "at").await.unwrap(), *node);
        }
    });
}

#[test]
fn cl_32_a_table_needs_the_grant_to_consume_its_topic_and_ends_with_it() {
    simulate(async {
        let (broker, admin) = single(&SimDisk::new(seed())).await;
        let topic = create(&admin, "t", json!({})).await;
        create(&admin, "secret", json!({})).await;
        let grants = vec![Grant { action: Action::Consume, patterns: vec!["t".to_owned()] }];
        let (name, password, limits) = ("ann".to_owned(), Secret::from("password"), Default::default());
        let user = admin.create_user(NewUser { name, password, grants, limits }).await.unwrap();
        let ann = broker.session(Caller::user(Arc::new(user)));
        let (of_admin, of_ann) = (admin.coordinate("g").await.unwrap(), ann.coordinate("g").await.unwrap());
        of_admin.update_table(Some("secret"), set("0", 7)).await.unwrap();
        assert!(ann.coordinated_names().await.unwrap().is_empty());

        of_ann.update_table(Some("t"), set("0", 5)).await.unwrap();

        for refusal in [
            of_ann.table(Some("secret")).await.unwrap_err(),
            of_ann.update_table(Some("secret"), set("0", 0)).await.unwrap_err(),
            of_ann.update_table(None, set("0", 0)).await.unwrap_err(),
            ann.update_own_table("g", set("0", 0)).await.unwrap_err(),
            ann.owners("secret").await.unwrap_err(),
        ] {
            assert_eq!(refusal.kind(), ErrorKind::Forbidden);
        }
        assert_eq!(of_ann.topics().await.unwrap(), ["t"]);
        assert_eq!(of_admin.topics().await.unwrap(), ["secret", "t"]);
        admin.delete_topic(&topic).await.unwrap();
        create(&admin, "t", json!({})).await;
        assert!(of_ann.table(Some("t")).await.unwrap().is_empty());
        assert_eq!(of_admin.topics().await.unwrap(), ["secret"]);
        assert_eq!(admin.coordinate("").await.unwrap_err().kind(), ErrorKind::Invalid);
    });
}

#[test]
fn cl_32_a_table_survives_a_power_loss_after_each_kind_of_write() {
    simulate(async {
        let disk = SimDisk::new(seed());
        // The first change of a run writes the whole file, later ones add to it, and the one after a failure begins anew.
        for (changes, fails) in
            [(1, None), (3, None), (3, Some(CallKind::Write)), (2, Some(CallKind::SyncData))]
        {
            let (_crashed, session) = single(&disk).await;
            let coordinator = session.coordinate("g").await.unwrap();
            for number in 0..changes {
                if let Some(kind) = fails.filter(|_| number == 1) {
                    disk.inject(Fault::fail(kind, Failure::Io).named("tables"));
                    coordinator.update_table(None, set("refused", 1)).await.unwrap_err();
                    disk.clear_faults();
                }
                coordinator.update_table(None, set("last", format!("{fails:?} {number}"))).await.unwrap();
            }

            disk.power_loss();

            let (broker, session) = single(&disk).await;
            assert_eq!(value(&session, "g", "last").await.unwrap(), format!("{fails:?} {}", changes - 1));
            assert_eq!(value(&session, "g", "refused").await, None);
            broker.close(PATIENCE).await.unwrap();
        }
    });
}

/// Returns what `/readyz` says about the file of the tables.
async fn trouble(broker: &Broker) -> Option<String> {
    until("the broker is ready", async || matches!(broker.readiness().await, Readiness::Ready { .. })).await;
    let Readiness::Ready { degraded } = broker.readiness().await else { unreachable!() };
    degraded.into_iter().find(|trouble| trouble.contains("coordinators/tables"))
}

/// Returns a disk on which the key `n` of the name `g` was set to 0, 1 and 2, and the length of the file before the last.
async fn after_three_changes() -> (SimDisk, usize) {
    let disk = SimDisk::new(seed());
    let (broker, session) = single(&disk).await;
    let coordinator = session.coordinate("g").await.unwrap();
    let mut before_last = 0;
    for number in 0..3 {
        before_last = disk.contents(FILE).unwrap_or_default().len();
        coordinator.update_table(None, set("n", number)).await.unwrap();
    }
    broker.close(PATIENCE).await.unwrap();
    timeout(PATIENCE, coordinator.left()).await.unwrap();
    (disk, before_last)
}

#[test]
fn cl_32_a_torn_last_change_is_left_out_and_is_no_damage() {
    simulate(async {
        let (disk, before_last) = after_three_changes().await;

        disk.alter(FILE, |bytes| bytes.truncate(before_last + 40));
        // A crash tears only a commit that has no mark yet.
        disk.alter("/data/reached", Vec::clear);

        let (broker, session) = single(&disk).await;
        assert_eq!(value(&session, "g", "n").await.unwrap(), "1");
        assert_eq!(trouble(&broker).await, None);
    });
}

#[test]
fn cl_32_a_flipped_bit_costs_no_value_and_is_reported() {
    simulate(async {
        let (disk, before_last) = after_three_changes().await;
        for at in [3, 60, before_last + 40] {
            let disk = disk.fork();

            disk.alter(FILE, |bytes| bytes[at] ^= 1);

            let (broker, session) = single(&disk).await;
            assert_eq!(value(&session, "g", "n").await.unwrap(), "2");
            session.coordinate("new").await.unwrap().update_table(None, set("n", 9)).await.unwrap();
            assert!(trouble(&broker).await.unwrap().contains("damaged"));
            broker.close(PATIENCE).await.unwrap();
            assert_eq!(trouble(&single(&disk).await.0).await, None);
        }
    });
}

#[test]
fn cl_32_damage_to_both_copies_of_a_change_is_an_error_and_is_reported() {
    simulate(async {
        let (disk, before_last) = after_three_changes().await;
        // The last two changes are equally long.
        let between_copies = before_last - (disk.contents(FILE).unwrap().len() - before_last) / 2;

        disk.alter(FILE, |bytes| bytes[between_copies - 40..between_copies + 40].fill(b'x'));

        let (broker, session) = single(&disk).await;
        let (coordinator, before) = (session.coordinate("g").await.unwrap(), disk.contents(FILE));
        assert!(coordinator.table(None).await.unwrap_err().to_string().contains("damaged"));
        coordinator.update_table(None, set("n", 9)).await.unwrap_err();
        assert_eq!(disk.contents(FILE), before);
        assert!(trouble(&broker).await.unwrap().contains("cannot work"));
    });
}

#[test]
fn cl_32_changes_share_a_sync_keep_their_conditions_and_leave_the_file_small() {
    simulate(async {
        let (disk, gate) = (SimDisk::new(seed()), Gate::new());
        let (_broker, session) = single(&disk).await;
        let coordinator = session.coordinate("g").await.unwrap();
        coordinator.update_table(None, set("first", 1)).await.unwrap();
        disk.inject(Fault::hold(CallKind::SyncData, &gate).named("tables"));

        let claim = |number| coordinator.update_table(None, set("won", number).only_if("won", None).clone());
        let adds = (0..50).map(|number| coordinator.update_table(None, set(&format!("k{number}"), 1)));
        let (claims, added, ()) = tokio::join!(join_all((0..10).map(claim)), join_all(adds), async {
            until("a commit waits for its sync", async || gate.arrived() > 0).await;
            assert_eq!(
                coordinator.table(None).await.unwrap().len(),
                1,
                "a change shows before it is durable"
            );
            sleep(Duration::from_millis(200)).await;
            gate.open();
        });

        assert_eq!(claims.iter().filter(|claim| claim.is_ok()).count(), 1);
        assert!(added.iter().all(Result::is_ok) && disk.count_on(CallKind::SyncData, "tables") < 25);
        for _ in 0..40 {
            coordinator.update_table(None, set("large", "x".repeat(60_000))).await.unwrap();
        }
        assert!(disk.contents(FILE).unwrap().len() < 3 << 19);
        let too_large = coordinator.update_table(None, set("more", "x".repeat(6000))).await;
        assert!(matches!(too_large, Err(BrokerError::Table(_))));
    });
}
