//! A simulated object store for tests. It delays requests, refuses them, loses answers, and completes requests after
//! their sender has given up. It is deterministic, given a seed and tokio's clock, which a test can pause.

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    ops::Bound,
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream, stream::BoxStream};
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, path::Path,
};
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::{Instant, sleep};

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

/// The limits of a real store. By default there are none, except that a page of a listing has three objects.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Limits {
    /// The least time that a request takes.
    pub latency: Duration,
    /// The number of objects in one page of a listing. The bucket can change between two pages.
    pub page_objects: usize,
    /// How much longer a page takes than another request.
    pub page_time: Duration,
    /// The number of objects that one request deletes.
    pub delete_objects: usize,
    /// The least time between two writes to one name. An earlier write gets the status 429.
    pub name_interval: Duration,
    /// The bytes per second of each read.
    pub read_rate: Option<u32>,
    /// The kinds of requests that get the status 403.
    pub denied: Vec<Right>,
    /// The size of the largest object, in bytes. The write of a larger one gets the status 413.
    pub object_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            latency: Duration::ZERO,
            page_objects: 3,
            page_time: Duration::ZERO,
            delete_objects: 1,
            name_interval: Duration::ZERO,
            read_rate: None,
            denied: Vec::new(),
            object_bytes: usize::MAX,
        }
    }
}

impl Limits {
    /// The limits of a cloud store with this latency: 1,000 objects in a page and in a delete, and one write a second
    /// to a name.
    pub fn of_a_cloud(latency: Duration) -> Self {
        let name_interval = Duration::from_secs(1);
        Self { latency, page_objects: 1000, delete_objects: 1000, name_interval, ..Self::default() }
    }
}

/// A kind of request that a store's policy can deny.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Right {
    /// To create or replace an object.
    Write,
    /// To read an object.
    Read,
    /// To list objects.
    List,
    /// To delete objects.
    Delete,
}

/// A bucket in memory. Clones share it.
#[derive(Debug, Clone)]
pub struct SimBucket {
    state: Arc<Mutex<State>>,
    /// Extra latency added to each request.
    distance: Duration,
    /// The kinds of requests that get no answer through this handle.
    hanging: Vec<Right>,
}

#[derive(Debug)]
struct State {
    objects: BTreeMap<Path, Object>,
    versions: u64,
    requests: usize,
    written_bytes: u64,
    read_bytes: u64,
    /// When each name was last written to, if [`Limits::name_interval`] is set.
    written_at: HashMap<Path, Instant>,
    faults: Faults,
    limits: Limits,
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
    Denied,
}

/// The size of the steps in which a slow read arrives.
const CHUNK: usize = 16 << 10;

impl SimBucket {
    /// An empty bucket.
    pub fn new(seed: u64, faults: Faults) -> Self {
        let state = State {
            objects: BTreeMap::new(),
            versions: 0,
            requests: 0,
            written_bytes: 0,
            read_bytes: 0,
            written_at: HashMap::new(),
            faults,
            limits: Limits::default(),
            rng: StdRng::seed_from_u64(seed),
        };
        Self { state: Arc::new(Mutex::new(state)), distance: Duration::ZERO, hanging: Vec::new() }
    }

    /// Returns a handle to the same bucket whose requests take `distance` longer to arrive.
    pub fn slow_clone(&self, distance: Duration) -> Self {
        Self { distance, ..self.clone() }
    }

    /// Returns a handle to the same bucket whose requests of one kind are never answered.
    pub fn hanging_clone(&self, kind: Right) -> Self {
        Self { hanging: vec![kind], ..self.clone() }
    }

    /// Changes its limits.
    pub fn set_limits(&self, limits: Limits) {
        self.state.lock().limits = limits;
    }

    /// Returns how many bytes were written.
    pub fn written_bytes(&self) -> u64 {
        self.state.lock().written_bytes
    }

    /// Returns how many bytes of objects were read.
    pub fn read_bytes(&self) -> u64 {
        self.state.lock().read_bytes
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
        kind: Right,
        effect: impl FnOnce(&mut State) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        if self.hanging.contains(&kind) {
            return std::future::pending().await;
        }
        let (there, back, fate) = self.state.lock().draw(kind);
        let (state, distance) = (Arc::clone(&self.state), self.distance);
        let request = tokio::spawn(async move {
            sleep(there + distance).await;
            match fate {
                Fate::Refused => return Err(unavailable()),
                Fate::Denied => return Err(status("403 Forbidden: <Code>AccessDenied</Code>")),
                Fate::Answered | Fate::Unanswered => {}
            }
            let result = effect(&mut state.lock());
            sleep(back).await;
            if fate == Fate::Unanswered { Err(unavailable()) } else { result }
        });
        request.await.unwrap_or_else(|_| Err(unavailable()))
    }
}

impl State {
    fn draw(&mut self, kind: Right) -> (Duration, Duration, Fate) {
        self.requests += 1;
        let faults = self.faults;
        let longest = if self.rng.random_bool(faults.slow) { faults.delay * 100 } else { faults.delay };
        let mut delay = || longest.mul_f64(self.rng.random_range(0.0..=1.0));
        let page_time = if kind == Right::List { self.limits.page_time } else { Duration::ZERO };
        let (there, back) =
            (delay() + self.limits.latency / 2, delay() + self.limits.latency / 2 + page_time);
        let fate = if self.limits.denied.contains(&kind) {
            Fate::Denied
        } else if self.rng.random_bool(faults.refused) {
            Fate::Refused
        } else if self.rng.random_bool(faults.unanswered) {
            Fate::Unanswered
        } else {
            Fate::Answered
        };
        (there, back, fate)
    }

    fn put(&mut self, path: &Path, content: Bytes, mode: &PutMode) -> Result<PutResult> {
        if content.len() > self.limits.object_bytes {
            return Err(status("413 Payload Too Large"));
        }
        self.throttle(path)?;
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
        self.written_bytes += content.len() as u64;
        self.objects.insert(path.clone(), Object { content, version: self.versions });
        Ok(PutResult { e_tag: Some(tag(self.versions)), version: None, extensions: Default::default() })
    }

    /// Refuses a write that follows another one to the same name too soon.
    fn throttle(&mut self, path: &Path) -> Result<()> {
        let interval = self.limits.name_interval;
        if self.written_at.get(path).is_some_and(|at| at.elapsed() < interval) {
            return Err(status("429 Too Many Requests"));
        }
        if !interval.is_zero() {
            self.written_at.insert(path.clone(), Instant::now());
        }
        Ok(())
    }

    /// Returns the objects below `prefix` with a name after `after`, as many as fit on a page. Like SeaweedFS, it skips
    /// the content of a folder that `after` names.
    fn page(&self, prefix: &Path, after: &Path) -> Vec<ObjectMeta> {
        let rest = self.objects.range::<Path, _>((Bound::Excluded(after.max(prefix)), Bound::Unbounded));
        let rest = rest.take_while(|(path, _)| path.as_ref().starts_with(prefix.as_ref()));
        let below = rest.filter(|(path, _)| path.prefix_matches(prefix) && *path != prefix);
        let below = below.filter(|(path, _)| after <= prefix || !path.prefix_matches(after));
        below.take(self.limits.page_objects).map(|(path, object)| object.meta(path)).collect()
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
    status("503 Service Unavailable")
}

/// Returns the error that object_store makes of a status that it does not know.
fn status(status: &str) -> Error {
    Error::Generic {
        store: "simulated",
        source: format!("Server returned non-2xx status code: {status}").into(),
    }
}

/// Returns the body of an answer, which arrives at `rate` bytes per second.
fn body(content: Bytes, rate: Option<u32>) -> BoxStream<'static, Result<Bytes>> {
    let Some(rate) = rate else { return stream::iter([Ok(content)]).boxed() };
    let chunks: Vec<_> = content.chunks(CHUNK).map(|chunk| content.slice_ref(chunk)).collect();
    let arrive = move |chunk: Bytes| async move {
        sleep(Duration::from_secs(chunk.len() as u64) / rate).await;
        Ok(chunk)
    };
    stream::iter(chunks).then(arrive).boxed()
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
        self.request(Right::Write, put).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let path = path.clone();
        self.request(Right::Read, move |state| {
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
            state.read_bytes += content.len() as u64;
            let payload = GetResultPayload::Stream(body(content, state.limits.read_rate));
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
        let (bucket, at_once) = (self.clone(), self.state.lock().limits.delete_objects);
        let delete = move |paths: Vec<Result<Path>>| {
            let bucket = bucket.clone();
            async move {
                let paths = paths.into_iter().collect::<Result<Vec<_>>>()?;
                let delete = move |state: &mut State| {
                    paths.iter().for_each(|path| drop(state.objects.remove(path)));
                    Ok(stream::iter(paths).map(Ok))
                };
                bucket.request(Right::Delete, delete).await
            }
        };
        paths.chunks(at_once).then(delete).try_flatten().boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.list_with_offset(prefix, &Path::default())
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        after: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let (bucket, prefix) = (self.clone(), prefix.cloned().unwrap_or_default());
        let pages = stream::try_unfold(Some(after.clone()), move |after| {
            let (bucket, prefix) = (bucket.clone(), prefix.clone());
            async move {
                let Some(after) = after else { return Ok(None) };
                let page = move |state: &mut State| {
                    let page = state.page(&prefix, &after);
                    let last_of_full = page.last().filter(|_| page.len() == state.limits.page_objects);
                    let next = last_of_full.map(|object| object.location.clone());
                    Ok(Some((stream::iter(page.into_iter().map(Ok)), next)))
                };
                bucket.request(Right::List, page).await
            }
        });
        pages.try_flatten().boxed()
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
