//! What members ask for, and how a group learns which topics that means now.
//!
//! A change of the topics reaches all members in one step, and so causes one new assignment.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use kafka_protocol::ResponseError;
use narad_broker::Action;
use uuid::Uuid;

use super::{Group, Member};
use crate::{
    budget::{Charge, Payer, size_of_texts},
    groups::member::Client,
};

/// About what a partition takes in the sets of its group and its members, and in their records, in bytes.
const PARTITION_BYTES: usize = 160;
/// What a list of topics takes, and what each topic takes beside its name, in bytes.
const LIST_BYTES: usize = 640;
const TOPIC_BYTES: usize = 112;

pub(in crate::groups) type Topics = BTreeMap<Uuid, Topic>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::groups) struct Topic {
    pub(in crate::groups) name: String,
    pub(in crate::groups) partitions: i32,
}

/// What a member has asked for.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::groups) struct Interest {
    pub(in crate::groups) names: BTreeSet<String>,
    /// Empty if there is none.
    pub(in crate::groups) regex: String,
}

/// An interest, and which topics it meant. Members share what is equal.
#[derive(Debug, Clone, Default)]
pub(in crate::groups) struct Subscription {
    pub(in crate::groups) interest: Arc<Interest>,
    pub(in crate::groups) topics: Arc<Topics>,
    /// The version of the broker's metadata that `topics` come from.
    pub(in crate::groups) version: u64,
    /// True if the grants of its user are of that version too. They decide what the regular expression may match.
    pub(in crate::groups) has_own_grants: bool,
}

/// Asks for the topics of the members that have one interest and one user.
#[derive(Debug, Clone)]
pub(in crate::groups) struct Question {
    pub(in crate::groups) interest: Arc<Interest>,
    pub(in crate::groups) client: Client,
    /// True if one of these members asks.
    pub(in crate::groups) is_own: bool,
    /// True if `client` has the grants of now.
    has_own_grants: bool,
    /// The topics that the group reads. They stand in for the grants of a restored member until its user is back.
    read: Arc<BTreeSet<Uuid>>,
}

/// The topics for each question. `None` leaves them as they are.
#[derive(Debug)]
pub(in crate::groups) struct Answers {
    pub(in crate::groups) version: u64,
    pub(in crate::groups) all: Vec<(Question, Option<Arc<Topics>>)>,
}

/// Equal interests of a group share one address.
type Key = (usize, Option<Arc<str>>);

fn key_of(interest: &Arc<Interest>, client: &Client) -> Key {
    (Arc::as_ptr(interest).addr(), client.user.clone())
}

impl Interest {
    /// Returns about how many bytes it takes.
    pub(super) fn size(&self) -> usize {
        self.regex.len() + size_of_texts(&self.names)
    }
}

impl Subscription {
    /// Returns the topics that are named, and those that the regular expression matches. Some may come twice.
    pub(in crate::groups) fn topic_names(&self) -> impl Iterator<Item = &String> {
        self.interest.names.iter().chain(self.topics.values().map(|topic| &topic.name))
    }

    /// Returns true if its topics are those of `version`.
    pub(in crate::groups) fn is_current(&self, version: u64) -> bool {
        self.version >= version && (self.has_own_grants || self.interest.regex.is_empty())
    }
}

impl Question {
    /// The question of a client that sends a request now.
    pub(in crate::groups) fn of(interest: Arc<Interest>, client: Client) -> Self {
        Self { interest, client, is_own: true, has_own_grants: true, read: Arc::default() }
    }

    fn key(&self) -> Key {
        key_of(&self.interest, &self.client)
    }

    /// Returns true if the regular expression may match this topic.
    pub(in crate::groups) fn allows(&self, id: &Uuid, name: &str) -> bool {
        let caller = self.client.caller.as_ref();
        caller.map_or_else(|| self.read.contains(id), |caller| caller.may(Action::Consume, name))
    }
}

impl Group {
    /// Returns the subscriptions of the members, without repeats.
    pub(in crate::groups) fn subscriptions(&self) -> impl Iterator<Item = &Subscription> {
        let mut seen = BTreeSet::new();
        let all = self.members.values().map(|member| &member.subscription);
        all.filter(move |one| {
            seen.insert((Arc::as_ptr(&one.interest).addr(), Arc::as_ptr(&one.topics).addr()))
        })
    }

    /// Returns the current subscription of a member that has this interest and this user.
    pub(in crate::groups) fn subscription_for(&self, asked: &Question, version: u64) -> Option<Subscription> {
        let of_user = self.members.values().filter(|member| member.client.user == asked.client.user);
        let mut all = of_user.map(|member| &member.subscription);
        all.find(|one| one.is_current(version) && one.interest == asked.interest).cloned()
    }

    /// Returns what must be asked to bring all members to `version`. `asker` is the id and the client of a member.
    pub(in crate::groups) fn questions(&self, version: u64, asker: Option<(&str, &Client)>) -> Vec<Question> {
        let read = Arc::new(self.held.keys().map(|(topic, _)| *topic).collect::<BTreeSet<_>>());
        let mut questions = BTreeMap::new();
        for (id, member) in &self.members {
            let subscription = &member.subscription;
            let is_own = asker.is_some_and(|(asker, _)| asker == id);
            let fresh = asker.map(|(_, client)| client).filter(|client| client.user == member.client.user);
            if subscription.version < version || (fresh.is_some() && !subscription.is_current(version)) {
                let question = || Question {
                    interest: Arc::clone(&subscription.interest),
                    client: fresh.unwrap_or(&member.client).clone(),
                    is_own,
                    has_own_grants: fresh.is_some(),
                    read: Arc::clone(&read),
                };
                let key = key_of(&subscription.interest, &member.client);
                questions.entry(key).or_insert_with(question).is_own |= is_own;
            }
        }
        questions.into_values().collect()
    }

    /// Gives the members their topics, and computes the targets anew if any has other topics than before.
    pub(in crate::groups) fn renew(
        &mut self,
        mut answers: Answers,
        payer: &Payer,
    ) -> Result<(), ResponseError> {
        let has_news = self.has_news(&mut answers);
        if has_news {
            let charge = self.pay_for_topics(answers.all.iter().flat_map(|(_, topics)| topics), payer)?;
            self.charge.add(charge);
        }
        self.take_answers(&answers);
        if has_news {
            self.assign();
        }
        Ok(())
    }

    /// Returns true if an answer changes the topics of a member. One that does not is replaced by the member's list.
    fn has_news(&self, answers: &mut Answers) -> bool {
        let found =
            answers.all.iter_mut().filter_map(|(asked, topics)| Some((asked.key(), topics.as_mut()?)));
        let mut found: BTreeMap<_, _> = found.collect();
        let mut has_news = false;
        for member in self.members.values() {
            match found.get_mut(&member.key()) {
                Some(topics) if **topics == member.subscription.topics => {
                    **topics = Arc::clone(&member.subscription.topics);
                }
                Some(_) => has_news = true,
                None => {}
            }
        }
        has_news
    }

    pub(super) fn take_answers(&mut self, answers: &Answers) {
        let found: BTreeMap<_, _> = answers.all.iter().map(|answer| (answer.0.key(), answer)).collect();
        for member in self.members.values_mut().filter(|one| one.subscription.version <= answers.version) {
            let Some((question, topics)) = found.get(&member.key()) else { continue };
            member.subscription.version = answers.version;
            member.subscription.has_own_grants = question.has_own_grants && topics.is_some();
            if let Some(topics) = topics {
                member.subscription.topics = Arc::clone(topics);
            }
        }
    }

    /// Replaces the parts of `new` that a member has already.
    pub(super) fn share(&self, new: &mut Subscription) {
        if let Some(known) = self.subscriptions().find(|known| known.interest == new.interest) {
            new.interest = Arc::clone(&known.interest);
        }
        if let Some(known) = self.subscriptions().find(|known| known.topics == new.topics) {
            new.topics = Arc::clone(&known.topics);
        }
    }

    /// Takes the memory that the group needs in addition if it also has the lists `new`.
    pub(super) fn pay_for_topics<'a>(
        &'a self,
        new: impl Iterator<Item = &'a Arc<Topics>>,
        payer: &Payer,
    ) -> Result<Charge, ResponseError> {
        let lists = self.members.values().map(|member| &member.subscription.topics).chain(new);
        let lists: BTreeMap<_, _> = lists.map(|list| (Arc::as_ptr(list).addr(), list)).collect();
        let mut bytes = LIST_BYTES * lists.len();
        let mut counts = BTreeMap::new();
        for (id, topic) in lists.values().flat_map(|list| list.iter()) {
            bytes += TOPIC_BYTES + topic.name.len();
            let count = counts.entry(id).or_insert(0);
            *count = usize::try_from(topic.partitions).unwrap_or(0).max(*count);
        }
        payer.pay(bytes + counts.into_values().sum::<usize>() * PARTITION_BYTES, Some(&self.charge))
    }
}

impl Member {
    fn key(&self) -> Key {
        key_of(&self.subscription.interest, &self.client)
    }
}
