//! Compares the figures that the broker reports with the model.

use std::ops::RangeInclusive;

use narad_core::internal::metrics::series::Families;

use crate::histories::{
    history::{History, Patience},
    model::{AUDIT, DEAD, DEFAULT, Name, ORDERS},
};

impl History {
    /// Waits until no figure of the broker contradicts the model. Retention may change both meanwhile.
    pub(crate) async fn check_figures(&mut self) {
        let patience = Patience::new();
        loop {
            self.catch_up().await;
            match self.compare_figures().await {
                Err(problem) => patience.wait(&problem).await,
                Ok(()) => return self.check_broken_counts().await,
            }
        }
    }

    /// Scrapes while the disk does not give the positions of `orders`. A lag may be absent then, but not 0 instead.
    pub(crate) async fn check_unknown_lag(&mut self) {
        self.catch_up().await;
        let metrics = self.machine.without_positions(self.scrape()).await;
        self.catch_up().await;
        for partition in 0..self.machine.session().topic(ORDERS).await.unwrap().settings.partitions {
            let zero =
                format!("narad_consumer_lag_messages{{topic=\"{ORDERS}\",partition=\"{partition}\"}} 0");
            let lag = self.shown_lag(ORDERS, partition);
            assert!(lag.contains(&0) || metrics.lines().all(|line| line != zero), "{zero}, not {lag:?}");
        }
    }

    /// Scrapes while a partition of `orders` is missing. The lag of a named group is a sum, so it is unknown.
    pub(crate) async fn check_unknown_sums(&self) {
        let (metrics, series) =
            (self.scrape().await, format!("narad_group_lag_messages{{topic=\"{ORDERS}\""));
        assert_eq!(metrics.lines().find(|line| line.starts_with(&series)), None, "an unknown lag is shown");
    }

    pub(crate) async fn scrape(&self) -> String {
        let mut metrics = String::new();
        for broker in self.machine.brokers() {
            let mut families = Families::default();
            broker.add_all_series(&mut families).await;
            metrics += &narad_http::metrics_text(&families);
        }
        metrics
    }

    async fn compare_figures(&self) -> Result<(), String> {
        let metrics = self.scrape().await;
        let lines: Vec<_> = metrics.lines().filter(|line| line.contains("_messages{")).collect();
        let series = |name: String, expected| {
            // Each node counts its own partitions.
            let values = lines.iter().filter_map(|line| line.strip_prefix(&name)?.trim().parse::<u64>().ok());
            compare(&name, values.reduce(|sum, value| sum + value), &expected)
        };
        for (name, group) in self.consumers() {
            let (topic, named) = (&self.model.topics[name], Some(group).filter(|group| *group != DEFAULT));
            let mut total = 0;
            for report in self.machine.session().describe(name, None, named).await.unwrap().partitions {
                let partition = report.partition.0;
                let what = format!("the lag of {group:?} in {name}/{partition}");
                compare(&what, Some(report.lag()), &topic.lag(group, partition))?;
                total += report.lag();
                if name != DEAD {
                    let labels = format!("{{topic=\"{name}\",partition=\"{partition}\"}}");
                    series(format!("narad_consumer_lag_messages{labels}"), self.shown_lag(name, partition))?;
                }
            }
            if named.is_some() {
                let labels = format!("{{topic=\"{name}\",group=\"{group}\"}}");
                series(format!("narad_group_lag_messages{labels}"), total..=total)?;
                series(format!("narad_group_dropped_messages{labels}"), topic.lost(group))?;
            }
        }
        if let Some(child) = self.machine.session().children(ORDERS).await.unwrap().1.pop() {
            let [uncopied, stored] =
                [self.model.topics[AUDIT].coming.len(), self.model.topics[ORDERS].records.len()];
            compare("the lag of the child", Some(child.lag.messages), &(uncopied as u64..=stored as u64))?;
        }
        Ok(())
    }

    /// Returns the lags that the series of a partition can have. The slowest named group stands in for a default group
    /// that is not in use, unless the topic is a queue.
    fn shown_lag(&self, name: Name, partition: u32) -> RangeInclusive<u64> {
        let topic = &self.model.topics[name];
        let own = topic.lag(DEFAULT, partition);
        if topic.is_queue {
            return own;
        }
        let named = || topic.groups.keys().skip(1).map(|group| topic.lag(group, partition));
        let least = named().map(|lag| *lag.start()).max().unwrap_or(*own.start());
        let most = named().map(|lag| *lag.end()).max().unwrap_or(*own.end());
        if !topic.uses_default_group {
            return least..=most;
        }
        least.min(*own.start())..=most.max(*own.end())
    }
}

fn compare(what: &str, value: Option<u64>, expected: &RangeInclusive<u64>) -> Result<(), String> {
    match value {
        Some(value) if expected.contains(&value) => Ok(()),
        _ => Err(format!("{what} is {value:?}, not {expected:?}")),
    }
}
