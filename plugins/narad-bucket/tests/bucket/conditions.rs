//! SH-09: a store that ignores a condition is refused.

use std::time::Duration;

use narad_bucket::{
    Unfit, check_conditions, check_new_bucket,
    testkit::{Faults, Limits, Right, SimBucket},
};
use object_store::path::Path;

fn bucket(faults: Faults) -> SimBucket {
    SimBucket::new(1, Faults { delay: Duration::from_millis(20), ..faults })
}

#[tokio::test(start_paused = true)]
async fn sh_09_a_store_that_keeps_conditions_is_accepted_and_left_empty() {
    let bucket = bucket(Faults::default());
    check_conditions(&bucket, &Path::from("a")).await.unwrap();
    assert_eq!(bucket.sizes(), []);
}

#[tokio::test(start_paused = true)]
async fn sh_09_a_store_that_ignores_them_is_refused_by_the_name_of_the_header() {
    let bucket = bucket(Faults { ignores_conditions: true, ..Faults::default() });
    let refused = check_conditions(&bucket, &Path::from("a")).await.unwrap_err();
    assert!(refused.to_string().contains("If-None-Match"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn sh_09_no_answer_is_told_from_a_wrong_one() {
    let bucket = bucket(Faults { refused: 1.0, ..Faults::default() });
    let refused = check_conditions(&bucket, &Path::from("a")).await;
    assert!(matches!(refused, Err(Unfit::Unavailable(_))), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn sh_09_a_store_that_takes_one_write_a_second_to_a_name_is_accepted() {
    let bucket = bucket(Faults::default());
    bucket.set_limits(Limits::of_a_cloud(Duration::from_millis(30)));
    check_conditions(&bucket, &Path::from("a")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn sh_09_a_missing_right_is_named() {
    for (right, action) in
        [(Right::Write, "write"), (Right::Read, "read"), (Right::List, "list"), (Right::Delete, "delete")]
    {
        let (bucket, mut limits) = (bucket(Faults::default()), Limits::default());
        limits.denied.push(right);
        bucket.set_limits(limits);
        let prefix = Path::from("a");
        for refused in [check_conditions(&bucket, &prefix).await, check_new_bucket(&bucket, &prefix).await] {
            let refused = refused.unwrap_err();
            assert!(refused.is_lasting() && refused.to_string().contains(action), "{refused}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn sh_09_the_check_ends_if_deletes_get_no_answer() {
    let bucket = bucket(Faults::default()).hanging_clone(Right::Delete);
    let refused = check_conditions(&bucket, &Path::from("a")).await.unwrap_err();
    assert!(!refused.is_lasting(), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn sh_09_a_store_that_refuses_large_objects_is_found_out() {
    let (bucket, mut limits) = (bucket(Faults::default()), Limits::default());
    limits.object_bytes = 1 << 20;
    bucket.set_limits(limits);

    let refused = check_conditions(&bucket, &Path::from("a")).await.unwrap_err();

    assert!(refused.is_lasting() && refused.to_string().contains("413 Payload Too Large"), "{refused}");
}
