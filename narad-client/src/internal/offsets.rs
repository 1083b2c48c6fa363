//! The requests that change a partition at an offset: an append, a trim, and the end of a transaction.

use bytes::Bytes;
use hyper::Method;
use serde::Deserialize;
use serde_json::json;

use super::{Client, Result, http::Success};

impl Client {
    /// Produces a binary batch that has `expected_offset`, and checks that its messages begin there.
    pub async fn append(&self, topic: &str, expected: u64, body: Bytes) -> Result<()> {
        #[derive(Deserialize)]
        struct Appended {
            offset: u64,
        }
        let request = self.batch_request(topic, body)?.expecting(Success::OK);
        let Appended { offset } = self.json(request).await?;
        if offset == expected {
            return Ok(());
        }
        Err(self.not_understood("POST produce/batch".into(), format!("offset {offset}, not {expected}")))
    }

    /// Gives the `outcome` to the transaction that is open from `offset` on. Returns the partitions in which it has ended.
    pub async fn end_transaction(
        &self,
        topic: &str,
        partition: u32,
        offset: u64,
        outcome: &str,
    ) -> Result<Vec<String>> {
        #[derive(Deserialize)]
        struct Ended {
            ended: Vec<String>,
        }
        let body = json!({ "partition": partition, "offset": offset, "outcome": outcome });
        let request = self.request(Method::POST, &["topics", topic, "end-transaction"])?.json(&body);
        self.json(request).await.map(|Ended { ended }| ended)
    }

    /// Deletes the messages of a partition below `before`. Returns its oldest offset.
    pub async fn trim(&self, topic: &str, partition: u32, before: u64) -> Result<u64> {
        #[derive(Deserialize)]
        struct Trimmed {
            oldest_offset: u64,
        }
        let body = json!({ "partition": partition, "before": before });
        let request = self.request(Method::POST, &["topics", topic, "trim"])?.json(&body);
        self.json(request).await.map(|Trimmed { oldest_offset }| oldest_offset)
    }
}
