//! The HTTP connections to a store.

use std::io;

use async_trait::async_trait;
use http_body_util::BodyExt;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{Client, connect},
    rt::TokioExecutor,
};
use object_store::{
    ClientConfigKey, ClientOptions, Error,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
        HttpResponseBody, HttpService,
    },
};
use rustls::{ClientConfig, RootCertStore, crypto::ring};

/// Builds HTTP clients that trust the system's certificates. The default client of object_store needs a second
/// cryptography library, or a process-wide setting.
#[derive(Debug)]
pub(crate) struct Connector;

type Hyper = Client<HttpsConnector<connect::HttpConnector>, HttpRequestBody>;

#[derive(Debug)]
struct Service(Hyper);

fn trusting_none() -> Result<ClientConfig, Error> {
    let config = ClientConfig::builder_with_provider(ring::default_provider().into())
        .with_safe_default_protocol_versions()
        .map_err(|source| Error::Generic { store: "certificates", source: source.into() })?;
    Ok(config.with_root_certificates(RootCertStore::empty()).with_no_client_auth())
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> Result<HttpClient, Error> {
        let tls = match HttpsConnectorBuilder::new().with_provider_and_native_roots(ring::default_provider())
        {
            Ok(tls) => tls,
            // An endpoint with `http://` needs no certificates. Any other one is refused at its first request.
            Err(_) => HttpsConnectorBuilder::new().with_tls_config(trusting_none()?),
        };
        let mut tcp = connect::HttpConnector::new();
        // The library gives a metadata service only a second, because most machines have none.
        let to_connect = options.get_config_value(&ClientConfigKey::ConnectTimeout);
        tcp.set_connect_timeout(to_connect.and_then(|time| humantime::parse_duration(&time).ok()));
        // Nagle's algorithm would delay small requests.
        tcp.set_nodelay(true);
        tcp.enforce_http(false);
        let connector = tls.https_or_http().enable_http1().wrap_connector(tcp);
        Ok(HttpClient::new(Service(Client::builder(TokioExecutor::new()).build(connector))))
    }
}

#[async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let answered = self.0.request(request).await.map_err(|error| {
            let kind = if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Interrupted };
            HttpError::new(kind, error)
        })?;
        let interrupted =
            |error| HttpError::new(HttpErrorKind::Interrupted, io::Error::other::<hyper::Error>(error));
        Ok(answered.map(|body| HttpResponseBody::new(body.map_err(interrupted))))
    }
}
