//! The two settings of a share group.

use std::time::Duration;

use kafka_protocol::{
    ResponseError,
    messages::{
        DescribeConfigsRequest, IncrementalAlterConfigsRequest,
        describe_configs_request::DescribeConfigsResource,
        incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
    },
};
use narad_broker::Action;

use super::reader::{Reader, append, records};
use crate::rig::{Bed, Client, text};

const GROUP: i8 = 32;
const RESET: &str = "share.auto.offset.reset";
const LOCK: &str = "share.record.lock.duration.ms";

/// Sets each key, or deletes it if it has no value.
fn change(group: &str, settings: &[(&str, Option<&str>)]) -> IncrementalAlterConfigsRequest {
    let configs = settings.iter().map(|&(key, value)| {
        let config = AlterableConfig::default().with_name(text(key)).with_value(value.map(text));
        config.with_config_operation(value.is_none().into())
    });
    let resource = AlterConfigsResource::default().with_resource_type(GROUP).with_resource_name(text(group));
    IncrementalAlterConfigsRequest::default().with_resources(vec![resource.with_configs(configs.collect())])
}

async fn code(client: &mut Client, request: IncrementalAlterConfigsRequest) -> i16 {
    client.call(1, request).await.responses[0].error_code
}

async fn shown(client: &mut Client, group: &str) -> Vec<Option<String>> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(GROUP)
        .with_resource_name(text(group))
        .with_configuration_keys(None);
    let configs = client
        .call(4, DescribeConfigsRequest::default().with_resources(vec![resource]))
        .await
        .results
        .remove(0)
        .configs;
    let value = |key| {
        configs.iter().find(|config| config.name.as_str() == key).unwrap().value.as_deref().map(str::to_owned)
    };
    vec![value(RESET), value(LOCK)]
}

#[tokio::test]
async fn ka_64_a_group_begins_where_its_setting_says_when_its_first_member_is_assigned() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    append(&bed, "t", 0, &["old"]).await;
    bed.clock.advance(Duration::from_secs(120));
    append(&bed, "t", 0, &["recent"]).await;
    let mut admin = bed.client().await;
    assert_eq!(code(&mut admin, change("earliest", &[(RESET, Some("earliest"))])).await, 0);
    assert_eq!(code(&mut admin, change("minute", &[(RESET, Some("by_duration:PT1M"))])).await, 0);

    let mut latest = Reader::join(&bed, "latest", &["t"]).await;
    let mut earliest = Reader::join(&bed, "earliest", &["t"]).await;
    let mut minute = Reader::join(&bed, "minute", &["t"]).await;
    append(&bed, "t", 0, &["new"]).await;

    assert_eq!(latest.wait().await, ["new#1"]);
    assert_eq!(earliest.wait().await, ["old#1", "recent#1", "new#1"]);
    assert_eq!(minute.wait().await, ["recent#1", "new#1"]);
}

#[tokio::test]
async fn ka_64_the_lock_of_a_group_replaces_the_visibility_timeout_and_survives_a_crash() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    assert_eq!(code(&mut bed.client().await, change("g", &[(LOCK, Some("2000"))])).await, 0);
    let bed = bed.crash().await;
    let mut reader = Reader::join(&bed, "g", &["t"]).await;
    append(&bed, "t", 0, &["v"]).await;

    let answer = reader.fetch_with(|request| request.with_max_wait_ms(60_000)).await;
    bed.clock.advance(Duration::from_secs(3));

    assert_eq!((records(&answer).len(), answer.acquisition_lock_timeout_ms), (1, 2000));
    assert_eq!(reader.poll().await, ["v#2"]);
}

#[tokio::test]
async fn ka_64_a_refused_or_tried_change_sets_nothing() {
    let bed = Bed::start_secure().await;
    let mut admin = bed.user("boss", &[(Action::Admin, "*")]).await;
    let mut ann = bed.user("ann", &[(Action::Consume, "*")]).await;
    let valid = (RESET, Some("earliest"));
    assert_eq!(code(&mut admin, change("g", &[valid, (LOCK, Some("1000"))])).await, 0);
    assert_eq!(code(&mut admin, change("g", &[(RESET, None)])).await, 0);

    for wrong in
        [(LOCK, "999"), (LOCK, "43200001"), (LOCK, "soon"), ("share.isolation.level", "read_committed")]
    {
        let refusal = code(&mut admin, change("g", &[valid, (wrong.0, Some(wrong.1))])).await;
        assert_eq!(refusal, ResponseError::InvalidConfig.code(), "{wrong:?}");
    }
    assert_eq!(
        code(&mut admin, change("g", &[(RESET, Some("none"))])).await,
        ResponseError::InvalidConfig.code()
    );
    assert_eq!(code(&mut admin, change("g", &[valid]).with_validate_only(true)).await, 0);
    assert_eq!(code(&mut ann, change("g", &[valid])).await, ResponseError::GroupAuthorizationFailed.code());

    assert_eq!(shown(&mut ann, "g").await, [Some("latest".to_owned()), Some("1000".to_owned())]);
}
