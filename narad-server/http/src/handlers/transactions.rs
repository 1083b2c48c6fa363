//! `/v1/topics/{topic}/end-transaction`: an operator decides a transaction whose outcome is unknown.

use axum::{Extension, Json, http::StatusCode};
use bytes::Bytes;
use narad_broker::{Outcome, PartitionId, Session};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    ApiError,
    requests::params::{GivenOffset, NamePath, Ordinal, json_body, offset_of},
};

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
