//! The names that Metadata must not create, because a client wants such a topic with its own settings.
//!
//! MirrorMaker starts its producer without waiting for CreateTopics, and also after a refusal. That producer would get a
//! topic with the default partitions, retention and cleanup, and the move would look complete.
//!
//! The names lie in one table, each with the end of its time. So they hold at each node, and through a restart.

use narad_broker::{Broker, BrokerError, Table, TableChange, security::Caller};

/// The coordinated name that has the table. No group has it, because no group's id is empty.
const NAME: &str = "kafka.";
/// The key that stands for all names, if they are too many.
const ALL: &str = "*";
/// So many of the longest names fit into a table.
const MAX_NAMES: usize = 256;
/// How long a name stays reserved. MirrorMaker asks again every ten minutes.
const LIFE_MS: i64 = 3_600_000;

async fn table(broker: &Broker) -> Result<Table, BrokerError> {
    broker.session(Caller::anybody()).own_table(NAME).await
}

fn holds(table: &Table, key: &str, now_ms: i64) -> bool {
    table.get(key).is_some_and(|end| end.parse().is_ok_and(|end_ms: i64| now_ms < end_ms))
}

/// Returns true if only CreateTopics may create `topic`.
pub(super) async fn is_reserved(broker: &Broker, topic: &str) -> Result<bool, BrokerError> {
    let table = table(broker).await?;
    Ok([topic, ALL].iter().any(|key| holds(&table, key, broker.unix_ms())))
}

/// Ends the reservations `released`, and reserves `topics`. Returns the new reservations.
///
/// A failure is only logged: CreateTopics must work while the table's shard is away, and Metadata then creates nothing.
pub(super) async fn update<'a>(broker: &Broker, released: &[&str], topics: &[&'a str]) -> Vec<&'a str> {
    if released.is_empty() && topics.is_empty() {
        return Vec::new();
    }
    try_update(broker, released, topics).await.unwrap_or_else(|error| {
        tracing::warn!(%error, "the names of the topics that a Kafka client creates cannot be noted");
        Vec::new()
    })
}

async fn try_update<'a>(
    broker: &Broker,
    released: &[&str],
    topics: &[&'a str],
) -> Result<Vec<&'a str>, BrokerError> {
    let table = table(broker).await?;
    let now_ms = broker.unix_ms();
    let stays = |key: &str| holds(&table, key, now_ms) && !released.contains(&key);
    let mut change = TableChange::default();
    for key in table.keys().filter(|key| !stays(key)) {
        change.set(key.as_str(), None);
    }
    let others = table.keys().filter(|key| stays(key) && !topics.contains(&key.as_str())).count();
    let keys = if topics.is_empty() || others + topics.len() <= MAX_NAMES { topics } else { &[ALL] };
    for key in keys {
        change.set(*key, Some(now_ms.saturating_add(LIFE_MS).to_string()));
    }
    if !change.is_empty() {
        broker.session(Caller::anybody()).update_own_table(NAME, change).await?;
    }
    Ok(keys.iter().copied().filter(|key| !stays(key)).collect())
}
