//! Every count includes each accepted message, also one that only the journal has. A count may be unknown.

use narad_server::broker::PartitionReport;

use crate::histories::{
    history::History,
    model::{AUDIT, DEFAULT, Name, ORDERS, REDRIVEN},
};

fn check(what: &str, count: Option<u64>, least: u64) {
    assert!(count.is_none_or(|count| count >= least), "{what} is {count:?}, but {least} messages wait");
}

impl History {
    /// Counts right after a produce.
    pub(crate) async fn produce_and_count(&mut self) {
        self.produce().await;
        self.check_counts().await;
    }

    async fn check_counts(&self) {
        let orders = &self.model.topics[ORDERS];
        let is_kept = orders.retention.keeps_new_messages();
        let new = orders.coming.iter().filter(|coming| is_kept && coming.id != REDRIVEN).count() as u64;
        let least = |group: &str| new + orders.surely_owed(group);
        for group in orders.groups.keys().filter(|group| **group == DEFAULT || orders.has_consumers(group)) {
            self.check_group_counts(ORDERS, group, least(group)).await;
        }
        // The default group counts for certain only if it is the only one.
        let slowest = orders.groups.keys().skip(1).map(|group| least(group)).max();
        self.check_activity(ORDERS, slowest.unwrap_or_else(|| least(DEFAULT))).await;
        // A child without a delay may have its copies by now.
        if self.model.link_ms.is_some_and(|delay_ms| delay_ms > 0) {
            let lag = self.machine.session().children(ORDERS).await.unwrap().1[0].lag;
            let uncopied = self.model.topics[AUDIT].coming.len() as u64;
            check("the lag of the child", lag.complete.then_some(lag.messages), new + uncopied);
        }
    }

    /// Checks the lag of a group, and for the default group also the three counts of SQS.
    pub(crate) async fn check_group_counts(&self, name: Name, group: Name, least: u64) {
        let (session, named) = (self.machine.session(), Some(group).filter(|group| *group != DEFAULT));
        let reports = session.describe(name, None, named).await.unwrap().partitions;
        let known = |report: &PartitionReport| report.stats.is_some().then(|| report.lag());
        check(&format!("the lag of {group:?} in {name}"), reports.iter().map(known).sum(), least);
        if named.is_none() {
            let backlog = session.backlog(name, None).await.ok();
            let sum = backlog.map(|counts| counts.visible + counts.leased + counts.delayed);
            check(&format!("the backlog of {name}"), sum, least);
        }
    }

    pub(crate) async fn check_activity(&self, name: Name, least: u64) {
        let topics = self.machine.session().activity(i64::MAX).await.topics;
        let lag = topics.iter().find(|one| *one.topic == *name).unwrap().lag;
        check(&format!("the lag of {name} in the activity"), lag, least);
    }
}
