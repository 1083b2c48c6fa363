//! The HTTP connections to a store.
//!
//! A firewall or a load balancer can forget all its connections at once. So after one request without an answer, no
//! open connection is used again. Otherwise each of them would cost a timeout.

use std::{
    io,
    net::SocketAddr,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
    vec,
};

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use http_body_util::BodyExt;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{Client, connect},
    rt::{TokioExecutor, TokioTimer},
};
use object_store::{
    ClientConfigKey, ClientOptions, Error,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
        HttpResponseBody, HttpService,
    },
};
use parking_lot::Mutex;
use rustls::{
    ClientConfig, RootCertStore,
    crypto::{CryptoProvider, ring},
};
use tokio::time::Instant;

use crate::addresses::Addresses;

/// A request that is given up after this time has timed out. Before, its caller has only lost interest.
const TIMED_OUT: Duration = Duration::from_millis(1500);
/// How long an unused connection is kept.
const IDLE: Duration = Duration::from_secs(20);
/// How long sent bytes may go unacknowledged. The timeout of a large upload is much longer.
#[cfg(target_os = "linux")]
const UNACKNOWLEDGED: Duration = Duration::from_secs(10);

/// Builds HTTP clients that trust the system's certificates. The default client of object_store needs a second
/// cryptography library, or a process-wide setting.
#[derive(Debug)]
pub(crate) struct Connector;

type Transport = HttpsConnector<connect::HttpConnector<Resolver>>;
type Pool = Arc<Client<Transport, HttpRequestBody>>;

#[derive(Debug)]
struct Service {
    transport: Transport,
    pool: Mutex<Pool>,
}

fn new_pool(transport: &Transport) -> Pool {
    let mut client = Client::builder(TokioExecutor::new());
    Arc::new(client.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE).build(transport.clone()))
}

/// A request in flight. Replaces its pool if it ends without an answer.
struct Attempt<'a> {
    service: &'a Service,
    pool: Pool,
    begun: Instant,
    /// `None` while it waits.
    is_answered: Option<bool>,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if !self.is_answered.unwrap_or_else(|| self.begun.elapsed() < TIMED_OUT) {
            let mut pool = self.service.pool.lock();
            if Arc::ptr_eq(&pool, &self.pool) {
                *pool = new_pool(&self.service.transport);
            }
        }
    }
}

#[derive(Debug, Clone, Default)]
struct Resolver(Addresses);

impl tower_service::Service<connect::dns::Name> for Resolver {
    type Response = vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: connect::dns::Name) -> Self::Future {
        let addresses = self.0.clone();
        Box::pin(async move { addresses.of(name.as_str()).await.map(Vec::into_iter) })
    }
}

#[expect(deprecated, reason = "the broker uses ring")]
fn provider() -> CryptoProvider {
    ring::default_provider()
}

fn trusting_none() -> Result<ClientConfig, Error> {
    let config = ClientConfig::builder_with_provider(provider().into())
        .with_safe_default_protocol_versions()
        .map_err(|source| Error::Generic { store: "certificates", source: source.into() })?;
    Ok(config.with_root_certificates(RootCertStore::empty()).with_no_client_auth())
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> Result<HttpClient, Error> {
        let tls = match HttpsConnectorBuilder::new().with_provider_and_native_roots(provider()) {
            Ok(tls) => tls,
            // An endpoint with `http://` needs no certificates. Any other one is refused at its first request.
            Err(_) => HttpsConnectorBuilder::new().with_tls_config(trusting_none()?),
        };
        let mut tcp = connect::HttpConnector::new_with_resolver(Resolver::default());
        // The library gives a metadata service only a second, because most machines have none.
        let to_connect = options.get_config_value(&ClientConfigKey::ConnectTimeout);
        tcp.set_connect_timeout(to_connect.and_then(|time| humantime::parse_duration(&time).ok()));
        // Nagle's algorithm would delay small requests.
        tcp.set_nodelay(true);
        tcp.enforce_http(false);
        #[cfg(target_os = "linux")]
        tcp.set_tcp_user_timeout(Some(UNACKNOWLEDGED));
        let transport = tls.https_or_http().enable_http1().wrap_connector(tcp);
        Ok(HttpClient::new(Service { pool: Mutex::new(new_pool(&transport)), transport }))
    }
}

#[async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let pool = Arc::clone(&self.pool.lock());
        let mut attempt = Attempt { service: self, pool, begun: Instant::now(), is_answered: None };
        let answered = attempt.pool.request(request).await;
        attempt.is_answered = Some(answered.is_ok());
        let answered = answered.map_err(|error| {
            let kind = if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Interrupted };
            HttpError::new(kind, error)
        })?;
        let interrupted =
            |error| HttpError::new(HttpErrorKind::Interrupted, io::Error::other::<hyper::Error>(error));
        Ok(answered.map(|body| HttpResponseBody::new(body.map_err(interrupted))))
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead, BufReader, Write},
        net::{TcpListener, TcpStream},
        sync::Barrier,
        thread,
    };

    use futures_util::future::join_all;
    use tokio::time::timeout;

    use super::*;

    const OPEN: usize = 4;

    /// Answers one request, once `all` have one. Never answers again.
    fn answer_once(stream: &TcpStream, all: &Barrier) {
        let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
        lines.find(String::is_empty);
        all.wait();
        _ = { stream }.write_all(b"HTTP/1.1 204 No Content\r\n\r\n");
        lines.for_each(drop);
    }

    #[tokio::test]
    async fn after_one_timeout_no_forgotten_connection_is_used() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        thread::spawn(move || {
            let first = Arc::new(Barrier::new(OPEN));
            for (number, stream) in listener.incoming().enumerate() {
                let all = if number < OPEN { Arc::clone(&first) } else { Arc::new(Barrier::new(1)) };
                thread::spawn(move || answer_once(&stream.unwrap(), &all));
            }
        });
        let client = Connector.connect(&ClientOptions::new()).unwrap();
        let request = || client.execute(hyper::Request::get(&url).body(HttpRequestBody::empty()).unwrap());
        assert!(join_all((0..OPEN).map(|_| request())).await.iter().all(Result::is_ok));

        timeout(TIMED_OUT + Duration::from_millis(500), request()).await.unwrap_err();

        timeout(Duration::from_secs(30), request()).await.unwrap().unwrap();
    }
}
