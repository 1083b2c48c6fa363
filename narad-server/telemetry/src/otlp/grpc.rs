//! Sends protobuf over gRPC, with or without TLS.

use std::{error::Error, path::Path, time::Duration};

use hyper::{
    HeaderMap,
    body::{Buf, Bytes},
    http::uri::PathAndQuery,
};
use narad_tls::{innermost, internal::server_verifier, private_key, read_pem};
use prost::{Message, bytes::BufMut};
use tonic::{
    Code, Request, Status, client,
    codec::{Codec, CompressionEncoding, DecodeBuf, Decoder, EncodeBuf, Encoder},
    metadata::MetadataMap,
    transport::{Channel, ClientTlsConfig, Endpoint, Identity},
};

use super::{
    delivery::Failure,
    settings::{Signal, Target},
    transport::AGENT,
};

/// The connection for one signal.
#[derive(Debug)]
pub(super) struct Grpc {
    client: client::Grpc<Channel>,
    method: PathAndQuery,
    headers: MetadataMap,
}

impl Grpc {
    /// Prepares a connection to `target` without connecting yet.
    ///
    /// # Errors
    /// Says which setting cannot be used.
    pub(super) fn new(signal: Signal, target: &Target, headers: HeaderMap) -> Result<Self, String> {
        let said = |error: tonic::transport::Error| innermost(&error).to_string();
        let mut endpoint = Endpoint::from_shared(target.endpoint.clone())
            .and_then(|endpoint| endpoint.user_agent(AGENT))
            .map_err(said)?;
        if target.is_secured() {
            endpoint = secured(endpoint, target)?;
        }
        let mut client = client::Grpc::new(endpoint.connect_timeout(target.timeout).connect_lazy());
        if target.gzip {
            client = client
                .send_compressed(CompressionEncoding::Gzip)
                .accept_compressed(CompressionEncoding::Gzip);
        }
        let method = PathAndQuery::from_static(signal.method());
        Ok(Self { client, method, headers: MetadataMap::from_headers(headers) })
    }

    /// Sends a request once, and returns the encoded answer.
    pub(super) async fn export(&self, message: Bytes) -> Result<Bytes, Failure> {
        let (mut client, mut request) = (self.client.clone(), Request::new(message));
        *request.metadata_mut() = self.headers.clone();
        client.ready().await.map_err(|error| Failure::transient(innermost(&error)))?;
        let answer = client.unary(request, self.method.clone(), Encoded).await;
        answer.map(tonic::Response::into_inner).map_err(|status| failure(&status))
    }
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

/// Classifies a status as the specification of OTLP does.
fn failure(status: &Status) -> Failure {
    let reason = format!("{:?}: {}", status.code(), status.message());
    let asked = retry_delay(status.details());
    let is_transient = match status.code() {
        Code::Cancelled
        | Code::DeadlineExceeded
        | Code::Aborted
        | Code::OutOfRange
        | Code::Unavailable
        | Code::DataLoss => true,
        Code::ResourceExhausted if asked.is_some() => true,
        // A status with a source does not come from the collector: the connection broke.
        _ => status.source().is_some(),
    };
    if is_transient {
        Failure::Transient(reason, asked.unwrap_or_default())
    } else {
        Failure::Refused(reason)
    }
}

/// Returns the pause that the details of a status ask for.
fn retry_delay(details: &[u8]) -> Option<Duration> {
    let details = RpcStatus::decode(details).ok()?.details;
    let info = details.iter().find(|detail| detail.type_url.ends_with("/google.rpc.RetryInfo"))?;
    let Delay { seconds, nanos } = RetryInfo::decode(&*info.value).ok()?.retry_delay.unwrap_or_default();
    Some(Duration::from_secs(seconds).saturating_add(Duration::from_nanos(nanos)))
}

/// `google.rpc.Status`.
#[derive(Message)]
struct RpcStatus {
    #[prost(message, repeated, tag = "3")]
    details: Vec<Detail>,
}

/// `google.protobuf.Any`.
#[derive(Message)]
struct Detail {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

/// `google.rpc.RetryInfo`.
#[derive(Message)]
struct RetryInfo {
    #[prost(message, optional, tag = "1")]
    retry_delay: Option<Delay>,
}

/// `google.protobuf.Duration`.
#[derive(Message)]
struct Delay {
    #[prost(uint64, tag = "1")]
    seconds: u64,
    #[prost(uint64, tag = "2")]
    nanos: u64,
}

/// Passes encoded messages through, so that a request is encoded once however often it is sent.
struct Encoded;

impl Codec for Encoded {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Encoded {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put(message);
        Ok(())
    }
}

impl Decoder for Encoded {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(message.copy_to_bytes(message.remaining())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_says_whether_and_when_to_try_again() {
        let pause = |status: Status| match failure(&status) {
            Failure::Transient(_, pause) => Some(pause),
            Failure::Refused(_) => None,
        };
        let in_30_seconds =
            b"\x08\x08\x1a\x30\x0a\x28type.googleapis.com/google.rpc.RetryInfo\x12\x04\x0a\x02\x08\x1e";
        let throttled = Status::with_details(Code::ResourceExhausted, "", Bytes::from_static(in_30_seconds));
        let broken = Status::from_error(Box::new(std::io::Error::other("connection reset")));

        assert_eq!(pause(throttled), Some(Duration::from_secs(30)));
        assert_eq!([pause(Status::unavailable("")), pause(broken)], [Some(Duration::ZERO); 2]);
        assert_eq!([pause(Status::resource_exhausted("")), pause(Status::unauthenticated(""))], [None; 2]);
    }
}
