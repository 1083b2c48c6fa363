//! The routes and the commands for local partitions.
//!
//! These tests run on real time, because simulated time cannot tell that the process of a command still works.

use narad_core::internal::testkit::{CallKind, Failure, Fault};
use narad_server::{
    broker::{
        front_end::{Address, FrontEnd, Socket, Stopper},
        internal::cluster::Order,
    },
    http::Api,
};
use serde_json::{Value, json};
use test_support::clean_env;

use crate::{
    cluster::{
        local_topics::{local_at, with_local_topic},
        support::{kill, until},
    },
    sim_cluster::SimCluster,
};

/// Serves the API of node `a` while the stopper lives. Also returns its address.
pub(crate) async fn serve(cluster: &SimCluster) -> (String, Stopper) {
    let broker = cluster.nodes["a"].broker.clone();
    let (socket, stopper) = (Socket::bind(&Address::loopback(0), true).await.unwrap(), Stopper::default());
    let (addr, listener) = (socket.addr().to_string(), socket.listen(&broker, 100).unwrap());
    tokio::spawn(Api::new(cluster.config.http.clone()).unwrap().serve(listener, broker, stopper.stop()));
    (addr, stopper)
}

/// Runs `narad` with the arguments in `line`. Returns its output, or its complaint.
async fn narad(addr: &str, line: &str) -> Result<String, String> {
    let mut command = clean_env::narad();
    command.args(line.split(' ')).args(["--server", addr]);
    let output = tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

async fn get(addr: &str, path: &str) -> Value {
    clean_env::client().get(format!("http://{addr}/v1/{path}")).send().await.unwrap().json().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn cl_14_cl_03_the_commands_move_drain_and_forget() {
    let (mut cluster, _) = with_local_topic().await;
    let (session, (addr, _stopper)) = (cluster.session("a"), serve(&cluster).await);
    let (moved, lost) = (local_at(&session, "a").await[0], local_at(&session, "c").await[0]);

    let said = narad(&addr, &format!("cluster move t {moved} --to b")).await.unwrap();
    assert_eq!(said.trim(), format!("node b has partition {moved} of t"));
    let stats = &get(&addr, "topics/t").await["partition_stats"][moved.0 as usize];
    assert_eq!(
        (&stats["owner_node"], &stats["owner_addr"], stats.get("shard")),
        (&json!("b"), &json!("http://b"), None)
    );
    narad(&addr, "cluster drain b").await.unwrap();
    assert_eq!(local_at(&session, "b").await, []);

    kill(&mut cluster, "c").await;
    let away = session.cluster().await.unwrap().local.iter().filter(|one| one.is_away).count();
    let dead = &get(&addr, "cluster/members").await["members"][2];
    assert_eq!(
        (&dead["id"], &dead["status"], &dead["away_partitions"]),
        (&json!("c"), &json!("dead"), &json!(away))
    );
    let stats = &get(&addr, "topics/t").await["partition_stats"][lost.0 as usize];
    assert_eq!(
        (&stats["owner_node"], &stats["status"], stats.get("owner_addr")),
        (&json!("c"), &json!("unavailable"), None)
    );
    let refusal = narad(&addr, "cluster forget c").await.unwrap_err();
    assert!(refusal.contains(&format!("t/{lost}")) && refusal.contains("--accept-loss"), "{refusal}");
    let said = narad(&addr, "cluster forget c --accept-loss").await.unwrap();
    assert!(said.contains(&format!("the messages of t/{lost} are given up")), "{said}");
    assert_eq!(local_at(&session, "a").await.len(), 3);
    assert_eq!(get(&addr, "cluster/members").await["members"].as_array().unwrap().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn cl_14_a_drain_says_why_a_local_partition_stays() {
    let (mut cluster, _) = with_local_topic().await;
    let (session, (addr, _stopper)) = (cluster.session("a"), serve(&cluster).await);
    let partition = local_at(&session, "a").await[0];
    cluster.stop("c").await;
    cluster.disks["b"].inject(Fault::fail(CallKind::Write, Failure::Io).named("moves/new-*/*/*").onwards());
    let blocked =
        async || get(&addr, "cluster/members").await["members"][0]["decommission_blocked"][0].clone();

    session.order(Order::Drain("a".to_owned())).await.unwrap();

    until("the move is blocked", async || blocked().await["code"] == "move_blocked").await;
    cluster.stop("b").await;
    let reason = json!({"code": "no_receivers", "message": format!("no other node takes t/{partition}")});
    until("no node is left", async || blocked().await == reason).await;
}
