//! A member that runs on while its partition loses its end must not skip the new records at the lost offsets.

use kafka_protocol::ResponseError::UnknownMemberId;
use narad_broker::internal::{NewRestore, backup::BackupState};

use super::requests::{beat, commit, commit_of, enter, error, join};
use crate::rig::{Batch, Bed, until};

const SEGMENT: &str = "/data/topics/t/p00000/00000000000000000000.log";

#[tokio::test]
async fn the_members_of_both_protocols_start_again_at_their_offsets_after_a_lost_end() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    bed.create_topic("sound", 1).await;
    bed.client().await.put("t", Batch::of_values(&["kept"])).await.unwrap();
    let bed = bed.restart().await;
    let disk = bed.disk.clone();
    let shorter = disk.contents(SEGMENT).unwrap();
    let mut client = bed.client().await;
    client.put("t", Batch::of_values(&["lost"])).await.unwrap();
    client.commit(commit("ahead", &[("t", 0, 2)])).await;
    // Its member may have read the lost record since.
    client.commit(commit("behind", &[("t", 0, 0)])).await;
    client.commit(commit("other", &[("sound", 0, 0)])).await;
    let ahead = client.lead(join("ahead", "t"), "t").await;
    let other = client.lead(join("other", "sound"), "sound").await;
    client.call(1, enter("behind", "m", "t")).await;

    let bed = bed.restart_without_marks(|| disk.plant(SEGMENT, shorter)).await;
    // No member has asked yet.
    let bed = bed.crash().await;

    let mut client = bed.client().await;
    assert_eq!(client.commit(commit_of("ahead", &ahead, 1)).await, [Some(UnknownMemberId)]);
    assert_eq!(error(client.call(1, beat("behind", "m", 1)).await.error_code), Some(UnknownMemberId));
    assert_eq!(client.heartbeat("other", &other, 1).await, None);
    assert_eq!(client.committed("ahead", "t").await, Ok(1));
    let again = client.lead(join("ahead", "t"), "t").await;
    assert_eq!(client.heartbeat("ahead", &again, 1).await, None);
}

#[tokio::test]
async fn a_member_that_reads_on_through_the_restore_of_its_topic_starts_again() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    let mut client = bed.client().await;
    client.commit(commit("g", &[("t", 0, 0)])).await;
    let member = client.lead(join("g", "t"), "t").await;
    bed.session.begin_backup("/backup").await.unwrap();
    until(async || matches!(bed.session.backups().unwrap()[0].state, BackupState::Done { .. })).await;
    bed.session.delete_topic(&bed.session.topic("t").await.unwrap()).await.unwrap();

    let restore = NewRestore { from: "/backup".to_owned(), topic: "t".to_owned(), new_name: None };
    let id = bed.session.begin_restore(restore).await.unwrap().id;
    let outcome = async || bed.session.restore_report(id.clone()).await.unwrap().outcome;
    until(async || outcome().await.is_some()).await;

    outcome().await.unwrap().unwrap();
    assert_eq!(client.heartbeat("g", &member, 1).await, Some(UnknownMemberId));
}
