//! The route table, with each route's requests and responses. The router and the OpenAPI document are built from it.

use std::sync::LazyLock;

use axum::http::Method;
use narad_broker::MAX_PAYLOAD_BYTES;
use schemars::SchemaGenerator;

use super::{
    answers::Content,
    operation::{Body, Operation, delete, get, patch, post, put},
    parameters::{Kind, Parameter, WAIT},
};
use crate::{
    ACK, App, CONSUME, METRICS, PRODUCE, PRODUCE_BATCH,
    handlers::{
        append, apply, batch, children, compaction, follow, groups, message_json, messages, redrive, replay,
        schemas, seek, settle, stored, topics, transactions, trim,
    },
};

/// All operations.
pub(super) static ALL: LazyLock<Vec<Operation>> =
    LazyLock::new(|| of_topics().into_iter().chain(super::administration::operations()).collect());

/// Returns the operations that `app` serves.
pub(crate) fn served(app: &App) -> impl Iterator<Item = &'static Operation> {
    let elsewhere = app.0.settings.metrics_addr.is_some();
    ALL.iter().filter(move |operation| !(elsewhere && operation.path == METRICS))
}

/// Returns the operation for `method` at `path`, which must be a path in this table.
pub(crate) fn operation(path: &str, method: &Method) -> Option<&'static Operation> {
    // A GET handler also answers HEAD.
    let method = if method == Method::HEAD { &Method::GET } else { method };
    ALL.iter()
        .find(|operation| operation.path == path && operation.method.eq_ignore_ascii_case(method.as_str()))
}

const NUMBER: Kind = Kind::Number(0, u32::MAX as u64);
/// An offset or a time.
pub(super) const LONG: Kind = Kind::Number(0, u64::MAX >> 1);
const PARTITION: Parameter = Parameter::new("partition", NUMBER, "The partition, counted from 0");
const GROUP: Parameter = Parameter::new("group", Kind::Text, "The consumer group; the default one if absent");
const APPENDED: &str = "With `expected_offset`: synced to disk at these offsets";
const AFTER_A_NEW_TOPIC: &[&str] = &[
    "describeTopic",
    "changeTopic",
    "listSchemas",
    "listChildren",
    "attachChild",
    "produce",
    "produceBatch",
    "consume",
    "findOffset",
    "deleteTopic",
];

fn of_topics() -> Vec<Operation> {
    vec![
        post("/v1/topics", topics::create)
            .named("createTopic", "Create a topic")
            .takes::<topics::CreateBody>()
            .returns::<topics::TopicObject<'_>>(201, "The topic")
            .leads_to(AFTER_A_NEW_TOPIC, &[("topic", "$response.body#/name")])
            .errors(&[404, 409]),
        get("/v1/topics", topics::list)
            .named("listTopics", "List the topics by name")
            .query([
                Parameter::new(
                    "limit",
                    Kind::Number(1, u32::MAX as u64),
                    "The most topics on a page: 100 by default, at most 1000",
                ),
                Parameter::new("page_token", Kind::Text, "The `next_page_token` of the page before"),
            ])
            .returns::<topics::TopicPage<'_>>(200, "A page"),
        get("/v1/topics/{topic}", topics::describe)
            .named("describeTopic", "Describe a topic and its partitions")
            .query([
                PARTITION,
                GROUP,
                Parameter::new(
                    "offset",
                    LONG,
                    "With `partition`: tell whether the group has acked this message",
                ),
                Parameter::new("count", Kind::Flag, "`true` counts the messages of a compacted topic"),
            ])
            .returns::<topics::DescribedTopic<'_>>(200, "The topic"),
        patch("/v1/topics/{topic}", topics::update)
            .named("changeTopic", "Change a topic's settings or its schema")
            .takes::<topics::UpdateBody>()
            .returns::<topics::TopicObject<'_>>(200, "The topic")
            .errors(&[409]),
        delete("/v1/topics/{topic}", topics::delete)
            .named("deleteTopic", "Delete a topic and every message in it")
            .returns_nothing("Removed"),
        post("/v1/topics/{topic}/accept-loss", topics::accept_loss)
            .named("acceptLoss", "Give up messages that are damaged or whose files are missing")
            .returns::<topics::TopicObject<'_>>(200, "The topic"),
        post("/v1/topics/{topic}/trim", trim::trim)
            .named("trim", "Delete the messages of a partition below an offset")
            .takes::<trim::TrimBody>()
            .returns::<trim::Trimmed>(200, "Where the partition begins now")
            .errors(&[409]),
        post("/v1/topics/{topic}/end-transaction", transactions::end)
            .named("endTransaction", "Commit or abort a transaction whose outcome is unknown")
            .takes::<transactions::EndTransactionBody>()
            .returns::<transactions::EndedTransaction>(200, "Where it has ended")
            .errors(&[409]),
        get("/v1/topics/{topic}/schema", schemas::versions)
            .named("listSchemas", "List the versions of a topic's schema")
            .returns::<schemas::Versions<'_>>(200, "The versions"),
        delete("/v1/topics/{topic}/schema", schemas::remove)
            .named("removeSchema", "Remove a topic's schema with all its versions")
            .returns_nothing("Removed"),
        get("/v1/topics/{topic}/children", children::list)
            .named("listChildren", "List a topic's children and how far behind they are")
            .returns::<children::ChildList<'_>>(200, "The children"),
        post("/v1/topics/{topic}/children", children::attach)
            .named("attachChild", "Attach a child: copy each message to it that is committed from now on")
            .takes::<children::AttachBody>()
            .returns::<topics::TopicObject<'_>>(200, "The parent")
            .leads_to(
                &["detachChild"],
                &[("topic", "$request.path.topic"), ("child", "$request.body#/child")],
            )
            .errors(&[409]),
        delete("/v1/topics/{topic}/children/{child}", children::detach)
            .named("detachChild", "Detach a child: it keeps its messages and gets no new ones")
            .returns_nothing("Removed"),
        get("/v1/topics/{topic}/groups", groups::list)
            .named("listGroups", "List a topic's consumer groups")
            .returns::<groups::GroupList<'_>>(200, "The groups, by name"),
        put("/v1/topics/{topic}/groups/{group}", groups::create)
            .named(
                "createGroup",
                "Create a consumer group: it gets every message, with leases and a position of its own",
            )
            .may_take::<groups::NewGroup>()
            .returns::<groups::GroupObject<'_>>(200, "It was there, with the same start")
            .returns::<groups::GroupObject<'_>>(201, "The group")
            .errors(&[409, 410]),
        delete("/v1/topics/{topic}/groups/{group}", groups::delete)
            .named("deleteGroup", "Delete a consumer group with its leases and its position")
            .returns_nothing("Removed")
            .errors(&[409]),
        post("/v1/topics/{topic}/compact", compaction::compact)
            .named("compactTopic", "Compact all messages that were accepted before")
            .returns::<compaction::Done>(200, "It is done")
            .errors(&[409]),
        post("/v1/topics/{topic}/erase", compaction::erase)
            .named("eraseKey", "Remove all messages of a key from a compacted topic")
            .takes::<compaction::EraseBody>()
            .returns::<compaction::Erased>(200, "No read finds them any more")
            .errors(&[409]),
        post("/v1/topics/{topic}/redrive", redrive::redrive)
            .named("redrive", "Move dead letters back to the topics they came from, or to another one")
            .may_take::<redrive::RedriveBody>()
            .returns::<redrive::Moved>(200, "How many were moved; repeat it until that is 0")
            .errors(&[409]),
        post(PRODUCE, messages::produce)
            .named("produce", "Produce one message: the body, byte for byte")
            .query([
                Parameter::new("key", Kind::Text, "Picks the partition if `partition` is not given"),
                Parameter::new(
                    "tombstone",
                    Kind::Flag,
                    "`true` sends a null payload, which deletes `key` in a compacted topic; \
                     the body is empty",
                ),
                PARTITION,
                Parameter::new(
                    "expected_offset",
                    LONG,
                    "Store the message only if it gets this offset; needs `partition`",
                ),
                Parameter::new("deliver_after", Kind::Duration, "Consumers get the message after this time"),
                Parameter::new(
                    "deliver_at",
                    LONG,
                    "Consumers get the message at this time, in Unix milliseconds; \
                     not with `deliver_after`",
                ),
            ])
            .repeatable()
            .body(Body::Bytes(MAX_PAYLOAD_BYTES))
            .returns::<append::Appended>(200, APPENDED)
            .returns::<stored::StoredMessage>(202, "It is synced to disk")
            .errors(&[409, 422]),
        post(PRODUCE_BATCH, batch::produce)
            .named("produceBatch", "Produce up to a thousand messages, all or none, in order")
            .repeatable()
            .body(Body::Batch(SchemaGenerator::subschema_for::<batch::Batch<'_>>))
            .returns::<append::Appended>(200, APPENDED)
            .returns::<stored::Accepted>(202, "They are synced to disk")
            .errors(&[409, 415, 422]),
        get(CONSUME, messages::consume)
            .strict()
            .without_head()
            .named(
                "consume",
                "Lease the next message, or up to `max` messages; with `offset`, read without a lease",
            )
            .query([
                WAIT,
                PARTITION,
                Parameter::new(
                    "max",
                    Kind::Number(1, 1000),
                    "Return a list of at most this many; without `offset` at most 100",
                ),
                Parameter::new("offset", LONG, "Replay: read from here on; needs `partition`"),
                GROUP,
                Parameter::new(
                    "start",
                    Kind::Text,
                    "Where a new group begins: `latest` by default, `earliest`, or a time in Unix \
                     milliseconds or RFC 3339",
                ),
                Parameter::new(
                    "visibility",
                    Kind::Duration,
                    "How long the leases last: `1s` to `12h`; as the topic says by default",
                ),
            ])
            .answer(
                200,
                "The message, or with `max` the messages. Only these can be binary, \
                 if `Accept` names that form",
                Content::Messages(message_json::delivered),
            )
            .returns_nothing("There is none")
            .leads_to(
                &["ack"],
                &[("topic", "$request.path.topic"), ("receipt_handle", "$response.body#/receipt_handle")],
            )
            .errors(&[409, 410]),
        get("/v1/topics/{topic}/offsets", replay::offset_at)
            .strict()
            .named("findOffset", "Find the first message that was committed at or after a time")
            .query([PARTITION, Parameter::new("time", LONG, "The time, in Unix milliseconds")])
            .returns::<replay::FoundOffset>(200, "Where it is, or the end of the partition"),
        post("/v1/topics/{topic}/follow", follow::follow)
            .named("follow", "Wait until any partition has messages that a replay has not read")
            .query([WAIT])
            .takes::<follow::FollowBody>()
            .returns::<follow::Followed>(200, "The partitions that end elsewhere; none after the wait"),
        post(ACK, settle::settle)
            .named("ack", "Acknowledge, renew or give back a lease, or up to a hundred")
            .query([
                Parameter::new(
                    "receipt_handle",
                    Kind::Text,
                    "The lease; not together with a body that names leases",
                ),
                Parameter::new(
                    "extend",
                    Kind::OneOf(&["true", "1", "0", "false"]),
                    "Renew (`true`, `1`) or give back (`0`); `false` acknowledges, which is the default",
                ),
                GROUP,
                Parameter::new(
                    "retry_after",
                    Kind::Duration,
                    "With `extend=0`: deliver the message again after this time, at most `12h`",
                ),
                Parameter::new(
                    "untouched",
                    Kind::Flag,
                    "With `extend=0`: `true` says that no work on the message began, so this \
                     delivery does not count",
                ),
                Parameter::new("reject", Kind::Flag, "`true` moves the message to the dead-letter topic"),
                Parameter::new(
                    "reason",
                    Kind::Text,
                    "With `reject` or `extend=0`: the reason that a dead letter gets, \
                     in at most 1024 bytes",
                ),
            ])
            .may_take::<settle::AckBody>()
            .returns::<settle::Results>(200, "The outcome for each lease")
            .returns_nothing("It is done")
            .errors(&[409, 410]),
        post("/v1/topics/{topic}/purge", seek::purge)
            .named("purge", "Delete all messages of a topic")
            .may_take::<seek::PurgeBody>()
            .returns::<seek::Purged>(200, "How many messages it deletes")
            .errors(&[409]),
        post("/v1/topics/{topic}/seek", seek::seek)
            .named("seek", "Move a consumer group to the start, the end, an offset or a time")
            .takes::<seek::SeekBody>()
            .returns::<seek::SeekAnswer>(200, "What the group skips and repeats")
            .errors(&[409]),
        post("/v1/apply", apply::apply)
            .named("apply", "Create and change the topics, groups and queues that a TOML file declares")
            .query([Parameter::new(
                "dry_run",
                Kind::Flag,
                "True to change nothing, and only list the changes",
            )])
            .body(Body::Toml)
            .returns::<narad_broker::internal::Applied>(200, "The changes")
            .errors(&[404, 409]),
    ]
}
