//! Sends protobuf over HTTP and HTTPS.

use std::{path::Path, time::Duration};

use http_body_util::Full;
use hyper::{
    HeaderMap, Method, Request, Uri,
    body::Bytes,
    header::{CONTENT_TYPE, HeaderName, HeaderValue},
};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use narad_tls::{Trust, innermost};
use prost::Message;
use tokio::time::timeout;

use super::settings::Target;

/// The connection for one signal. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct Http {
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    url: Uri,
    headers: HeaderMap,
    timeout: Duration,
}

impl Http {
    /// Prepares a connection to `target` without connecting yet.
    ///
    /// # Errors
    /// Says which setting cannot be used.
    pub(super) fn new(target: &Target) -> Result<Self, String> {
        let url = target.endpoint.parse().map_err(|error| format!("{}: {error}", target.endpoint))?;
        let mut headers = HeaderMap::new();
        for (name, value) in &target.headers {
            let known: HeaderName = name.parse().map_err(|_| format!("{name} is no header"))?;
            let value = HeaderValue::from_str(value)
                .map_err(|_| format!("the value of {name} is none of a header"))?;
            headers.insert(known, value);
        }
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
        let trust = match &target.certificate {
            _ if !target.is_secured() => Trust::NoAuthority,
            Some(file) => Trust::File(Path::new(file)),
            None => Trust::System,
        };
        let tls = narad_tls::client(trust, None)?;
        let connector =
            HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1().build();
        let client = Client::builder(TokioExecutor::new()).build(connector);
        Ok(Self { client, url, headers, timeout: target.timeout })
    }

    pub(super) async fn post(&self, message: &impl Message) -> Result<(), String> {
        let mut request = Request::new(Full::from(message.encode_to_vec()));
        (*request.method_mut(), *request.uri_mut()) = (Method::POST, self.url.clone());
        *request.headers_mut() = self.headers.clone();
        let sent = timeout(self.timeout, self.client.request(request)).await;
        let answer = sent.map_err(|_| "no answer in time")?.map_err(|error| innermost(&error).to_string())?;
        if answer.status().is_success() { Ok(()) } else { Err(format!("the answer is {}", answer.status())) }
    }
}
