//! `/v1/transactions` lists the open transactions. With `/v1/topics/{topic}/end-transaction`, an operator decides one whose
//! outcome is unknown. `/v1/transactions/release` frees a transactional id from its user.

use axum::{Extension, Json, extract::State, http::StatusCode};
use bytes::Bytes;
use narad_broker::{OpenTransaction, Outcome, PartitionId, Session};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    ApiError, App,
    requests::params::{GivenOffset, NamePath, Ordinal, json_body, offset_of},
};

/// The open transactions in the topics that the caller may see.
#[derive(Serialize, JsonSchema)]
pub(crate) struct OpenTransactions {
    transactions: Vec<TransactionInPartition>,
}

/// A transaction that has messages in a partition, and has not ended there.
#[derive(Serialize, JsonSchema)]
struct TransactionInPartition {
    topic: String,
    partition: u32,
    /// The offset of its first message in that partition.
    offset: u64,
    /// The id of its producer, in decimal digits.
    producer: String,
    /// How long ago that message was stored.
    age_ms: u64,
}

pub(crate) async fn list(
    State(app): State<App>,
    Extension(session): Extension<Session>,
) -> Json<OpenTransactions> {
    let all = session.open_transactions().await;
    let now_ms = app.broker().unix_ms();
    let shown = |open: OpenTransaction| TransactionInPartition {
        topic: open.topic,
        partition: open.partition.0,
        offset: open.first.get(),
        producer: open.transaction.producer.to_string(),
        age_ms: u64::try_from(now_ms.saturating_sub(open.began_at_ms)).unwrap_or(0),
    };
    Json(OpenTransactions { transactions: all.into_iter().map(shown).collect() })
}

/// The transaction to end, as `/readyz` names it.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct EndTransactionBody {
    partition: Ordinal,
    /// The offset of its first message in that partition.
    offset: GivenOffset,
    outcome: GivenOutcome,
}

/// After `commit`, readers get its messages. After `abort`, they pass over them.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
enum GivenOutcome {
    Commit,
    Abort,
}

/// Where the transaction has ended.
#[derive(Serialize, JsonSchema)]
pub(crate) struct EndedTransaction {
    /// Each partition that had it open, as `TOPIC/PARTITION`.
    ended: Vec<String>,
}

pub(crate) async fn end(
    Extension(session): Extension<Session>,
    NamePath(topic): NamePath,
    body: Bytes,
) -> Result<Json<EndedTransaction>, ApiError> {
    let EndTransactionBody { partition, offset, outcome } = json_body(&body)?;
    let partition = PartitionId(u32::from(partition));
    let offset = offset_of(offset);
    let outcome = match outcome {
        GivenOutcome::Commit => Outcome::Commit,
        GivenOutcome::Abort => Outcome::Abort,
    };
    let ended = session.decide_transaction(&topic, partition, offset, outcome).await?;
    if ended.is_empty() {
        let reason = format!("no open transaction begins at offset {offset} of partition {partition}");
        return Err(ApiError::new(StatusCode::CONFLICT, reason));
    }
    Ok(Json(EndedTransaction { ended }))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReleaseBody {
    /// The `transactional.id` of a producer of Kafka: 1 to 500 bytes.
    #[schemars(length(min = 1, max = 500))]
    transactional_id: String,
}

pub(crate) async fn release(
    Extension(session): Extension<Session>,
    body: Bytes,
) -> Result<StatusCode, ApiError> {
    let ReleaseBody { transactional_id } = json_body(&body)?;
    if session.release_transactional_id(&transactional_id).await? {
        Ok(StatusCode::NO_CONTENT)
    } else {
        Err(ApiError::new(
            StatusCode::NOT_FOUND,
            format!("there is no transactional id {transactional_id:?}"),
        ))
    }
}
