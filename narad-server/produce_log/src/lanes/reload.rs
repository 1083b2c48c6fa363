//! Reads spilled messages from the produce log, and decodes those of topics that encrypt.
//!
//! A message whose key or codec is missing is never dropped. It waits, and so do the later ones of its partition.

use std::{ops::Range, sync::Arc};

use narad_core::{
    Error,
    format::{Offset, Record},
    store::TopicSpec,
};

use super::{
    Lanes,
    commit::{Stop, calmly},
    lane::{Load, Place},
};
use crate::{
    log::destination::{self, Route, off_thread},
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
        let count = offsets.end.since(offsets.start).min(READ_RECORDS) as usize;
        let read =
            calmly(async { self.produce_log.read_batch_async(offsets.start, count, READ_BYTES).await });
        let (records, next) = match read.await.flatten() {
            Ok(read) if read.next > offsets.start => (read.records, read.next),
            Ok(read) => return Err(Error::NotYet { offset: offsets.start, high_watermark: read.next }),
            Err(Error::Expired { oldest, .. }) => (Vec::new(), oldest),
            Err(error) => return Err(error),
        };
        let wanted = records.into_iter().take_while(|record| record.offset < offsets.end);
        Ok((wanted.filter_map(Logged::of).collect(), next.min(offsets.end)))
    }

    /// Fills a spilled load with the content of its first messages, and removes those that are lost.
    pub(super) async fn reload(&self, route: &Route, load: &mut Load) -> Result<(), Stop> {
        let limit = self.options.batch_bytes;
        let (mut messages, mut bytes, mut rest) = (Vec::new(), 0, load.places.as_slice());
        while (bytes < limit || messages.is_empty())
            && let Some(run) = rest.chunk_by(|one, next| next.offset.since(one.offset) <= NEAR).next()
            && let (Some(first), Some(last)) = (run.first(), run.last())
        {
            let (mut read, next) =
                self.read(first.offset..last.offset.saturating_add(1)).await.map_err(Stop::Unread)?;
            read.retain(|one| run.binary_search_by_key(&one.place.offset, |place| place.offset).is_ok());
            let reached = run.partition_point(|place| place.offset < next);
            lose(first.offset..next, (reached - read.len()) as u64);
            bytes += read.iter().map(|one| one.message.parts().size()).sum::<usize>();
            messages.append(&mut read);
            rest = rest.get(reached..).unwrap_or_default();
        }
        let (mut packed, lacks) = if messages.iter().any(|one| one.encrypted) {
            match self.partitions.topic(&route.topic, route.id).await {
                Lookup::Here(topic) => off_thread(move || pack(messages, Some(&topic), limit)).await,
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

/// Makes a load of messages. It gets their content up to `limit` bytes, or up to a message that cannot be decoded yet;
/// then the reason is returned too. A message may be many times as large as in the produce log.
fn pack(messages: Vec<Logged>, topic: Option<&Arc<TopicSpec>>, limit: usize) -> (Load, Option<Error>) {
    let (mut load, mut lacks) = (Load::default(), None);
    for Logged { place, message, encrypted, .. } in messages {
        if lacks.is_none() && (load.batch.is_empty() || load.batch.size() < limit) {
            match topic
                .filter(|_| encrypted)
                .map(|topic| topic.decode_detached(place.offset, &message.payload))
            {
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
