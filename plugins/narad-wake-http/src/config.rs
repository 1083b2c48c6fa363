//! The configuration of the notifier `http`, and its registration.

use std::{collections::BTreeSet, env, sync::Arc, time::Duration};

use narad_core::{
    origin,
    plugin::{Registry, RegistryError},
    units::{duration::WithUnits, secret::Secret},
};
use schemars::JsonSchema;
use serde::Deserialize;
use ureq::http::Uri;

use crate::{HttpWake, post::Poster, sender::Settings};

/// The largest value of `max_pending`.
const MOST_PENDING: u32 = 1 << 20;
/// The largest value of all settings that are durations.
const LONGEST: Duration = Duration::from_secs(3_600);

/// The configuration of the notifier `http`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct HttpWakeConfig {
    /// The URL to post to, such as "http://127.0.0.1:8080/wake".
    pub url: String,
    /// The topics to post notifications for. All topics by default.
    #[serde(default)]
    pub topics: Option<BTreeSet<String>>,
    /// How long to collect notifications before a post, such as "100ms".
    #[serde(default = "default_linger")]
    pub linger: WithUnits,
    /// How long each step of a request can take, such as "5s". The steps are connecting, sending and waiting for the
    /// answer.
    #[serde(default = "default_timeout")]
    pub timeout: WithUnits,
    /// The longest wait between two tries, such as "30s". The first wait is 100 ms, and each one doubles it.
    #[serde(default = "default_max_backoff")]
    pub max_backoff: WithUnits,
    /// How many partitions to remember until they can be posted, 1 to 1048576.
    #[serde(default = "default_max_pending")]
    pub max_pending: u32,
    /// The environment variable with the token for `Authorization: Bearer`. Without it, no token is sent.
    #[serde(default)]
    pub bearer_token_env: Option<String>,
}

fn default_linger() -> WithUnits {
    WithUnits(Duration::from_millis(100))
}

fn default_timeout() -> WithUnits {
    WithUnits::seconds(5)
}

fn default_max_backoff() -> WithUnits {
    WithUnits::seconds(30)
}

fn default_max_pending() -> u32 {
    4_096
}

impl HttpWakeConfig {
    /// Creates a configuration that posts to `url`, with defaults for everything else.
    pub fn new(url: impl Into<String>) -> Self {
        Self {
            url: url.into(),
            topics: None,
            linger: default_linger(),
            timeout: default_timeout(),
            max_backoff: default_max_backoff(),
            max_pending: default_max_pending(),
            bearer_token_env: None,
        }
    }

    pub(crate) fn settings(self, from: String) -> Result<Settings, String> {
        check_url(&self.url).map_err(|reason| format!("url: {reason}"))?;
        check_time("linger", self.linger, Duration::ZERO, "at most 1h")?;
        check_time("timeout", self.timeout, Duration::from_millis(1), "1ms to 1h")?;
        check_time("max_backoff", self.max_backoff, Duration::from_millis(1), "1ms to 1h")?;
        if !(1..=MOST_PENDING).contains(&self.max_pending) {
            return Err(format!("max_pending is {}; it has to be 1 to {MOST_PENDING}", self.max_pending));
        }
        let token = self.bearer_token_env.map(token).transpose()?;
        Ok(Settings {
            poster: Poster::new(self.url, token, self.timeout.0),
            from,
            linger: self.linger.0,
            max_backoff: self.max_backoff.0,
            max_pending: usize::try_from(self.max_pending).unwrap_or(usize::MAX),
        })
    }
}

/// The error does not contain the URL, which may have a password in it.
fn check_url(url: &str) -> Result<(), String> {
    let url = url.parse::<Uri>().map_err(|error| format!("not a URL: {error}"))?;
    match url.scheme_str() {
        Some("http") => {}
        Some("https") if cfg!(feature = "https") => {}
        Some("https") => return Err("https needs the feature \"https\" of narad-wake-http".to_owned()),
        Some(other) => return Err(format!("cannot post to {other}: it begins with http:// or https://")),
        None => return Err("it has to begin with http:// or https://".to_owned()),
    }
    match url.authority() {
        Some(authority) if authority.as_str().contains('@') => {
            Err("a password in it would be shown in logs; bearer_token_env names a variable with a token"
                .to_owned())
        }
        Some(authority) if !authority.host().is_empty() => Ok(()),
        _ => Err("it names no host".to_owned()),
    }
}

fn check_time(setting: &str, time: WithUnits, least: Duration, bounds: &str) -> Result<(), String> {
    if (least..=LONGEST).contains(&time.0) {
        return Ok(());
    }
    Err(format!("{setting} is {time}; it has to be {bounds}"))
}

fn token(name: String) -> Result<Secret, String> {
    let reason = match env::var(&name).ok().filter(|token| !token.is_empty()) {
        Some(token) if token.bytes().all(|byte| byte.is_ascii_graphic()) => return Ok(token.into()),
        Some(_) => "holds more than printable ASCII",
        None => "is not set",
    };
    Err(format!("bearer_token_env: the environment variable {name} {reason}"))
}

/// Registers `http`.
///
/// # Errors
/// `Duplicate` if the name is taken.
pub fn register(registry: &mut Registry) -> Result<(), RegistryError> {
    registry.wake(origin!(), "http", |config: HttpWakeConfig, context| {
        Ok(Arc::new(HttpWake::new(&*context.log.name, config)?))
    })
}
