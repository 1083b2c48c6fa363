//! A seek and a purge reach all shards, and last over a takeover. All nodes can apply one file at once.

use futures_util::future::join_all;
use narad_broker::{Seek, SeekTo, internal, internal::Declarations};
use narad_server::broker::{PartitionId, Session};
use serde_json::json;

use crate::{
    cluster::support::{NODES, calm, contents, create, kill, partition_at, produce, receive, start},
    sim_cluster::simulate,
};

/// Sends each partition its number.
async fn fill(session: &Session) {
    for number in 0..3 {
        produce(session, number, Some(PartitionId(number))).await.unwrap();
    }
}

fn to(to: SeekTo) -> Seek {
    Seek { group: None, partition: None, to, is_dry_run: false }
}

#[test]
fn sk_02_a_seek_and_a_purge_last_over_a_takeover() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let session = cluster.session("c");
        let topic = create(&session, "t", json!({})).await;
        fill(&session).await;
        let one =
            Seek { partition: Some(partition_at(&cluster, &topic, "b")), ..to(SeekTo::Offset(1.into())) };
        assert_eq!(session.seek("t", one).await.unwrap()[0].skipped, 1);
        let skipped = session.seek("t", to(SeekTo::Latest)).await.unwrap();
        assert_eq!(skipped.iter().map(|one| one.skipped).sum::<u64>(), 2);

        let back = session.seek("t", to(SeekTo::Earliest)).await.unwrap();
        kill(&mut cluster, "b").await;

        assert_eq!(
            Vec::from_iter(back.iter().map(|one| (one.partition.0, one.repeated))),
            [(0, 1), (1, 1), (2, 1)]
        );
        assert_eq!(receive(&session, 0..3).await.len(), 3);
        assert_eq!(session.purge_topic(&topic, false).await.unwrap().messages, 3);
        kill(&mut cluster, "a").await;
        for partition in 0..3 {
            assert_eq!(contents(&session, "t", PartitionId(partition)).await, [""; 0]);
        }
    });
}

#[test]
fn all_nodes_apply_one_file_at_once() {
    simulate(async {
        let cluster = start(calm()).await;
        let sessions = NODES.map(|node| cluster.session(node));
        create(&sessions[0], "t", json!({})).await;
        let file = "[topics.t]\npartitions = 5\ndead_letter = 'dead'\nschema = '{}'\ngroups.g = {}\n\
            [topics.child]\nparent = 't'\n[topics.dead]\ncompaction = 'tombstones'";
        let file = Declarations::parse(file.as_bytes()).unwrap();

        let applied = join_all(sessions.iter().map(|session| internal::apply(session, &file, false))).await;

        let changes: Vec<_> = applied.into_iter().flat_map(|applied| applied.unwrap().changes).collect();
        assert_eq!(
            changes.iter().filter(|change| change.kind == "topic" && change.action == "create").count(),
            2,
            "{changes:?}"
        );
        for session in &sessions {
            assert!(internal::apply(session, &file, true).await.unwrap().changes.is_empty());
            let topic = session.topic("t").await.unwrap();
            assert_eq!((topic.settings.partitions, topic.schema_version, topic.children.len()), (5, 1, 1));
        }
    });
}
