//! Readers that are owed messages long before they first ask for one.

use rand::RngExt;

use crate::histories::{
    clients::GROUPS,
    history::History,
    model::{AUDIT, DEAD, DEFAULT, HOUR_MS, Name, ORDERS},
    retention::Retention,
};

impl History {
    /// Lets a topic delete what is consumed, while a reader stays away. Call it before anything is consumed.
    pub(crate) async fn expect_late_reader(&mut self) {
        const OF_A_QUEUE: Retention = Retention::Any(&[Retention::Age(96 * HOUR_MS), Retention::Consumed(0)]);
        let name = self.pick([ORDERS, ORDERS, AUDIT, DEAD]);
        let retention = self.pick([Retention::Consumed(0), OF_A_QUEUE]);
        self.set_retention(name, retention).await;
        self.model.topic(name).uses_default_group &= name != ORDERS;
        // Otherwise, the child is the only other reader of `orders`.
        if name != ORDERS || self.rng.random_bool(0.6) {
            self.create_any_group(name, GROUPS[1]).await;
        }
    }

    /// Returns the topics and groups whose consumers have not come yet.
    pub(crate) fn late_readers(&self) -> Vec<(Name, Name)> {
        let all = self.model.topics.iter().flat_map(|(name, topic)| {
            topic.groups.keys().filter(|group| !topic.has_consumers(group)).map(|group| (*name, *group))
        });
        all.filter(|reader| *reader != (DEAD, DEFAULT)).collect()
    }

    pub(crate) async fn come_late(&mut self) {
        let late = self.late_readers();
        if late.is_empty() {
            return self.consume_somewhere().await;
        }
        let (topic, group) = self.pick(late);
        self.note(format!("{group:?} of {topic} comes late"));
        self.consume(topic, group, 10).await;
    }
}
