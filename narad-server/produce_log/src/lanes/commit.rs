//! One commit of a lane's messages to a partition. It never decides when to try again.

use std::{iter::repeat_n, panic::AssertUnwindSafe, sync::Arc};

use futures_util::FutureExt;
use narad_core::{Error, internal::CommitObserver, log::Log};
use tracing::Instrument;

use super::{Lanes, lane::Load};
use crate::{
    log::destination::Route,
    partitions::{Lookup, on_log},
    spans::{self, Operation},
};

/// Why a commit has ended early.
#[derive(Debug)]
pub(super) enum Stop {
    /// The partition no longer exists.
    Gone,
    /// The partition did not take the messages.
    Refused(Error),
    /// The first message cannot be read or decoded now. Another partition would not help.
    Unread(Error),
}

impl Lanes {
    /// Commits messages to `target`, which is their own partition or a substitute. What stays in `load.places` has yet
    /// to be committed.
    pub(super) async fn commit(&self, target: &Route, load: &mut Load) -> Result<(), Stop> {
        match self.commit_together(target, load).await {
            Err(Stop::Refused(Error::RecordTooLarge { .. })) => self.commit_each(target, load).await,
            outcome => outcome,
        }
    }

    /// Commits messages one by one after one of them was refused for good, so that the others still arrive.
    async fn commit_each(&self, target: &Route, load: &mut Load) -> Result<(), Stop> {
        while let Some(&place) = load.places.first() {
            match self.commit_together(target, &mut Load::spilled(vec![place])).await {
                Err(Stop::Refused(error @ Error::RecordTooLarge { .. })) => tracing::error!(
                    topic = &*target.topic, partition = %target.partition, produce_log_offset = %place.offset, %error,
                    "a message is refused by its partition for good and is dropped"
                ),
                outcome => outcome?,
            }
            load.places.remove(0);
        }
        Ok(())
    }

    async fn commit_together(&self, target: &Route, load: &mut Load) -> Result<(), Stop> {
        if load.batch.is_empty() {
            Box::pin(self.reload(target, load)).await?;
        }
        let count = load.batch.len();
        if count == 0 {
            return Ok(());
        }
        let span = spans::messaging(Operation::Commit, &target.topic);
        spans::messages(&span, repeat_n((target.partition.0, load.payload_bytes), count));
        load.traces.drain(..).for_each(|cause| spans::link(&span, cause));
        let _listed = self.waits.commit(target, span.clone());
        let commit = |log: Log| {
            let offsets = load.places.iter().take(count).map(|place| place.offset);
            let noted = self.commit_notes.as_ref().map(|notes| notes.of(target, offsets));
            log.commit_observed_async(load.batch.clone(), noted.map(|noted| noted as Arc<dyn CommitObserver>))
        };
        let committed = on_log(&*self.partitions, &target.topic, target.id, target.partition, commit);
        match committed.instrument(span.clone()).await {
            Lookup::Here(offsets) => spans::offset(&span, offsets.start),
            Lookup::Gone => return Err(Stop::Gone),
            Lookup::Unavailable(error) => {
                spans::commit_failed(&span, &error);
                return Err(Stop::Refused(error));
            }
        }
        load.places.drain(..count);
        Ok(())
    }
}

/// Turns a panic of a plugin or of `Partitions` into an error, so that its messages only wait.
pub(super) async fn calmly<T>(work: impl Future<Output = T>) -> Result<T, Error> {
    let outcome = AssertUnwindSafe(work).catch_unwind().await;
    outcome.map_err(|_| Error::Internal { what: "the way to a partition panicked" })
}
