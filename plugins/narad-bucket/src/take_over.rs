//! Takes a log over: begins a session, ends the logs of older ones, and finds the entries that are still needed.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::ObjectStore;

use crate::{
    Entry, Error, Options, Position, SharedLog, entry,
    error::MISSING_ENTRY,
    log::PATIENCE,
    names::Names,
    standby::newest_session,
    store::{self, Created, Store},
};

/// The number of entries to read concurrently.
const READS: usize = 64;

/// What older owners have left.
#[derive(Debug)]
#[non_exhaustive]
pub struct Entries {
    /// The position of the first entry that is still needed, as last passed to [`SharedLog::trim`].
    pub needed: Position,
    /// The entries from there on, oldest first.
    pub entries: Vec<Entry>,
}

/// The objects of the log: their positions and sizes.
type Objects = BTreeMap<Position, u64>;

/// What a process must know of the log before it begins a session.
#[derive(Debug)]
pub(crate) struct Survey {
    objects: Objects,
    /// See [`TakeOver::first`].
    first: Position,
    /// The number of the next session.
    session: u64,
}

/// A session that has begun, and does not own the log yet.
#[derive(Debug)]
pub(crate) struct TakeOver {
    /// The log as far as it was listed.
    objects: Objects,
    /// The listing begins here. All sessions before it have their fences.
    first: Position,
}

/// Lists the objects of the log from `first` on.
pub(crate) async fn list_log(store: Store<'_>, names: &Names, first: Position) -> Result<Objects, Error> {
    let after = (first != Position::default()).then(|| names.before_entry(first));
    let listed = store.list(&names.entries(), after.as_ref()).await?;
    let object = |(path, size)| Some((names.position_of(&path)?, size));
    Ok(listed.into_iter().filter_map(object).collect())
}

/// Returns a position before which no entry is needed.
async fn first_needed(store: Store<'_>, names: &Names) -> Result<Position, Error> {
    let hint = store.read(&names.needed()).await?.and_then(|hint| entry::decode(&hint).ok());
    Ok(hint.map(|(needed, _)| needed).unwrap_or_default())
}

/// Reads the log as the next owner would find it, and writes nothing. The log that it returns accepts no entries.
pub(crate) async fn look(bucket: Arc<dyn ObjectStore>, names: Names) -> Result<(SharedLog, Entries), Error> {
    let store = Store::new(&*bucket, PATIENCE);
    let first = first_needed(store, &names).await?;
    let mut objects = list_log(store, &names, first).await?;
    let mut session = 1;
    if let Some((&last, &size)) = objects.last_key_value() {
        if size > 0 {
            // The next owner would put its fence there.
            objects.insert(Position { slot: last.slot.saturating_add(1), ..last }, 0);
        }
        session = last.session.saturating_add(1);
    }
    let log = SharedLog::read_only(bucket, names, session);
    let entries = log.entries(&objects, first).await?;
    Ok((log, entries))
}

impl Survey {
    /// Lists the log, and writes nothing. So a process that cannot list it stops no owner.
    pub(crate) async fn of(store: Store<'_>, names: &Names) -> Result<Self, Error> {
        let first = first_needed(store, names).await?;
        let known = Some(first.session).filter(|session| *session > 0);
        let (objects, newest) =
            tokio::join!(list_log(store, names, first), newest_session(store, names, known));
        let (objects, newest) = (objects?, newest?);
        // If the bucket has lost the object of a session, its number must not be used again.
        let newest = newest.max(objects.keys().next_back().map(|last| last.session));
        Ok(Self { objects, first, session: newest.map_or(1, |newest| newest.saturating_add(1)) })
    }
}

impl TakeOver {
    /// Creates the next session, which stops the old owner. Of several processes that do so at the same time, one
    /// succeeds. The log that it returns must not be appended to before [`finish`](Self::finish).
    pub(crate) async fn begin(
        store: Arc<dyn ObjectStore>,
        names: Names,
        Survey { objects, first, session }: Survey,
        Options { owner, patience, .. }: &Options,
    ) -> Result<(SharedLog, Self), Error> {
        // The random number distinguishes this process from another one with the same name.
        let claim = Bytes::from(format!("{:016x} {owner}\n", store::token()?));
        let log = SharedLog { claim, ..SharedLog::new(store, names, session, *patience) };
        if log.store().create(&log.names.session(session), &log.claim).await? != Created::Ours {
            return Err(Error::Replaced);
        }
        Ok((log, Self { objects, first }))
    }

    /// Ends the logs of older sessions, and returns the entries that are still needed. Can be repeated after an error.
    pub(crate) async fn finish(&mut self, log: &SharedLog) -> Result<Entries, Error> {
        for older in self.first.session.max(1)..log.session {
            self.end_log(log, older).await?;
        }
        // A newer owner may have deleted entries, and a fence of this one may have landed in the place of one of them.
        let (entries, ()) = tokio::try_join!(log.entries(&self.objects, self.first), log.check_is_newest())?;
        log.writer.lock().await.needed = entries.needed;
        tracing::debug!(session = log.session, needed = %entries.needed, "took the log over");
        Ok(entries)
    }

    /// Puts a fence behind the last entry of an older session. Its owner can append nothing after that.
    async fn end_log(&mut self, log: &SharedLog, older: u64) -> Result<(), Error> {
        let free_slot = |objects: &Objects| match last_of(objects, older) {
            Some((_, 0)) => None,
            Some((last, _)) => Some(Position { slot: last.slot.saturating_add(1), ..last }),
            None => Some(self.first.max(Position { session: older, slot: 0 })),
        };
        // The old owner may keep winning the next slot until it notices the newer session.
        while let Some(from) = free_slot(&self.objects) {
            // Only a listing that began after this session shows a slot that no trim has freed or will free.
            self.objects.extend(list_log(log.store(), &log.names, from).await?);
            let Some(at) = free_slot(&self.objects) else { break };
            let size = match log.store().create(&log.names.entry(at), &Bytes::new()).await? {
                Created::Ours => 0,
                Created::Other(entry) => entry.len() as u64,
            };
            self.objects.insert(at, size);
        }
        Ok(())
    }
}

/// Returns the last object of a session's log.
fn last_of(objects: &Objects, session: u64) -> Option<(Position, u64)> {
    let all = Position { session, slot: 0 }..=Position { session, slot: u64::MAX };
    objects.range(all).next_back().map(|(&at, &size)| (at, size))
}

/// Returns the positions of the entries from `needed` on, or the position of a missing entry.
pub(crate) fn entries_from(
    needed: Position,
    objects: &Objects,
    session: u64,
) -> Result<Vec<Position>, Position> {
    let mut found = Vec::new();
    for older in needed.session..session {
        let first = if older == needed.session { needed.slot } else { 0 };
        // Without its fence, the session could still append.
        let (fence, 0) = last_of(objects, older).unwrap_or_default() else {
            return Err(Position { session: older, slot: u64::MAX });
        };
        for slot in first..fence.slot {
            let at = Position { session: older, slot };
            if !objects.contains_key(&at) {
                return Err(at);
            }
            found.push(at);
        }
    }
    Ok(found)
}

impl SharedLog {
    /// Returns the entries that are still needed. `objects` were listed from `first` on.
    async fn entries(&self, objects: &Objects, first: Position) -> Result<Entries, Error> {
        let needed = self.find_needed(objects).await?;
        if needed < first {
            return Err(self.unusable(first, MISSING_ENTRY).await);
        }
        let positions = match entries_from(needed, objects, self.session) {
            Ok(positions) => positions,
            Err(at) => return Err(self.unusable(at, MISSING_ENTRY).await),
        };
        let read = |at: Position| async move {
            // A mark has no payload, and is left out.
            self.read_entry(at).await.map(|(_, payload)| payload.map(|payload| Entry { at, payload }))
        };
        let found: Vec<_> = stream::iter(positions).map(read).buffered(READS).try_collect().await?;
        Ok(Entries { needed, entries: found.into_iter().flatten().collect() })
    }

    /// Returns the first entry that is still needed. The last entry says which one that is.
    async fn find_needed(&self, objects: &Objects) -> Result<Position, Error> {
        let older = objects.range(..Position { session: self.session, slot: 0 });
        match older.rev().find(|(_, size)| **size > 0) {
            Some((&last, _)) => self.read_entry(last).await.map(|(needed, _)| needed),
            None => Ok(Position::default()),
        }
    }

    /// Returns the first entry that was still needed when this one was written, and its payload.
    async fn read_entry(&self, at: Position) -> Result<(Position, Option<Bytes>), Error> {
        let read = self.store().read(&self.names.entry(at)).await?;
        let content = self.required(read, at, MISSING_ENTRY).await?;
        match entry::decode(&content) {
            Ok(decoded) => Ok(decoded),
            Err(reason) => Err(self.unusable(at, reason).await),
        }
    }
}
