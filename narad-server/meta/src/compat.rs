//! What programs of earlier releases need. Nothing in this repository may use it.

use std::ops::{Deref, DerefMut};

use crate::{Topic, TopicSettings};

// The settings were fields of the topic, such as `topic.partitions`.
#[doc(hidden)]
impl Deref for Topic {
    type Target = TopicSettings;

    fn deref(&self) -> &TopicSettings {
        &self.settings
    }
}

#[doc(hidden)]
impl DerefMut for Topic {
    fn deref_mut(&mut self) -> &mut TopicSettings {
        &mut self.settings
    }
}
