//! Groups that read by offset, in `GET …/groups`, `POST …/seek` and `DELETE …/groups/{group}`.

use narad_server::{
    broker::{GroupMember, Offset, PartitionId, Position},
    security::Caller,
};
use reqwest::Method;
use serde_json::json;
use test_support::http_support::Narad;

#[tokio::test(flavor = "multi_thread")]
async fn an_offset_group_is_listed_and_without_members_moved_and_deleted() {
    let narad = Narad::start().await;
    narad.create("t").await;
    narad.post("/v1/topics/t/produce?partition=0", "a").await.is(202);
    narad.get("/v1/topics/t/consume?wait=10s").await.is(200);
    let coordinator = narad.server.broker().session(Caller::anybody()).coordinate("mail.a/b").await.unwrap();
    let start = vec![(PartitionId(0), Some(Position::new(Offset::ZERO, "note")))];
    coordinator.store_positions("t", start).await.unwrap();
    let mut member = GroupMember::default();
    member.id = "m".to_owned();
    member.topics =
        [("t".to_owned(), vec![PartitionId(0)]), ("secret".to_owned(), vec![PartitionId(7)])].into();
    let attendance = coordinator.attend(move || vec![member.clone()]).await.unwrap();
    let seek = async |body: &'static str| narad.post("/v1/topics/t/seek", body).await;
    let delete = async || narad.send(Method::DELETE, "/v1/topics/t/groups/mail:a%2Fb", "").await;

    let listed = narad.get("/v1/topics/t/groups").await.is(200).json();

    let group = &listed["offset_groups"][0];
    assert_eq!(
        (&listed["groups"], &group["name"], &group["lag_messages"]),
        (&json!([]), &json!("mail:a/b"), &json!(1))
    );
    assert_eq!(group["members"], json!([{ "id": "m", "client": "", "address": "", "partitions": [0] }]));
    assert_eq!(group["partitions"], json!([{ "partition": 0, "offset": 0, "lag_messages": 1 }]));
    assert!(seek(r#"{"group":"mail:a/b","to":"latest"}"#).await.error(409).contains("has members"));
    delete().await.error(409);
    drop(attendance);
    seek(r#"{"group":"mail:other","to":"latest"}"#).await.error(404);
    seek(r#"{"group":"mail:a/b","partition":0,"offset":2}"#).await.error(400);
    let tried = seek(r#"{"group":"mail:a/b","to":"latest","dry_run":true}"#).await.is(200).json();
    assert_eq!(tried["skipped_messages"], 1);
    assert_eq!(coordinator.positions("t").await.unwrap()[&PartitionId(0)].offset.get(), 0);
    seek(r#"{"group":"mail:a/b","to":"2100-01-01T00:00:00Z"}"#).await.is(200);
    assert_eq!(coordinator.positions("t").await.unwrap()[&PartitionId(0)].offset.get(), 1);
    delete().await.is(204);
    assert_eq!(narad.get("/v1/topics/t/groups").await.json(), json!({ "groups": [] }));
    narad.stop().await;
}
