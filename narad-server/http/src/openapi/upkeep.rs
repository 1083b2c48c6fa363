//! The routes that have a dry run: purge a topic, move a group, and apply a file.

use axum::routing::post;

use super::{
    Answer, Body, Operation,
    parameters::{Kind, Parameter},
    table::POST,
};
use crate::handlers::{apply, seek};

pub(super) static OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/topics/{topic}/purge",
        handler: || post(seek::purge),
        id: "purge",
        strict: true,
        summary: "Delete all messages of a topic",
        body: Body::OptionalJson(|requests| requests.subschema_for::<seek::PurgeBody>()),
        answers: &[Answer::json::<seek::Purged>(200, "How many messages it deletes")],
        errors: &[409],
        ..POST
    },
    Operation {
        path: "/v1/topics/{topic}/seek",
        handler: || post(seek::seek),
        id: "seek",
        strict: true,
        summary: "Move a consumer group to the start, the end, an offset or a time",
        body: Body::Json(|requests| requests.subschema_for::<seek::SeekBody>()),
        answers: &[Answer::json::<seek::SeekAnswer>(200, "What the group skips and repeats")],
        errors: &[409],
        ..POST
    },
    Operation {
        path: "/v1/apply",
        handler: || post(apply::apply),
        id: "apply",
        strict: true,
        summary: "Create and change the topics, groups and queues that a TOML file declares",
        query: &[Parameter::new("dry_run", Kind::Flag, "True to change nothing, and only list the changes")],
        body: Body::Toml,
        answers: &[Answer::json::<narad_broker::internal::Applied>(200, "The changes")],
        errors: &[404, 409],
        ..POST
    },
];
