//! The map of all topics used since the store was opened, except deleted ones. Every request looks one up here.
//!
//! No reference into the map leaves this file, so no caller can hold its lock.

use std::{collections::HashMap, sync::Arc};

use dashmap::DashMap;
use foldhash::fast::RandomState;
use parking_lot::Mutex;

use super::{layout::check_topic_name, topic::Topic};
use crate::{Result, identity::Incarnation};

#[derive(Debug, Default)]
pub(super) struct Topics {
    used: DashMap<Arc<str>, Arc<Topic>, RandomState>,
    /// The retired incarnations of the names that are no longer in `used`. A late caller must not bring one back.
    /// Changed only while the name's part of `used` is locked.
    deleted: Mutex<HashMap<Arc<str>, Box<[Incarnation]>>>,
}

impl Topics {
    pub(super) fn get(&self, name: &str) -> Option<Arc<Topic>> {
        self.used.get(name).map(|topic| Arc::clone(&topic))
    }

    /// Returns the topic's state, created on first use. Fails for an invalid topic name.
    pub(super) fn get_or_create(&self, name: &str) -> Result<Arc<Topic>> {
        if let Some(topic) = self.get(name) {
            return Ok(topic);
        }
        check_topic_name(name)?;
        let name: Arc<str> = name.into();
        let new = || {
            let topic = Topic::new(Arc::clone(&name));
            let retired = self.deleted.lock().remove(&name);
            retired.into_iter().flatten().for_each(|id| topic.directory.retire(id));
            topic
        };
        Ok(Arc::clone(&self.used.entry(Arc::clone(&name)).or_insert_with(new)))
    }

    /// Returns all topics, in no particular order.
    pub(super) fn all(&self) -> Vec<Arc<Topic>> {
        self.used.iter().map(|topic| Arc::clone(&topic)).collect()
    }

    /// Frees the state of deleted topics that no caller holds, except for their incarnations.
    pub(super) fn free_deleted(&self) {
        let names: Vec<_> =
            self.used.iter().filter(|topic| topic.is_unused()).map(|topic| Arc::clone(topic.key())).collect();
        for name in names {
            // Unlike `retain`, this drops the topic's plugins outside the lock.
            self.used.remove_if(&name, |name, topic| {
                let retired = topic.is_unused().then(|| topic.directory.only_retired()).flatten();
                let Some(retired) = retired else { return false };
                self.deleted.lock().insert(Arc::clone(name), retired);
                true
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::any::Any;

    use super::*;

    #[test]
    fn a_deleted_topic_is_freed_once_nothing_uses_its_name() {
        let (topics, old, new) = (Topics::default(), Incarnation::new(1), Incarnation::new(2));
        let topic = || topics.get_or_create("t").unwrap();
        let is_kept_with = |_held: Arc<dyn Any>| {
            topics.free_deleted();
            topics.get("t").is_some()
        };
        topic().directory.retire(old);

        assert!(is_kept_with(topic()));
        let consumers = topic().consumers.clone();
        assert!(is_kept_with(consumers));
        assert!(!is_kept_with(Arc::new(())));

        assert!(topic().directory.is_retired(old));
        topic().directory.history(new);
        assert!(is_kept_with(Arc::new(())), "a new topic has the name");
    }
}
