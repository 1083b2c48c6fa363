//! Refuses a codec with a wrong key before a topic gets it. At a start, the catalog makes the check instead, and does
//! not serve a topic that fails it.

use std::sync::Arc;

use narad_core::plugin::RegistryError;
use narad_meta::Topic;
use serde_json::Value;

use super::catalog::Catalog;
use crate::{BrokerError, tasks::blocking};

impl Catalog {
    /// Checks the keys of `codec`, or of the default codec, against those that other topics and `topic` have used.
    ///
    /// # Errors
    /// `Invalid` names the key.
    pub(super) async fn check_keys(
        &self,
        codec: Option<&Value>,
        topic: Option<&Topic>,
    ) -> Result<(), BrokerError> {
        self.check_keys_of_others(codec)?;
        let Some(mut changed) = topic.cloned() else { return Ok(()) };
        (changed.settings.codec, changed.former_codecs) = (codec.cloned(), Vec::new());
        let plugins = Arc::clone(self.plugins());
        match blocking(move || plugins.spec(&changed, None)).await? {
            Err(error @ RegistryError::WrongKey { .. }) => {
                Err(BrokerError::invalid("codec", error.to_string()))
            }
            // Another plugin may be missing. The change is allowed, because it may be a step of the repair.
            _ => Ok(()),
        }
    }

    /// Refuses `codec`, or the default codec, if its keys are wrong for all topics that have this very configuration. A
    /// topic that began with these keys would be locked out once the right ones are back.
    ///
    /// # Errors
    /// `Invalid` names the key.
    fn check_keys_of_others(&self, codec: Option<&Value>) -> Result<(), BrokerError> {
        let codec = codec.unwrap_or(self.plugins().default_codec());
        let mut wrong = None;
        let has_served = self.any(|entry| {
            if self.plugins().codec_of(&entry.topic) != codec {
                return false;
            }
            match entry.queue() {
                Ok(_) => return true,
                Err(BrokerError::Unserved { topic, source })
                    if matches!(*source, RegistryError::WrongKey { .. }) =>
                {
                    wrong = Some(format!("for topic {topic}, {source}"));
                }
                Err(_) => {}
            }
            false
        });
        wrong.filter(|_| !has_served).map_or(Ok(()), |reason| Err(BrokerError::invalid("codec", reason)))
    }
}
