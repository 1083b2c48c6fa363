//! Notices that the bucket has lost what the running session has written, or has gone back to an earlier state.
//!
//! The store takes an entry even if those before it are gone, and no later owner could read that log. So each write
//! also asks for its predecessor.

use std::{collections::HashSet, sync::atomic::Ordering, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use tokio::time::Instant;

use crate::{
    Error, Position, SharedLog,
    log::Writer,
    store::{self, Created},
    take_over::{entries_from, list_log},
};

/// The number of objects that are asked for at the same time.
const READS: usize = 16;

/// Objects are missing that the next owner needs.
#[derive(Debug, Clone)]
pub(crate) struct Loss {
    /// The first object that was missed.
    pub(crate) object: Path,
    since: Instant,
    /// How often an object was missed since then.
    count: u64,
}

impl Loss {
    pub(crate) fn age(&self) -> Duration {
        self.since.elapsed()
    }
}

impl SharedLog {
    /// Returns the loss that is not repaired yet.
    pub(crate) fn loss(&self) -> Option<Loss> {
        self.loss.lock().clone()
    }

    pub(crate) fn note_loss(&self, object: Path) {
        tracing::error!(%object, "the bucket has lost an object, or has gone back to an earlier state");
        self.loss.lock().get_or_insert_with(|| Loss { object, since: Instant::now(), count: 0 }).count += 1;
    }

    /// Like [`note_loss`](Self::note_loss), but fails if there is a newer owner, which deletes what it does not need.
    pub(crate) async fn report_loss(&self, object: Path) -> Result<(), Error> {
        self.check_is_newest().await?;
        self.note_loss(object);
        Ok(())
    }

    /// Ends `loss`, unless more was missed meanwhile.
    pub(crate) fn note_repaired(&self, loss: &Loss) {
        if self.loss.lock().take_if(|now| now.count == loss.count).is_some() {
            tracing::warn!("what the bucket had lost is stored again, as far as this machine has it");
        }
    }

    /// Returns true if the bucket has an object.
    pub(crate) async fn has(&self, path: &Path) -> Result<bool, object_store::Error> {
        store::repeat(|| self.store().exists(path), self.store().deadline()).await
    }

    /// Returns one of these data objects that the bucket lacks.
    pub(crate) async fn missing_data(
        &self,
        objects: HashSet<Position>,
    ) -> Result<Option<Position>, object_store::Error> {
        let unless_there = |object: Position| async move {
            self.has(&self.names.data(object)).await.map(|is_there| (!is_there).then_some(object))
        };
        let asked: Vec<_> = objects.into_iter().map(unless_there).collect();
        let answers: Vec<Option<Position>> =
            stream::iter(asked).buffer_unordered(READS).try_collect().await?;
        Ok(answers.into_iter().flatten().min())
    }

    /// Creates the entry at `at`, and checks that the one before it is still there.
    ///
    /// # Errors
    /// `Replaced`, `Unconfirmed`.
    pub(crate) async fn create_entry(
        &self,
        writer: &mut Writer,
        at: Position,
        content: &Bytes,
        deadline: Instant,
    ) -> Result<(), Error> {
        let path = self.names.entry(at);
        let before = match at.slot.checked_sub(1) {
            Some(slot) => self.names.entry(Position { slot, ..at }),
            None => self.names.session(at.session),
        };
        // Each attempt asks again, because the store can come back from an outage with an earlier state.
        let attempt = || async {
            match tokio::join!(self.store().create_once(&path, content), self.has(&before)) {
                (Ok(Created::Ours), follows) => follows.map(Some),
                (created, _) => created.map(|_| None),
            }
        };
        let unconfirmed = |source| Error::Unconfirmed { at, source };
        match store::repeat(attempt, deadline).await.map_err(unconfirmed)? {
            Some(true) => return Ok(()),
            Some(false) => {}
            None => return Err(Error::Replaced),
        }
        let (own, successor) = (self.names.session(self.session), self.successor());
        let found = tokio::try_join!(self.store().read(&own), self.has(&successor));
        let (claim, has_successor) = found.map_err(unconfirmed)?;
        if claim.as_ref() != Some(&self.claim) {
            tracing::error!(
                session = self.session,
                "the bucket has gone back to a state before this session"
            );
            self.is_forgotten.store(true, Ordering::Relaxed);
            // The entry would damage the log of the next session with this number.
            _ = self.store().delete(vec![path]).await;
            return Err(Error::Replaced);
        }
        if has_successor {
            // It may have read the entry, and then deleted the older ones.
            writer.is_replaced = true;
            let source = object_store::Error::Generic { store: "bucket", source: Error::Replaced.into() };
            return Err(unconfirmed(source));
        }
        self.note_loss(before);
        Ok(())
    }

    /// Returns an entry that the next owner needs and the bucket lacks.
    pub(crate) async fn missing_entry(&self) -> Result<Option<Path>, Error> {
        let Writer { needed, next, .. } = *self.writer.lock().await;
        let mut objects = list_log(self.store(), &self.names, needed).await?;
        // The next owner would put its fence there.
        let end = Position { session: self.session, slot: next };
        objects.retain(|at, _| *at < end);
        objects.insert(end, 0);
        // Entries may have been given up and deleted meanwhile.
        let needed = self.writer.lock().await.needed;
        let missing = entries_from(needed, &objects, self.session.saturating_add(1)).err();
        Ok(missing.map(|at| self.names.entry(at)))
    }
}
