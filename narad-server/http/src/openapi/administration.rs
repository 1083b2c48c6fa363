//! The routes for users, for directories without a topic, and for monitoring the server.

use narad_meta::{GivenSettings, GivenUserLimits};

use super::{
    answers::Content,
    operation::{Operation, delete, get, patch, post, put},
    parameters::{Kind, Parameter},
    table::LONG,
};
use crate::{
    METRICS, OPENAPI,
    handlers::{
        access_keys, activity, backups, cluster, directories, health, local_partitions, restores, tokens,
        topics, transactions, users,
    },
};

const AFTER_A_NEW_USER: &[&str] = &["describeUser", "setGrants", "setLimits", "setPassword", "deleteUser"];

pub(super) fn operations() -> Vec<Operation> {
    vec![
        get("/v1/me", users::me)
            .named("describeCaller", "Describe the caller and its grants")
            .returns::<users::Me<'_>>(200, "The caller"),
        get("/v1/users", users::list)
            .named("listUsers", "List the users by name")
            .returns::<Vec<users::UserObject<'_>>>(200, "The users"),
        post("/v1/users", users::create)
            .named("createUser", "Create a user")
            .takes::<users::CreateBody>()
            .returns::<users::UserObject<'_>>(201, "The user")
            .leads_to(AFTER_A_NEW_USER, &[("user", "$response.body#/username")])
            .errors(&[409]),
        get("/v1/users/{user}", users::describe)
            .named("describeUser", "Describe a user")
            .returns::<users::UserObject<'_>>(200, "The user"),
        delete("/v1/users/{user}", users::delete)
            .named("deleteUser", "Delete a user")
            .returns_nothing("Removed"),
        put("/v1/users/{user}/grants", users::set_grants)
            .named("setGrants", "Replace the grants of a user")
            .takes::<users::GrantsBody>()
            .returns::<users::UserObject<'_>>(200, "The user")
            .errors(&[409]),
        patch("/v1/users/{user}/limits", users::set_limits)
            .named("setLimits", "Change the limits of a user")
            .takes::<GivenUserLimits>()
            .returns::<users::UserObject<'_>>(200, "The user"),
        put("/v1/users/{user}/password", users::set_password)
            .named("setPassword", "Change a user's password")
            .takes::<users::PasswordBody>()
            .returns_nothing("It is changed")
            .errors(&[409]),
        get("/v1/users/{user}/tokens", tokens::list)
            .named("listTokens", "List the API tokens of a user, oldest first")
            .returns::<Vec<tokens::TokenObject<'_>>>(200, "The tokens"),
        post("/v1/users/{user}/tokens", tokens::create)
            .named("createToken", "Create an API token for a user")
            .may_take::<tokens::CreateBody>()
            .returns::<tokens::TokenObject<'_>>(201, "The token")
            .errors(&[409]),
        delete("/v1/users/{user}/tokens/{token}", tokens::delete)
            .named("deleteToken", "Delete an API token")
            .returns_nothing("Removed"),
        get("/v1/users/{user}/keys", access_keys::list)
            .named("listAccessKeys", "List the access keys of a user, oldest first")
            .returns::<Vec<access_keys::KeyObject<'_>>>(200, "The keys"),
        post("/v1/users/{user}/keys", access_keys::create)
            .named("createAccessKey", "Create an access key for a user")
            .may_take::<tokens::CreateBody>()
            .returns::<access_keys::KeyObject<'_>>(201, "The key")
            .errors(&[409]),
        delete("/v1/users/{user}/keys/{key}", access_keys::delete)
            .named("deleteAccessKey", "Delete an access key")
            .returns_nothing("Removed"),
        get("/v1/backups", backups::list)
            .named("listBackups", "List the last backups since the broker has started")
            .returns::<backups::BackupList>(200, "The backups, the newest first"),
        post("/v1/backups", backups::begin)
            .named("beginBackup", "Begin a backup of the data directory")
            .takes::<backups::NewBackup>()
            .returns::<backups::BackupObject>(202, "It has begun")
            .leads_to(&["describeBackup"], &[("backup", "$response.body#/id")])
            .errors(&[409]),
        get("/v1/backups/{backup}", backups::describe)
            .named("describeBackup", "Say how far a backup is")
            .returns::<backups::BackupObject>(200, "The backup"),
        delete("/v1/backups/{backup}", backups::cancel)
            .named("cancelBackup", "Cancel a backup that runs, and remove its files")
            .returns::<backups::BackupObject>(200, "The backup; one that had ended is unchanged"),
        post("/v1/restores", restores::begin)
            .named("beginRestore", "Begin to restore one topic of a backup")
            .takes::<restores::NewRestore>()
            .returns::<restores::RestoreObject>(202, "It has begun")
            .leads_to(&["describeRestore"], &[("restore", "$response.body#/id")])
            .errors(&[409]),
        get("/v1/restores/{restore}", restores::describe)
            .named("describeRestore", "Say whether a restore has ended, and how")
            .returns::<restores::RestoreObject>(200, "The restore"),
        get("/v1/directories", directories::list)
            .named("listDirectories", "List the data directories without a topic")
            .returns::<directories::Directories>(200, "The directories"),
        post("/v1/directories/{directory}/adopt", directories::adopt)
            .named("adoptDirectory", "Make a topic of a directory without one")
            .may_take::<GivenSettings>()
            .returns::<topics::TopicObject<'_>>(201, "The topic")
            .errors(&[409]),
        get("/v1/activity", activity::list)
            .named("listActivity", "List what each topic did in the last hour")
            .query([Parameter::new(
                "since",
                LONG,
                "Return only samples after this time, in Unix milliseconds",
            )])
            .returns::<activity::Activity<'_>>(200, "The topics, by name"),
        get("/v1/transactions", transactions::list)
            .named("listTransactions", "List the open transactions, at which readers wait")
            .returns::<transactions::OpenTransactions>(
                200,
                "The transactions, by topic, partition and offset",
            ),
        post("/v1/transactions/release", transactions::release)
            .named("releaseTransactionalId", "Free a transactional id of Kafka from its user")
            .takes::<transactions::ReleaseBody>()
            .returns_nothing("It is free")
            .errors(&[404]),
        get("/v1/cluster/members", cluster::members)
            .named("listMembers", "List the living nodes, and dead ones with local partitions")
            .query([Parameter::new("detail", Kind::Flag, "Also ask each node how it is")])
            .returns::<cluster::Members<'_>>(200, "The nodes"),
        post("/v1/cluster/members/{member}/decommission", cluster::drain)
            .named("drainMember", "Make a node give its shards and local partitions away")
            .query([Parameter::new("dry_run", Kind::Flag, "Only say whether that is possible")])
            .returns_nothing("It has begun")
            .returns::<cluster::Trial>(200, "What a drain would do")
            .errors(&[409]),
        delete("/v1/cluster/members/{member}/decommission", cluster::cancel_drain)
            .named("cancelDrain", "Let a node take shards again")
            .returns_nothing("Removed"),
        post("/v1/cluster/members/{member}/forget", local_partitions::forget)
            .named("forgetMember", "Forget a node that is gone, or the disk that it has lost")
            .query([Parameter::new(
                "accept_loss",
                Kind::Flag,
                "Give up the messages of its local partitions",
            )])
            .returns::<local_partitions::Forgotten>(200, "It is forgotten")
            .errors(&[409]),
        get("/v1/cluster/shards", cluster::shards)
            .named("listShards", "List the shards of the cluster, with their owners")
            .returns::<cluster::Shards<'_>>(200, "The shards")
            .errors(&[404]),
        post("/v1/cluster/moves", cluster::begin_move)
            .named(
                "beginMove",
                "Hand the shard of a partition over to a node, \
                 or move the partition to another shard or node",
            )
            .takes::<cluster::NewMove>()
            .returns::<cluster::Move>(202, "It has begun")
            .errors(&[404, 409]),
        get("/v1/cluster/moves", cluster::moves)
            .named("listMoves", "List the moves of partitions that are not finished")
            .returns::<cluster::Moves>(200, "The moves")
            .errors(&[404]),
        post("/v1/cluster/moves/{topic}/{partition}/abort", cluster::abort_move)
            .named("abortMove", "Cancel the move of a partition")
            .query([Parameter::new(
                "target",
                Kind::Text,
                "Cancel it only if it goes to a shard of this node",
            )])
            .returns::<cluster::Aborted>(202, "It is cancelled")
            .errors(&[409]),
        post("/v1/cluster/spread", cluster::spread)
            .named("spreadPartitions", "Move partitions until they are spread evenly over the shards")
            .takes::<cluster::NewSpread>()
            .returns::<cluster::Moves>(202, "The moves that are not finished")
            .errors(&[404, 409]),
        get(OPENAPI, super::description::document)
            .named("openapi", "This document")
            .returns::<serde_json::Map<String, serde_json::Value>>(200, "An OpenAPI document"),
        get("/healthz", health::alive)
            .named("alive", "Whether the server is up and not stopping")
            .returns::<health::Alive>(200, "It is")
            .errors(&[503]),
        get("/readyz", health::ready)
            .named(
                "ready",
                "Whether every partition was opened, and the server is neither drained nor stopping",
            )
            .returns::<health::Ready>(200, "It is")
            .errors(&[503]),
        get(METRICS, health::metrics).named("metrics", "Prometheus text").answer(
            200,
            "The metrics",
            Content::Text,
        ),
    ]
}
