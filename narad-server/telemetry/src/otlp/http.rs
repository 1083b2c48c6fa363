//! Sends protobuf over HTTP and HTTPS.

use std::{
    io::{self, Write},
    path::Path,
    time::{Duration, SystemTime},
};

use flate2::{Compression, write::GzEncoder};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    HeaderMap, Method, Request, StatusCode, Uri,
    body::Bytes,
    header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderValue, RETRY_AFTER, USER_AGENT},
};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use narad_tls::{Trust, innermost};

use super::{delivery::Failure, settings::Target, transport::AGENT};

/// The most bytes that are read of an answer.
const MAX_ANSWER_BYTES: usize = 1 << 20;

/// The connection for one signal.
#[derive(Debug)]
pub(super) struct Http {
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    url: Uri,
    headers: HeaderMap,
    gzip: bool,
}

impl Http {
    /// Prepares a connection to `target` without connecting yet.
    ///
    /// # Errors
    /// Says which setting cannot be used.
    pub(super) fn new(target: &Target, mut headers: HeaderMap) -> Result<Self, String> {
        let url = target.endpoint.parse().map_err(|error| format!("the OTLP endpoint: {error}"))?;
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
        headers.entry(USER_AGENT).or_insert(HeaderValue::from_static(AGENT));
        if target.gzip {
            headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        let trust = match &target.certificate {
            _ if !target.is_secured() => Trust::NoAuthority,
            Some(file) => Trust::File(Path::new(file)),
            None => Trust::System,
        };
        let identity = target.identity.as_ref().filter(|_| target.is_secured());
        let tls =
            narad_tls::client_with_key(trust, identity.map(|(cert, key)| (Path::new(cert), Path::new(key))))?;
        let connector =
            HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1().build();
        let client = Client::builder(TokioExecutor::new()).build(connector);
        Ok(Self { client, url, headers, gzip: target.gzip })
    }

    /// Sends a request once, and returns the encoded answer.
    pub(super) async fn post(&self, mut message: Bytes) -> Result<Bytes, Failure> {
        if self.gzip {
            message = gzip(&message).map_err(|error| Failure::Refused(error.to_string()))?;
        }
        let mut request = Request::new(Full::new(message));
        (*request.method_mut(), *request.uri_mut()) = (Method::POST, self.url.clone());
        *request.headers_mut() = self.headers.clone();
        let answer =
            self.client.request(request).await.map_err(|error| Failure::transient(innermost(&error)))?;
        if !answer.status().is_success() {
            return Err(failure(answer.status(), answer.headers(), SystemTime::now()));
        }
        // The collector has the request, even if the rest of its answer is lost.
        let body = Limited::new(answer.into_body(), MAX_ANSWER_BYTES).collect().await;
        Ok(body.map(|body| body.to_bytes()).unwrap_or_default())
    }
}

fn gzip(message: &[u8]) -> io::Result<Bytes> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(message)?;
    encoder.finish().map(Bytes::from)
}

/// Classifies a status as the specification of OTLP does.
fn failure(status: StatusCode, headers: &HeaderMap, now: SystemTime) -> Failure {
    let reason = format!("the answer is {status}");
    if !matches!(status.as_u16(), 429 | 502 | 503 | 504) {
        return Failure::Refused(reason);
    }
    let asked = headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()).and_then(|text| {
        let until_date = || httpdate::parse_http_date(text).ok()?.duration_since(now).ok();
        text.parse().ok().map(Duration::from_secs).or_else(until_date)
    });
    Failure::Transient(reason, asked.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_request_names_the_program_unless_the_user_has_named_another() {
        let target = Target {
            endpoint: "http://collector:4318".to_owned(),
            protocol: crate::settings::OtlpProtocol::Http,
            headers: Vec::new(),
            timeout: Duration::from_secs(1),
            certificate: None,
            identity: None,
            gzip: false,
        };
        let given = HeaderMap::from_iter([(USER_AGENT, HeaderValue::from_static("mine"))]);

        assert_eq!(Http::new(&target, HeaderMap::new()).unwrap().headers[USER_AGENT], AGENT);
        assert_eq!(Http::new(&target, given).unwrap().headers[USER_AGENT], "mine");
    }

    #[test]
    fn an_answer_says_whether_and_when_to_try_again() {
        let pause = |status: u16, retry_after: &'static str| {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, HeaderValue::from_static(retry_after))]);
            match failure(StatusCode::from_u16(status).unwrap(), &headers, SystemTime::UNIX_EPOCH) {
                Failure::Transient(_, pause) => Some(pause.as_secs()),
                Failure::Refused(_) => None,
            }
        };
        assert_eq!([pause(503, "30"), pause(429, "Thu, 01 Jan 1970 00:00:30 GMT")], [Some(30); 2]);
        assert_eq!([pause(502, "soon"), pause(400, "30"), pause(500, "30")], [Some(0), None, None]);
    }
}
