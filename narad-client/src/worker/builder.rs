//! `Worker`: a handler with its settings.

use std::{fmt, future::pending, sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};

use super::{Failure, failure::Backoff, run};
use crate::{
    Client, Error, Message, Start,
    internal::{Group, signals::asked_to_stop},
};

const DEFAULT_CONCURRENCY: usize = 16;
const FIRST_BACKOFF: Duration = Duration::from_secs(1);
const LONGEST_BACKOFF: Duration = Duration::from_secs(300);
const DEFAULT_GRACE: Duration = Duration::from_secs(25);

pub(super) type Handler = Arc<dyn Fn(Vec<Message>) -> BoxFuture<'static, Result<(), Failure>> + Send + Sync>;

/// Runs a handler for each message of a topic, several at once, each in a task of its own.
///
/// | the handler | the message |
/// | --- | --- |
/// | returns `Ok` | is acked |
/// | returns an error, or panics | comes again after the [back-off](Self::backoff). After its last delivery, the error is the reason of its dead letter |
/// | returns [`Failure::retry_after`] | comes again after that time |
/// | returns [`Failure::reject`] | moves to the dead-letter topic |
///
/// The worker renews its leases, so a handler can take any time. It waits for a broker that is away. If a lease is lost
/// all the same, for example in a crash of the broker, the handler runs on, and the message comes again. So a handler
/// must be able to see a message twice.
///
/// A handler must not block its thread, or renewals can be late. Use [`tokio::task::spawn_blocking`] for such work.
#[must_use = "a worker does nothing until it runs"]
pub struct Worker {
    pub(super) client: Client,
    pub(super) topic: String,
    pub(super) handler: Handler,
    /// The most messages in one call of the handler.
    pub(super) size: usize,
    pub(super) group: Group,
    pub(super) concurrency: usize,
    pub(super) lease: Option<Duration>,
    pub(super) backoff: Backoff,
    pub(super) grace: Duration,
}

impl Client {
    /// Creates a worker that calls `handler` for each message of a topic.
    pub fn worker<H, F>(&self, topic: &str, handler: H) -> Worker
    where
        H: Fn(Message) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        let each = move |mut messages: Vec<Message>| handler(messages.pop().unwrap_or_default());
        self.batch_worker(topic, 1, each).concurrency(DEFAULT_CONCURRENCY)
    }

    /// Creates a worker that calls `handler` with up to `size` messages that are ready: 1 to 100. It runs one handler at
    /// a time, unless you set its [`concurrency`](Worker::concurrency).
    ///
    /// The outcome counts for all messages of the call. A message that comes again is alone in its call, and only then
    /// does [`Failure::reject`] move it. So one bad message takes no others to the dead-letter topic, unless
    /// `max_deliveries` is 1.
    pub fn batch_worker<H, F>(&self, topic: &str, size: usize, handler: H) -> Worker
    where
        H: Fn(Vec<Message>) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        Worker {
            client: self.clone(),
            topic: topic.to_owned(),
            handler: Arc::new(move |messages| handler(messages).boxed()),
            size,
            group: Group::default(),
            concurrency: 1,
            lease: None,
            backoff: Backoff::new(FIRST_BACKOFF, LONGEST_BACKOFF),
            grace: DEFAULT_GRACE,
        }
    }
}

impl Worker {
    /// Consumes for a named group instead of the default one. Each group gets every message. If the group does not exist
    /// yet, it begins at `start`.
    pub fn group(self, name: &str, start: Start) -> Self {
        Self { group: Group { name: Some(name.to_owned()), start: Some(start.parameter()) }, ..self }
    }

    /// Sets how many handlers run at once: at least 1. The default is 16, or 1 for batches.
    pub fn concurrency(self, concurrency: usize) -> Self {
        Self { concurrency, ..self }
    }

    /// Sets how soon other workers get the messages of this one if it dies: 1 second to 12 hours. The default is the
    /// topic's visibility timeout. A handler can take longer.
    pub fn lease(self, lease: Duration) -> Self {
        Self { lease: Some(lease), ..self }
    }

    /// Sets when a failed message comes again. The delay begins with `first`, and doubles with each delivery up to
    /// `longest`, at most 12 hours. The defaults are 1 second and 5 minutes.
    pub fn backoff(self, first: Duration, longest: Duration) -> Self {
        Self { backoff: Backoff::new(first, longest), ..self }
    }

    /// Sets how long a stop waits for running handlers: 25 seconds by default. Then it cancels them, waits until
    /// their values are dropped, and gives their messages back.
    pub fn grace(self, grace: Duration) -> Self {
        Self { grace, ..self }
    }

    /// Runs until SIGINT or SIGTERM, and then stops as [`run_until`](Self::run_until) does. A second signal ends the
    /// [grace](Self::grace). From the first call on, these signals no longer end the process by themselves.
    ///
    /// # Errors
    /// Those of [`run_until`](Self::run_until).
    pub async fn run(self) -> Result<(), Error> {
        Box::pin(run::until(self, asked_to_stop(), asked_to_stop())).await
    }

    /// Runs until `stop` resolves. The worker then gives back the messages that have not begun, and waits for the running
    /// handlers. It tries for up to 5 more seconds to send the last acks.
    ///
    /// If you drop the call instead, the handlers are cancelled, and their messages come again when the leases expire.
    ///
    /// # Errors
    /// `Denied`, `NotFound` or `Invalid` if the broker refuses to give messages. The worker stops in the same way first.
    pub async fn run_until(self, stop: impl Future<Output = ()>) -> Result<(), Error> {
        Box::pin(run::until(self, stop, pending())).await
    }
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Worker")
            .field("topic", &self.topic)
            .field("group", &self.group.name)
            .finish_non_exhaustive()
    }
}
