//! The map of all topics used since the store was opened. Every request looks one up here.
//!
//! No reference into the map leaves this file, so no caller can hold its lock.

use std::sync::Arc;

use dashmap::DashMap;

use super::{layout::check_topic_name, topic::Topic};
use crate::Result;

#[derive(Debug, Default)]
pub(super) struct Topics(DashMap<Arc<str>, Arc<Topic>>);

impl Topics {
    pub(super) fn get(&self, name: &str) -> Option<Arc<Topic>> {
        self.0.get(name).map(|topic| Arc::clone(&topic))
    }

    /// Returns the topic's state, created on first use. Fails for an invalid topic name.
    pub(super) fn get_or_create(&self, name: &str) -> Result<Arc<Topic>> {
        if let Some(topic) = self.get(name) {
            return Ok(topic);
        }
        check_topic_name(name)?;
        let name: Arc<str> = name.into();
        Ok(Arc::clone(&self.0.entry(Arc::clone(&name)).or_insert_with(|| Topic::new(name))))
    }

    /// Returns all topics, in no particular order.
    pub(super) fn all(&self) -> Vec<Arc<Topic>> {
        self.0.iter().map(|topic| Arc::clone(&topic)).collect()
    }
}
