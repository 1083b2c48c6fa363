//! The committed, aborted and open transactions of a release, with their records and offsets.
//!
//! No check may depend on the age of the archive. Some transactions were written with the clock far ahead, so that their
//! ids do not expire. A broker may keep the open ones among them or abort them, and the checks allow both.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use kafka_protocol::ResponseError;
use serde::Deserialize;
use test_support::kafka_client::Client;

use super::{
    Served, listening_on,
    requests::{Isolation, checked_value, read},
    scram,
    transactional_id::{Fate, Transaction},
};

/// Partitions that got the same transactions. Ended ones and plain records lie both before and behind the open ones.
#[derive(Deserialize)]
pub(super) struct Ledger {
    /// True if the clock of the release was far ahead. Otherwise the ids expire as the archive gets older.
    is_ahead: bool,
    transactions: Vec<Transaction>,
    partitions: Vec<Partition>,
}

#[derive(Deserialize)]
struct Partition {
    topic: String,
    index: i32,
    records: Vec<Sent>,
}

#[derive(Deserialize)]
struct Sent {
    offset: i64,
    value: String,
    /// The transactional id. `None` for a plain record.
    transaction: Option<String>,
}

/// The values of a partition by their offsets.
type Values = BTreeMap<i64, String>;
/// Transactional ids.
type Ids<'a> = BTreeSet<&'a str>;

impl Partition {
    /// Returns the plain records, and those of the transactions `ids`.
    fn sent_with(&self, ids: &Ids<'_>) -> Values {
        let counts = |sent: &&Sent| sent.transaction.as_deref().is_none_or(|id| ids.contains(id));
        self.records.iter().filter(counts).map(|sent| (sent.offset, sent.value.clone())).collect()
    }

    /// Returns the offset of the first record of the transactions `ids`.
    fn first_of(&self, ids: &Ids<'_>) -> i64 {
        let belongs = |sent: &&Sent| sent.transaction.as_deref().is_some_and(|id| ids.contains(id));
        self.records.iter().find(belongs).unwrap().offset
    }

    async fn read(&self, client: &mut Client, isolation: Isolation) -> Values {
        let records = read(client, &self.topic, self.index, isolation).await;
        records.iter().map(|record| (record.offset, checked_value(record))).collect()
    }

    /// Waits until committed readers get the last record, and returns what they get.
    async fn read_to_the_end(&self, client: &mut Client) -> Values {
        let last = self.records.last().unwrap().offset;
        let began = Instant::now();
        loop {
            let shown = self.read(client, Isolation::Committed).await;
            if shown.contains_key(&last) {
                return shown;
            }
            assert!(began.elapsed() < Duration::from_secs(60), "{} stays open behind {shown:?}", self.topic);
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

impl Ledger {
    fn ids(&self, wanted: impl Fn(Fate) -> bool) -> Ids<'_> {
        self.transactions.iter().filter(|one| wanted(one.fate)).map(|one| one.id.as_str()).collect()
    }

    /// Returns the payloads of each topic, if the transactions `committed` are committed and all others are aborted.
    fn payloads(&self, committed: &Ids<'_>) -> BTreeMap<String, Vec<String>> {
        let mut payloads = BTreeMap::<String, Vec<String>>::new();
        for partition in &self.partitions {
            let values = partition.sent_with(committed).into_values();
            payloads.entry(partition.topic.clone()).or_default().extend(values);
        }
        payloads
    }

    /// Returns the payloads of each topic once the open transactions are aborted.
    pub(super) fn committed_payloads(&self) -> BTreeMap<String, Vec<String>> {
        self.payloads(&self.ids(|fate| fate == Fate::Committed))
    }

    /// Checks what readers get before any request has ended a transaction. Returns what committed readers get.
    async fn assert_as_stored(&self, client: &mut Client) -> Vec<Values> {
        let committed = self.ids(|fate| fate == Fate::Committed);
        let open = self.ids(|fate| !matches!(fate, Fate::Committed | Fate::Aborted));
        let mut shown_at_first = Vec::new();
        for partition in &self.partitions {
            let all = partition.read(client, Isolation::Uncommitted).await;
            assert_eq!(all, partition.sent_with(&self.ids(|_| true)));

            // The broker may have aborted the open transactions by now, so the read can end at them or behind them.
            let shown = partition.read(client, Isolation::Committed).await;
            let end = partition.first_of(&open).max(shown.keys().last().map_or(0, |last| last + 1));
            let mut expected = partition.sent_with(&committed);
            expected.retain(|offset, _| *offset < end);
            assert_eq!(shown, expected);
            shown_at_first.push(shown);
        }
        for transaction in &self.transactions {
            transaction.assert_offset(client, transaction.fate == Fate::Committed, false).await;
        }
        shown_at_first
    }

    /// Ends the open transactions as their fates say. Returns all that are committed then.
    async fn end_open(&self, client: &mut Client, is_restored: bool) -> Ids<'_> {
        let mut committed = self.ids(|fate| fate == Fate::Committed);
        for transaction in &self.transactions {
            let id = transaction.id.as_str();
            match transaction.fate {
                Fate::Resumed => match transaction.commit(client).await {
                    None => {
                        assert!(!is_restored, "a restore must abort {id}");
                        committed.insert(id);
                    }
                    Some(refusal) => {
                        assert!(is_restored || refusal == ResponseError::ProducerFenced, "{id}: {refusal}");
                    }
                },
                Fate::Replaced => {
                    transaction.next(client).await;
                    assert!(transaction.commit(client).await.is_some(), "{id} is not fenced");
                }
                Fate::Committed | Fate::Aborted | Fate::TimedOut => {}
            }
        }
        committed
    }

    async fn assert_whole(&self, served: &Served<'_>, client: &mut Client) {
        let shown_at_first = self.assert_as_stored(client).await;

        let committed = self.end_open(client, served.manifest.is_restored).await;

        for (partition, at_first) in self.partitions.iter().zip(shown_at_first) {
            let shown = partition.read_to_the_end(client).await;
            assert_eq!(shown, partition.sent_with(&committed));
            let has_skipped = !shown.iter().take(at_first.len()).eq(&at_first);
            assert!(!has_skipped, "a reader of {} has passed an open transaction", partition.topic);
        }
        for transaction in &self.transactions {
            transaction.assert_offset(client, committed.contains(transaction.id.as_str()), true).await;
        }

        // Each id goes on. A partition would refuse its batch if the coordinator had lost count of epochs or transactions.
        let mut payloads = self.payloads(&committed);
        for transaction in &self.transactions {
            let next = transaction.next(client).await;
            for Partition { topic, index, .. } in &self.partitions {
                let value = format!("new-{index}-{}", next.id);
                next.send(client, topic, *index, &value).await;
                payloads.get_mut(topic).unwrap().push(value);
            }
            assert_eq!(next.commit(client).await, None, "{}", next.id);
        }
        for (topic, payloads) in &payloads {
            served.assert_delivers(&format!("{topic}/consume?"), payloads, false).await;
            let described = served.get(&format!("/v1/topics/{topic}")).await;
            let partitions = described["partition_stats"].as_array().unwrap();
            let count: u64 = partitions.iter().map(|stats| stats["messages"].as_u64().unwrap()).sum();
            assert_eq!(count, payloads.len() as u64, "the count of {topic}");
        }
    }
}

impl Served<'_> {
    /// Checks the login by SCRAM, and then the transactions of that user.
    pub(super) async fn assert_transactions(&self) {
        if self.manifest.ledgers.is_empty() {
            return;
        }
        let addr = listening_on(&self.broker, "kafka").await;
        let mut owner = scram::assert_logs_in(addr).await;
        let mut other_user = Client::connect(addr).await;
        other_user.log_in("worker", "worker-password").await;

        for ledger in &self.manifest.ledgers {
            // A restore gives each id a new producer.
            if ledger.is_ahead && !self.manifest.is_restored {
                for transaction in &ledger.transactions {
                    transaction.assert_known(&mut owner, &mut other_user).await;
                }
            }
            Box::pin(ledger.assert_whole(self, &mut owner)).await;
        }
    }
}
