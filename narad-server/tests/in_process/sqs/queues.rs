//! Creating, changing and listing queues.

use narad_server::broker::{Consume, GroupStart, Message, NewTopic, Settle};
use serde_json::{Value, json};

use crate::sqs::support::{Bed, PATIENCE, arn, bodies, redrive, until};

#[tokio::test]
async fn sq_15_attributes_and_tags_survive_a_power_loss_and_end_with_their_queue() {
    let bed = Bed::start().await;
    bed.call("CreateQueue", json!({ "QueueName": "q", "tags": { "a": "1", "b": "" } })).await.unwrap();
    bed.at("q", "TagQueue", json!({ "Tags": { "c": "3" } })).await.unwrap();
    bed.at("q", "UntagQueue", json!({ "TagKeys": ["a"] })).await.unwrap();
    bed.at("q", "SetQueueAttributes", json!({ "Attributes": { "VisibilityTimeout": "0" } })).await.unwrap();

    let bed = bed.crash().await;

    assert_eq!(bed.at("q", "ListQueueTags", json!({})).await, Ok(json!({ "Tags": { "b": "", "c": "3" } })));
    assert_eq!(bed.attributes("q").await["VisibilityTimeout"], "0");
    bed.at("q", "DeleteQueue", json!({})).await.unwrap();
    bed.create("q", json!({})).await;
    assert_eq!(bed.at("q", "ListQueueTags", json!({})).await, Ok(json!({})));
    assert_eq!(bed.attributes("q").await.as_object().unwrap().len(), 12);
}

#[tokio::test]
async fn a_second_create_compares_only_the_attributes_that_it_gives() {
    let bed = Bed::start().await;
    bed.create("dead", json!({})).await;
    bed.create("q", json!({ "DelaySeconds": "5", "RedrivePolicy": redrive("dead", 2) })).await;
    let create = async |name: &str, attributes: Value| {
        bed.call("CreateQueue", json!({ "QueueName": name, "Attributes": attributes }))
            .await
            .map(drop)
            .map_err(|refused| refused.code)
    };
    let same = format!(r#"{{ "maxReceiveCount": "2", "deadLetterTargetArn": "{}" }}"#, arn("dead"));

    assert_eq!(create("q", json!({})).await, Ok(()));
    assert_eq!(create("q", json!({ "VisibilityTimeout": "30", "RedrivePolicy": same })).await, Ok(()));
    assert_eq!(create("q", json!({ "DelaySeconds": "0" })).await, Err("QueueAlreadyExists".into()));
    assert_eq!(create("Q", json!({})).await, Err("UnsupportedOperation".into()));
}

#[tokio::test]
async fn a_bad_attribute_changes_nothing() {
    let bed = Bed::start().await;
    bed.create("closed", json!({ "RedriveAllowPolicy": r#"{"redrivePermission":"denyAll"}"# })).await;
    bed.create("other.fifo", json!({})).await;
    bed.create("q", json!({})).await;
    let before = bed.attributes("q").await;

    for (name, value, code) in [
        ("VisibilityTimeout", "43201".to_owned(), "InvalidAttributeValue"),
        ("FifoQueue", "true".to_owned(), "InvalidAttributeName"),
        ("QueueArn", arn("q"), "InvalidAttributeName"),
        ("Policy", r#"{"Statement":[{"Effect":"Deny"}]}"#.to_owned(), "UnsupportedOperation"),
        ("Policy", r#"{"$serde_json::private::RawValue":"{}"}"#.to_owned(), "InvalidAttributeValue"),
        ("Policy", json!({ "Id": "x".repeat(70_000) }).to_string(), "InvalidParameterValue"),
        ("RedrivePolicy", redrive("none", 1), "InvalidParameterValue"),
        ("RedrivePolicy", redrive("closed", 1), "InvalidParameterValue"),
        ("RedrivePolicy", redrive("other.fifo", 1), "InvalidParameterValue"),
    ] {
        let attributes = json!({ "Attributes": { "DelaySeconds": "9", name: value } });
        assert_eq!(bed.at("q", "SetQueueAttributes", attributes).await.unwrap_err().code, code, "{name}");
    }

    assert_eq!(bed.attributes("q").await, before);
}

#[tokio::test]
async fn only_a_topic_that_was_made_as_a_queue_drops_what_was_deleted() {
    let bed = Bed::start().await;
    bed.create("queue", json!({})).await;
    bed.session.create_topic(NewTopic { name: "topic".into(), ..NewTopic::default() }).await.unwrap();

    for name in ["queue", "topic"] {
        bed.at(name, "SetQueueAttributes", json!({ "Attributes": { "MessageRetentionPeriod": "7200" } }))
            .await
            .unwrap();
    }

    let (queue, topic) = (
        bed.session.topic("queue").await.unwrap().settings,
        bed.session.topic("topic").await.unwrap().settings,
    );
    assert_eq!(
        queue.retention.unwrap()["of"],
        json!([{ "name": "age", "retention_ms": 7_200_000 }, "consumed"])
    );
    assert_eq!((queue.partitions, queue.max_in_flight_per_partition), (1, 120_000));
    assert_eq!((topic.retention, topic.retention_ms), (None, 7_200_000));
}

#[tokio::test]
async fn lists_come_in_pages() {
    let bed = Bed::start().await;
    bed.create("a", json!({})).await;
    for name in ["b1", "b2", "b3", "c"] {
        bed.create(name, json!({ "RedrivePolicy": redrive("a", 1) })).await;
    }
    let urls =
        |names: &[&str]| Value::from_iter(names.iter().map(|name| bed.url(&format!("/000000000000/{name}"))));

    let first = bed.call("ListQueues", json!({ "QueueNamePrefix": "b", "MaxResults": 2 })).await.unwrap();
    let next = json!({ "QueueNamePrefix": "b", "MaxResults": 2, "NextToken": first["NextToken"] });

    assert_eq!(first["QueueUrls"], urls(&["b1", "b2"]));
    assert_eq!(bed.call("ListQueues", next.clone()).await, Ok(json!({ "QueueUrls": urls(&["b3"]) })));
    assert_eq!(
        bed.at("a", "ListDeadLetterSourceQueues", next).await,
        Ok(json!({ "queueUrls": urls(&["b3", "c"]) }))
    );
}

#[tokio::test]
async fn a_queue_that_is_its_own_dead_letter_queue_keeps_its_messages() {
    let bed = Bed::start().await;
    bed.create("dead", json!({})).await;
    bed.create("q", json!({ "RedrivePolicy": redrive("dead", 1) })).await;
    let own = json!({ "Attributes": { "RedrivePolicy": redrive("q", 1) } });

    bed.at("q", "SetQueueAttributes", own).await.unwrap();
    bed.send("q", "a").await;
    bed.receive_with("q", json!({ "VisibilityTimeout": 0 })).await;

    assert_eq!(bed.attributes("q").await["RedrivePolicy"], redrive("q", 1));
    assert_eq!(bed.receive("q").await.len(), 1);
}

#[tokio::test]
async fn a_throughput_limit_for_each_group_needs_deduplication_for_each_group() {
    let bed = Bed::start().await;
    let both = json!({ "FifoThroughputLimit": "perMessageGroupId", "DeduplicationScope": "messageGroup" });
    bed.create("q.fifo", both).await;
    let only_limit = json!({ "FifoQueue": "true", "FifoThroughputLimit": "perMessageGroupId" });

    let created = bed.call("CreateQueue", json!({ "QueueName": "r.fifo", "Attributes": only_limit })).await;
    let changed = bed
        .at("q.fifo", "SetQueueAttributes", json!({ "Attributes": { "DeduplicationScope": "queue" } }))
        .await;

    assert_eq!(created.unwrap_err().code, "InvalidAttributeValue");
    assert_eq!(changed.unwrap_err().code, "InvalidAttributeValue");
}

#[tokio::test]
async fn a_reuse_period_is_answered_back_also_without_a_key() {
    let bed = Bed::start().await;

    bed.create("q", json!({ "KmsDataKeyReusePeriodSeconds": "600" })).await;

    assert_eq!(bed.attributes("q").await["KmsDataKeyReusePeriodSeconds"], "600");
}

#[tokio::test]
async fn a_queue_keeps_its_messages_for_a_first_receive_that_comes_after_its_other_readers() {
    let bed = Bed::start_sweeping().await;
    let create = async |name: &str, settings: Value| {
        let settings = serde_json::from_value(settings).unwrap();
        let new = NewTopic { name: name.to_owned(), settings, ..NewTopic::default() };
        bed.session.create_topic(new).await.unwrap()
    };
    bed.create("made", json!({})).await;
    create("sent-to", json!({ "retention": "consumed", "partitions": 1 })).await;
    create("no-queue", json!({ "retention": "consumed", "partitions": 1 })).await;
    create("dead", json!({ "retention": "consumed", "partitions": 1 })).await;
    bed.create("source", json!({ "RedrivePolicy": redrive("dead", 1) })).await;
    bed.send("source", "job").await;
    bed.hide("source", &bed.receive("source").await[0], 0).await.unwrap();
    bed.send("sent-to", "job").await;
    for name in ["made", "no-queue"] {
        let message = Message { payload: "job".into(), ..Message::default() };
        bed.session.producer(name).unwrap().produce(message).await.unwrap();
    }

    for name in ["made", "sent-to", "dead", "no-queue"] {
        let group = bed.session.consumer(name).unwrap().in_group("audit", GroupStart::Earliest);
        let taken = group.consume(Consume { wait: PATIENCE, ..Consume::default() }).await.unwrap();
        group.settle(taken[0].receipt, Settle::Ack).await.unwrap();
    }
    bed.pass(100);
    // Retention has emptied the topic that is no queue. It has noted the readers of the others, or emptied them too.
    until(async || bed.counts("no-queue").await == [0, 0, 0]).await;
    for name in ["made", "sent-to", "dead"] {
        let is_noted = || bed.disk_has(&format!("/data/topics/{name}/p00000/consumer.offset"));
        until(async || is_noted() || bed.counts(name).await == [0, 0, 0]).await;
    }

    for name in ["made", "sent-to", "dead"] {
        assert_eq!(bodies(&bed.receive(name).await), ["job"], "{name}");
    }
}

#[cfg(feature = "codec-aead")]
#[tokio::test]
async fn a_queue_reports_encryption_only_if_its_codec_encrypts() {
    use std::os::unix::fs::PermissionsExt;

    let bed = Bed::start().await;
    let keys = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&keys, "1:b25lb25lb25lb25lb25lb25lb25lb25lb25lb25lb24=").unwrap();
    std::fs::set_permissions(&keys, std::fs::Permissions::from_mode(0o600)).unwrap();
    let settings =
        serde_json::from_value(json!({"codec": {"name": "aead", "keys": {"file": keys.path()}}})).unwrap();
    let encrypted = narad_broker::NewTopic { name: "encrypted".to_owned(), settings, ..Default::default() };
    bed.session.create_topic(encrypted).await.unwrap();
    bed.create("plain", json!({})).await;
    let set = async |queue: &str, attributes| {
        bed.at(queue, "SetQueueAttributes", json!({ "Attributes": attributes })).await
    };

    // The broker has no default key.
    for wish in [json!({"KmsMasterKeyId": "alias/a"}), json!({"SqsManagedSseEnabled": "true"})] {
        let created = bed.call("CreateQueue", json!({"QueueName": "new", "Attributes": wish})).await;
        assert!(created.unwrap_err().message.contains("NARAD_AEAD_KEYS"));
        assert!(set("plain", wish).await.unwrap_err().message.contains("NARAD_AEAD_KEYS"));
    }
    let exposed = set("encrypted", json!({"RedrivePolicy": crate::sqs::support::redrive("plain", 3)})).await;

    assert!(exposed.unwrap_err().message.contains("in clear"));
    assert_eq!(bed.attributes("plain").await["SqsManagedSseEnabled"], "false");
    assert_eq!(bed.attributes("encrypted").await["SqsManagedSseEnabled"], "true");
    set("encrypted", json!({"KmsMasterKeyId": "alias/a"})).await.unwrap();
    assert_eq!(bed.attributes("encrypted").await["KmsMasterKeyId"], "alias/a");
}
