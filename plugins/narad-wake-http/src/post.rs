//! Sends one request and interprets the answer.

use std::{fmt, io, time::Duration};

use narad_core::units::secret::Secret;
use ureq::{
    Agent, Body, Error,
    http::{Response, StatusCode, header::CONTENT_TYPE},
};

/// How much of an answer's body is read, so that its connection can be reused.
const READ_LIMIT: u64 = 4 << 10;

/// Posts to one URL.
pub(crate) struct Poster {
    agent: Agent,
    url: String,
    token: Option<Secret>,
}

/// The result of a post.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The receiver accepted the notification.
    Taken,
    /// The post failed. Another try can succeed.
    Failed(String),
    /// The receiver refused it, and will refuse it again.
    Refused(StatusCode),
}

impl fmt::Debug for Poster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Poster").field("url", &self.origin()).finish_non_exhaustive()
    }
}

impl Poster {
    /// Creates a poster for `url`. Each step of a request, such as connecting, takes at most `timeout`.
    pub(crate) fn new(url: String, token: Option<Secret>, timeout: Duration) -> Self {
        // With a timeout for name lookup or for the whole request, ureq starts a thread for each lookup.
        let config = Agent::config_builder()
            .timeout_connect(Some(timeout))
            .timeout_send_request(Some(timeout))
            .timeout_send_body(Some(timeout))
            .timeout_recv_response(Some(timeout))
            .timeout_recv_body(Some(timeout))
            .http_status_as_error(false)
            .max_redirects(0)
            .max_idle_connections(1)
            .proxy(None)
            .user_agent(concat!(env!("CARGO_PKG_NAME"), "/", env!("CARGO_PKG_VERSION")));
        // ureq's own choice would be a second library of cryptography in a broker.
        #[cfg(feature = "https")]
        #[expect(deprecated, reason = "the broker uses ring")]
        let config = config.tls_config(
            ureq::tls::TlsConfig::builder()
                .unversioned_rustls_crypto_provider(rustls::crypto::ring::default_provider().into())
                .build(),
        );
        Self { agent: config.build().new_agent(), url, token }
    }

    /// Returns the URL up to its port, for the log. The path and the query may have a secret.
    pub(crate) fn origin(&self) -> &str {
        let host = self.url.find("://").map_or(0, |at| at + "://".len());
        let end = self.url.char_indices().find(|(at, character)| *at >= host && "/?#".contains(*character));
        end.and_then(|(at, _)| self.url.get(..at)).unwrap_or(&self.url)
    }

    pub(crate) fn post(&self, body: &[u8]) -> Outcome {
        let mut request = self.agent.post(&self.url).header(CONTENT_TYPE, "application/json");
        if let Some(token) = self.token.as_ref().and_then(Secret::expose_text) {
            request = request.header("Authorization", format!("Bearer {token}"));
        }
        match request.send(body) {
            Ok(answer) => {
                let status = answer.status();
                drain(answer);
                meaning(status)
            }
            Err(error) => Outcome::Failed(said(&error)),
        }
    }
}

fn meaning(status: StatusCode) -> Outcome {
    let again = status == StatusCode::REQUEST_TIMEOUT
        || status == StatusCode::TOO_MANY_REQUESTS
        || status.is_server_error();
    match status {
        status if status.is_success() => Outcome::Taken,
        status if again => Outcome::Failed(format!("it answered {status}")),
        status => Outcome::Refused(status),
    }
}

/// Reads and discards the body of an answer. If it is too long to read, the connection is closed.
fn drain(answer: Response<Body>) {
    let mut body = answer.into_body().into_with_config().limit(READ_LIMIT).reader();
    // The status is known already, so an error here does not matter.
    let _ = io::copy(&mut body, &mut io::sink());
}

fn said(error: &Error) -> String {
    match error {
        Error::Timeout(timeout) => format!("it did not answer in time ({timeout})"),
        error => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(feature = "https")]
    #[test]
    fn a_post_to_https_begins_a_handshake() {
        use std::{io::Read, net::TcpListener, thread};

        const HANDSHAKE: u8 = 22;
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("https://{}/wake", listener.local_addr().unwrap());
        let posting = thread::spawn(|| Poster::new(url, None, Duration::from_secs(60)).post(b"{}"));
        let mut first = [0];
        listener.accept().unwrap().0.read_exact(&mut first).unwrap();
        assert_eq!(first, [HANDSHAKE]);
        std::assert_matches!(posting.join().unwrap(), Outcome::Failed(_));
    }

    #[test]
    fn only_what_may_pass_is_tried_again() {
        let of = |code| meaning(StatusCode::from_u16(code).unwrap());
        for code in [200, 202, 204] {
            assert_eq!(of(code), Outcome::Taken);
        }
        for code in [408, 429, 500, 502, 503] {
            assert!(matches!(of(code), Outcome::Failed(_)), "{code}");
        }
        for code in [301, 307, 400, 401, 403, 404, 410] {
            assert!(matches!(of(code), Outcome::Refused(_)), "{code}");
        }
    }
}
