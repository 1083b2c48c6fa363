//! The route table, with each route's requests and responses. The router and the OpenAPI document are built from it.

use axum::{
    http::Method,
    routing::{MethodRouter, delete, get, patch, post, put},
};
use narad_broker::MAX_PAYLOAD_BYTES;

use super::{
    Answer, Body, Content, Link, Operation,
    parameters::{Kind, Parameter},
};
use crate::{
    ACK, App, CONSUME, METRICS, PRODUCE, PRODUCE_BATCH, error,
    handlers::{
        append, batch, children, compaction, follow, groups, message_json, messages, redrive, replay,
        schemas, settle, stored, topics, trim,
    },
};

/// Returns the operations that `app` serves.
pub(crate) fn served(app: &App) -> impl Iterator<Item = &'static Operation> {
    let elsewhere = app.0.settings.metrics_addr.is_some();
    all().filter(move |operation| !(elsewhere && operation.path == METRICS))
}

/// Returns all operations.
pub(crate) fn all() -> impl Iterator<Item = &'static Operation> {
    OPERATIONS.iter().chain(super::upkeep::OPERATIONS).chain(super::administration::OPERATIONS)
}

/// Returns the operation for `method` at `path`, which must be a path in this table.
pub(crate) fn operation(path: &str, method: &Method) -> Option<&'static Operation> {
    // A GET handler also answers HEAD.
    let method = if method == Method::HEAD { &Method::GET } else { method };
    all().find(|operation| operation.path == path && operation.method.eq_ignore_ascii_case(method.as_str()))
}

const NUMBER: Kind = Kind::Number(0, u32::MAX as u64);
/// An offset or a time.
pub(super) const LONG: Kind = Kind::Number(0, u64::MAX >> 1);
const PARTITION: Parameter = Parameter::new("partition", NUMBER, "The partition, counted from 0");
const WAIT: Parameter =
    Parameter::new("wait", Kind::Duration, "How long to wait for a message, such as `5s`");
const GROUP: Parameter = Parameter::new("group", Kind::Text, "The consumer group; the default one if absent");
pub(super) const GET: Operation = Operation {
    path: "",
    handler: MethodRouter::new,
    method: "get",
    id: "",
    summary: "",
    query: &[],
    strict: false,
    repeatable: false,
    body: Body::None,
    answers: &[],
    errors: &[],
    open: false,
};
pub(super) const POST: Operation = Operation { method: "post", ..GET };
pub(super) const PUT: Operation = Operation { method: "put", ..GET };
pub(super) const PATCH: Operation = Operation { method: "patch", ..GET };
pub(super) const DELETE: Operation =
    Operation { method: "delete", answers: &[Answer::empty(204, "Removed")], ..GET };

const APPENDED: Answer =
    Answer::json::<append::Appended>(200, "With `expected_offset`: synced to disk at these offsets");

const WAIT_CLAMPED: &[(&str, &str)] = &[("X-Narad-Wait-Clamped", "The longest wait, when `wait` was longer")];

const NEW_TOPIC: &[(&str, &str)] = &[("topic", "$response.body#/name")];
const OF_A_NEW_TOPIC: &[Link] = &[
    Link { operation: "describeTopic", parameters: NEW_TOPIC },
    Link { operation: "changeTopic", parameters: NEW_TOPIC },
    Link { operation: "listSchemas", parameters: NEW_TOPIC },
    Link { operation: "listChildren", parameters: NEW_TOPIC },
    Link { operation: "attachChild", parameters: NEW_TOPIC },
    Link { operation: "produce", parameters: NEW_TOPIC },
    Link { operation: "produceBatch", parameters: NEW_TOPIC },
    Link { operation: "consume", parameters: NEW_TOPIC },
    Link { operation: "findOffset", parameters: NEW_TOPIC },
    Link { operation: "deleteTopic", parameters: NEW_TOPIC },
];
static OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/topics",
        handler: || post(topics::create),
        id: "createTopic",
        summary: "Create a topic",
        body: Body::Json(|requests| requests.subschema_for::<topics::CreateBody>()),
        answers: &[Answer::json::<topics::TopicObject<'_>>(201, "The topic").leads_to(OF_A_NEW_TOPIC)],
        errors: &[404, 409],
        ..POST
    },
    Operation {
        path: "/v1/topics",
        handler: || get(topics::list),
        id: "listTopics",
        summary: "List the topics by name",
        query: &[
            Parameter::new(
                "limit",
                Kind::Number(1, u32::MAX as u64),
                "The most topics on a page: 100 by default, at most 1000",
            ),
            Parameter::new("page_token", Kind::Text, "The `next_page_token` of the page before"),
        ],
        answers: &[Answer::json::<topics::TopicPage<'_>>(200, "A page")],
        ..GET
    },
    Operation {
        path: "/v1/topics/{topic}",
        handler: || get(topics::describe),
        id: "describeTopic",
        summary: "Describe a topic and its partitions",
        query: &[
            PARTITION,
            GROUP,
            Parameter::new("offset", LONG, "With `partition`: tell whether the group has acked this message"),
            Parameter::new("count", Kind::Flag, "`true` counts the messages of a compacted topic"),
        ],
        answers: &[Answer::json::<topics::DescribedTopic<'_>>(200, "The topic")],
        ..GET
    },
    Operation {
        path: "/v1/topics/{topic}",
        handler: || patch(topics::update),
        id: "changeTopic",
        summary: "Change a topic's settings or its schema",
        body: Body::Json(|requests| requests.subschema_for::<topics::UpdateBody>()),
        answers: &[Answer::json::<topics::TopicObject<'_>>(200, "The topic")],
        errors: &[409],
        ..PATCH
    },
    Operation {
        path: "/v1/topics/{topic}",
        handler: || delete(topics::delete),
        id: "deleteTopic",
        summary: "Delete a topic and every message in it",
        ..DELETE
    },
    Operation {
        path: "/v1/topics/{topic}/accept-loss",
        handler: || post(topics::accept_loss),
        id: "acceptLoss",
        summary: "Give up the messages of partitions whose files are missing",
        answers: &[Answer::json::<topics::TopicObject<'_>>(200, "The topic")],
        ..POST
    },
    Operation {
        path: "/v1/topics/{topic}/trim",
        handler: || post(trim::trim),
        id: "trim",
        strict: true,
        summary: "Delete the messages of a partition below an offset",
        body: Body::Json(|requests| requests.subschema_for::<trim::TrimBody>()),
        answers: &[Answer::json::<trim::Trimmed>(200, "Where the partition begins now")],
        errors: &[409],
        ..POST
    },
    Operation {
        path: "/v1/topics/{topic}/schema",
        handler: || get(schemas::versions),
        id: "listSchemas",
        summary: "List the versions of a topic's schema",
        answers: &[Answer::json::<schemas::Versions<'_>>(200, "The versions")],
        ..GET
    },
    Operation {
        path: "/v1/topics/{topic}/schema",
        handler: || delete(schemas::remove),
        id: "removeSchema",
        summary: "Remove a topic's schema with all its versions",
        ..DELETE
    },
    Operation {
        path: "/v1/topics/{topic}/children",
        handler: || get(children::list),
        id: "listChildren",
        summary: "List a topic's children and how far behind they are",
        answers: &[Answer::json::<children::ChildList<'_>>(200, "The children")],
        ..GET
    },
    Operation {
        path: "/v1/topics/{topic}/children",
        handler: || post(children::attach),
        id: "attachChild",
        summary: "Attach a child: copy each message to it that is committed from now on",
        body: Body::Json(|requests| requests.subschema_for::<children::AttachBody>()),
        answers: &[Answer::json::<topics::TopicObject<'_>>(200, "The parent").leads_to(&[Link {
            operation: "detachChild",
            parameters: &[("topic", "$request.path.topic"), ("child", "$request.body#/child")],
        }])],
        errors: &[409],
        ..POST
    },
    Operation {
        path: "/v1/topics/{topic}/children/{child}",
        handler: || delete(children::detach),
        id: "detachChild",
        summary: "Detach a child: it keeps its messages and gets no new ones",
        ..DELETE
    },
    Operation {
        path: "/v1/topics/{topic}/groups",
        handler: || get(groups::list),
        id: "listGroups",
        summary: "List a topic's consumer groups",
        answers: &[Answer::json::<groups::GroupList<'_>>(200, "The groups, by name")],
        ..GET
    },
    Operation {
        path: "/v1/topics/{topic}/groups/{group}",
        handler: || put(groups::create),
        id: "createGroup",
        summary: "Create a consumer group: it gets every message, with leases and a position of its own",
        body: Body::OptionalJson(|requests| requests.subschema_for::<groups::NewGroup>()),
        answers: &[
            Answer::json::<groups::GroupObject<'_>>(200, "It was there, with the same start"),
            Answer::json::<groups::GroupObject<'_>>(201, "The group"),
        ],
        errors: &[409, 410],
        ..PUT
    },
    Operation {
        path: "/v1/topics/{topic}/groups/{group}",
        handler: || delete(groups::delete),
        id: "deleteGroup",
        summary: "Delete a consumer group with its leases and its position",
        errors: &[409],
        ..DELETE
    },
    Operation {
        path: "/v1/topics/{topic}/compact",
        handler: || post(compaction::compact),
        id: "compactTopic",
        strict: true,
        summary: "Compact all messages that were accepted before",
        answers: &[Answer::json::<compaction::Done>(200, "It is done")],
        errors: &[409],
        ..POST
    },
    Operation {
        path: "/v1/topics/{topic}/erase",
        handler: || post(compaction::erase),
        id: "eraseKey",
        strict: true,
        summary: "Remove all messages of a key from a compacted topic",
        body: Body::Json(|requests| requests.subschema_for::<compaction::EraseBody>()),
        answers: &[Answer::json::<compaction::Erased>(200, "No read finds them any more")],
        errors: &[409],
        ..POST
    },
    Operation {
        path: "/v1/topics/{topic}/redrive",
        handler: || post(redrive::redrive),
        id: "redrive",
        summary: "Move dead letters back to the topics they came from, or to another one",
        body: Body::OptionalJson(|requests| requests.subschema_for::<redrive::RedriveBody>()),
        answers: &[Answer::json::<redrive::Moved>(200, "How many were moved; repeat it until that is 0")],
        errors: &[409],
        ..POST
    },
    Operation {
        path: PRODUCE,
        handler: || post(messages::produce),
        id: "produce",
        summary: "Produce one message: the body, byte for byte",
        query: &[
            Parameter::new("key", Kind::Text, "Picks the partition if `partition` is not given"),
            Parameter::new(
                "tombstone",
                Kind::Flag,
                "`true` sends a null payload, which deletes `key` in a compacted topic; the body is empty",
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
                "Consumers get the message at this time, in Unix milliseconds; not with `deliver_after`",
            ),
        ],
        body: Body::Bytes(MAX_PAYLOAD_BYTES),
        repeatable: true,
        answers: &[APPENDED, Answer::json::<stored::StoredMessage>(202, "It is synced to disk")],
        errors: &[409, 422],
        ..POST
    },
    Operation {
        path: PRODUCE_BATCH,
        handler: || post(batch::produce),
        id: "produceBatch",
        summary: "Produce up to a thousand messages, all or none, in order",
        repeatable: true,
        body: Body::Batch(|requests| requests.subschema_for::<batch::Batch<'_>>()),
        answers: &[APPENDED, Answer::json::<stored::Accepted>(202, "They are synced to disk")],
        errors: &[409, 415, 422],
        ..POST
    },
    Operation {
        path: CONSUME,
        // Without a handler for HEAD, axum would lease a message to answer one.
        handler: || get(messages::consume).head(error::get_alone).fallback(error::get_alone),
        id: "consume",
        summary: "Lease the next message, or up to `max` messages; with `offset`, read without a lease",
        query: &[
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
                "Where a new group begins: `latest` by default, `earliest`, or a time in Unix milliseconds or RFC 3339",
            ),
            Parameter::new(
                "visibility",
                Kind::Duration,
                "How long the leases last: `1s` to `12h`; as the topic says by default",
            ),
        ],
        answers: &[
            Answer {
                status: 200,
                says: "The message, or with `max` the messages. Only these can be binary, if `Accept` names that form",
                content: Content::Messages(message_json::delivered),
                headers: WAIT_CLAMPED,
                links: &[Link {
                    operation: "ack",
                    parameters: &[
                        ("topic", "$request.path.topic"),
                        ("receipt_handle", "$response.body#/receipt_handle"),
                    ],
                }],
            },
            Answer { headers: WAIT_CLAMPED, ..Answer::empty(204, "There is none") },
        ],
        errors: &[409, 410],
        ..GET
    },
    Operation {
        path: "/v1/topics/{topic}/offsets",
        handler: || get(replay::offset_at),
        id: "findOffset",
        summary: "Find the first message that was committed at or after a time",
        query: &[PARTITION, Parameter::new("time", LONG, "The time, in Unix milliseconds")],
        answers: &[Answer::json::<replay::FoundOffset>(200, "Where it is, or the end of the partition")],
        ..GET
    },
    Operation {
        path: "/v1/topics/{topic}/follow",
        handler: || post(follow::follow),
        id: "follow",
        summary: "Wait until any partition has messages that a replay has not read",
        query: &[WAIT],
        body: Body::Json(|requests| requests.subschema_for::<follow::FollowBody>()),
        answers: &[Answer {
            headers: WAIT_CLAMPED,
            ..Answer::json::<follow::Followed>(200, "The partitions that end elsewhere; none after the wait")
        }],
        ..POST
    },
    Operation {
        path: ACK,
        handler: || post(settle::settle),
        id: "ack",
        summary: "Acknowledge, renew or give back a lease, or up to a hundred",
        query: &[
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
                "With `extend=0`: `true` says that no work on the message began, so this delivery does not count",
            ),
            Parameter::new("reject", Kind::Flag, "`true` moves the message to the dead-letter topic"),
            Parameter::new(
                "reason",
                Kind::Text,
                "With `reject` or `extend=0`: the reason that a dead letter gets, in at most 1024 bytes",
            ),
        ],
        body: Body::OptionalJson(|requests| requests.subschema_for::<settle::AckBody>()),
        answers: &[
            Answer::json::<settle::Results>(200, "The outcome for each lease"),
            Answer::empty(204, "It is done"),
        ],
        errors: &[409, 410],
        ..POST
    },
];
