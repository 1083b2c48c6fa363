//! Takes a request through its steps: it is let in, read, run and answered. Then it is counted.

use std::{collections::BTreeMap, pin::pin, sync::Arc};

use axum::{
    BoxError,
    http::{HeaderValue, Method, Request, StatusCode, header, request::Parts},
    response::Response,
};
use bytes::Bytes;
use http_body::Body;
use narad_broker::{
    Session,
    front_end::Held,
    security::Caller,
    series::{Kind, Labels, Metric},
};
use narad_http::{ApiError, Link, Peer, RequestSpan, protocol, protocol::Protocol, settings::Http, spans};
use parking_lot::Mutex;
use tracing::Span;

use crate::{
    actions::{self, Action, Context, State},
    endpoint::Endpoints,
    fault::{BAD_ACTION, BATCH_TOO_LONG, Fault, Result, THROTTLED, UNKNOWN_KEY},
    health::Check,
    message::MAX_BYTES,
    refusals,
    signature::Signature,
    wire::{self, Dialect, Output},
};

/// The largest body. Escapes make text three times as long, and bytes four times.
const MAX_BODY: usize = 4 * MAX_BYTES + (256 << 10);
/// Reading a body of this size takes some milliseconds at most. A larger one is read off the async threads.
const QUICK_BODY: usize = 512 << 10;
const REQUESTS: Metric = Metric {
    name: "narad_sqs_requests_total",
    kind: Kind::Counter,
    help: "Requests of SQS clients that were answered.",
};

/// The number of requests by action and by the code of their answer.
type Counts = Mutex<BTreeMap<(&'static str, &'static str), u64>>;

/// Answers the requests of SQS clients.
pub(crate) struct Service {
    state: Arc<State>,
    endpoints: Arc<Endpoints>,
    limits: Http,
    counts: Arc<Counts>,
}

/// A request that was let in, with its body.
struct Admitted {
    body: Bytes,
    session: Session,
    _held: Held,
}

impl Service {
    pub(crate) fn new(state: Arc<State>, endpoints: Endpoints) -> Self {
        let counts = Arc::<Counts>::default();
        let published = Arc::clone(&counts);
        state.broker.add_series(move |out| {
            for (&(action, code), &count) in published.lock().iter() {
                out.add(REQUESTS, &Labels::new([("action", action), ("code", code)]), count);
            }
        });
        Self { state, endpoints: Arc::new(endpoints), limits: Http::default(), counts }
    }

    /// Returns the caller if the request needs no signature.
    fn guest<B>(&self, request: &Request<B>) -> Result<Option<Caller>> {
        let Some(guest) = self.state.broker.guest() else { return Ok(None) };
        protocol::refuse_browsers(request, &self.state.broker)?;
        Ok(Some(guest))
    }

    /// Finds the caller and reads the body. All that can be checked without the body is checked first.
    async fn admit<B: Body<Data = Bytes> + Unpin>(
        &self,
        parts: &Parts,
        mut body: B,
        guest: Option<Caller>,
        peer: Peer,
    ) -> Result<Admitted> {
        let broker = &self.state.broker;
        // Until its signature is checked, a body counts against the memory of its address.
        let session = broker.session(Caller::anybody()).at(peer.0);
        let mut read = async || {
            let read = protocol::read_body(&mut body, MAX_BODY, &self.limits, broker, &session).await;
            read.map_err(|error| unread(error, parts))
        };
        let (caller, (body, _held)) = match guest {
            Some(guest) => (guest, read().await?),
            None => {
                let signature = Signature::of(parts)?;
                signature.check_time(broker.unix_ms())?;
                let key = async || {
                    let unknown =
                        || UNKNOWN_KEY.says("The security token included in the request is invalid.");
                    broker.access_key(&signature.key_id).await?.ok_or_else(unknown)
                };
                key().await?;
                let (body, held) = read().await?;
                // The key or its grants may have changed while the body arrived.
                let key = key().await?;
                signature.verify(parts, &body, &key.secret, &self.endpoints)?;
                (key.caller, (body, held))
            }
        };
        Ok(Admitted { body, session: session.with_caller(caller), _held })
    }

    /// Like [`run`], on the threads that the caller gets for its requests.
    async fn run_apart(
        &self,
        parts: &Parts,
        admitted: Admitted,
        peer: Peer,
        link: Link,
        action: &mut Option<Action>,
    ) -> Result<Output> {
        let caller = admitted.session.identity();
        let state = Arc::clone(&self.state);
        let endpoints = Arc::clone(&self.endpoints);
        let parts = parts.clone();
        let work = Box::pin(async move {
            let mut action = None;
            let outcome = run(&state, &endpoints, &parts, admitted, peer, link, &mut action).await;
            (action, outcome)
        });
        let (known, outcome) = self.state.broker.memory().compute_steps(&caller, work).await?;
        *action = known;
        outcome
    }
}

/// Runs a request. Tells its action as soon as that is known.
async fn run(
    state: &State,
    endpoints: &Endpoints,
    parts: &Parts,
    admitted: Admitted,
    peer: Peer,
    link: Link,
    action: &mut Option<Action>,
) -> Result<Output> {
    let Admitted { body, session, _held } = admitted;
    if !matches!(parts.method, Method::GET | Method::POST) {
        return Err(BAD_ACTION.says(format!("The method {} is not valid for this endpoint.", parts.method)));
    }
    let (name, input) = wire::read(parts, body)?;
    let known = *action.insert(Action::named(&name)?);
    spans::routed(&Span::current(), method_name(&parts.method), known.name());
    actions::run(known, &Context { state, session, request: parts, link, peer, endpoints }, input).await
}

/// Returns the fault of a request whose body was not read. Only the JSON protocol names its action before the body.
fn unread(error: ApiError, request: &Parts) -> Fault {
    let is_batch = request.headers.get(wire::TARGET).is_some_and(|name| name == "AmazonSQS.SendMessageBatch");
    if is_batch && error.status() == StatusCode::PAYLOAD_TOO_LARGE {
        return BATCH_TOO_LONG
            .says(format!("Batch requests cannot be longer than {MAX_BYTES} bytes."))
            .refused_by("size");
    }
    error.into()
}

fn method_name(method: &Method) -> &'static str {
    match *method {
        Method::GET => "GET",
        Method::POST => "POST",
        _ => "_OTHER",
    }
}

impl Protocol for Service {
    async fn answer<B>(&self, request: Request<B>, peer: Peer, link: Link) -> Response
    where
        B: Body<Data = Bytes, Error: Into<BoxError> + Send> + Unpin + Send + 'static,
    {
        let guest = self.guest(&request);
        let (parts, body) = request.into_parts();
        if let Some(check) = Check::of(&parts) {
            return Box::pin(check.answer(&self.state)).await;
        }
        let method = method_name(&parts.method);
        let span = spans::request(method, None, self.endpoints.scheme, parts.uri.path(), &parts.headers);
        let mut span = RequestSpan::new(span, method, &parts.method);
        let (mut action, mut session) = (None, None);
        let mut dialect = None;
        // Pinned, because the future is large and would be copied into its span.
        let outcome = span
            .scope()
            .run(pin!(async {
                let admitted = self.admit(&parts, body, guest?, peer).await?;
                session = Some(admitted.session.clone());
                dialect = Some(Dialect::of(&parts, Some(&admitted.body)));
                if admitted.body.len() > QUICK_BODY {
                    return Box::pin(self.run_apart(&parts, admitted, peer, link, &mut action)).await;
                }
                run(&self.state, &self.endpoints, &parts, admitted, peer, link, &mut action).await
            }))
            .await;
        if let Err(fault) = &outcome {
            refusals::log(fault, &parts, peer.0);
            let stranger = || self.state.broker.session(Caller::anybody()).at(peer.0);
            fault.log(&session.clone().unwrap_or_else(stranger));
        }
        let action = action.map_or("none", Action::name);
        let code = outcome.as_ref().map_or_else(|fault| fault.code.query, |_| "OK");
        *self.counts.lock().entry((action, code)).or_default() += 1;
        let dialect = dialect.unwrap_or_else(|| Dialect::of(&parts, None));
        let mut response = wire::write(dialect, action, outcome);
        if session.is_none() || code == THROTTLED.query {
            // The body may not have been read. Or the client has too many receives, and must leave connections to others.
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        span.answered(response.status().as_u16());
        response.map(|body| match session {
            Some(session) => session.count_response(body).into(),
            None => body.into(),
        })
    }
}
