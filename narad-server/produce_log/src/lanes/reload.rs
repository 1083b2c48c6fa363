//! Reads spilled messages from the produce log or their parked copies, and decodes those of topics that encrypt.
//!
//! A message whose key or codec is missing is never dropped. It waits, and so do the later ones of its partition.

use std::{ops::Range, sync::Arc};

use narad_core::{
    Error,
    format::{Offset, Record},
    internal::metrics::PluginCalls,
    log::Log,
    store::TopicSpec,
};

use super::{
    Lanes,
    commit::{Stop, calmly},
    lane::{Load, Place},
};
use crate::{
    log::{
        destination::{self, Route, off_thread},
        parked,
    },
    partitions::Lookup,
};

/// Limits of one read.
const READ_RECORDS: u64 = 4096;
const READ_BYTES: usize = 1 << 20;
/// Messages that lie no further apart are fetched with one read.
const NEAR: u64 = 64;

/// A message as the produce log has it.
pub(super) struct Logged {
    pub(super) route: Route,
    pub(super) place: Place,
    pub(super) message: Record,
    /// True if the payload is encrypted and contains all of the message.
    pub(super) encrypted: bool,
}

impl Logged {
    fn of(mut message: Record) -> Option<Self> {
        let address = destination::decode(&message.key)?;
        (message.key, message.null_key) = (address.key, address.null_key);
        let place = Place { offset: message.offset, pinned: address.pinned };
        Some(Self { route: address.route, place, message, encrypted: address.encrypted })
    }
}

impl Lanes {
    /// Reads the first messages at `offsets`. Also returns the offset that it has reached: what is missing below it was
    /// destroyed by damage.
    pub(super) async fn read(&self, offsets: Range<Offset>) -> Result<(Vec<Logged>, Offset), Error> {
        let (records, next) = read_range(&self.produce_log, offsets).await?;
        Ok((records.into_iter().filter_map(Logged::of).collect(), next))
    }

    /// Reads the records of the first messages at `offsets`, about as many as fit a commit. Also returns how many
    /// offsets it has reached. Those without a record were destroyed by damage, or no longer wait.
    pub(super) async fn fetch(&self, offsets: &[Offset]) -> Result<(Vec<Record>, usize), Error> {
        let _reading = self.moving.read().await;
        let (mut messages, mut bytes, mut reached) = (Vec::new(), 0, 0);
        while (bytes < self.options.batch_bytes || messages.is_empty())
            && let (copies, run) = self.next_run(offsets.get(reached..).unwrap_or_default())
            && let (Some(&first), Some(last)) = (run.first(), run.last())
        {
            let log = copies.unwrap_or(&self.produce_log);
            let (mut read, next) = read_range(log, first..last.saturating_add(1)).await?;
            read.retain(|record| run.binary_search(&record.offset).is_ok());
            if copies.is_some() {
                read = read.into_iter().filter_map(parked::original).collect();
            }
            reached += run.partition_point(|&offset| offset < next);
            bytes += read.iter().map(|record| record.parts().size()).sum::<usize>();
            messages.append(&mut read);
        }
        Ok((messages, reached))
    }

    /// Returns where the first messages at `offsets` are, as far as one read finds them: the log of their copies if they
    /// are parked, and the offsets to read.
    fn next_run(&self, offsets: &[Offset]) -> (Option<&Log>, Vec<Offset>) {
        let (mut copies, mut run) = (None::<&Log>, Vec::<Offset>::new());
        for &offset in offsets.iter().take(READ_RECORDS as usize) {
            let (log, at) = self.parked.locate(offset).unzip();
            let at = at.unwrap_or(offset);
            let is_near = |last: &Offset| (1..=NEAR).contains(&at.since(*last));
            if run.last().is_some_and(|last| log.is_some() != copies.is_some() || !is_near(last)) {
                break;
            }
            copies = log;
            run.push(at);
        }
        (copies, run)
    }

    /// Fills a spilled load with the content of its first messages, and removes those that are lost.
    pub(super) async fn reload(&self, route: &Route, load: &mut Load) -> Result<(), Stop> {
        let limit = self.options.batch_bytes;
        let offsets: Vec<Offset> = load.places.iter().map(|place| place.offset).collect();
        let (records, reached) = self.fetch(&offsets).await.map_err(Stop::Unread)?;
        let messages: Vec<Logged> = records.into_iter().filter_map(Logged::of).collect();
        let (passed, rest) = load.places.split_at_checked(reached).unwrap_or_default();
        if let (Some(first), Some(last)) = (passed.first(), passed.last()) {
            lose(first.offset..last.offset.saturating_add(1), (reached - messages.len()) as u64);
        }
        let (mut packed, lacks) = if messages.iter().any(|one| one.encrypted) {
            match self.partitions.topic(&route.topic, route.id).await {
                Lookup::Here(topic) => {
                    let calls = self.runtime.metrics().calls("codec", topic.codec.name(), "decode");
                    off_thread(move || pack(messages, Some((&topic, &calls)), limit)).await
                }
                Lookup::Gone => return Err(Stop::Gone),
                Lookup::Unavailable(error) => return Err(Stop::Refused(error)),
            }
        } else {
            pack(messages, None, limit)
        };
        packed.places.extend(rest);
        *load = packed;
        lacks.filter(|_| load.batch.is_empty()).map_or(Ok(()), |error| Err(Stop::Unread(error)))
    }
}

/// Reads the first records at `offsets`. Also returns the offset that it has reached.
async fn read_range(log: &Log, offsets: Range<Offset>) -> Result<(Vec<Record>, Offset), Error> {
    let count = offsets.end.since(offsets.start).min(READ_RECORDS) as usize;
    let read = calmly(async { log.salvage_async(offsets.start, count, READ_BYTES).await });
    let (mut records, next) = match read.await.flatten() {
        Ok(read) if read.next > offsets.start => (read.records, read.next),
        Ok(read) => return Err(Error::NotYet { offset: offsets.start, high_watermark: read.next }),
        Err(Error::Expired { oldest, .. }) => (Vec::new(), oldest),
        Err(error) => return Err(error),
    };
    records.retain(|record| record.offset < offsets.end);
    Ok((records, next.min(offsets.end)))
}

/// Makes a load of messages. It gets their content up to `limit` bytes, or up to a message that cannot be decoded yet;
/// then the reason is returned too. A message may be many times as large as in the produce log.
fn pack(
    messages: Vec<Logged>,
    topic: Option<(&Arc<TopicSpec>, &Arc<PluginCalls>)>,
    limit: usize,
) -> (Load, Option<Error>) {
    let (mut load, mut lacks) = (Load::default(), None);
    for Logged { place, message, encrypted, .. } in messages {
        if lacks.is_none() && (load.batch.is_empty() || load.batch.size() < limit) {
            match topic.filter(|_| encrypted).map(|(topic, calls)| {
                calls.time_fallible(|| topic.decode_detached(place.offset, &message.payload))
            }) {
                None => load.fill(message.parts()),
                Some(Ok(clear)) => load.fill(clear.parts()),
                Some(Err(error @ (Error::Lacking { .. } | Error::UnknownCodec { .. }))) => {
                    lacks = Some(error)
                }
                Some(Err(error)) => {
                    tracing::error!(produce_log_offset = %place.offset, %error, "a message cannot be decoded");
                    lose(place.offset..place.offset.saturating_add(1), 1);
                    continue;
                }
            }
        }
        load.places.push(place);
    }
    (load, lacks)
}

/// Reports acknowledged messages that damage has destroyed in the produce log, if there are any.
pub(super) fn lose(among: Range<Offset>, messages: u64) {
    if messages > 0 {
        tracing::error!(from = %among.start, to = %among.end, messages, "messages in the produce log cannot be read and are lost");
    }
}
