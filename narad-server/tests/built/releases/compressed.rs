//! Batches that a producer of Kafka had compressed. Consumers get their records in the same codec.

use kafka_protocol::records::RecordBatchDecoder;
use test_support::kafka_client::Client;

use super::{
    Served, listening_on,
    requests::{Isolation, checked_value, fetch, read},
};

impl Served<'_> {
    /// Checks what Fetch returns. These topics are in `sent` too, so `/v1` checks the values of all four codecs.
    pub(super) async fn assert_compressed(&self) {
        for (topic, codec) in &self.manifest.compressed {
            let sent = &self.manifest.sent[topic];
            let mut client = Client::connect(listening_on(&self.broker, "kafka").await).await;
            client.log_in("admin", "admin-password").await;

            let mut next = 0;
            while next < sent.len() as i64 {
                let mut batches = fetch(&mut client, topic, 0, next, Isolation::Committed).await;
                assert!(!batches.is_empty(), "{topic} ends at {next}");
                for batch in RecordBatchDecoder::decode_batch_info(&mut batches).unwrap() {
                    assert_eq!(format!("{:?}", batch.compression).to_lowercase(), *codec);
                    assert_eq!(batch.min_offset, next, "{topic}");
                    next += i64::from(batch.record_count);
                }
            }
            assert_eq!(next, sent.len() as i64, "{topic}");

            if codec == "gzip" || codec == "zstd" {
                let records = read(&mut client, topic, 0, Isolation::Committed).await;
                assert_eq!(Vec::from_iter(records.iter().map(checked_value)), *sent);
            }
        }
    }
}
