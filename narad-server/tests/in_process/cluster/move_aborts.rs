//! `POST /v1/cluster/moves/{topic}/{partition}/abort`.

use std::time::Duration;

use narad_broker::front_end::Address;
use narad_server::serve::Server;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::sleep,
};

use crate::{
    cluster::support::{calm, contents, create, partition_at, produce, shard_at, start, until, until_moved},
    sim_cluster::{Point, simulate},
};

/// Returns the status and the body of the answer.
async fn post(server: &Server, path: &str) -> (u16, Value) {
    let (mut stream, mut answer) = (TcpStream::connect(server.addr()).await.unwrap(), String::new());
    let head = format!("POST {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.read_to_string(&mut answer).await.unwrap();
    (answer[9..12].parse().unwrap(), serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap())
}

#[test]
fn cl_19_an_abort_ends_a_move_that_is_copying_and_undoes_no_later_step() {
    simulate(async {
        let cluster = start(calm()).await;
        let mut config = cluster.config.clone();
        config.http.addr = Address::loopback(0);
        let server = Server::start_on(cluster.nodes["b"].broker.clone(), config).await.unwrap();
        let session = cluster.session("b");
        let partition = partition_at(&cluster, &create(&session, "t", json!({})).await, "b");
        let (from, to) = (shard_at(&cluster, "b"), shard_at(&cluster, "c"));
        produce(&session, "stays", Some(partition)).await.unwrap();
        let move_until = async |point| {
            let held = cluster.snares.set(point);
            session.move_partition("t", partition, to).await.unwrap();
            held.await
        };
        let abort =
            async |query| post(&server, &format!("/v1/cluster/moves/t/{partition}/abort{query}")).await;

        let copied = move_until(Point::Before("NoChanges")).await;
        assert_eq!(abort("?target=a").await.0, 409);
        let (status, answer) = abort("?target=c").await;
        drop(copied);

        assert_eq!(
            (status, &answer["move"]["to_shard"], &answer["move"]["to"]),
            (202, &json!(to), &json!("c"))
        );
        assert_eq!(session.moves().await.unwrap(), []);
        let has_copy =
            || cluster.disks["c"].paths().iter().any(|path| path.to_string_lossy().contains("moves/"));
        until("the copy is gone", async || !has_copy()).await;
        assert_eq!(session.topic("t").await.unwrap().shard_of(partition), from);

        let switching = move_until(Point::Before("move_freeze")).await;
        // This abort finds the move, and then waits for the switch.
        let asks = cluster.snares.set(Point::Before("AbortMove"));
        let switch = async {
            drop(asks.await);
            sleep(Duration::from_millis(500)).await;
            drop(switching);
        };
        let (late, ()) = tokio::join!(abort(""), switch);
        assert_eq!(late.0, 409);
        until_moved(&cluster, "t", partition, to).await;
        assert_eq!(abort("").await.0, 409);
        assert_eq!(contents(&session, "t", partition).await, ["stays"]);
        assert_eq!(post(&server, "/v1/cluster/moves/other/0/abort").await.0, 404);
        assert_eq!(post(&server, "/v1/cluster/moves/t/x/abort").await.0, 400);
    });
}
