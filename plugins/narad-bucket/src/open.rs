//! Opens a bucket by its URL.

use std::{env, io, sync::Arc};

use async_trait::async_trait;
use http_body_util::BodyExt;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{Client, connect},
    rt::TokioExecutor,
};
use object_store::{
    ClientConfigKey, ClientOptions, Error, ObjectStore, ObjectStoreScheme, RetryConfig,
    aws::AmazonS3Builder,
    azure::MicrosoftAzureBuilder,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
        HttpResponseBody, HttpService,
    },
    gcp::GoogleCloudStorageBuilder,
    path::Path,
};
use rustls::{ClientConfig, RootCertStore, crypto::ring};
use url::Url;

/// Opens the bucket at `url`, such as `s3://bucket/prefix`, `gs://…` or `az://…`, and returns it with the prefix. Credentials,
/// region and endpoint come from the usual environment variables, such as `AWS_ACCESS_KEY_ID` and `AWS_ENDPOINT_URL`.
///
/// Sends no request. See [`check_conditions`](crate::check_conditions).
///
/// # Errors
/// The URL or a variable is not valid.
pub fn open(url: &str) -> Result<(Arc<dyn ObjectStore>, Path), Error> {
    let invalid = |reason: String| Error::Generic { store: "bucket", source: reason.into() };
    let not_a_bucket = || invalid(format!("{url} is not a URL such as s3://bucket/prefix"));
    let parsed = Url::parse(url).map_err(|_| not_a_bucket())?;
    if parsed.query().is_some() || parsed.fragment().is_some() || url.split('/').any(|part| part == "..") {
        return Err(invalid(format!("{url} must not contain `..`, `?` or `#`")));
    }
    for name in ["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT"] {
        // Otherwise the library panics.
        if env::var(name).is_ok_and(|value| !value.starts_with("http")) {
            return Err(invalid(format!("{name} must begin with http:// or https://")));
        }
    }
    for name in ["AWS_PROXY_URL", "GOOGLE_PROXY_URL", "AZURE_PROXY_URL"] {
        if env::var_os(name).is_some() {
            tracing::warn!(name, "this variable is ignored: the bucket is reached without a proxy");
        }
    }
    let (scheme, prefix) = ObjectStoreScheme::parse(&parsed).map_err(|_| not_a_bucket())?;
    let store: Arc<dyn ObjectStore> = match scheme {
        ObjectStoreScheme::AmazonS3 => Arc::new(
            AmazonS3Builder::from_env()
                .with_url(url)
                .with_http_connector(Connector)
                .with_retry(no_retries())
                .build()?,
        ),
        ObjectStoreScheme::GoogleCloudStorage => Arc::new(
            GoogleCloudStorageBuilder::from_env()
                .with_url(url)
                .with_http_connector(Connector)
                .with_retry(no_retries())
                .build()?,
        ),
        ObjectStoreScheme::MicrosoftAzure => Arc::new(
            MicrosoftAzureBuilder::from_env()
                .with_url(url)
                .with_http_connector(Connector)
                .with_retry(no_retries())
                .build()?,
        ),
        _ => return Err(invalid(format!("{url} is none of s3://, gs:// and az://"))),
    };
    Ok((store, prefix))
}

/// Disables the client's retries. This crate retries by itself, because only it knows what a lost answer means.
fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

/// Builds HTTP clients that trust the system's certificates. The default client of object_store needs a second
/// cryptography library, or a process-wide setting.
#[derive(Debug)]
struct Connector;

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
