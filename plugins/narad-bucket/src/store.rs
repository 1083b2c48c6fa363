//! Requests to the object store, with timeouts and retries. An error that lasts is not retried.
//!
//! Listings, downloads and deletes can be of any size, so their timeouts apply to each step and not to the whole.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::{Error, GetOptions, ObjectStore, PutMode, PutOptions, path::Path};
use tokio::time::{Instant, sleep, timeout};

use crate::refusal::is_lasting;

/// The timeout after which a request is sent again. The first attempt may still take effect.
pub(crate) const ATTEMPT: Duration = Duration::from_secs(5);
/// The timeout for one page of a listing, and for one bulk delete.
const PAGE: Duration = Duration::from_secs(30);
/// The assumed upload rate of a slow network that several requests share, in bytes per millisecond.
const SLOW_NETWORK: u64 = 200;
/// The most bytes that a download reserves before they arrive.
const MOST_RESERVED: u64 = 64 << 20;
/// The pause before the second attempt. It doubles with each attempt.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
pub(crate) const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// The content of an object after an attempt to create it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Created {
    /// The given content.
    Ours,
    /// Different content that was already there.
    Other(Bytes),
}

/// An object store, and how long a request to it is retried.
#[derive(Clone, Copy)]
pub(crate) struct Store<'a> {
    objects: &'a dyn ObjectStore,
    patience: Duration,
}

impl<'a> Store<'a> {
    pub(crate) fn new(objects: &'a dyn ObjectStore, patience: Duration) -> Self {
        Self { objects, patience }
    }

    /// Returns when a request that begins now is no longer retried.
    pub(crate) fn deadline(self) -> Instant {
        Instant::now() + self.patience
    }

    /// Creates an object, unless there is one of that name.
    ///
    /// # Errors
    /// There was no answer in time. The object may be created, now or later.
    pub(crate) async fn create(self, path: &Path, content: &Bytes) -> Result<Created, Error> {
        repeat(move || self.create_once(path, content), self.deadline()).await
    }

    /// Like [`create`](Self::create), but tries once.
    pub(crate) async fn create_once(self, path: &Path, content: &Bytes) -> Result<Created, Error> {
        match self.upload(path, content, PutMode::Create).await {
            Ok(()) => Ok(Created::Ours),
            // Either the name is taken, perhaps by an earlier attempt, or two requests conflicted and both failed.
            Err(error @ (Error::AlreadyExists { .. } | Error::Precondition { .. })) => {
                match self.download(path, None).await? {
                    Some(found) if found == *content => Ok(Created::Ours),
                    Some(found) => Ok(Created::Other(found)),
                    None => Err(error),
                }
            }
            Err(error) => Err(error),
        }
    }

    /// Creates or replaces an object. Tries once.
    pub(crate) async fn replace(self, path: &Path, content: Bytes) -> Result<(), Error> {
        self.upload(path, &content, PutMode::Overwrite).await
    }

    /// Creates or replaces an object.
    ///
    /// # Errors
    /// There was no answer in time.
    pub(crate) async fn put(self, path: &Path, content: &Bytes) -> Result<(), Error> {
        repeat(move || self.upload(path, content, PutMode::Overwrite), self.deadline()).await
    }

    /// Returns an object's content, or `None` if there is none of that name.
    pub(crate) async fn read(self, path: &Path) -> Result<Option<Bytes>, Error> {
        repeat(move || self.download(path, None), self.deadline()).await
    }

    /// Returns a part of an object, or `None` if there is none of that name.
    pub(crate) async fn read_range(self, path: &Path, range: Range<u64>) -> Result<Option<Bytes>, Error> {
        repeat(|| self.download(path, Some(range.clone())), self.deadline()).await
    }

    /// Returns the names and sizes of the objects in a folder whose names come after `after`. Goes on from the last page
    /// after a failure.
    ///
    /// # Errors
    /// No new page came within the patience.
    pub(crate) async fn list(
        self,
        folder: &Path,
        after: Option<&Path>,
    ) -> Result<BTreeMap<Path, u64>, Error> {
        let mut found = BTreeMap::new();
        // S3 Express lists in any order. Such a listing can only begin again.
        let mut is_sorted = true;
        let mut retries = Retries::until(self.deadline());
        loop {
            let mut last: Option<Path> = None;
            let mut objects = match found.keys().next_back().filter(|_| is_sorted).or(after) {
                Some(after) => self.objects.list_with_offset(Some(folder), after),
                None => self.objects.list(Some(folder)),
            };
            let error = loop {
                let object = match within(PAGE, objects.try_next()).await {
                    Ok(Some(object)) => object,
                    Ok(None) => return Ok(found),
                    Err(error) => break error,
                };
                is_sorted &= last.replace(object.location.clone()).is_none_or(|last| last < object.location);
                // Some stores ignore where a listing is to begin.
                let is_wanted = after.is_none_or(|after| object.location > *after);
                if is_wanted && found.insert(object.location, object.size).is_none() {
                    retries = Retries::until(self.deadline());
                }
            };
            retries.pause(error).await?;
        }
    }

    /// Deletes objects. It is no error if one is already gone.
    ///
    /// # Errors
    /// No object was deleted within the patience.
    pub(crate) async fn delete(self, paths: Vec<Path>) -> Result<(), Error> {
        let mut left = BTreeSet::from_iter(paths);
        let mut retries = Retries::until(self.deadline());
        while !left.is_empty() {
            let mut deleted = self.objects.delete_stream(stream::iter(left.clone()).map(Ok).boxed());
            let mut failure = None;
            while let Some(answer) = timeout(PAGE, deleted.next()).await.map_err(|_| late())? {
                let gone = match answer {
                    Ok(path) => path,
                    Err(Error::NotFound { path, .. }) => Path::parse(&path).unwrap_or_else(|_| path.into()),
                    Err(error) if is_lasting(&error) => return Err(error),
                    Err(error) => {
                        failure = Some(error);
                        continue;
                    }
                };
                if left.remove(&gone) {
                    retries = Retries::until(self.deadline());
                }
            }
            let Some(error) = failure else { break };
            retries.pause(error).await?;
        }
        Ok(())
    }

    /// Returns true if there is an object of that name. Asks once.
    pub(crate) async fn exists(self, path: &Path) -> Result<bool, Error> {
        match within(ATTEMPT, self.objects.get_opts(path, GetOptions::new().with_head(true))).await {
            Ok(_) => Ok(true),
            Err(Error::NotFound { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Sends one write.
    pub(crate) async fn upload(self, path: &Path, content: &Bytes, mode: PutMode) -> Result<(), Error> {
        let time = ATTEMPT + Duration::from_millis(content.len() as u64 / SLOW_NETWORK);
        within(time, self.objects.put_opts(path, content.clone().into(), PutOptions::from(mode)))
            .await
            .map(drop)
    }

    /// Sends one read. It may take any time, as long as bytes keep coming.
    async fn download(self, path: &Path, range: Option<Range<u64>>) -> Result<Option<Bytes>, Error> {
        let found =
            match within(ATTEMPT, self.objects.get_opts(path, GetOptions::new().with_range(range))).await {
                Err(Error::NotFound { .. }) => return Ok(None),
                found => found?,
            };
        let len = found.range.end.saturating_sub(found.range.start).min(MOST_RESERVED);
        let (mut body, mut content) = (found.into_stream(), Vec::with_capacity(len as usize));
        while let Some(chunk) = within(ATTEMPT, body.try_next()).await? {
            content.extend_from_slice(&chunk);
        }
        Ok(Some(content.into()))
    }
}

pub(crate) async fn within<T>(
    time: Duration,
    request: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    timeout(time, request).await.unwrap_or_else(|_| Err(late()))
}

pub(crate) fn late() -> Error {
    Error::Generic { store: "bucket", source: "no answer in time".into() }
}

/// Returns a random number, for a name or a content that no other process has.
pub(crate) fn token() -> Result<u64, Error> {
    getrandom::u64().map_err(|error| Error::Generic { store: "random numbers", source: error.into() })
}

/// The pauses between the attempts of one request.
struct Retries {
    deadline: Instant,
    pauses: ExponentialBackoff,
}

impl Retries {
    fn until(deadline: Instant) -> Self {
        let pauses = ExponentialBuilder::new().with_min_delay(FIRST_PAUSE).with_max_delay(LONGEST_PAUSE);
        Self { deadline, pauses: pauses.without_max_times().build() }
    }

    /// Waits before the next attempt. Returns the error if it lasts, or if there is no time for another attempt.
    async fn pause(&mut self, error: Error) -> Result<(), Error> {
        let pause = self.pauses.next().unwrap_or(LONGEST_PAUSE);
        if is_lasting(&error) || Instant::now() + pause >= self.deadline {
            return Err(error);
        }
        tracing::debug!(%error, "the bucket did not answer; trying again");
        sleep(pause).await;
        Ok(())
    }
}

/// Tries until there is an answer, or no time for another attempt before `deadline`.
pub(crate) async fn repeat<T, F: Future<Output = Result<T, Error>>>(
    attempt: impl Fn() -> F,
    deadline: Instant,
) -> Result<T, Error> {
    let mut retries = Retries::until(deadline);
    loop {
        match attempt().await {
            Ok(answer) => return Ok(answer),
            Err(error) => retries.pause(error).await?,
        }
    }
}
