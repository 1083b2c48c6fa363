//! A simulated object store for tests. It delays requests, refuses them, loses answers, and completes requests after
//! their sender has given up. It is deterministic, given a seed and tokio's clock, which a test can pause.

use std::{collections::BTreeMap, fmt, ops::Bound, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, stream, stream::BoxStream};
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, path::Path,
};
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::sleep;

/// How a simulated bucket misbehaves. The shares are between 0 and 1.
#[derive(Debug, Clone, Copy, Default)]
pub struct Faults {
    /// The longest time that a request takes to arrive, and its answer to come back.
    pub delay: Duration,
    /// The share of requests that take a hundred times as long.
    pub slow: f64,
    /// The share of requests that are refused and have no effect.
    pub refused: f64,
    /// The share of requests that take effect but get no answer.
    pub unanswered: f64,
    /// The share of conditional writes that are refused because of another one, although the name is free.
    pub conflicts: f64,
    /// True if conditions are ignored.
    pub ignores_conditions: bool,
    /// True if writes are refused, and reads are not.
    pub read_only: bool,
}

/// A bucket in memory. Clones share it.
#[derive(Debug, Clone)]
pub struct SimBucket {
    state: Arc<Mutex<State>>,
    /// Extra latency added to each request.
    distance: Duration,
}

#[derive(Debug)]
struct State {
    objects: BTreeMap<Path, Object>,
    versions: u64,
    requests: usize,
    faults: Faults,
    rng: StdRng,
}

#[derive(Debug, Clone)]
struct Object {
    content: Bytes,
    version: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Answered,
    Unanswered,
    Refused,
}

/// The number of objects in one page of a listing. The bucket can change between two pages.
const PAGE: usize = 3;

impl SimBucket {
    /// An empty bucket.
    pub fn new(seed: u64, faults: Faults) -> Self {
        let rng = StdRng::seed_from_u64(seed);
        let state = State { objects: BTreeMap::new(), versions: 0, requests: 0, faults, rng };
        Self { state: Arc::new(Mutex::new(state)), distance: Duration::ZERO }
    }

    /// Returns a handle to the same bucket whose requests take `distance` longer to arrive.
    pub fn slow_clone(&self, distance: Duration) -> Self {
        Self { distance, ..self.clone() }
    }

    /// Changes how it misbehaves.
    pub fn set_faults(&self, faults: Faults) {
        self.state.lock().faults = faults;
    }

    /// Returns the names and sizes of all objects.
    pub fn sizes(&self) -> Vec<(Path, usize)> {
        let state = self.state.lock();
        state.objects.iter().map(|(path, object)| (path.clone(), object.content.len())).collect()
    }

    /// Returns how many requests were sent.
    pub fn requests(&self) -> usize {
        self.state.lock().requests
    }

    /// Sends a request. It goes on if the caller gives up.
    async fn request<T: Send + 'static>(
        &self,
        effect: impl FnOnce(&mut State) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (there, back, fate) = self.state.lock().draw();
        let (state, distance) = (Arc::clone(&self.state), self.distance);
        let request = tokio::spawn(async move {
            sleep(there + distance).await;
            if fate == Fate::Refused {
                return Err(unavailable());
            }
            let result = effect(&mut state.lock());
            sleep(back).await;
            if fate == Fate::Unanswered { Err(unavailable()) } else { result }
        });
        request.await.unwrap_or_else(|_| Err(unavailable()))
    }
}

impl State {
    fn draw(&mut self) -> (Duration, Duration, Fate) {
        self.requests += 1;
        let faults = self.faults;
        let longest = if self.rng.random_bool(faults.slow) { faults.delay * 100 } else { faults.delay };
        let mut delay = || longest.mul_f64(self.rng.random_range(0.0..=1.0));
        let (there, back) = (delay(), delay());
        let fate = if self.rng.random_bool(faults.refused) {
            Fate::Refused
        } else if self.rng.random_bool(faults.unanswered) {
            Fate::Unanswered
        } else {
            Fate::Answered
        };
        (there, back, fate)
    }

    fn put(&mut self, path: &Path, content: Bytes, mode: &PutMode) -> Result<PutResult> {
        let there = self.objects.get(path).map(|object| tag(object.version));
        let is_conditional = !matches!(mode, PutMode::Overwrite);
        let is_allowed = match mode {
            PutMode::Overwrite => true,
            PutMode::Create => there.is_none(),
            PutMode::Update(version) => there.is_some() && there == version.e_tag,
        };
        let meets_another = is_conditional && self.rng.random_bool(self.faults.conflicts);
        if (!is_allowed || meets_another) && !self.faults.ignores_conditions {
            let (path, source) = (path.to_string(), "the condition is not met".into());
            return Err(match mode {
                PutMode::Create => Error::AlreadyExists { path, source },
                _ => Error::Precondition { path, source },
            });
        }
        self.versions += 1;
        self.objects.insert(path.clone(), Object { content, version: self.versions });
        Ok(PutResult { e_tag: Some(tag(self.versions)), version: None, extensions: Default::default() })
    }

    /// Returns the objects below `prefix` with a name after `after`, as many as fit on a page.
    fn page(&self, prefix: &Path, after: &Path) -> Vec<ObjectMeta> {
        let rest = self.objects.range::<Path, _>((Bound::Excluded(after), Bound::Unbounded));
        let below = rest.filter(|(path, _)| path.prefix_matches(prefix) && *path != prefix);
        below.take(PAGE).map(|(path, object)| object.meta(path)).collect()
    }
}

impl Object {
    fn meta(&self, path: &Path) -> ObjectMeta {
        ObjectMeta {
            location: path.clone(),
            last_modified: Default::default(),
            size: self.content.len() as u64,
            e_tag: Some(tag(self.version)),
            version: None,
        }
    }
}

fn tag(version: u64) -> String {
    format!("\"{version}\"")
}

fn unavailable() -> Error {
    Error::Generic { store: "simulated", source: "503 Service Unavailable".into() }
}

fn not_implemented<T>(operation: &str) -> Result<T> {
    Err(Error::NotImplemented { operation: operation.to_owned(), implementer: "SimBucket".to_owned() })
}

impl fmt::Display for SimBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a simulated bucket")
    }
}

#[async_trait]
impl ObjectStore for SimBucket {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let path = path.clone();
        let put = move |state: &mut State| {
            if state.faults.read_only {
                return Err(unavailable());
            }
            state.put(&path, payload.into(), &options.mode)
        };
        self.request(put).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let path = path.clone();
        self.request(move |state| {
            let found = state.objects.get(&path).cloned();
            let missing = || Error::NotFound { path: path.to_string(), source: "no such object".into() };
            let object = found.ok_or_else(missing)?;
            let (meta, size) = (object.meta(&path), object.content.len() as u64);
            options.check_preconditions(&meta)?;
            let range = match options.range {
                Some(range) => range
                    .as_range(size)
                    .map_err(|error| Error::Generic { store: "simulated", source: error.into() })?,
                None => 0..size,
            };
            let bounds = usize::try_from(range.start).unwrap_or(usize::MAX)
                ..usize::try_from(range.end).unwrap_or(usize::MAX);
            let content = object.content.slice(bounds);
            let payload = GetResultPayload::Stream(stream::iter([Ok(content)]).boxed());
            Ok(GetResult {
                payload,
                meta,
                range,
                attributes: Default::default(),
                extensions: Default::default(),
            })
        })
        .await
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let bucket = self.clone();
        let delete = move |path: Result<Path>| {
            let bucket = bucket.clone();
            async move {
                let path = path?;
                let deleted = path.clone();
                bucket
                    .request(move |state| {
                        state.objects.remove(&path);
                        Ok(())
                    })
                    .await?;
                Ok(deleted)
            }
        };
        paths.then(delete).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let (bucket, prefix) = (self.clone(), prefix.cloned().unwrap_or_default());
        let pages = stream::try_unfold(Path::default(), move |after| {
            let (bucket, prefix) = (bucket.clone(), prefix.clone());
            async move {
                let page = bucket.request(move |state| Ok(state.page(&prefix, &after))).await?;
                let last = page.last().map(|object| object.location.clone());
                Ok::<_, Error>(last.map(|last| (stream::iter(page.into_iter().map(Ok)), last)))
            }
        });
        futures_util::TryStreamExt::try_flatten(pages).boxed()
    }

    async fn list_with_delimiter(&self, _: Option<&Path>) -> Result<ListResult> {
        not_implemented("list_with_delimiter")
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        not_implemented("put_multipart_opts")
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        not_implemented("copy_opts")
    }
}
