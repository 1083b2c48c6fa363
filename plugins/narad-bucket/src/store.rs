//! Requests to the object store, with timeouts and retries.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::{
    Error, GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, PutOptions, path::Path,
};
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The timeout after which a request is sent again. The first attempt may still take effect.
const ATTEMPT: Duration = Duration::from_secs(5);
/// The assumed throughput of a slow network, in bytes per millisecond.
const SLOW_NETWORK: u64 = 1000;
/// The pause before the second attempt. It doubles with each attempt.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// The content of an object after an attempt to create it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Created {
    /// The given content.
    Ours,
    /// Different content that was already there.
    Other(Bytes),
}

/// Creates an object, unless there is one of that name.
///
/// # Errors
/// There was no answer until `deadline`. The object may be created, now or later.
pub(crate) async fn create(
    store: &dyn ObjectStore,
    path: &Path,
    content: &Bytes,
    deadline: Instant,
) -> Result<Created, Error> {
    let attempt = move || async move {
        let options = PutOptions::from(PutMode::Create);
        let sent = timeout(time_for(content.len()), store.put_opts(path, content.clone().into(), options));
        match sent.await.unwrap_or_else(|_| Err(late())) {
            Ok(_) => Ok(Created::Ours),
            // Either the name is taken, perhaps by an earlier attempt, or two requests conflicted and both failed.
            Err(error @ (Error::AlreadyExists { .. } | Error::Precondition { .. })) => {
                match read_once(store, path).await? {
                    Some(found) if found == *content => Ok(Created::Ours),
                    Some(found) => Ok(Created::Other(found)),
                    None => Err(error),
                }
            }
            Err(error) => Err(error),
        }
    };
    repeat(attempt, deadline).await
}

/// Creates or replaces an object. Tries once.
pub(crate) async fn replace(store: &dyn ObjectStore, path: &Path, content: Bytes) -> Result<(), Error> {
    answer(store.put_opts(path, content.into(), PutOptions::default())).await.map(drop)
}

/// Creates or replaces an object.
///
/// # Errors
/// There was no answer until `deadline`.
pub(crate) async fn put(
    store: &dyn ObjectStore,
    path: &Path,
    content: &Bytes,
    deadline: Instant,
) -> Result<(), Error> {
    let attempt = move || async move {
        let sent = store.put_opts(path, content.clone().into(), PutOptions::default());
        timeout(time_for(content.len()), sent).await.unwrap_or_else(|_| Err(late())).map(drop)
    };
    repeat(attempt, deadline).await
}

/// Returns an object's content, or `None` if there is none of that name.
pub(crate) async fn read(
    store: &dyn ObjectStore,
    path: &Path,
    deadline: Instant,
) -> Result<Option<Bytes>, Error> {
    repeat(move || read_once(store, path), deadline).await
}

/// Returns a part of an object, or `None` if there is none of that name.
pub(crate) async fn read_range(
    store: &dyn ObjectStore,
    path: &Path,
    range: Range<u64>,
    deadline: Instant,
) -> Result<Option<Bytes>, Error> {
    let attempt = || async {
        match answer(store.get_range(path, range.clone())).await {
            Ok(content) => Ok(Some(content)),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    };
    repeat(attempt, deadline).await
}

/// Lists the objects in a folder.
pub(crate) async fn list(
    store: &dyn ObjectStore,
    folder: &Path,
    deadline: Instant,
) -> Result<Vec<ObjectMeta>, Error> {
    let attempt = move || async move {
        let listed = timeout_at(deadline, store.list(Some(folder)).try_collect()).await;
        listed.unwrap_or_else(|_| Err(late()))
    };
    repeat(attempt, deadline).await
}

/// Deletes objects. It is no error if one is already gone.
pub(crate) async fn delete(
    store: &dyn ObjectStore,
    paths: Vec<Path>,
    deadline: Instant,
) -> Result<(), Error> {
    let (mut left, mut pause) = (BTreeSet::from_iter(paths), FIRST_PAUSE);
    while !left.is_empty() {
        let mut deleted = store.delete_stream(stream::iter(left.clone()).map(Ok).boxed());
        let mut failure = None;
        while let Some(answer) = timeout_at(deadline, deleted.next()).await.map_err(|_| late())? {
            match answer {
                Ok(path) => drop(left.remove(&path)),
                Err(Error::NotFound { path, .. }) => drop(left.remove(&Path::from(path))),
                Err(error) => failure = Some(error),
            }
        }
        match failure {
            Some(error) if Instant::now() + pause >= deadline => return Err(error),
            Some(_) => sleep(pause).await,
            None => return Ok(()),
        }
        pause = LONGEST_PAUSE.min(pause * 2);
    }
    Ok(())
}

/// Returns true if there is an object of that name. Asks once.
pub(crate) async fn exists(store: &dyn ObjectStore, path: &Path) -> Result<bool, Error> {
    match answer(store.get_opts(path, GetOptions::new().with_head(true))).await {
        Ok(_) => Ok(true),
        Err(Error::NotFound { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

async fn read_once(store: &dyn ObjectStore, path: &Path) -> Result<Option<Bytes>, Error> {
    let content = async {
        let found = answer(store.get_opts(path, GetOptions::new())).await?;
        let time = time_for(usize::try_from(found.meta.size).unwrap_or(usize::MAX));
        timeout(time, found.bytes()).await.unwrap_or_else(|_| Err(late()))
    };
    match content.await {
        Ok(content) => Ok(Some(content)),
        Err(Error::NotFound { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

pub(crate) async fn answer<T>(request: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    timeout(ATTEMPT, request).await.unwrap_or_else(|_| Err(late()))
}

/// Returns the timeout for a request of this size.
fn time_for(bytes: usize) -> Duration {
    ATTEMPT + Duration::from_millis(bytes as u64 / SLOW_NETWORK)
}

fn late() -> Error {
    Error::Generic { store: "bucket", source: "no answer in time".into() }
}

/// Tries until there is an answer, or no time for another attempt before `deadline`.
pub(crate) async fn repeat<T, F: Future<Output = Result<T, Error>>>(
    attempt: impl Fn() -> F,
    deadline: Instant,
) -> Result<T, Error> {
    let mut pause = FIRST_PAUSE;
    loop {
        match attempt().await {
            Err(error) if Instant::now() + pause < deadline => {
                tracing::debug!(%error, "the bucket did not answer; trying again");
            }
            outcome => return outcome,
        }
        sleep(pause).await;
        pause = LONGEST_PAUSE.min(pause * 2);
    }
}
