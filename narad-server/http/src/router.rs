//! Finds the route for each request of a connection.
//!
//! Three routes carry single messages. They are found here, ahead of the router. The router makes some thirty
//! allocations for a request, which is more work than everything else that is done for a message. It has these routes
//! too, and answers the methods that they do not take. Both ways lead through the same checks to the same handlers.

use std::pin::pin;

use axum::{
    BoxError, Extension, Router,
    body::Body,
    extract::{MatchedPath, Request, State},
    http::{HeaderValue, Method, header::CACHE_CONTROL},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use narad_broker::security::Access;
use tower_service::Service;

use crate::{
    ACK, ApiError, App, CONSUME, Link, PRODUCE, Peer,
    error::logged,
    gate::{Admitted, admit::is_open, counting::Counted, prepare, unsent},
    handlers::{messages, settle},
    protocol::Protocol,
    requests::{form::Form, params::NamePath},
};

/// The routes of a broker, and those that are served beside them. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Routes {
    app: App,
    access: Access,
    router: Router,
    /// True if the routes of single messages are among them.
    carry_messages: bool,
}

/// The routes of single messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Single {
    Produce,
    Consume,
    Ack,
}

impl Routes {
    /// Serves `router` for the callers that `access` allows.
    pub(crate) fn new(app: App, access: Access, router: Router<App>, carry_messages: bool) -> Self {
        // One layer does everything, because each layer has a cost.
        let router = router.layer(from_fn_with_state((app.clone(), access), pass)).with_state(app.clone());
        Self { app, access, router, carry_messages }
    }

    fn single<B>(&self, request: &Request<B>) -> Option<(Single, NamePath)> {
        self.carry_messages.then(|| Single::find(request.method(), request.uri().path()))?
    }
}

impl Protocol for Routes {
    async fn answer<B>(&self, mut request: Request<B>, peer: Peer, link: Link) -> Response
    where
        B: hyper::body::Body<Data = Bytes, Error: Into<BoxError> + Send> + Unpin + Send + 'static,
    {
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
        let is_live = is_read && request.uri().path().starts_with("/v1/");
        // A cache that repeated an answer would hand out a leased message again, or hide new ones.
        let uncached = |mut response: Response| {
            if is_live {
                response.headers_mut().entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
            }
            response
        };
        let Some((route, topic)) = self.single(&request) else {
            request.extensions_mut().insert(peer);
            request.extensions_mut().insert(link);
            let Ok(response) = self.router.clone().call(request.map(Body::new)).await;
            return uncached(response);
        };
        let path = Some(route.path());
        let counted = Counted::new(&self.app, path, &request);
        let answer = pin!(async {
            let Admitted { query, session, body, held: _held } =
                prepare(&self.app, self.access, path, peer, &mut request).await?;
            // Dropping the request tells the connection to watch for a client that leaves.
            Ok(match route {
                Single::Produce => {
                    let begun = messages::begin_produce(
                        &session,
                        &topic.0,
                        request.uri(),
                        &query,
                        request.headers(),
                        body,
                    );
                    drop((request, query));
                    let (producer, message) = begun.map_err(ApiError::into_response)?;
                    message.send(&producer).await.into_response()
                }
                Single::Consume => {
                    let form = Form::accepted(request.headers());
                    drop(request);
                    let (app, session) = (State(self.app.clone()), Extension(session));
                    // This future is larger than the others. In a box, it does not add to the memory of idle connections.
                    Box::pin(messages::consume(app, session, link, topic, query, form)).await.into_response()
                }
                Single::Ack => {
                    drop(request);
                    settle::settle(Extension(session), topic, query, body).await.into_response()
                }
            })
        });
        uncached(counted.run(answer).await)
    }
}

impl Single {
    /// Returns the route, and the topic in the path.
    fn find(method: &Method, path: &str) -> Option<(Self, NamePath)> {
        let (topic, action) = path.strip_prefix("/v1/topics/")?.split_once('/')?;
        let route = match (method, action) {
            (&Method::POST, "produce") => Self::Produce,
            (&Method::GET, "consume") => Self::Consume,
            (&Method::POST, "ack") => Self::Ack,
            _ => return None,
        };
        (!topic.is_empty()).then(|| NamePath::decode(topic)).flatten().map(|topic| (route, topic))
    }

    fn path(self) -> &'static str {
        match self {
            Self::Produce => PRODUCE,
            Self::Consume => CONSUME,
            Self::Ack => ACK,
        }
    }
}

/// Takes a request from the router to its handler. Counts it, and refuses it as early as possible.
async fn pass(State((app, access)): State<(App, Access)>, mut request: Request, next: Next) -> Response {
    let matched = request.extensions().get::<MatchedPath>().cloned();
    let path = matched.as_ref().map(MatchedPath::as_str);
    let peer = request.extensions().get().copied().unwrap_or_default();
    let counted = Counted::new(&app, path, &request);
    let answer = async {
        let Admitted { session, body, held: _held, .. } =
            prepare(&app, access, path, peer, &mut request).await?;
        request.extensions_mut().insert(session.clone());
        let is_read = request.method() == Method::GET;
        let response = logged(next.run(request.map(|_| Body::from(body))).await, &session);
        // The routes of a custom broker may stream. Those without a login have short or static answers.
        let is_counted = |_: &usize| path.is_some_and(|path| path != CONSUME && !is_open(path));
        Ok(match unsent::large_size(&response).filter(is_counted) {
            Some(size) => Box::pin(unsent::count(response, size, &session, is_read)).await,
            None => response,
        })
    };
    counted.run(pin!(answer)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_routes_of_single_messages_are_found_by_method_and_path_and_no_others() {
        let find = |method: Method, path: &str| {
            Single::find(&method, path).map(|(route, NamePath(topic))| (route.path(), topic))
        };
        let found = |path, topic: &str| Some((path, topic.to_owned()));
        assert_eq!(find(Method::POST, "/v1/topics/t/produce"), found(PRODUCE, "t"));
        assert_eq!(find(Method::GET, "/v1/topics/a%2Fb%zz/consume"), found(CONSUME, "a/b%zz"));
        assert_eq!(find(Method::POST, "/v1/topics/.../ack"), found(ACK, "..."));
        for (method, path) in [
            (Method::GET, "/v1/topics/t/produce"),
            (Method::HEAD, "/v1/topics/t/consume"),
            (Method::POST, "/v1/topics/t/produce/"),
            (Method::POST, "/v1/topics/t/produce/batch"),
            (Method::POST, "/v1/topics/t/produce?key=k"),
            (Method::POST, "/v1/topics//produce"),
            (Method::POST, "/v1/topics/produce"),
            (Method::POST, "/v1/topics/%ff/produce"),
            (Method::POST, "/v1/topics/a/b/produce"),
            (Method::POST, "v1/topics/t/produce"),
        ] {
            assert_eq!(find(method.clone(), path), None, "{method} {path}");
        }
    }
}
