//! How far a session has got. A process that remembers this can tell a bucket that has gone back to an earlier state.

use crate::{Error, Position, SharedLog, names::Names, store::Store, take_over::list_log};

/// What one session has written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The checksum of the session's object. A bucket that has gone back gives the same number to another session.
    pub(crate) identity: u32,
    pub(crate) entries: u64,
}

impl SharedLog {
    pub(crate) async fn progress(&self) -> Progress {
        Progress { identity: crc32c::crc32c(&self.claim), entries: self.writer.lock().await.next }
    }
}

/// Returns true if the bucket has `session`, with at least this progress.
pub(crate) async fn has_reached(
    store: Store<'_>,
    names: &Names,
    session: u64,
    progress: Option<Progress>,
) -> Result<bool, Error> {
    let has_session = async {
        let identity = store.read(&names.session(session)).await?.map(|claim| crc32c::crc32c(&claim));
        Ok::<_, Error>(identity.is_some_and(|found| progress.is_none_or(|known| known.identity == found)))
    };
    let has_entries = async {
        let Some(slot) = progress.and_then(|known| known.entries.checked_sub(1)) else { return Ok(true) };
        let last = Position { session, slot };
        // An entry is deleted only when a later one, or the fence, is there.
        let objects = list_log(store, names, last).await?;
        Ok(objects.iter().any(|(at, size)| at.session == session && (*at > last || *size > 0)))
    };
    Ok(tokio::try_join!(has_session, has_entries)? == (true, true))
}
