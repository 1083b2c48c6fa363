//! An authenticator and a check for messages.

use std::env;

use narad_core::plugin::PluginError;
use narad_server::broker::{
    Action, Grant, Headers,
    hooks::{Authenticate, Credentials, ExternalUser, Incoming, MessageCheck, Verdict},
};

/// Lets the holder of the token in `POSTMAN_TOKEN` use the topics whose names begin with `letters`.
pub(crate) struct Postman(Option<String>);

impl Postman {
    pub(crate) fn from_env() -> Self {
        Self(env::var("POSTMAN_TOKEN").ok().filter(|token| !token.is_empty()))
    }
}

impl Authenticate for Postman {
    async fn authenticate(&self, credentials: Credentials<'_>) -> Result<Option<ExternalUser>, PluginError> {
        let (Credentials::Token(shown), Some(token)) = (credentials, &self.0) else { return Ok(None) };
        let grant = |action| Grant { action, patterns: vec!["letters*".to_owned()] };
        let grants = [Action::Create, Action::Produce, Action::Consume].map(grant);
        Ok(is_same(shown.expose(), token.as_bytes()).then(|| ExternalUser::new("postman", grants.into())))
    }
}

/// Compares all bytes, so that the time does not tell how many of them were right.
fn is_same(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len() && one.iter().zip(other).fold(0, |differs, (a, b)| differs | (a ^ b)) == 0
}

/// Takes only text, and names the sender of each message in a header.
pub(crate) struct Postmark;

impl MessageCheck for Postmark {
    fn check(&self, message: &Incoming<'_>) -> Verdict {
        if str::from_utf8(message.payload).is_err() {
            return Verdict::Refuse("a letter is text in UTF-8".to_owned());
        }
        let sender = message.caller.name().map(|name| name.as_bytes());
        // This fails only for an empty name.
        Verdict::AddHeaders(Headers::new([("sender", sender)]).unwrap_or_default())
    }
}
