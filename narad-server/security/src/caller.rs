//! The caller of a request, and what it may do. Every rule about topics is here, and only here.

use std::sync::Arc;

use narad_meta::{Action, Grant, Topic, User, UserLimits};

use crate::{
    grants::{matches, name_of},
    login::Shown,
};

/// The caller of a request: an authenticated user, or any client while security is off.
#[derive(Debug, Clone)]
pub struct Caller {
    pub(crate) user: Option<Arc<User>>,
    /// The hash of the API token with which the user logged in.
    pub(crate) token: Option<Arc<str>>,
    /// The credentials of a user that is not stored. They never leave this process.
    pub(crate) shown: Option<Arc<Shown>>,
}

impl Caller {
    /// Returns the caller of every request while security is off. It may do everything.
    pub fn anybody() -> Self {
        Self { user: None, token: None, shown: None }
    }

    /// Returns the caller for a user who logged in with a password.
    pub fn user(user: Arc<User>) -> Self {
        Self { user: Some(user), token: None, shown: None }
    }

    /// Returns the caller for a user who logged in with the API token of this hash.
    pub fn with_token(user: Arc<User>, hash: Arc<str>) -> Self {
        Self { user: Some(user), token: Some(hash), shown: None }
    }

    /// Returns true if the caller logged in with an API token. A token may leak, so the caller cannot use it to create
    /// new credentials for the same user.
    pub fn has_token(&self) -> bool {
        self.token.is_some()
    }

    /// Returns the caller with the current record of its user. `None` if this is another user of that name, if the
    /// password or the token has changed since the login, or if the token has expired.
    pub(crate) fn with_current(&self, current: Arc<User>, now_ms: i64) -> Option<Self> {
        let before = self.user.as_ref()?;
        let is_valid = match &self.token {
            None => current.password == before.password,
            Some(hash) => {
                current.tokens.iter().any(|token| *token.hash == **hash && !token.has_expired(now_ms))
            }
        };
        is_valid.then(|| Self { user: Some(current), token: self.token.clone(), shown: None })
    }

    /// Returns this caller without the rights that `other` lacks.
    pub(crate) fn limited_to(self, other: &Self) -> Self {
        let Some(user) = self.user.as_deref().filter(|_| !other.is_root()) else { return self };
        let mut user = user.clone();
        user.root = false;
        if !other.is_admin() {
            // Of two patterns that share a topic, one matches the other.
            let common = |grant: &Grant| {
                let is_common =
                    |pattern: &&String| self.may(grant.action, pattern) && other.may(grant.action, pattern);
                let patterns: Vec<String> = grant.patterns.iter().filter(is_common).cloned().collect();
                (!patterns.is_empty()).then_some(Grant { action: grant.action, patterns })
            };
            user.grants = self.granted().iter().chain(other.granted()).filter_map(common).collect();
        }
        Self { user: Some(Arc::new(user)), ..self }
    }

    /// Returns the user's name; `None` while security is off. Topics that the caller creates belong to this name.
    pub fn name(&self) -> Option<&Arc<str>> {
        self.user.as_ref().map(|user| &user.name)
    }

    /// Returns when the user was created, in Unix milliseconds; `None` while security is off.
    pub fn created_at_ms(&self) -> Option<i64> {
        self.user.as_ref().map(|user| user.created_at_ms)
    }

    /// Returns the user's name and its limits; `None` while security is off.
    pub fn limits(&self) -> Option<(&Arc<str>, &UserLimits)> {
        self.user.as_ref().map(|user| (&user.name, &user.limits))
    }

    /// Returns the user's grants. While security is off there are none, and the caller may do everything.
    pub fn granted(&self) -> &[Grant] {
        self.user.as_ref().map_or(&[], |user| &user.grants)
    }

    /// Returns true if the caller is the user `name`.
    pub fn is(&self, name: &str) -> bool {
        self.name().is_some_and(|own| **own == *name)
    }

    /// Returns true if the caller is the user that the first start created, or if security is off.
    pub fn is_root(&self) -> bool {
        self.user.as_ref().is_none_or(|user| user.root)
    }

    /// Returns true if the caller may do everything except what is reserved for root.
    pub fn is_admin(&self) -> bool {
        self.is_root() || self.granted().iter().any(|grant| grant.action == Action::Admin)
    }

    /// Returns true if a grant allows `action` on the topic, which need not exist. Owning the topic is not enough: a
    /// client that fills a queue need not be able to empty it.
    pub fn may(&self, action: Action, topic: &str) -> bool {
        self.is_admin() || self.granted().iter().any(|grant| grant.action == action && matches(grant, topic))
    }

    /// Returns true if a grant allows `action` on any topic, which need not exist.
    pub fn may_some(&self, action: Action) -> bool {
        self.is_admin() || self.granted().iter().any(|grant| grant.action == action)
    }

    /// Returns true if the caller may change, delete and link the topic, as its owner or as an admin. To attach a
    /// child, the caller must own both topics. To detach one, either is enough.
    pub fn owns(&self, topic: &Topic) -> bool {
        self.is_admin() || topic.owner.as_deref().is_some_and(|owner| self.is(owner))
    }

    /// Returns true if the caller may read the topic, its schema and its children. Any grant that matches the topic is
    /// enough.
    pub fn may_see(&self, topic: &Topic) -> bool {
        self.owns(topic) || self.has_grant_for(&topic.name)
    }

    /// Returns true if any grant of the caller matches the topic, which need not exist.
    pub fn has_grant_for(&self, topic: &str) -> bool {
        self.is_admin() || self.granted().iter().any(|grant| matches(grant, topic))
    }

    /// Returns true if metrics and reports may show the caller the groups of the topic, which need not exist.
    pub fn may_see_groups(&self, topic: &str) -> bool {
        self.may(Action::Consume, topic) || self.may(Action::Monitor, topic)
    }

    /// Returns the message of the refusal when [`may`](Self::may) is false.
    pub fn lacks(&self, action: Action, topic: &str) -> String {
        let name = self.name().map(|name| &**name).unwrap_or_default();
        format!("user {name} has no grant to {} {topic}", name_of(action))
    }
}

#[cfg(test)]
mod tests {
    use narad_core::identity::Incarnation;
    use narad_meta::{PasswordHash, TopicName, TopicSettings, UserName};

    use super::*;

    fn caller(grants: &[(Action, &[&str])]) -> Caller {
        let mut user = User::new(UserName::new("ann").unwrap(), PasswordHash::new(""), 0);
        user.grants = grants
            .iter()
            .map(|(action, patterns)| Grant {
                action: *action,
                patterns: patterns.iter().map(|&pattern| pattern.to_owned()).collect(),
            })
            .collect();
        Caller::user(Arc::new(user))
    }

    fn topic(name: &str, owner: Option<&str>) -> Topic {
        let mut topic =
            Topic::new(TopicName::new(name).unwrap(), Incarnation::new(1), TopicSettings::default(), 0);
        topic.owner = owner.map(Into::into);
        topic
    }

    #[test]
    fn a_limited_caller_may_do_what_both_may() {
        let callers = [
            caller(&[]),
            caller(&[(Action::Admin, &[])]),
            caller(&[(Action::Produce, &["p-*"]), (Action::Consume, &["t"])]),
            caller(&[(Action::Produce, &["p-1", "t"]), (Action::Consume, &["*"])]),
        ];
        for (one, other) in callers.iter().flat_map(|one| callers.iter().map(move |other| (one, other))) {
            let limited = one.clone().limited_to(other);

            assert_eq!(limited.is_admin(), one.is_admin() && other.is_admin());
            for action in [Action::Produce, Action::Consume] {
                for name in ["t", "p-1", "p-2"] {
                    assert_eq!(limited.may(action, name), one.may(action, name) && other.may(action, name));
                }
            }
        }
    }

    #[test]
    fn each_action_takes_its_own_grant_and_owning_is_none() {
        let actions = [Action::Produce, Action::Consume, Action::Create];
        for granted in actions {
            let caller = caller(&[(granted, &["t", "p-*"])]);
            for asked in actions {
                for (name, matching) in [("t", true), ("p-1", true), ("other", false)] {
                    assert_eq!(
                        caller.may(asked, name),
                        asked == granted && matching,
                        "{granted:?} {asked:?} {name}"
                    );
                }
            }
            assert!(!caller.owns(&topic("t", None)) && !caller.owns(&topic("t", Some("bob"))));
            assert!(caller.may_see(&topic("t", None)) && caller.may_see(&topic("p-2", Some("bob"))));
            assert!(!caller.may_see(&topic("x", Some("bob"))));
        }
        let (owner, owned) = (caller(&[]), topic("t", Some("ann")));
        assert!(owner.owns(&owned) && owner.may_see(&owned));
        assert!(!owner.is_admin() && actions.iter().all(|&action| !owner.may(action, "t")));
    }

    #[test]
    fn an_admin_may_everything_but_is_not_root() {
        let admin = caller(&[(Action::Admin, &[])]);
        assert!(admin.is_admin() && !admin.is_root());
        assert!(admin.may(Action::Produce, "t") && admin.owns(&topic("t", Some("bob"))));
        assert!(Caller::anybody().is_root() && Caller::anybody().may(Action::Create, "t"));
    }
}
