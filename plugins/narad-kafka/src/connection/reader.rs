//! Reads the requests of a connection, and starts each when it is its turn.

use std::{future::ready, pin::pin, sync::Arc};

use kafka_protocol::messages::{ApiKey, RequestHeader};
use narad_broker::front_end::{Held, Section};
use narad_http::spans::CallSpan;
use tokio::{
    io::AsyncRead,
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::{sleep, timeout_at},
};

use super::writer::{IDLE, Started};
use crate::{
    Settings,
    context::{Connection, Context, Shared},
    login::{self, Login},
    table::{self, Api, Handler, Running},
    wire::{Answer, Closed, Frame, Frames, Head, decode},
};

/// The most requests that a connection has in progress. Idempotent producers send five for each partition.
const MAX_IN_PROGRESS: u32 = 512;

pub(super) struct Reader<'a, R> {
    shared: &'a Arc<Shared>,
    connection: &'a Arc<Connection>,
    frames: &'a mut Frames<R>,
    started: mpsc::UnboundedSender<Started>,
    login: Login,
    /// A pipelined request holds one permit until it is answered. Any other holds all.
    turns: Arc<Semaphore>,
}

impl<'a, R: AsyncRead + Unpin> Reader<'a, R> {
    pub(super) fn new(
        shared: &'a Arc<Shared>,
        connection: &'a Arc<Connection>,
        frames: &'a mut Frames<R>,
        started: mpsc::UnboundedSender<Started>,
    ) -> Self {
        let login = Login::new(shared.broker.clone(), connection.peer);
        let turns = Arc::new(Semaphore::new(MAX_IN_PROGRESS as usize));
        Self { shared, connection, frames, started, login, turns }
    }

    /// Starts requests until the connection must close.
    pub(super) async fn run(mut self) -> Closed {
        let shared = self.shared;
        let mut shutdown = pin!(shared.stop.begun());
        loop {
            let deadline = self.login.deadline();
            let next = async {
                tokio::select! {
                    biased;
                    _ = &mut shutdown => return Err(Closed::Quietly),
                    () = self.started.closed() => return Err(Closed::Quietly),
                    begun = self.frames.begun() => begun?,
                    () = idle(&self.turns) => return Err(Closed::Quietly),
                }
                let frame = self.read().await?;
                self.start(frame).await
            };
            let late = |_| Err(Closed::Because(format!("it did not log in within {:?}", login::TIMEOUT)));
            let outcome = match deadline {
                Some(deadline) => timeout_at(deadline, next).await.unwrap_or_else(late),
                None => next.await,
            };
            if let Err(closed) = outcome {
                return closed;
            }
        }
    }

    async fn read(&mut self) -> Result<Frame, Closed> {
        let limit = match self.login.deadline() {
            Some(_) => login::MAX_REQUEST_BYTES,
            None => self.shared.settings.max_request_bytes as usize,
        };
        let is_alone = || self.turns.available_permits() == MAX_IN_PROGRESS as usize;
        self.frames.read(limit, self.shared.broker.memory(), &self.login.identity(), is_alone).await
    }

    async fn start(&mut self, frame: Frame) -> Result<(), Closed> {
        let Frame { mut bytes, held } = frame;
        let held = Arc::new(held);
        let started = self.started.clone();
        let timeout = if self.login.deadline().is_some() { login::TIMEOUT } else { IDLE };
        let pass_on = |name, span, turn, running| {
            let held = Arc::clone(&held);
            // The writer takes requests until the reader has ended, or refuses them after its last answer.
            started.send(Started { name, span, running, turn, held, timeout }).map_err(|_| Closed::Quietly)
        };
        if self.login.expects_bare_credentials() {
            let name = "SaslAuthenticate";
            let turn = self.turn(MAX_IN_PROGRESS).await?;
            let span = CallSpan::new(Settings::NAME, name);
            let answer = span.run(Box::pin(self.login.bare_credentials(&bytes))).await?;
            return pass_on(name, span, turn, done(answer));
        }
        let (api, head) = identify(&bytes)?;
        let is_pipelined = matches!(api.handler, Handler::Pipelined(_));
        let turn = self.turn(if is_pipelined { 1 } else { MAX_IN_PROGRESS }).await?;
        let span = CallSpan::new(Settings::NAME, api.name);
        if !api.versions.contains(&head.version) {
            return pass_on(api.name, span, turn, done(table::unsupported_version(head.correlation_id)));
        }
        let header: RequestHeader = decode(&mut bytes, api.key.request_header_version(head.version))?;
        let begin = async {
            match api.handler {
                Handler::Login => Box::pin(self.login.answer(api.key, head, bytes)).await.map(done),
                Handler::InTurn(handler) => handler(self.context(api, header, &held).await?, head, bytes),
                Handler::Pipelined(handler) => {
                    handler(self.context(api, header, &held).await?, head, bytes).await
                }
            }
        };
        let running = span.run(pin!(begin)).await?;
        pass_on(api.name, span, turn, running)
    }

    /// Waits for `permits`. If the client leaves meanwhile or the shutdown begins, waiting handlers are told.
    async fn turn(&mut self, permits: u32) -> Result<OwnedSemaphorePermit, Closed> {
        let mut turn = pin!(Arc::clone(&self.turns).acquire_many_owned(permits));
        let mut has_ended = false;
        let turn = loop {
            tokio::select! {
                biased;
                turn = &mut turn => break turn,
                () = self.frames.closed(), if !has_ended => {}
                _ = self.shared.stop.begun(), if !has_ended => {}
            }
            has_ended = true;
            self.connection.end();
        };
        // After the writer's last answer, no further request may take effect.
        turn.ok().filter(|_| !self.started.is_closed()).ok_or(Closed::Quietly)
    }

    async fn context(
        &mut self,
        api: &Api,
        header: RequestHeader,
        held: &Arc<Held>,
    ) -> Result<Context, Closed> {
        Ok(Context {
            shared: Arc::clone(self.shared),
            connection: Arc::clone(self.connection),
            session: self.login.session(api.key).await?,
            version: header.request_api_version,
            client_id: header.client_id.unwrap_or_default(),
            held: Arc::clone(held),
            is_starved: false.into(),
        })
    }
}

/// Waits until the connection has had no request in progress for [`IDLE`].
async fn idle(turns: &Semaphore) {
    drop(turns.acquire_many(MAX_IN_PROGRESS).await);
    sleep(IDLE).await;
}

/// Reads the part of a header that all versions share. Only ApiVersions may have a version that is not served.
fn identify(request: &[u8]) -> Result<(&'static Api, Head), Closed> {
    let Some(&[key_high, key_low, version_high, version_low, ref id @ ..]) = request.first_chunk::<8>()
    else {
        return Err(Closed::Because("a request is shorter than its header".into()));
    };
    let key = i16::from_be_bytes([key_high, key_low]);
    let version = i16::from_be_bytes([version_high, version_low]);
    let Some(api) = table::find(key) else {
        let name = ApiKey::try_from(key).map_or_else(|()| key.to_string(), |key| format!("{key:?}"));
        return Err(Closed::Because(format!("the request {name} is not supported")));
    };
    if !api.versions.contains(&version) && api.key != ApiKey::ApiVersions {
        return Err(Closed::Because(format!(
            "{} has the versions {:?}, not {version}",
            api.name, api.versions
        )));
    }
    Ok((api, Head { correlation_id: i32::from_be_bytes(*id), version }))
}

fn done(answer: Answer) -> Running {
    Box::pin(ready(answer))
}
