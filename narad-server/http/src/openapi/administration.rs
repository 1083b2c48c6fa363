//! The routes for users, for directories without a topic, and for monitoring the server.

use axum::routing::{delete, get, patch, post, put};
use narad_meta::{GivenSettings, GivenUserLimits};

use super::{
    Answer, Body, Content, Link, Operation,
    parameters::{Kind, Parameter},
    table::{DELETE, GET, LONG, PATCH, POST, PUT},
};
use crate::{
    METRICS, OPENAPI,
    handlers::{
        access_keys, activity, backups, cluster, directories, health, local_partitions, restores, tokens,
        topics, users,
    },
};

const NEW_USER: &[(&str, &str)] = &[("user", "$response.body#/username")];
const OF_A_NEW_USER: &[Link] = &[
    Link { operation: "describeUser", parameters: NEW_USER },
    Link { operation: "setGrants", parameters: NEW_USER },
    Link { operation: "setLimits", parameters: NEW_USER },
    Link { operation: "setPassword", parameters: NEW_USER },
    Link { operation: "deleteUser", parameters: NEW_USER },
];

pub(super) static OPERATIONS: &[Operation] = &[
    Operation {
        path: "/v1/me",
        handler: || get(users::me),
        id: "describeCaller",
        summary: "Describe the caller and its grants",
        answers: &[Answer::json::<users::Me<'_>>(200, "The caller")],
        ..GET
    },
    Operation {
        path: "/v1/users",
        handler: || get(users::list),
        id: "listUsers",
        summary: "List the users by name",
        answers: &[Answer::json::<Vec<users::UserObject<'_>>>(200, "The users")],
        ..GET
    },
    Operation {
        path: "/v1/users",
        handler: || post(users::create),
        id: "createUser",
        summary: "Create a user",
        body: Body::Json(|requests| requests.subschema_for::<users::CreateBody>()),
        answers: &[Answer::json::<users::UserObject<'_>>(201, "The user").leads_to(OF_A_NEW_USER)],
        errors: &[409],
        ..POST
    },
    Operation {
        path: "/v1/users/{user}",
        handler: || get(users::describe),
        id: "describeUser",
        summary: "Describe a user",
        answers: &[Answer::json::<users::UserObject<'_>>(200, "The user")],
        ..GET
    },
    Operation {
        path: "/v1/users/{user}",
        handler: || delete(users::delete),
        id: "deleteUser",
        summary: "Delete a user",
        ..DELETE
    },
    Operation {
        path: "/v1/users/{user}/grants",
        handler: || put(users::set_grants),
        id: "setGrants",
        summary: "Replace the grants of a user",
        body: Body::Json(|requests| requests.subschema_for::<users::GrantsBody>()),
        answers: &[Answer::json::<users::UserObject<'_>>(200, "The user")],
        ..PUT
    },
    Operation {
        path: "/v1/users/{user}/limits",
        handler: || patch(users::set_limits),
        id: "setLimits",
        summary: "Change the limits of a user",
        body: Body::Json(|requests| requests.subschema_for::<GivenUserLimits>()),
        answers: &[Answer::json::<users::UserObject<'_>>(200, "The user")],
        ..PATCH
    },
    Operation {
        path: "/v1/users/{user}/password",
        handler: || put(users::set_password),
        id: "setPassword",
        summary: "Change a user's password",
        body: Body::Json(|requests| requests.subschema_for::<users::PasswordBody>()),
        answers: &[Answer::empty(204, "It is changed")],
        errors: &[409],
        ..PUT
    },
    Operation {
        path: "/v1/users/{user}/tokens",
        handler: || get(tokens::list),
        id: "listTokens",
        summary: "List the API tokens of a user, oldest first",
        answers: &[Answer::json::<Vec<tokens::TokenObject<'_>>>(200, "The tokens")],
        ..GET
    },
    Operation {
        path: "/v1/users/{user}/tokens",
        handler: || post(tokens::create),
        id: "createToken",
        summary: "Create an API token for a user",
        body: Body::OptionalJson(|requests| requests.subschema_for::<tokens::CreateBody>()),
        answers: &[Answer::json::<tokens::TokenObject<'_>>(201, "The token")],
        errors: &[409],
        ..POST
    },
    Operation {
        path: "/v1/users/{user}/tokens/{token}",
        handler: || delete(tokens::delete),
        id: "deleteToken",
        summary: "Delete an API token",
        ..DELETE
    },
    Operation {
        path: "/v1/users/{user}/keys",
        handler: || get(access_keys::list),
        id: "listAccessKeys",
        summary: "List the access keys of a user, oldest first",
        answers: &[Answer::json::<Vec<access_keys::KeyObject<'_>>>(200, "The keys")],
        ..GET
    },
    Operation {
        path: "/v1/users/{user}/keys",
        handler: || post(access_keys::create),
        id: "createAccessKey",
        summary: "Create an access key for a user",
        body: Body::OptionalJson(|requests| requests.subschema_for::<tokens::CreateBody>()),
        answers: &[Answer::json::<access_keys::KeyObject<'_>>(201, "The key")],
        errors: &[409],
        ..POST
    },
    Operation {
        path: "/v1/users/{user}/keys/{key}",
        handler: || delete(access_keys::delete),
        id: "deleteAccessKey",
        summary: "Delete an access key",
        ..DELETE
    },
    Operation {
        path: "/v1/backups",
        handler: || get(backups::list),
        id: "listBackups",
        summary: "List the last backups since the broker has started",
        answers: &[Answer::json::<backups::BackupList>(200, "The backups, the newest first")],
        ..GET
    },
    Operation {
        path: "/v1/backups",
        handler: || post(backups::begin),
        id: "beginBackup",
        summary: "Begin a backup of the data directory",
        body: Body::Json(|requests| requests.subschema_for::<backups::NewBackup>()),
        answers: &[Answer::json::<backups::BackupObject>(202, "It has begun").leads_to(&[Link {
            operation: "describeBackup",
            parameters: &[("backup", "$response.body#/id")],
        }])],
        errors: &[409],
        ..POST
    },
    Operation {
        path: "/v1/backups/{backup}",
        handler: || get(backups::describe),
        id: "describeBackup",
        summary: "Say how far a backup is",
        answers: &[Answer::json::<backups::BackupObject>(200, "The backup")],
        ..GET
    },
    Operation {
        path: "/v1/backups/{backup}",
        handler: || delete(backups::cancel),
        id: "cancelBackup",
        summary: "Cancel a backup that runs, and remove its files",
        answers: &[Answer::json::<backups::BackupObject>(200, "The backup; one that had ended is unchanged")],
        ..DELETE
    },
    Operation {
        path: "/v1/restores",
        handler: || post(restores::begin),
        id: "beginRestore",
        summary: "Begin to restore one topic of a backup",
        body: Body::Json(|requests| requests.subschema_for::<restores::NewRestore>()),
        answers: &[Answer::json::<restores::RestoreObject>(202, "It has begun").leads_to(&[Link {
            operation: "describeRestore",
            parameters: &[("restore", "$response.body#/id")],
        }])],
        errors: &[409],
        ..POST
    },
    Operation {
        path: "/v1/restores/{restore}",
        handler: || get(restores::describe),
        id: "describeRestore",
        summary: "Say whether a restore has ended, and how",
        answers: &[Answer::json::<restores::RestoreObject>(200, "The restore")],
        ..GET
    },
    Operation {
        path: "/v1/directories",
        handler: || get(directories::list),
        id: "listDirectories",
        summary: "List the data directories without a topic",
        answers: &[Answer::json::<directories::Directories>(200, "The directories")],
        ..GET
    },
    Operation {
        path: "/v1/directories/{directory}/adopt",
        handler: || post(directories::adopt),
        id: "adoptDirectory",
        summary: "Make a topic of a directory without one",
        body: Body::OptionalJson(|requests| requests.subschema_for::<GivenSettings>()),
        answers: &[Answer::json::<topics::TopicObject<'_>>(201, "The topic")],
        errors: &[409],
        ..POST
    },
    Operation {
        path: "/v1/activity",
        handler: || get(activity::list),
        id: "listActivity",
        summary: "List what each topic did in the last hour",
        query: &[Parameter::new("since", LONG, "Return only samples after this time, in Unix milliseconds")],
        answers: &[Answer::json::<activity::Activity<'_>>(200, "The topics, by name")],
        ..GET
    },
    Operation {
        path: "/v1/cluster/members",
        handler: || get(cluster::members),
        id: "listMembers",
        summary: "List the living nodes, and dead ones with local partitions",
        query: &[Parameter::new("detail", Kind::Flag, "Also ask each node how it is")],
        answers: &[Answer::json::<cluster::Members<'_>>(200, "The nodes")],
        ..GET
    },
    Operation {
        path: "/v1/cluster/members/{member}/decommission",
        handler: || post(cluster::drain),
        id: "drainMember",
        summary: "Make a node give its shards and local partitions away",
        query: &[Parameter::new("dry_run", Kind::Flag, "Only say whether that is possible")],
        answers: &[
            Answer::empty(204, "It has begun"),
            Answer::json::<cluster::Trial>(200, "What a drain would do"),
        ],
        errors: &[409],
        ..POST
    },
    Operation {
        path: "/v1/cluster/members/{member}/decommission",
        handler: || delete(cluster::cancel_drain),
        id: "cancelDrain",
        summary: "Let a node take shards again",
        ..DELETE
    },
    Operation {
        path: "/v1/cluster/members/{member}/forget",
        handler: || post(local_partitions::forget),
        id: "forgetMember",
        summary: "Forget a node that is gone, or the disk that it has lost",
        query: &[Parameter::new("accept_loss", Kind::Flag, "Give up the messages of its local partitions")],
        answers: &[Answer::json::<local_partitions::Forgotten>(200, "It is forgotten")],
        errors: &[409],
        ..POST
    },
    Operation {
        path: "/v1/cluster/shards",
        handler: || get(cluster::shards),
        id: "listShards",
        summary: "List the shards of the cluster, with their owners",
        answers: &[Answer::json::<cluster::Shards<'_>>(200, "The shards")],
        errors: &[404],
        ..GET
    },
    Operation {
        path: "/v1/cluster/moves",
        handler: || post(cluster::begin_move),
        id: "beginMove",
        summary: "Hand the shard of a partition over to a node, or move the partition to another shard or node",
        body: Body::Json(|requests| requests.subschema_for::<cluster::NewMove>()),
        answers: &[Answer::json::<cluster::Move>(202, "It has begun")],
        errors: &[404, 409],
        ..POST
    },
    Operation {
        path: "/v1/cluster/moves",
        handler: || get(cluster::moves),
        id: "listMoves",
        summary: "List the moves of partitions that are not finished",
        answers: &[Answer::json::<cluster::Moves>(200, "The moves")],
        errors: &[404],
        ..GET
    },
    Operation {
        path: "/v1/cluster/moves/{topic}/{partition}/abort",
        handler: || post(cluster::abort_move),
        id: "abortMove",
        summary: "Cancel the move of a partition",
        query: &[Parameter::new("target", Kind::Text, "Cancel it only if it goes to a shard of this node")],
        answers: &[Answer::json::<cluster::Aborted>(202, "It is cancelled")],
        errors: &[409],
        ..POST
    },
    Operation {
        path: "/v1/cluster/spread",
        handler: || post(cluster::spread),
        id: "spreadPartitions",
        summary: "Move partitions until they are spread evenly over the shards",
        body: Body::Json(|requests| requests.subschema_for::<cluster::NewSpread>()),
        answers: &[Answer::json::<cluster::Moves>(202, "The moves that are not finished")],
        errors: &[404, 409],
        ..POST
    },
    Operation {
        path: OPENAPI,
        handler: || get(super::document),
        id: "openapi",
        summary: "This document",
        answers: &[Answer::json::<serde_json::Map<String, serde_json::Value>>(200, "An OpenAPI document")],
        open: true,
        ..GET
    },
    Operation {
        path: "/healthz",
        handler: || get(health::alive),
        id: "alive",
        summary: "Whether the server is up and not stopping",
        answers: &[Answer::json::<health::Alive>(200, "It is")],
        errors: &[503],
        open: true,
        ..GET
    },
    Operation {
        path: "/readyz",
        handler: || get(health::ready),
        id: "ready",
        summary: "Whether every partition was opened, and the server is neither drained nor stopping",
        answers: &[Answer::json::<health::Ready>(200, "It is")],
        errors: &[503],
        open: true,
        ..GET
    },
    Operation {
        path: METRICS,
        handler: || get(health::metrics),
        id: "metrics",
        summary: "Prometheus text",
        answers: &[Answer::new(200, "The metrics", Content::Text)],
        ..GET
    },
];
