//! The connection to one server of etcd. It never shows or sends a password that is part of the URL.

use std::{
    error::Error,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::{client::legacy::connect::HttpConnector, rt::TokioIo};
use rustls::pki_types::ServerName;
use tokio::{net::TcpStream, task::spawn_blocking, time::timeout};
use tokio_rustls::client::TlsStream;
use tonic::{
    Status,
    client::Grpc,
    transport::{Channel, Endpoint},
};
use tower_service::Service;

use crate::{TlsFiles, tls};

/// How long a server may take to answer. Within one lease, each of three servers can be tried.
pub(super) const TIMEOUT: Duration = Duration::from_millis(1200);

#[derive(Debug)]
pub(super) struct Server {
    /// Its scheme, host and port.
    pub(super) url: String,
    channel: Channel,
}

impl Server {
    /// Checks `url` and the files, and does not connect yet.
    pub(super) fn new(url: &str, files: Option<&TlsFiles>) -> Result<Self, String> {
        let invalid = |error: http::uri::InvalidUri| format!("a URL cannot be used: {error}");
        let given: Uri = url.parse().map_err(invalid)?;
        let is_tls = given.scheme_str() == Some("https");
        let (scheme, usual_port) = if is_tls { ("https", 443) } else { ("http", 80) };
        let host = given.host().ok_or("a URL has no host")?;
        let addr = format!("{host}:{}", given.port_u16().unwrap_or(usual_port));
        let url = format!("{scheme}://{addr}");
        if given.authority().is_some_and(|authority| authority.as_str().contains('@')) {
            tracing::warn!(
                etcd = url,
                "a login in the URL of etcd is ignored; set cluster.etcd_user and NARAD_CLUSTER_ETCD_PASSWORD"
            );
        }
        // With `https` here, tonic would add its own TLS, which reads the files only once.
        let endpoint = Endpoint::from(format!("http://{addr}").parse::<Uri>().map_err(invalid)?)
            .origin(url.parse().map_err(invalid)?)
            // A connection whose server has vanished would be used for minutes.
            .http2_keep_alive_interval(TIMEOUT * 5)
            .keep_alive_timeout(TIMEOUT * 2);
        let mut tcp = HttpConnector::new();
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(TIMEOUT));
        let channel = if is_tls {
            tls::etcd_connector(files)?;
            endpoint.connect_with_connector_lazy(Secured { tcp, files: files.cloned() })
        } else {
            endpoint.connect_with_connector_lazy(tcp)
        };
        Ok(Self { url, channel })
    }

    /// Returns a client that is ready for one call.
    pub(super) async fn client(&self) -> Result<Grpc<Channel>, Status> {
        let mut grpc = Grpc::new(self.channel.clone());
        grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
        Ok(grpc)
    }
}

/// Connects with TLS, and reads the files for each connection.
#[derive(Clone)]
struct Secured {
    tcp: HttpConnector,
    files: Option<TlsFiles>,
}

impl Service<Uri> for Secured {
    type Response = TokioIo<TlsStream<TcpStream>>;
    type Error = Box<dyn Error + Send + Sync>;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.tcp.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let connecting = self.tcp.call(uri);
        let files = self.files.clone();
        Box::pin(async move {
            let stream = connecting.await?.into_inner();
            let connector = spawn_blocking(move || tls::etcd_connector(files.as_ref())).await??;
            let handshake = connector.connect(ServerName::try_from(host)?, stream);
            Ok(TokioIo::new(timeout(TIMEOUT * 2, handshake).await.map_err(|_| "no answer")??))
        })
    }
}
