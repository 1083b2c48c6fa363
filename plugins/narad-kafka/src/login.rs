//! Logs a connection in by SASL PLAIN, and renews its grants for each request.

use std::{net::SocketAddr, time::Duration};

use bytes::Bytes;
use kafka_protocol::{
    ResponseError,
    messages::{
        ApiKey, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
        SaslHandshakeResponse,
    },
};
use narad_broker::{Broker, BrokerError, Identity, Secret, Session, security::Caller};
use tokio::time::Instant;

use crate::{
    fault::Fault,
    wire::{Answer, Closed, Head, decode},
};

/// How long a connection has for its TLS handshake, and again for its login.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// The largest request before the login, in bytes.
pub(crate) const MAX_REQUEST_BYTES: usize = 64 << 10;
const PLAIN: &str = "PLAIN";
/// What a client that would send its password in clear is offered. A handshake has no message, but clients show this name.
const NEEDS_TLS: &str = "PLAIN-OVER-TLS-ONLY";
/// The name under which a client shows an API token.
const TOKEN_USER: &[u8] = b"$token";

/// The login of one connection.
pub(crate) struct Login {
    broker: Broker,
    peer: SocketAddr,
    /// `None` until the login, if security is on.
    caller: Option<Caller>,
    step: Step,
    deadline: Instant,
}

/// What the client may send next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Handshake,
    Authenticate,
    /// After a handshake of version 0, the credentials come in a frame without a header.
    BareCredentials,
    Done,
}

impl Login {
    pub(crate) fn new(broker: Broker, peer: SocketAddr) -> Self {
        Self {
            caller: broker.guest(),
            broker,
            peer,
            step: Step::Handshake,
            deadline: Instant::now() + TIMEOUT,
        }
    }

    /// Returns when the connection must have logged in. `None` if it has, or need not.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.caller.is_none().then_some(self.deadline)
    }

    /// Returns true if the next frame is for [`bare_credentials`](Self::bare_credentials).
    pub(crate) fn expects_bare_credentials(&self) -> bool {
        self.step == Step::BareCredentials
    }

    /// Returns whose memory the connection's requests count against.
    pub(crate) fn identity(&self) -> Identity {
        Identity::of(self.caller.as_ref().unwrap_or(&Caller::anybody()), self.peer.ip().to_canonical())
    }

    /// Returns a session with the caller's current grants, for a request with this key.
    pub(crate) async fn session(&mut self, key: ApiKey) -> Result<Session, Closed> {
        let caller = match &self.caller {
            // This request does not use its session.
            None if key == ApiKey::ApiVersions => Caller::anybody(),
            None => return Err(Closed::Because(format!("{key:?} came before a login by SASL PLAIN"))),
            Some(caller) => {
                let renewed = self.broker.renew(caller).await.map_err(cannot_check)?;
                let renewed =
                    renewed.ok_or_else(|| Closed::Because("its login is no longer valid".into()))?;
                self.caller.insert(renewed).clone()
            }
        };
        Ok(self.broker.session(caller).at(self.peer.ip().to_canonical()))
    }

    /// Answers SaslHandshake or SaslAuthenticate.
    pub(crate) async fn answer(
        &mut self,
        key: ApiKey,
        head: Head,
        mut body: Bytes,
    ) -> Result<Answer, Closed> {
        let answer = if key == ApiKey::SaslHandshake {
            Answer::encode(&self.handshake(&decode(&mut body, head.version)?, head.version), head)
        } else {
            Answer::encode(&self.authenticate(&decode(&mut body, head.version)?).await?, head)
        };
        Ok(Answer { is_last: answer.code != 0, ..answer })
    }

    /// Checks the credentials that follow a handshake of version 0. That version has no errors.
    pub(crate) async fn bare_credentials(&mut self, credentials: &[u8]) -> Result<Answer, Closed> {
        let is_refused = self.check(credentials).await?.is_some();
        let code = if is_refused { ResponseError::SaslAuthenticationFailed.code() } else { 0 };
        let bytes = Bytes::from_static(if is_refused { &[] } else { &[0; 4] });
        Ok(Answer { bytes, code, is_last: is_refused })
    }

    fn handshake(&mut self, request: &SaslHandshakeRequest, version: i16) -> SaslHandshakeResponse {
        let response = SaslHandshakeResponse::default().with_mechanisms(vec![PLAIN.into()]);
        if self.step != Step::Handshake {
            return response.with_error_code(ResponseError::IllegalSaslState.code());
        }
        if self.caller.is_none() && self.broker.check_login().is_err() {
            let response = response.with_mechanisms(vec![NEEDS_TLS.into()]);
            return response.with_error_code(ResponseError::UnsupportedSaslMechanism.code());
        }
        if request.mechanism.as_str() != PLAIN {
            return response.with_error_code(ResponseError::UnsupportedSaslMechanism.code());
        }
        self.step = if version == 0 { Step::BareCredentials } else { Step::Authenticate };
        response
    }

    async fn authenticate(
        &mut self,
        request: &SaslAuthenticateRequest,
    ) -> Result<SaslAuthenticateResponse, Closed> {
        let fault = if self.step == Step::Authenticate {
            self.check(&request.auth_bytes).await?
        } else {
            Some(Fault::new(ResponseError::IllegalSaslState, "SaslAuthenticate must follow SaslHandshake"))
        };
        Ok(SaslAuthenticateResponse::default()
            .with_error_code(fault.as_ref().map_or(0, Fault::code))
            .with_error_message(fault.as_ref().and_then(Fault::message)))
    }

    /// Logs the connection in, or returns why not.
    async fn check(&mut self, credentials: &[u8]) -> Result<Option<Fault>, Closed> {
        self.step = Step::Done;
        // Security is off.
        if self.caller.is_some() {
            return Ok(None);
        }
        let refuse = |reason: &str| {
            tracing::warn!(peer = %self.peer, reason, "the login of a Kafka client was refused");
            Ok(Some(Fault::new(ResponseError::SaslAuthenticationFailed, reason)))
        };
        let Some((name, secret)) = parse(credentials) else {
            return refuse("PLAIN takes a user and a password, and no other user to act as");
        };
        let found = if name.as_bytes() == TOKEN_USER {
            self.broker.authenticate_token(&secret).await
        } else {
            self.broker.authenticate(name, &secret).await
        };
        match found {
            Ok(Some(caller)) => self.caller = Some(caller),
            Ok(None) => return refuse("wrong user, password or token"),
            // Clients give up after a refusal, but connect again after a close. A throttled password may be right.
            Err(error) => return Err(cannot_check(error)),
        }
        Ok(None)
    }
}

fn cannot_check(error: BrokerError) -> Closed {
    Closed::Because(format!("its login cannot be checked: {error}"))
}

/// Returns the user and the password in a message of RFC 4616.
fn parse(credentials: &[u8]) -> Option<(&str, Secret)> {
    let mut parts = credentials.splitn(3, |byte| *byte == 0);
    let acts_as = parts.next()?;
    let name = parts.next()?;
    let password = parts.next()?;
    let name = str::from_utf8(name).ok().filter(|_| acts_as.is_empty() || acts_as == name)?;
    Some((name, password.to_vec().into()))
}
