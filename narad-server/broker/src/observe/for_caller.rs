//! Removes from reports the topics and groups that a caller has no grant for.
//!
//! A problem is hidden unless it is known to be of the whole broker, or of a topic that the caller may see. So a new kind of
//! problem gives no name away.

use std::{collections::HashSet, sync::Arc};

use narad_core::internal::metrics::series::{Families, Labels};
use narad_security::Caller;

use super::Observer;
use crate::shard::Readiness;

/// What the problems of the whole broker begin with.
const OF_THE_BROKER: [&str; 8] =
    ["journal: ", "bucket: ", "disk: ", "etcd: ", "metadata: ", "local partitions: ", "shard ", "this node "];
/// What stands before the name of a group in a problem.
const OF_GROUP: &str = " of group ";
/// Stands for all problems that the caller may not see.
const HIDDEN: &str = "a topic or a group has a problem; log in with a grant for it to see more";
/// Stands for the name of a topic.
const NAME: &str = "[topic]";

/// The topics of the broker, as one caller sees them.
struct Sight<'a> {
    /// `None` for a client without a login.
    caller: Option<&'a Caller>,
    visible: HashSet<Arc<str>>,
    hidden: HashSet<Arc<str>>,
}

impl Observer {
    /// Returns the [readiness](Self::readiness) as `caller` may see it. `None` is a client without a login.
    pub(crate) async fn readiness_for(&self, caller: Option<&Caller>) -> Readiness {
        match self.readiness().await {
            whole if caller.is_some_and(Caller::is_admin) => whole,
            Readiness::Ready { degraded } if degraded.is_empty() => Readiness::Ready { degraded },
            Readiness::Ready { degraded } => {
                Readiness::Ready { degraded: self.sight(caller).problems(&degraded) }
            }
            // Problems of any kind can follow the first reason.
            Readiness::Starting { reason } => {
                let first = reason.split("; ").next().unwrap_or_default();
                // During a start, not all topics are known yet.
                let first = match first.split_once("topic ") {
                    Some((before, _)) => format!("{before}{NAME}"),
                    None => first.to_owned(),
                };
                Readiness::Starting { reason: self.sight(caller).without_names(&first) }
            }
        }
    }

    /// Returns the series that `caller` may see.
    pub(crate) async fn series_for(&self, caller: &Caller) -> Families {
        let mut all = Families::default();
        self.add_all_series(&mut all).await;
        if caller.is_admin() {
            return all;
        }
        let sight = self.sight(Some(caller));
        let mut shown = Families::default();
        for (metric, samples) in all.iter() {
            for sample in samples.iter().filter(|sample| sight.shows(&sample.labels)) {
                shown.add(metric, &sample.labels, sample.value.clone());
            }
        }
        shown
    }

    fn sight<'a>(&self, caller: Option<&'a Caller>) -> Sight<'a> {
        let mut sight = Sight { caller, visible: HashSet::new(), hidden: HashSet::new() };
        let topics = self.topics.all();
        for entry in &topics {
            let is_visible = caller.is_some_and(|caller| caller.may_see(&entry.topic));
            let names = if is_visible { &mut sight.visible } else { &mut sight.hidden };
            names.insert(Arc::clone(&entry.topic.name));
        }
        // A dead-letter topic may have been deleted.
        for name in topics.iter().filter_map(|entry| entry.topic.settings.dead_letter.as_ref()) {
            if !sight.visible.contains(name) && !caller.is_some_and(|caller| caller.has_grant_for(name)) {
                sight.hidden.insert(Arc::clone(name));
            }
        }
        sight
    }
}

impl Sight<'_> {
    fn sees_groups(&self, topic: &str) -> bool {
        self.caller.is_some_and(|caller| caller.may_see_groups(topic))
    }

    fn shows(&self, labels: &Labels) -> bool {
        let topic = labels.iter().find(|(label, _)| *label == "topic").map_or("", |(_, name)| name);
        labels.iter().all(|(label, name)| match label {
            // Only the journal has a slash in its label.
            "topic" | "parent" | "child" => {
                self.visible.contains(name) || name.contains('/') || self.sees_groups(name)
            }
            "group" => self.sees_groups(topic),
            _ => true,
        })
    }

    fn problems(&self, all: &[String]) -> Vec<String> {
        let mut shown: Vec<String> = all.iter().filter_map(|problem| self.problem(problem)).collect();
        if shown.len() < all.len() {
            shown.push(HIDDEN.to_owned());
        }
        shown
    }

    fn problem(&self, text: &str) -> Option<String> {
        let names_group = text.contains(OF_GROUP);
        if let Some((subject, rest)) =
            OF_THE_BROKER.iter().find_map(|subject| Some((subject, text.strip_prefix(subject)?)))
        {
            return (!names_group).then(|| format!("{subject}{}", self.without_names(rest)));
        }
        let topic = match text.strip_prefix("topic ") {
            Some(rest) => rest.split([' ', ':']).next()?,
            None => text.split(['/', ':']).next()?,
        };
        let is_shown = self.visible.contains(topic) && (!names_group || self.sees_groups(topic));
        is_shown.then(|| self.without_names(text))
    }

    /// Replaces the names of hidden topics, and all names in paths that are not those of visible topics.
    fn without_names(&self, text: &str) -> String {
        let is_of_name = |character: char| character.is_ascii_alphanumeric() || "._-".contains(character);
        let mut shown = String::with_capacity(text.len());
        for piece in text.split_inclusive(|character| !is_of_name(character)) {
            let whole = piece.trim_end_matches(|character| !is_of_name(character));
            // A full stop can end the sentence.
            let name = if self.hidden.contains(whole) { whole } else { whole.trim_end_matches('.') };
            let is_hidden =
                self.hidden.contains(name) || shown.ends_with("topics/") && !self.visible.contains(name);
            shown.push_str(if is_hidden { NAME } else { name });
            shown.push_str(piece.strip_prefix(name).unwrap_or_default());
        }
        shown
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_problems_of_the_broker_and_of_visible_topics_are_shown() {
        let sight = Sight { caller: None, visible: ["mine".into()].into(), hidden: ["other".into()].into() };
        let all = [
            "bucket: no answer for other. It has topics/gone/p0",
            "shard 0: its offset groups cannot work",
            "mine/0: cannot copy to other",
            "mine/1: consumers of group g get nothing",
            "other: it is full",
            "a new kind of problem",
        ];

        let shown = sight.problems(&all.map(str::to_owned));

        assert_eq!(
            shown,
            [
                "bucket: no answer for [topic]. It has topics/[topic]/p0",
                "shard 0: its offset groups cannot work",
                "mine/0: cannot copy to [topic]",
                HIDDEN
            ]
        );
    }
}
