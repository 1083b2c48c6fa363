//! Prepares the connection to a collector, because the exporter reads no variables for certificates. Sends metrics on it.

use std::{error::Error, io::Write, path::Path, sync::Arc};

use flate2::{Compression, write::GzEncoder};
use http::{
    HeaderMap, HeaderValue, Request,
    header::{CONTENT_ENCODING, CONTENT_TYPE, USER_AGENT},
};
use hyper_rustls::HttpsConnectorBuilder;
use narad_tls::{Trust, innermost, private_key, read_pem, server_verifier};
use opentelemetry_http::{HttpClient, hyper::HyperClient};
use opentelemetry_proto::tonic::collector::metrics::v1::{
    ExportMetricsServiceRequest, ExportMetricsServiceResponse, metrics_service_client::MetricsServiceClient,
};
use prost::Message;
use tonic::{
    codec::CompressionEncoding,
    metadata::MetadataMap,
    transport::{Channel, ClientTlsConfig, Endpoint, Identity},
};

use super::settings::Target;
use crate::settings::OtlpProtocol;

/// How the broker names itself to the collector.
const AGENT: &str = concat!("narad/", env!("CARGO_PKG_VERSION"));

type Failure = Box<dyn Error + Send + Sync>;

/// The connection for one signal.
#[derive(Debug)]
pub(super) enum Connection {
    Grpc(Channel),
    Http(Arc<dyn HttpClient>),
}

impl Connection {
    /// Prepares a connection to `target` without connecting yet. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// Says which setting cannot be used.
    pub(super) fn new(target: &Target) -> Result<Self, String> {
        match target.protocol {
            OtlpProtocol::Grpc => channel(target).map(Self::Grpc),
            OtlpProtocol::Http => client(target).map(Self::Http),
        }
    }

    /// Sends metrics once. They are sums since the start, so the next request makes up for a lost one.
    pub(super) async fn send(
        &self,
        target: &Target,
        metrics: ExportMetricsServiceRequest,
    ) -> Result<(), Failure> {
        let headers = HeaderMap::try_from(&target.headers)?;
        let answer = match self {
            Self::Grpc(channel) => {
                let mut client = MetricsServiceClient::new(channel.clone());
                if target.gzip {
                    client = client
                        .send_compressed(CompressionEncoding::Gzip)
                        .accept_compressed(CompressionEncoding::Gzip);
                }
                let mut request = tonic::Request::new(metrics);
                *request.metadata_mut() = MetadataMap::from_headers(headers);
                client.export(request).await?.into_inner()
            }
            Self::Http(client) => post(&**client, target, headers, metrics.encode_to_vec()).await?,
        };
        match answer.partial_success.filter(|part| part.rejected_data_points > 0) {
            Some(part) => {
                Err(format!("{} were rejected: {}", part.rejected_data_points, part.error_message).into())
            }
            None => Ok(()),
        }
    }
}

async fn post(
    client: &dyn HttpClient,
    target: &Target,
    mut headers: HeaderMap,
    mut body: Vec<u8>,
) -> Result<ExportMetricsServiceResponse, Failure> {
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
    headers.entry(USER_AGENT).or_insert(HeaderValue::from_static(AGENT));
    if target.gzip {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&body)?;
        body = encoder.finish()?;
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    let mut request = Request::post(&target.endpoint).body(body.into())?;
    *request.headers_mut() = headers;
    let answer = client.send_bytes(request).await?;
    if !answer.status().is_success() {
        return Err(format!("the answer is {}", answer.status()).into());
    }
    // An answer that cannot be decoded still means success.
    Ok(ExportMetricsServiceResponse::decode(answer.into_body()).unwrap_or_default())
}

fn client(target: &Target) -> Result<Arc<dyn HttpClient>, String> {
    let trust = match &target.certificate {
        _ if !target.is_secured() => Trust::NoAuthority,
        Some(file) => Trust::File(Path::new(file)),
        None => Trust::System,
    };
    let identity = target.identity.as_ref().filter(|_| target.is_secured());
    let tls =
        narad_tls::client_with_key(trust, identity.map(|(cert, key)| (Path::new(cert), Path::new(key))))?;
    let connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1().build();
    Ok(Arc::new(HyperClient::new(connector, target.timeout, None)))
}

fn channel(target: &Target) -> Result<Channel, String> {
    let mut endpoint = Endpoint::from_shared(target.endpoint.clone())
        .and_then(|endpoint| endpoint.user_agent(AGENT))
        .map_err(|error| innermost(&error).to_string())?;
    if target.is_secured() {
        endpoint = secured(endpoint, target)?;
    }
    Ok(endpoint.connect_timeout(target.timeout).timeout(target.timeout).connect_lazy())
}

fn secured(endpoint: Endpoint, target: &Target) -> Result<Endpoint, String> {
    let read = |file: &str| read_pem(Path::new(file)).map_err(|error| format!("{file}: {error}"));
    let mut tls = ClientTlsConfig::new();
    if let Some((certificate, key_file)) = &target.identity {
        let key = read(key_file)?;
        // tonic would not say what is wrong with the key.
        private_key(&key).map_err(|error| format!("{key_file}: {error}"))?;
        tls = tls.identity(Identity::from_pem(read(certificate)?, key));
    }
    let endpoint = match &target.certificate {
        Some(file) => {
            let verifier = server_verifier(&read(file)?).map_err(|error| format!("{file}: {error}"))?;
            endpoint.tls_config_with_verifier(tls, verifier)
        }
        None => endpoint.tls_config(tls.with_native_roots()),
    };
    endpoint.map_err(|error| innermost(&error).to_string())
}
