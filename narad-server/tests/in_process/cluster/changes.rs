//! A change runs as a whole at the leader, whichever node takes the request.

use std::{pin::pin, sync::Arc, time::Duration};

use futures_util::future::join_all;
use narad_broker::internal::NewRestore;
use narad_core::{
    internal::testkit::seed,
    runtime::{Runtime, RuntimeOptions},
    testkit::SimDisk,
};
use narad_server::broker::{
    Broker, BrokerError, ErrorKind, GroupStart, NewToken, NewTopic, NewUser, PartitionId, Session,
    TableChange, Topic, TopicEdit, User, default_plugins,
    internal::cluster::Order,
    security::{Caller, access_key_id},
};
use serde_json::{Value, from_value, json};
use tokio::time::{sleep, timeout};

use crate::{
    cluster::support::{
        NODES, calm, contents, create, partition_at, produce, receive, series, start, stored, until,
    },
    sim_cluster::{Outage, Point, SimCluster, simulate},
};

const PASSWORD: &str = "a long password";

async fn add_admin(session: &Session, name: &str) -> Result<User, BrokerError> {
    let grants = from_value(json!([{"action": "admin"}])).unwrap();
    let (name, password, limits) = (name.to_owned(), PASSWORD.into(), Default::default());
    session.create_user(NewUser { name, password, grants, limits }).await
}

async fn log_in(cluster: &SimCluster, node: &str, name: &str) -> Session {
    let broker = &cluster.nodes[node].broker;
    broker.session(broker.authenticate(name, &PASSWORD.into()).await.unwrap().unwrap())
}

fn edit(settings: Value) -> TopicEdit {
    TopicEdit { settings: from_value(settings).unwrap(), ..TopicEdit::default() }
}

fn named(name: &str) -> NewTopic {
    NewTopic { name: name.to_owned(), ..NewTopic::default() }
}

fn restore_of_t() -> NewRestore {
    NewRestore { from: "sim://backup".to_owned(), topic: "t".to_owned(), new_name: None }
}

/// Asks for a delete, and runs `meanwhile` when the request has left its node.
async fn delete_overtaken_by<T>(
    cluster: &SimCluster,
    session: &Session,
    topic: &Topic,
    meanwhile: impl Future<Output = T>,
) -> Result<(), BrokerError> {
    let caught = cluster.snares.set(Point::Before("run_change"));
    let overtake = async {
        let _held = caught.await;
        meanwhile.await;
    };
    tokio::join!(session.delete_topic(topic), Box::pin(overtake)).0
}

#[test]
fn cl_30_the_leader_refuses_a_login_that_has_ended() {
    simulate(async {
        let mut cluster = calm();
        cluster.config.access_key_secret = Some("the secret of access keys".into());
        let cluster = start(cluster).await;
        let (root, broker) = (cluster.session("a"), &cluster.nodes["c"].broker);
        let topic = create(&root, "t", json!({})).await;
        add_admin(&root, "ann").await.unwrap();
        let (token, record) = root.create_token("ann", NewToken::default()).await.unwrap();
        let with_token = broker.session(broker.authenticate_token(&token).await.unwrap().unwrap());
        let key = access_key_id("ann", &root.create_access_key("ann", NewToken::default()).await.unwrap().1);
        let with_key = broker.session(broker.access_key(&key).await.unwrap().unwrap().caller);
        let ann = async || log_in(&cluster, "c", "ann").await;
        let replace = async {
            root.delete_user("ann").await.unwrap();
            add_admin(&root, "ann").await.unwrap();
        };
        let new_password = root.set_password("ann", PASSWORD.into(), None);

        let outcomes = [
            delete_overtaken_by(&cluster, &with_token, &topic, root.delete_token("ann", record.id())).await,
            delete_overtaken_by(&cluster, &with_key, &topic, root.delete_access_key("ann", &key)).await,
            delete_overtaken_by(&cluster, &ann().await, &topic, new_password).await,
            delete_overtaken_by(&cluster, &ann().await, &topic, replace).await,
            delete_overtaken_by(&cluster, &ann().await, &topic, root.delete_user("ann")).await,
        ];

        for outcome in outcomes {
            let is_refused =
                matches!(&outcome, Err(BrokerError::Forbidden(why)) if why.contains("login has ended"));
            assert!(is_refused, "{outcome:?}");
        }
        root.topic("t").await.unwrap();
    });
}

#[test]
fn cl_30_each_change_needs_the_grants_that_the_leader_knows() {
    simulate(async {
        let cluster = start(calm()).await;
        let root = cluster.session("a");
        let (topic, other) = (create(&root, "t", json!({})).await, create(&root, "u", json!({})).await);
        add_admin(&root, "ann").await.unwrap();
        add_admin(&root, "bob").await.unwrap();
        let ann = log_in(&cluster, "c", "ann").await;
        let consumer = ann.consumer("t").unwrap();
        let (grants, limits) = Default::default();
        let eve = NewUser { name: "eve".to_owned(), password: PASSWORD.into(), grants, limits };

        root.set_grants("ann", Vec::new()).await.unwrap();

        let outcomes = [
            ann.create_topic(named("new")).await.map(drop),
            ann.update_topic(&topic, edit(json!({"retention_ms": 0}))).await.map(drop),
            ann.update_table(&topic, TableChange::default(), TopicEdit::default()).await.map(drop),
            ann.remove_schema(&topic).await.map(drop),
            ann.accept_loss(&topic).await.map(drop),
            ann.trim(&topic, PartitionId(0), 0.into()).await.map(drop),
            ann.attach(&topic, &other, 0).await.map(drop),
            ann.detach("t", "u").await,
            ann.delete_topic(&topic).await,
            ann.compact(&topic).await.map(drop),
            ann.erase(&topic, "key".into()).await.map(drop),
            consumer.create_group("g", GroupStart::Latest).await.map(drop),
            consumer.delete_group("g").await,
            consumer.purge().await,
            ann.create_user(eve).await.map(drop),
            ann.set_limits("bob", from_value(json!({"max_topics": 1})).unwrap()).await.map(drop),
            ann.set_grants("bob", Vec::new()).await.map(drop),
            ann.set_password("bob", "another".into(), None).await,
            ann.create_token("bob", NewToken::default()).await.map(drop),
            ann.delete_token("bob", "id").await,
            ann.delete_access_key("bob", "id").await,
            ann.delete_user("bob").await,
            ann.move_partition("t", PartitionId(0), 1).await,
            ann.move_local_partition("t", PartitionId(0), "b").await,
            ann.abort_move("t", PartitionId(0), None).await.map(drop),
            ann.spread(None).await,
            ann.forget_node("gone", true).await.map(drop),
            ann.order(Order::Drain("b".to_owned())).await,
            ann.order(Order::CancelDrain("b".to_owned())).await,
            ann.order(Order::Place { shard: 1, node: "a".to_owned() }).await,
            ann.begin_backup("sim://backup").await.map(drop),
            ann.cancel_backup("id").await.map(drop),
            ann.begin_restore(restore_of_t()).await.map(drop),
        ];
        for (index, outcome) in outcomes.iter().enumerate() {
            assert!(matches!(outcome, Err(BrokerError::Forbidden(_))), "change {index}: {outcome:?}");
        }
    });
}

#[test]
fn cl_30_a_login_that_has_ended_begins_no_restore() {
    simulate(async {
        let cluster = start(calm()).await;
        add_admin(&cluster.session("a"), "ann").await.unwrap();
        let ann = log_in(&cluster, "c", "ann").await;
        cluster.session("a").set_password("ann", "another password".into(), None).await.unwrap();

        assert_eq!(ann.begin_restore(restore_of_t()).await.unwrap_err().kind(), ErrorKind::Forbidden);
    });
}

#[test]
fn cl_30_a_node_gives_no_order_without_the_answer_of_the_leader() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("c");
        let _lost = cluster.snares.break_under("CheckAdmin");

        let refusal = session.order(Order::Drain("b".to_owned())).await.unwrap_err();

        assert_eq!(refusal.kind(), ErrorKind::Unavailable, "{refusal}");
        assert!(!session.cluster().await.unwrap().view.member("b").unwrap().is_draining);
    });
}

#[test]
fn cl_32_a_front_end_with_its_own_logins_decides_about_their_grants() {
    simulate(async {
        let cluster = start(calm()).await;
        let session_of = |user| cluster.nodes["c"].broker.session(Caller::user(Arc::new(user)));
        let mut narrowed = add_admin(&cluster.session("a"), "ann").await.unwrap();
        let mut never_stored = narrowed.clone();
        narrowed.grants.clear();
        (never_stored.name, never_stored.version) = ("outsider".into(), 0);
        let topic = create(&cluster.session("a"), "t", json!({})).await;

        let refusal = session_of(narrowed.clone()).delete_topic(&topic).await.unwrap_err();
        let limits = from_value(json!({"max_topics": 1})).unwrap();
        cluster.session("a").set_limits("ann", limits).await.unwrap();
        let after_a_change = session_of(narrowed).delete_topic(&topic).await.unwrap_err();
        session_of(never_stored).delete_topic(&topic).await.unwrap();

        assert_eq!([refusal.kind(), after_a_change.kind()], [ErrorKind::Forbidden; 2]);
    });
}

/// Asks for changes that fail, and describes each error with its variant.
async fn refusals(broker: &Broker) -> Vec<String> {
    let root = broker.session(Caller::anybody());
    let (topic, other) = (create(&root, "t", json!({})).await, create(&root, "u", json!({})).await);
    root.update_topic(&other, edit(json!({"dead_letter": "t"}))).await.unwrap();
    add_admin(&root, "ann").await.unwrap();
    let ann = root.set_limits("ann", from_value(json!({"max_topics": 1})).unwrap()).await.unwrap();
    let ann = broker.session(Caller::user(Arc::new(ann)));
    let gone = ann.create_topic(named("gone")).await.unwrap();
    let mut table = TableChange::default();
    table.only_if("key", Some("value".to_owned())).set("key", None);
    let schema = TopicEdit { schema: Some("{}".to_owned()), schema_base_version: Some(7), ..edit(json!({})) };
    let errors = [
        ann.create_topic(named("second")).await.unwrap_err(),
        ann.delete_user("ann").await.unwrap_err(),
        root.create_topic(named("t")).await.unwrap_err(),
        root.create_topic(named("T")).await.unwrap_err(),
        root.create_topic(named("no name")).await.unwrap_err(),
        root.update_topic(&topic, edit(json!({"partitions": 1}))).await.unwrap_err(),
        root.update_topic(&topic, schema).await.unwrap_err(),
        root.update_table(&topic, table, TopicEdit::default()).await.unwrap_err(),
        root.attach(&topic, &topic, 0).await.unwrap_err(),
        root.attach(&topic, &other, 0).await.unwrap_err(),
        root.detach("t", "u").await.unwrap_err(),
        root.consumer("t").unwrap().delete_group("g").await.unwrap_err(),
        root.delete_topic(&gone).await.and(root.delete_topic(&gone).await).unwrap_err(),
        add_admin(&root, "ann").await.unwrap_err(),
        root.delete_user("bob").await.unwrap_err(),
        root.delete_token("ann", "id").await.unwrap_err(),
        root.delete_access_key("ann", "id").await.unwrap_err(),
    ];
    errors.iter().map(|error| format!("{error:?}")).collect()
}

#[test]
fn cl_01_a_change_is_refused_as_by_a_single_broker() {
    simulate(async {
        let cluster = start(calm()).await;
        let mut options = RuntimeOptions::default();
        options.disk = Arc::new(SimDisk::new(seed()).process());
        let single = Broker::open(Runtime::new(options), default_plugins().unwrap(), &cluster.config).await;
        let expected = Box::pin(refusals(&single.unwrap())).await;

        assert_eq!(Box::pin(refusals(&cluster.nodes["c"].broker)).await, expected);
    });
}

#[test]
fn a_change_has_one_audit_record_with_its_caller_and_address() {
    simulate(async {
        let mut cluster = calm();
        cluster.config.security.audit_topic = Some("audit".to_owned());
        let cluster = start(cluster).await;
        let root = cluster.session("a");
        add_admin(&root, "ann").await.unwrap();
        create(&root, "audit", json!({})).await;
        let ann = log_in(&cluster, "c", "ann").await.at([10, 0, 0, 7].into());

        create(&ann, "t", json!({})).await;
        ann.create_topic(named("t")).await.unwrap_err();

        stored(&cluster).await;
        let lines = join_all((0..3).map(|partition| contents(&root, "audit", PartitionId(partition)))).await;
        let records = lines.iter().flatten().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let of_topic = records.filter(|record| record["name"] == "t");
        let mut found: Vec<_> =
            of_topic.map(|one| json!([one["user"], one["address"], one["error"]])).collect();
        found.sort_by_key(|record| record[2].is_string());
        assert_eq!(
            found,
            [json!(["ann", "10.0.0.7", null]), json!(["ann", "10.0.0.7", "topic t exists already"])]
        );
    });
}

#[test]
fn a_node_takes_no_lock_for_a_change_and_sends_no_password() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("c");
        drop(cluster.snares.break_under(PASSWORD));

        add_admin(&session, "ann").await.unwrap();
        session.set_password("ann", PASSWORD.into(), Some(PASSWORD.into())).await.unwrap();
        session.create_token("ann", NewToken::default()).await.unwrap();
        let (topic, other) = (create(&session, "t", json!({})).await, create(&session, "u", json!({})).await);
        session.attach(&topic, &other, 0).await.unwrap();

        let calls = series(&cluster, "c").await;
        assert!(calls.contains(r#"op="run_change""#) && !calls.contains(r#"op="hold""#), "{calls}");
    });
}

#[test]
fn cl_20_a_node_answers_a_change_only_once_it_has_it() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("c");
        let no_news = Vec::from_iter((0..100).map(|_| cluster.snares.set(Point::After("fetch_metadata"))));
        let mut created = pin!(session.create_topic(named("t")));

        timeout(Duration::from_secs(4), &mut created).await.unwrap_err();
        drop(no_news);

        assert_eq!(created.await.unwrap().id, session.topic("t").await.unwrap().id);
    });
}

#[test]
fn a_limit_holds_at_once_at_the_node_that_has_set_it() {
    simulate(async {
        let cluster = start(calm()).await;
        let root = cluster.session("c");
        create(&root, "t", json!({})).await;
        add_admin(&root, "ann").await.unwrap();

        let ann = root.set_limits("ann", from_value(json!({"max_bytes_per_second": 1})).unwrap()).await;

        let ann = root.clone().with_caller(Caller::user(Arc::new(ann.unwrap())));
        let large = || produce(&ann, "x".repeat(1000), None);
        assert!(matches!(large().await.and(large().await), Err(BrokerError::Quota(_))));
    });
}

async fn hand_the_lead_to_b(cluster: &SimCluster) {
    cluster.session("b").order(Order::Place { shard: 0, node: "b".to_owned() }).await.unwrap();
}

#[test]
fn cl_13_a_hand_over_of_the_lead_waits_for_a_running_change_and_refuses_no_new_one() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("c");
        let (topic, other) = (create(&session, "t", json!({})).await, create(&session, "u", json!({})).await);
        let caught = cluster.snares.set(Point::After("starts"));
        let later = async {
            let running = caught.await;
            hand_the_lead_to_b(&cluster).await;
            sleep(Duration::from_secs(1)).await;
            let release = async {
                sleep(Duration::from_secs(1)).await;
                drop(running);
            };
            tokio::join!(session.create_topic(named("later")), release).0
        };

        let (parent, _) = tokio::try_join!(session.attach(&topic, &other, 0), Box::pin(later)).unwrap();

        assert_eq!(parent.children.len(), 1);
        until("b leads", async || cluster.owners()[0] == "b").await;
    });
}

#[test]
fn a_leader_that_is_replaced_in_the_middle_of_a_change_does_not_finish_it() {
    simulate(async {
        let cluster = start(calm()).await;
        let (old, new) = (cluster.session("a"), cluster.session("b"));
        let (topic, other) = (create(&old, "t", json!({})).await, create(&old, "u", json!({})).await);
        let caught = cluster.snares.set(Point::After("starts"));
        let replace = async {
            let checked = caught.await;
            hand_the_lead_to_b(&cluster).await;
            until("b leads", async || cluster.owners()[0] == "b").await;
            // With the child, this would be a circle.
            new.update_topic(&other, edit(json!({"dead_letter": "t"}))).await.unwrap();
            drop(checked);
        };

        let (attached, ()) = tokio::join!(old.attach(&topic, &other, 0), Box::pin(replace));

        assert!(matches!(attached, Err(BrokerError::InDoubt(_))), "{attached:?}");
        // The node runs one change of routes at a time, so the attach has ended before this creation.
        new.order(Order::Place { shard: 0, node: "a".to_owned() }).await.unwrap();
        until("a leads", async || cluster.owners()[0] == "a").await;
        create(&old, "later", json!({})).await;
        assert_eq!(old.topic("t").await.unwrap().children, []);
    });
}

#[test]
fn a_purge_that_the_end_of_the_lead_interrupts_is_in_doubt() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("a");
        create(&session, "t", json!({})).await;
        let consumer = session.consumer("t").unwrap();
        let purged = cluster.snares.set(Point::After("purge"));
        let replace = async {
            let _purged = purged.await;
            hand_the_lead_to_b(&cluster).await;
            until("b leads", async || cluster.owners()[0] == "b").await;
        };

        let (outcome, ()) = tokio::join!(consumer.purge(), Box::pin(replace));

        assert!(matches!(outcome, Err(BrokerError::InDoubt(_))), "{outcome:?}");
    });
}

#[test]
fn a_leader_without_proof_begins_no_change() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let session = cluster.session("c");
        let partition = Some(partition_at(&cluster, &create(&session, "t", json!({})).await, "c"));
        produce(&session, "stays", partition).await.unwrap();
        assert_eq!(stored(&cluster).await, 1);
        cluster.nodes["a"].to_bucket.set_outage(Some(Outage::Hangs));
        cluster.nodes["a"].to_etcd.set_cut(true);
        sleep(cluster.options.lease * 2).await;

        let refusal = session.consumer("t").unwrap().purge().await.unwrap_err();

        assert_eq!(refusal.kind(), ErrorKind::Unavailable);
        cluster.kill("a");
        cluster.etcd.expire("a");
        receive(&session, ["stays"]).await;
    });
}

#[test]
fn of_nodes_that_make_the_first_user_together_one_keeps_a_password() {
    simulate(async {
        let cluster = start(calm()).await;
        let brokers = NODES.map(|node| &cluster.nodes[node].broker);

        let seeded = join_all(brokers.map(|broker| broker.seed_root(None))).await;

        let mut passwords = Vec::new();
        for (broker, password) in brokers.into_iter().zip(seeded.into_iter().map(Result::unwrap)) {
            assert_eq!(broker.password_file().await.is_some(), password.is_some());
            passwords.extend(password);
        }
        assert_eq!(passwords.len(), 1);
        assert!(brokers[0].authenticate("admin", &passwords[0]).await.unwrap().is_some());
    });
}
