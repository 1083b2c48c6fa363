//! The attributes of a queue that are JSON documents.

use serde_json::{Value, json};

use super::Queue;
use crate::{
    actions::Context,
    fault::{BAD_ATTRIBUTE_VALUE, NO_QUEUE, Result, UNSUPPORTED, bad_value},
};

/// Returns the name in the ARN of a queue. Its region and its account do not count.
pub(crate) fn name_in_arn(arn: &str) -> Option<&str> {
    match arn.split(':').collect::<Vec<_>>()[..] {
        ["arn", _, "sqs", _, _, name] => Some(name),
        _ => None,
    }
}

/// Where dead letters go, and after how many receives.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Redrive {
    pub(super) target: String,
    pub(super) count: u32,
}

impl Redrive {
    /// Reads a `RedrivePolicy`. Also returns it as it is answered back.
    pub(super) fn parse(text: &str) -> Result<(Self, String)> {
        let refuse = |reason: &str| bad_value("RedrivePolicy", text, reason);
        let policy = serde_json::from_str(text).ok().filter(Value::is_object);
        let policy = policy.ok_or_else(|| refuse("Redrive policy is not a valid JSON map."))?;
        let field = |name: &str| {
            policy.get(name).ok_or_else(|| {
                refuse(&format!("Redrive policy does not contain mandatory attribute: {name}."))
            })
        };
        let (arn, given) = (field("deadLetterTargetArn")?, field("maxReceiveCount")?);
        let target = arn
            .as_str()
            .and_then(name_in_arn)
            .ok_or_else(|| refuse("Invalid value for deadLetterTargetArn."))?;
        let digits = given.as_str().map_or_else(|| given.to_string(), str::to_owned);
        let count = digits.parse().ok().filter(|count| (1..=1000).contains(count)).ok_or_else(|| {
            refuse(&format!(
                "Invalid value for maxReceiveCount: {digits}, valid values are from 1 to 1000 both inclusive."
            ))
        })?;
        let answer = match given.is_number() {
            true => text.to_owned(),
            false => json!({ "deadLetterTargetArn": arn, "maxReceiveCount": count }).to_string(),
        };
        Ok((Self { target: target.to_owned(), count }, answer))
    }

    /// Checks that the target takes the dead letters of the queue `source`. `text` is the policy as it was given.
    pub(super) async fn check_target(
        &self,
        text: &str,
        source: &str,
        is_fifo: bool,
        context: &Context<'_>,
    ) -> Result<()> {
        let refusal = match context.queue_named(&self.target).await {
            Err(fault) if fault.code == NO_QUEUE => Some("Dead letter target does not exist."),
            target => why_no_target(&target?, source, is_fifo),
        };
        refusal.map_or(Ok(()), |reason| Err(bad_value("RedrivePolicy", text, reason)))
    }
}

/// Returns why `target` does not take the dead letters of the queue `source`.
pub(super) fn why_no_target(target: &Queue, source: &str, is_fifo: bool) -> Option<&'static str> {
    if target.is_fifo() != is_fifo {
        return Some("Dead-letter queue must be same type of queue as the source.");
    }
    let allowed = allowed_sources(target.stored("RedriveAllowPolicy")?).ok()??;
    let refusal = "The RedriveAllowPolicy of the dead-letter queue does not allow this source queue.";
    allowed.iter().all(|name| name != source).then_some(refusal)
}

/// Returns the `RedrivePolicy` of a queue. The settings of its topic decide, because `/v1` can change them too.
pub(super) fn redrive_policy_of(queue: &Queue, arn: &dyn Fn(&str) -> String) -> Option<String> {
    let settings = &queue.topic.settings;
    let given = queue.stored("RedrivePolicy").and_then(|text| Redrive::parse(text).ok());
    if settings.dead_letter.is_none() {
        return given.filter(|(given, _)| given.target == queue.name()).map(|(_, text)| text);
    }
    let count = Some(settings.max_deliveries).filter(|&count| count > 0)?;
    let own = Redrive { target: settings.dead_letter.as_deref()?.to_owned(), count };
    let made = || json!({ "deadLetterTargetArn": arn(&own.target), "maxReceiveCount": count }).to_string();
    Some(given.filter(|(given, _)| *given == own).map_or_else(made, |(_, text)| text))
}

/// Reads a `RedriveAllowPolicy`. Returns the names of the queues that it allows, or `None` for all.
pub(super) fn allowed_sources(text: &str) -> Result<Option<Vec<String>>> {
    let refuse = |reason| bad_value("RedriveAllowPolicy", text, reason);
    let policy: Value =
        serde_json::from_str(text).map_err(|_| refuse("Redrive allow policy is not a valid JSON map."))?;
    let arns = policy.get("sourceQueueArns").and_then(Value::as_array).filter(|arns| !arns.is_empty());
    match (policy.get("redrivePermission").and_then(Value::as_str), arns) {
        (Some("allowAll"), None) => Ok(None),
        (Some("denyAll"), None) => Ok(Some(Vec::new())),
        (Some("byQueue"), Some(arns)) if arns.len() <= 10 => {
            let names = arns.iter().map(|arn| name_in_arn(arn.as_str()?).map(str::to_owned));
            names.collect::<Option<_>>().map(Some).ok_or_else(|| refuse("Invalid value for sourceQueueArns."))
        }
        _ => Err(refuse(
            "redrivePermission must be allowAll, denyAll, or byQueue with 1 to 10 sourceQueueArns.",
        )),
    }
}

/// Checks a `Policy`. It has no effect, so one that forbids something is refused.
pub(super) fn check_policy(text: &str) -> Result<()> {
    let policy = serde_json::from_str(text).ok().filter(Value::is_object);
    let policy = policy.ok_or_else(|| BAD_ATTRIBUTE_VALUE.says("Invalid value for the parameter Policy."))?;
    let statements =
        policy.get("Statement").map(|all| all.as_array().map_or(std::slice::from_ref(all), Vec::as_slice));
    let mut effects =
        statements.unwrap_or_default().iter().filter_map(|statement| statement.get("Effect")?.as_str());
    if effects.any(|effect| effect.eq_ignore_ascii_case("Deny")) {
        return Err(UNSUPPORTED
            .says("A Policy has no effect here, so one with a Deny is refused. Use the grants of users."));
    }
    Ok(())
}
