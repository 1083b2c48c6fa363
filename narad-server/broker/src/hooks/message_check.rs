//! `MessageCheck`: refuses a message, or adds headers to it.

use narad_core::format::Headers;
use narad_meta::Topic;
use narad_security::Caller;

/// A message on its way into a topic, as a [`MessageCheck`] sees it.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Incoming<'a> {
    /// The caller that sends it.
    pub caller: &'a Caller,
    /// The topic that it goes to.
    pub topic: &'a Topic,
    /// Its key; empty if it has none.
    pub key: &'a [u8],
    /// Its payload; empty only for a [tombstone](crate::Message::is_tombstone).
    pub payload: &'a [u8],
    /// Its headers, with the trace context and those of the broker and the front end.
    pub headers: &'a Headers,
}

impl<'a> Incoming<'a> {
    /// Creates a message without a key, to test a check.
    pub fn new(caller: &'a Caller, topic: &'a Topic, payload: &'a [u8], headers: &'a Headers) -> Self {
        Self { caller, topic, key: &[], payload, headers }
    }
}

/// The decision of a [`MessageCheck`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// The message goes on as it is.
    Accept,
    /// The message goes on with these headers. They replace its own of the same names, in any letter case, so a client
    /// cannot forge them.
    AddHeaders(Headers),
    /// The message is refused. The client gets this reason.
    Refuse(String),
}

/// Looks at each message before the broker stores it.
///
/// Without a check, the broker takes each message that its limits, schemas and quotas allow.
///
/// # Contract
/// 1. The check sees each message that a caller sends, once, whatever the call and the front end. In a cluster, it runs
///    at the node that takes the request. It may see a message again if the client repeats the request.
/// 2. It runs after the checks of grants, sizes and the schema, and before those of quotas. So a message that it
///    accepts is not always stored.
/// 3. A refusal stores nothing of the batch, and ends the checks of that batch. The caller gets
///    [`Refused`](crate::BrokerError::Refused) with the reason, and HTTP answers 400.
/// 4. Added headers count against quotas and against the limits of a message, together with the trace context. A
///    message that exceeds a limit with them is refused. Their names must not begin with `narad-`.
/// 5. The check does not see the broker's own copies: those for child topics, dead letters, and dead letters that go back
///    to their origin. They keep the added headers. It does not see the audit log or a restore either. It does see a
///    redrive to a named topic, with the caller of the redrive. A message that it refuses then stays where it is.
/// 6. Many calls run at once, in the tasks that serve clients. So a check does no I/O and does not block. If it panics
///    or adds a name of the broker, nothing of the batch is stored, and HTTP answers 500.
///
/// # Example
///
/// ```
/// use narad_broker::hooks::{Incoming, MessageCheck, Verdict};
///
/// struct Keyed;
///
/// impl MessageCheck for Keyed {
///     fn check(&self, message: &Incoming<'_>) -> Verdict {
///         if message.topic.name.starts_with("orders") && message.key.is_empty() {
///             return Verdict::Refuse("an order needs the customer as its key".to_owned());
///         }
///         Verdict::Accept
///     }
/// }
/// ```
///
/// # The usual mistake
///
/// Guarding a topic, but not its parent and the topics that send it their dead letters. Their messages arrive unchecked.
/// Only the topic's owner or an admin can make such links in a broker that has a check.
pub trait MessageCheck: Send + Sync + 'static {
    /// Decides what happens to one message.
    fn check(&self, message: &Incoming<'_>) -> Verdict;
}
