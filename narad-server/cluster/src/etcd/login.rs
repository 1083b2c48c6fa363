//! Logs in at etcd with a password, and keeps the token. A login costs etcd a slow hash, so all calls share one.

use std::time::Duration;

use http::uri::PathAndQuery;
use narad_core::units::secret::Secret;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use tonic::metadata::AsciiMetadataValue;
use tonic_prost::ProstCodec;

use super::{
    failure::{Failure, Kind},
    messages::{AuthenticateRequest, AuthenticateResponse},
    request,
    server::{Server, TIMEOUT},
};

/// For so long after etcd has refused the password, calls fail at once.
const AFTER_DENIAL: Duration = Duration::from_secs(2);

/// What calls show to etcd. `None` while its authentication is off.
pub(super) type Token = Option<AsciiMetadataValue>;

#[derive(Debug)]
pub(super) struct Login {
    pub(super) user: String,
    password: Secret,
    /// `None` if the next call must log in.
    token: Mutex<Option<Token>>,
    /// When etcd last refused the password. It is locked during a login.
    denial: tokio::sync::Mutex<Option<(Instant, Failure)>>,
}

impl Login {
    pub(super) fn new(user: String, password: Secret) -> Self {
        Self { user, password, token: Mutex::default(), denial: tokio::sync::Mutex::default() }
    }

    /// Returns the token. Logs in at `server` if there is none.
    pub(super) async fn token(&self, server: &Server) -> Result<Token, Failure> {
        let find = async {
            let mut denial = self.denial.lock().await;
            if let Some(token) = self.token.lock().clone() {
                return Ok(token);
            }
            if let Some((_, failure)) = denial.as_ref().filter(|(at, _)| at.elapsed() < AFTER_DENIAL) {
                return Err(failure.clone());
            }
            let outcome = self.log_in(server).await;
            match &outcome {
                Ok(token) => *self.token.lock() = Some(token.clone()),
                Err(failure) if failure.kind == Kind::Denied => {
                    *denial = Some((Instant::now(), failure.clone()))
                }
                Err(_) => {}
            }
            outcome
        };
        timeout(TIMEOUT * 2, find).await.unwrap_or_else(|_| Err(Failure::silence()))
    }

    /// Forgets `token` if it can be the cause of a failure. Returns true if the call should be repeated at once.
    pub(super) fn doubt(&self, token: &Token, failure: Kind) -> bool {
        // Without a token, a denial can mean that authentication was turned on.
        let is_refused = failure == Kind::OldToken || (failure == Kind::Denied && token.is_none());
        // A token names a position in etcd's log. An etcd that has lost its data is silent until it gets there again.
        if is_refused || failure == Kind::Silent {
            self.token.lock().take_if(|known| known == token);
        }
        is_refused
    }

    async fn log_in(&self, server: &Server) -> Result<Token, Failure> {
        let login =
            AuthenticateRequest { name: self.user.clone(), password: self.password.expose().to_vec() };
        let path = PathAndQuery::from_static("/etcdserverpb.Auth/Authenticate");
        let answer = server.client().await?.unary(request(login, None), path, ProstCodec::default()).await;
        let AuthenticateResponse { token } = match answer {
            Err(status) if status.message().contains("authentication is not enabled") => return Ok(None),
            answer => answer?.into_inner(),
        };
        let malformed = |_| Failure { kind: Kind::Away, reason: "its token is malformed".to_owned() };
        let mut token = AsciiMetadataValue::try_from(token).map_err(malformed)?;
        token.set_sensitive(true);
        Ok(Some(token))
    }
}
