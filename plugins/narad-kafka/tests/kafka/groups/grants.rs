//! Who may use a group (KA-71).

use kafka_protocol::ResponseError::*;
use narad_broker::Action::{Consume, Produce};

use super::requests::{beat, commit, enter, error, join};
use crate::rig::{Bed, text};

#[tokio::test]
async fn ka_71_a_group_needs_the_grants_for_all_its_topics() {
    let bed = Bed::start_secure().await;
    bed.create_topic("open", 1).await;
    bed.create_topic("secret", 1).await;
    let mut wide = bed.user("wide", &[(Consume, "*")]).await;
    let mut narrow = bed.user("narrow", &[(Consume, "open")]).await;
    let member = wide.lead(join("live", "secret"), "secret").await;
    wide.commit(commit("stored", &[("open", 0, 1), ("secret", 0, 1)])).await;
    let refused = Some(GroupAuthorizationFailed);

    for group in ["live", "stored"] {
        assert_eq!(error(narrow.call(3, join(group, "open")).await.error_code), refused);
        assert_eq!(error(narrow.call(1, enter(group, "m", "open")).await.error_code), refused);
        assert_eq!(narrow.commit(commit(group, &[("open", 0, 9)])).await, [refused]);
        assert_eq!(narrow.committed(group, "open").await.err(), refused);
        assert_eq!(error(narrow.describe_group(group).await.error_code), refused);
        assert_eq!(narrow.delete_group(group).await, refused);
        assert_eq!(narrow.leave(group, &member).await, refused);
    }
    assert_eq!(
        error(narrow.call(3, join("live", "open").with_member_id(text(&member))).await.error_code),
        refused
    );
    assert_eq!(error(narrow.call(3, join("own", "secret")).await.error_code), refused);
    assert_eq!(error(narrow.call(1, enter("own", "m", "secret")).await.error_code), refused);
    let own = narrow.commit(commit("own", &[("open", 0, 1), ("secret", 0, 1)])).await;

    assert_eq!(own, [None, Some(TopicAuthorizationFailed)]);
    assert_eq!(narrow.committed("own", "secret").await, Err(TopicAuthorizationFailed));
    assert_eq!(narrow.listed_groups().await, ["own classic Empty"]);
    assert_eq!(wide.listed_groups().await.len(), 3);
    assert_eq!(wide.heartbeat("live", &member, 1).await, None);
}

#[tokio::test]
async fn ka_71_a_group_without_topics_needs_a_grant_for_its_id() {
    let bed = Bed::start_secure().await;
    let mut worker = bed.user("worker", &[(Consume, "connect-*")]).await;
    let mut other = bed.user("other", &[(Consume, "t")]).await;
    let of_connect = || join("connect-1", "t").with_protocol_type(text("connect"));
    let refused = Some(GroupAuthorizationFailed);

    assert_eq!(error(other.call(3, of_connect()).await.error_code), refused);
    let member = worker.lead(of_connect(), "t").await;

    assert_eq!(error(other.call(3, join("connect-1", "t")).await.error_code), refused);
    assert_eq!(error(other.describe_group("connect-1").await.error_code), refused);
    assert_eq!(&*worker.describe_group("connect-1").await.protocol_type, "connect");
    bed.session.set_grants("worker", Vec::new()).await.unwrap();
    assert_eq!(worker.heartbeat("connect-1", &member, 1).await, refused);
}

#[tokio::test]
async fn ka_71_a_pattern_may_match_no_topic_yet_and_its_group_is_closed_to_other_users() {
    let bed = Bed::start_secure().await;
    let mut ann = bed.user("ann", &[(Consume, "log-*")]).await;
    let mut other = bed.user("other", &[(Consume, "t")]).await;
    let mut producer = bed.user("producer", &[(Produce, "t")]).await;
    let by_regex = |member| {
        enter("new", member, "")
            .with_subscribed_topic_names(None)
            .with_subscribed_topic_regex(Some(text("log-.*")))
    };
    // A classic client matches the pattern itself, and names no topic.
    let mut by_pattern = join("classic", "");
    by_pattern.protocols[0].metadata = vec![0; 6].into();
    let refused = Some(GroupAuthorizationFailed);

    assert_eq!(error(producer.call(1, by_regex("p")).await.error_code), refused);
    assert_eq!(error(producer.call(3, by_pattern.clone()).await.error_code), refused);
    assert_eq!(error(ann.call(1, by_regex("a")).await.error_code), None);
    let member = ann.lead(by_pattern, "").await;

    assert_eq!(ann.heartbeat("classic", &member, 1).await, None);
    assert_eq!(error(other.call(3, join("classic", "t")).await.error_code), refused);
    assert_eq!(error(other.call(1, enter("new", "o", "t")).await.error_code), refused);
    bed.create_topic("log-1", 1).await;
    assert_eq!(ann.call(1, beat("new", "a", 1)).await.assignment.unwrap().topic_partitions.len(), 1);
}
