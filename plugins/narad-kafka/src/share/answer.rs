//! Puts the answer to a ShareFetch together.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use kafka_protocol::messages::{
    ShareFetchResponse,
    share_fetch_response::{AcquiredRecords, LeaderIdAndEpoch, PartitionData, ShareFetchableTopicResponse},
};
use narad_broker::{Delivery, Topic};
use tokio::time::Instant;
use uuid::Uuid;

use super::{acknowledge::Settled, session::Place, sessions::Handle};
use crate::{
    admin::RecordRules,
    batch::Writer,
    fault::{Fault, Reasons},
    ids,
    partitions::{millis, read_error},
};

/// The most bytes of the records of an answer. A larger record comes alone.
pub(super) const MAX_BYTES: usize = 4 << 20;

/// An answer while it is put together.
#[derive(Default)]
pub(super) struct Answer {
    partitions: BTreeMap<Place, PartitionData>,
    pub(super) lock_ms: i32,
    pub(super) throttle: Duration,
    reasons: Reasons,
}

/// The records that a fetch has leased.
pub(super) struct Leased {
    pub(super) topic: Arc<Topic>,
    pub(super) deliveries: Vec<Delivery>,
    pub(super) lock: Duration,
}

impl Answer {
    /// Begins with the outcomes of the acknowledgements.
    pub(super) fn after(settled: Settled) -> Self {
        let mut answer = Self { lock_ms: settled.lock_ms, ..Self::default() };
        for (place, outcome) in settled.outcomes {
            let outcome = outcome.map_err(|fault| answer.reasons.limit(&fault));
            let partition = answer.partition(place);
            if let Err(fault) = outcome {
                partition.acknowledge_error_code = fault.code();
                partition.acknowledge_error_message = fault.message();
            }
        }
        answer
    }

    fn partition(&mut self, place: Place) -> &mut PartitionData {
        self.partitions.entry(place).or_insert_with(|| {
            PartitionData::default()
                .with_partition_index(place.1)
                .with_current_leader(LeaderIdAndEpoch::default().with_leader_id(-1).with_leader_epoch(-1))
                // librdkafka cannot read null here.
                .with_records(Some(bytes::Bytes::new()))
        })
    }

    pub(super) fn fail(&mut self, places: impl Iterator<Item = Place>, fault: &Fault) {
        for place in places {
            let message = self.reasons.limit(fault).message();
            let partition = self.partition(place);
            partition.error_code = read_error(fault).code();
            partition.error_message = message;
        }
    }

    /// Adds the records, and leaves their receipts with the session.
    pub(super) fn add(&mut self, handle: &Handle, leased: Leased) {
        let Leased { topic, mut deliveries, lock } = leased;
        let now = Instant::now();
        deliveries.sort_unstable_by_key(|one| (one.partition, one.record.offset));
        for of_partition in deliveries.chunk_by(|one, next| one.partition == next.partition) {
            let Some(first) = of_partition.first() else { continue };
            let place = (ids::topic_id(&topic), first.partition.0.cast_signed());
            handle.lock().leases.add(
                place,
                &topic.name,
                of_partition.iter().map(|one| one.receipt),
                lock,
                now,
            );
            let mut writer = Writer::for_records(of_partition.iter().map(|one| &one.record), MAX_BYTES);
            writer.has_append_time = RecordRules::of(&topic).has_append_time;
            for delivery in of_partition {
                writer.push(&delivery.record, usize::MAX);
            }
            let partition = self.partition(place);
            partition.records = Some(writer.finish());
            partition.acquired_records = acquired(of_partition);
        }
    }

    pub(super) fn into_response(self) -> ShareFetchResponse {
        let mut topics: BTreeMap<Uuid, Vec<PartitionData>> = BTreeMap::new();
        for ((id, _), partition) in self.partitions {
            topics.entry(id).or_default().push(partition);
        }
        let topics = topics.into_iter().map(|(id, partitions)| {
            ShareFetchableTopicResponse::default().with_topic_id(id).with_partitions(partitions)
        });
        ShareFetchResponse::default()
            .with_error_message(None)
            .with_throttle_time_ms(millis(self.throttle))
            .with_acquisition_lock_timeout_ms(self.lock_ms)
            .with_responses(topics.collect())
    }
}

/// Returns the runs of consecutive offsets that have the same delivery count.
fn acquired(deliveries: &[Delivery]) -> Vec<AcquiredRecords> {
    let offset = |delivery: &Delivery| delivery.record.offset.get().cast_signed();
    let runs =
        deliveries.chunk_by(|one, next| offset(next) - offset(one) == 1 && one.deliveries == next.deliveries);
    let range = |(first, last): (&Delivery, &Delivery)| {
        AcquiredRecords::default()
            .with_first_offset(offset(first))
            .with_last_offset(offset(last))
            .with_delivery_count(first.deliveries.try_into().unwrap_or(i16::MAX))
    };
    runs.filter_map(|run| run.first().zip(run.last())).map(range).collect()
}

#[cfg(test)]
mod tests {
    use kafka_protocol::ResponseError::{KafkaStorageError, NotLeaderOrFollower, TopicAuthorizationFailed};
    use narad_broker::BrokerError;

    use super::*;

    #[test]
    fn ka_61_clients_try_a_partition_again_unless_a_grant_is_missing() {
        for (error, expected) in [
            (BrokerError::Stopped, KafkaStorageError),
            (BrokerError::Unconfirmed, KafkaStorageError),
            (BrokerError::InDoubt("no answer".into()), KafkaStorageError),
            (BrokerError::GroupExists { topic: "t".into(), group: "g".into() }, KafkaStorageError),
            (BrokerError::Moved(1), NotLeaderOrFollower),
            (BrokerError::Forbidden("no grant".into()), TopicAuthorizationFailed),
        ] {
            let fault = Fault::from(error);
            let place = (Uuid::nil(), 0);
            let mut answer = Answer::default();

            answer.fail([place].into_iter(), &fault);

            let partition = answer.partition(place);
            assert_eq!((partition.error_code, &partition.error_message), (expected.code(), &fault.message()));
        }
    }
}
