//! Takes a log over: begins a session, ends the logs of older ones, and finds the entries that are still needed.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, stream, stream::BoxStream};
use object_store::{ObjectMeta, ObjectStore};
use tokio::{sync::Mutex, time::Instant};

use crate::{
    Entry, Error, Options, Position, SharedLog, entry,
    log::Writer,
    names::Names,
    store::{self, Created},
};

/// The number of entries to read concurrently.
const READS: usize = 8;

/// The entries that older owners have left, oldest first.
pub struct Entries {
    needed: Position,
    /// `None` stands for a mark.
    entries: BoxStream<'static, Result<Option<Entry>, Error>>,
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
        loop {
            match self.entries.next().await {
                Some(Ok(None)) => {}
                Some(Ok(Some(entry))) => return Some(Ok(entry)),
                Some(Err(error)) => return Some(Err(error)),
                None => return None,
            }
        }
    }
}

/// The session that takes the log over.
#[derive(Debug, Clone)]
struct TakeOver {
    store: Arc<dyn ObjectStore>,
    names: Names,
    session: u64,
    patience: Duration,
}

pub(crate) async fn take_over(
    store: Arc<dyn ObjectStore>,
    names: Names,
    options: Options,
) -> Result<(SharedLog, Entries), Error> {
    let patience = options.patience;
    let session = begin_session(&*store, &names, &options).await?;
    let take_over = TakeOver { store, names, session, patience };
    take_over.end_older_logs().await?;
    let entries = take_over.entries(&take_over.list_log().await?).await?;
    tracing::debug!(session, needed = %entries.needed, "took the log over");
    let (writer, beats) = (Mutex::new(Writer::new(entries.needed)), Mutex::new(Some(0)));
    let TakeOver { store, names, .. } = take_over;
    Ok((SharedLog { store, names, session, patience, writer, beats }, entries))
}

/// Reads the log as the next owner would find it, and writes nothing. The log that it returns accepts no entries.
pub(crate) async fn look(
    store: Arc<dyn ObjectStore>,
    names: Names,
    Options { patience, .. }: Options,
) -> Result<(SharedLog, Entries), Error> {
    let mut look = TakeOver { store, names, session: 1, patience };
    let mut objects = look.list_log().await?;
    if let Some((&last, &size)) = objects.last_key_value() {
        if size > 0 {
            // The next owner would put its fence there.
            objects.insert(Position { slot: last.slot.saturating_add(1), ..last }, 0);
        }
        look.session = last.session.saturating_add(1);
    }
    let entries = look.entries(&objects).await?;
    let (writer, beats) = (Mutex::new(Writer::read_only()), Mutex::new(None));
    let TakeOver { store, names, session, .. } = look;
    Ok((SharedLog { store, names, session, patience, writer, beats }, entries))
}

/// Creates the next session. Of several processes that do so at the same time, one succeeds.
async fn begin_session(store: &dyn ObjectStore, names: &Names, options: &Options) -> Result<u64, Error> {
    let deadline = Instant::now() + options.patience;
    let sessions = store::list(store, &names.sessions(), deadline).await.map_err(Error::Unavailable)?;
    let newest = sessions.iter().filter_map(|object| names.session_of(&object.location)).max();
    let session = newest.map_or(1, |newest| newest.saturating_add(1));
    // The random number distinguishes this process from another one with the same name.
    let token = getrandom::u64().map_err(|error| {
        Error::Unavailable(object_store::Error::Generic { store: "random numbers", source: Box::new(error) })
    })?;
    let content = Bytes::from(format!("{token:016x} {}\n", options.owner));
    match store::create(store, &names.session(session), &content, deadline).await {
        Ok(Created::Ours) => Ok(session),
        Ok(Created::Other(_)) => Err(Error::Replaced),
        Err(error) => Err(Error::Unavailable(error)),
    }
}

/// The objects of the log: their positions and sizes.
type Objects = BTreeMap<Position, u64>;

/// Returns the last object of a session's log.
fn last_of(objects: &Objects, session: u64) -> Option<(Position, u64)> {
    let all = Position { session, slot: 0 }..=Position { session, slot: u64::MAX };
    objects.range(all).next_back().map(|(&at, &size)| (at, size))
}

/// Returns the positions of the entries from `needed` on, or the position of a missing entry.
fn entries_from(needed: Position, objects: &Objects, session: u64) -> Result<Vec<Position>, Position> {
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

impl TakeOver {
    fn deadline(&self) -> Instant {
        Instant::now() + self.patience
    }

    async fn list_log(&self) -> Result<Objects, Error> {
        let listed = store::list(&*self.store, &self.names.entries(), self.deadline()).await;
        let object = |object: ObjectMeta| Some((self.names.position_of(&object.location)?, object.size));
        Ok(listed.map_err(Error::Unavailable)?.into_iter().filter_map(object).collect())
    }

    /// Puts a fence behind the last entry of each older session. Its owner can append nothing after that.
    async fn end_older_logs(&self) -> Result<(), Error> {
        let objects = self.list_log().await?;
        for older in 1..self.session {
            let mut at = match last_of(&objects, older) {
                Some((_, 0)) => continue,
                Some((last, _)) => Position { slot: last.slot.saturating_add(1), ..last },
                None => Position { session: older, slot: 0 },
            };
            // The old owner may keep winning the next slot until it notices the newer session.
            while !self.put_fence(at).await? {
                at.slot += 1;
            }
        }
        Ok(())
    }

    /// Writes a fence at `at`. Returns false if an entry already occupies the slot.
    async fn put_fence(&self, at: Position) -> Result<bool, Error> {
        let created =
            store::create(&*self.store, &self.names.entry(at), &Bytes::new(), self.deadline()).await;
        Ok(created.map_err(Error::Unavailable)? == Created::Ours)
    }

    /// Returns the entries that are still needed.
    async fn entries(&self, objects: &Objects) -> Result<Entries, Error> {
        let needed = self.find_needed(objects).await?;
        let positions = match entries_from(needed, objects, self.session) {
            Ok(positions) => positions,
            Err(at) => return Err(self.unusable(at, "is missing").await),
        };
        let take_over = self.clone();
        let read = move |at| {
            let take_over = take_over.clone();
            async move {
                let (_, payload) = take_over.read_entry(at).await?;
                Ok(payload.map(|payload| Entry { at, payload }))
            }
        };
        Ok(Entries { needed, entries: stream::iter(positions).map(read).buffered(READS).boxed() })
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
        match read.map_err(Error::Unavailable)? {
            Some(content) => match entry::decode(&content) {
                Ok(decoded) => Ok(decoded),
                Err(reason) => Err(self.unusable(at, reason).await),
            },
            None => Err(self.unusable(at, "is missing").await),
        }
    }

    /// Returns the error for an entry that is missing or damaged. A newer owner may have deleted it, because it is not needed any
    /// more, and a late fence may be in its place.
    async fn unusable(&self, at: Position, reason: &'static str) -> Error {
        match store::exists(&*self.store, &self.names.session(self.session + 1)).await {
            Ok(true) => Error::Replaced,
            Ok(false) => Error::Damaged { at, reason },
            Err(error) => Error::Unavailable(error),
        }
    }
}
