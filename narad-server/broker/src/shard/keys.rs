//! Refuses a codec with a wrong key before a topic gets it. At a start, the catalog makes the check instead, and does
//! not serve a topic that fails it.

use std::sync::Arc;

use narad_core::plugin::RegistryError;
use narad_meta::Topic;
use serde_json::Value;

use crate::{Broker, BrokerError, tasks::blocking};

impl Broker {
    /// Checks the keys of `codec` against those that `topic` has used.
    ///
    /// # Errors
    /// `Invalid` names the key.
    pub(crate) async fn check_keys_for(&self, topic: &Topic, codec: &Value) -> Result<(), BrokerError> {
        self.check_keys_of_others(Some(codec))?;
        let (plugins, mut changed) = (Arc::clone(self.0.catalog.plugins()), topic.clone());
        (changed.settings.codec, changed.former_codecs) = (Some(codec.clone()), Vec::new());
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
    pub(crate) fn check_keys_of_others(&self, codec: Option<&Value>) -> Result<(), BrokerError> {
        let catalog = &self.0.catalog;
        let codec = codec.unwrap_or(catalog.plugins().default_codec());
        let mut wrong = None;
        let has_served = catalog.any(|entry| {
            if catalog.plugins().codec_of(&entry.topic) != codec {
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
