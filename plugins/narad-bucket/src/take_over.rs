//! Takes a log over: begins a session, ends the logs of older ones, and finds the entries that are still needed.

use std::{collections::BTreeMap, fmt, future::ready, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, stream, stream::BoxStream};
use object_store::ObjectStore;
use tokio::time::Instant;

use crate::{
    Entry, Error, Options, Position, SharedLog, entry,
    error::MISSING_ENTRY,
    names::Names,
    standby::newest_session,
    store::{self, Created},
};

/// The number of entries to read concurrently.
const READS: usize = 64;

/// The entries that older owners have left, oldest first.
pub struct Entries {
    needed: Position,
    entries: BoxStream<'static, Result<Entry, Error>>,
}

impl fmt::Debug for Entries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entries").field("needed", &self.needed).finish_non_exhaustive()
    }
}

impl Entries {
    /// The position of the first entry that is still needed, as last passed to [`SharedLog::trim`].
    pub fn needed(&self) -> Position {
        self.needed
    }

    /// Returns the next entry, or `None` after the last one.
    pub async fn next(&mut self) -> Option<Result<Entry, Error>> {
        self.entries.next().await
    }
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
pub(crate) async fn list_log(
    store: &dyn ObjectStore,
    names: &Names,
    first: Position,
    patience: Duration,
) -> Result<Objects, Error> {
    let after = (first != Position::default()).then(|| names.before_entry(first));
    let listed = store::list(store, &names.entries(), after.as_ref(), patience).await;
    let object = |(path, size)| Some((names.position_of(&path)?, size));
    Ok(listed.map_err(Error::Unavailable)?.into_iter().filter_map(object).collect())
}

/// Returns a position before which no entry is needed.
async fn first_needed(store: &dyn ObjectStore, names: &Names, patience: Duration) -> Result<Position, Error> {
    let hint = store::read(store, &names.needed(), Instant::now() + patience).await;
    let hint = hint.map_err(Error::Unavailable)?.and_then(|hint| entry::decode(&hint).ok());
    Ok(hint.map(|(needed, _)| needed).unwrap_or_default())
}

/// Reads the log as the next owner would find it, and writes nothing. The log that it returns accepts no entries.
pub(crate) async fn look(
    store: Arc<dyn ObjectStore>,
    names: Names,
    Options { patience, .. }: Options,
) -> Result<(SharedLog, Entries), Error> {
    let first = first_needed(&*store, &names, patience).await?;
    let mut objects = list_log(&*store, &names, first, patience).await?;
    let mut session = 1;
    if let Some((&last, &size)) = objects.last_key_value() {
        if size > 0 {
            // The next owner would put its fence there.
            objects.insert(Position { slot: last.slot.saturating_add(1), ..last }, 0);
        }
        session = last.session.saturating_add(1);
    }
    let log = SharedLog::read_only(store, names, session, patience);
    let entries = log.entries(&objects, first).await?;
    Ok((log, entries))
}

impl Survey {
    /// Lists the log, and writes nothing. So a process that cannot list it stops no owner.
    pub(crate) async fn of(
        store: &dyn ObjectStore,
        names: &Names,
        patience: Duration,
    ) -> Result<Self, Error> {
        let first = first_needed(store, names, patience).await?;
        let known = Some(first.session).filter(|session| *session > 0);
        let (objects, newest) = tokio::join!(
            list_log(store, names, first, patience),
            newest_session(store, names, known, patience)
        );
        let (objects, newest) = (objects?, newest.map_err(Error::Unavailable)?);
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
        let patience = *patience;
        // The random number distinguishes this process from another one with the same name.
        let content = Bytes::from(format!("{:016x} {owner}\n", store::token().map_err(Error::Unavailable)?));
        let created =
            store::create(&*store, &names.session(session), &content, Instant::now() + patience).await;
        if created.map_err(Error::Unavailable)? != Created::Ours {
            return Err(Error::Replaced);
        }
        let log = SharedLog { claim: content, ..SharedLog::new(store, names, session, patience) };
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
        let SharedLog { store, names, patience, .. } = log;
        let free_slot = |objects: &Objects| match last_of(objects, older) {
            Some((_, 0)) => None,
            Some((last, _)) => Some(Position { slot: last.slot.saturating_add(1), ..last }),
            None => Some(self.first.max(Position { session: older, slot: 0 })),
        };
        // The old owner may keep winning the next slot until it notices the newer session.
        while let Some(from) = free_slot(&self.objects) {
            // Only a listing that began after this session shows a slot that no trim has freed or will free.
            self.objects.extend(list_log(&**store, names, from, *patience).await?);
            let Some(at) = free_slot(&self.objects) else { break };
            let created = store::create(&**store, &names.entry(at), &Bytes::new(), log.deadline()).await;
            let size = match created.map_err(Error::Unavailable)? {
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
        // The stream outlives this call, so it needs a log of its own.
        let reader =
            Self::read_only(Arc::clone(&self.store), self.names.clone(), self.session, self.patience);
        let reader = Arc::new(reader);
        let read = move |at: Position| {
            let reader = Arc::clone(&reader);
            async move {
                let read = reader.read_entry(at).await;
                // A mark has no payload, and is left out.
                read.map(|(_, payload)| payload.map(|payload| Entry { at, payload })).transpose()
            }
        };
        let entries = stream::iter(positions).map(read).buffered(READS).filter_map(ready).boxed();
        Ok(Entries { needed, entries })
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
        let read = store::read(&*self.store, &self.names.entry(at), self.deadline()).await;
        let content = self.required(read, at, MISSING_ENTRY).await?;
        match entry::decode(&content) {
            Ok(decoded) => Ok(decoded),
            Err(reason) => Err(self.unusable(at, reason).await),
        }
    }
}
