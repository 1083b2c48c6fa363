//! A member that runs on while its partition loses its end must not skip the new records at the lost offsets.

use kafka_protocol::ResponseError::UnknownMemberId;

use super::requests::{beat, commit, commit_of, enter, error, join};
use crate::rig::{Batch, Bed};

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

    let bed = bed.restart_after(|| disk.plant(SEGMENT, shorter)).await;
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
