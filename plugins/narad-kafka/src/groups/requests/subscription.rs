//! Keeps the subscriptions in a group of KIP-848 up to date (KA-90).

use std::sync::Arc;

use kafka_protocol::messages::ConsumerGroupHeartbeatRequest;

use crate::{
    budget::FULL_REASON,
    fault::{Fault, Result},
    groups::{
        access::Access,
        consumer::{Interest, Question, Subscription},
        protocol::Group,
    },
};

/// Returns the subscription that a heartbeat brings. `None` if its sender keeps the one that it has.
pub(super) async fn changed(
    access: &Access<'_>,
    member_id: &str,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<Option<Subscription>> {
    let names = request.subscribed_topic_names.as_ref();
    let regex = request.subscribed_topic_regex.as_deref();
    let joins = request.member_epoch == 0;
    if request.member_epoch < 0 || (names.is_none() && regex.is_none()) {
        return Ok(None);
    }
    let known =
        if joins { Some(Arc::default()) } else { of_member(access, member_id).map(|own| own.interest) };
    let Some(known) = known else { return Ok(None) };
    let interest = Interest {
        names: match names {
            Some(names) => names.iter().map(|name| name.to_string()).collect(),
            None => known.names.clone(),
        },
        regex: regex.unwrap_or(&known.regex).to_owned(),
    };
    if !joins && interest == *known {
        return Ok(None);
    }
    to(access, interest).await.map(Some)
}

/// Returns the caller's subscription to `interest`.
pub(super) async fn to(access: &Access<'_>, interest: Interest) -> Result<Subscription> {
    let broker = &access.context.shared.broker;
    let catalog = &access.groups().catalog;
    let version = catalog.version(broker);
    let question = Question::of(Arc::new(interest), access.client());
    let known =
        access.groups().read(access.id, |group| group.as_consumer()?.subscription_for(&question, version));
    if let Some(known) = known {
        return Ok(known);
    }
    let topics = Arc::new(catalog.topics(broker, version, &question).await?);
    Ok(Subscription { interest: question.interest, topics, version, has_own_grants: true })
}

/// Looks up the topics of all members again, if those of this one may have changed.
pub(super) async fn renew(access: &Access<'_>, member_id: &str) -> Result<()> {
    let broker = &access.context.shared.broker;
    let groups = access.groups();
    let version = groups.catalog.version(broker);
    if of_member(access, member_id).is_none_or(|own| own.is_current(version)) {
        return Ok(());
    }
    let _turn = groups.turn_to_renew(access.id).await;
    let client = access.client();
    let ask = |group: &Group| Some(group.as_consumer()?.questions(version, Some((member_id, &client))));
    let questions = groups.read(access.id, ask).unwrap_or_default();
    let answers = groups.catalog.answer(broker, version, questions).await?;
    groups.update(access.id, |group, _| match group {
        Group::Consumer(group) => {
            group.renew(answers, &client.payer).map_err(|full| Fault::new(full, FULL_REASON))
        }
        _ => Ok(()),
    })
}

fn of_member(access: &Access<'_>, member_id: &str) -> Option<Subscription> {
    access
        .groups()
        .read(access.id, |group| Some(group.as_consumer()?.members.get(member_id)?.subscription.clone()))
}
