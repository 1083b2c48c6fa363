//! Names each action, and the function that runs it.

use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;

use super::{Context, listing, moves, queues, receive, send, settle, tags};
use crate::{
    fault::{BAD_ACTION, Fault, Result, UNSUPPORTED},
    wire::{Input, Output},
};

macro_rules! actions {
    (frequent { $($frequent:ident => $inline:path,)* } others { $($name:ident => $run:path,)* }) => {
        /// An action of SQS.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum Action {
            $($frequent,)*
            $($name,)*
        }

        impl Action {
            pub(crate) fn named(name: &str) -> Result<Self> {
                match name {
                    $(stringify!($frequent) => Ok(Self::$frequent),)*
                    $(stringify!($name) => Ok(Self::$name),)*
                    _ => Err(not_here(name)),
                }
            }

            pub(crate) fn name(self) -> &'static str {
                match self {
                    $(Self::$frequent => stringify!($frequent),)*
                    $(Self::$name => stringify!($name),)*
                }
            }
        }

        /// Runs an action.
        pub(crate) async fn run(action: Action, context: &Context<'_>, input: Input) -> Result<Output> {
            let is_for_no_queue = matches!(action, Action::CreateQueue | Action::ListQueues);
            if is_for_no_queue && matches!(input, Input::Form(_)) && context.is_at_a_queue() {
                return Err(not_here(action.name()));
            }
            match action {
                $(Action::$frequent => $inline(context, parameters(action, input)?).await.map(Output::from),)*
                // Boxed, or each connection would have room for the largest of these futures.
                $(Action::$name => Box::pin($run(context, parameters(action, input)?)).await.map(Output::from),)*
            }
        }
    };
}

actions! {
    frequent {
        SendMessage => send::one,
        ReceiveMessage => receive::receive,
        DeleteMessage => settle::delete,
    }
    others {
        SendMessageBatch => send::batch,
        DeleteMessageBatch => settle::delete_batch,
        ChangeMessageVisibility => settle::change,
        ChangeMessageVisibilityBatch => settle::change_batch,
        CreateQueue => queues::create,
        GetQueueUrl => queues::url,
        DeleteQueue => queues::delete,
        PurgeQueue => queues::purge,
        GetQueueAttributes => queues::get_attributes,
        SetQueueAttributes => queues::set_attributes,
        ListQueues => listing::queues,
        ListDeadLetterSourceQueues => listing::dead_letter_sources,
        TagQueue => tags::add,
        UntagQueue => tags::remove,
        ListQueueTags => tags::list,
        StartMessageMoveTask => moves::start,
        ListMessageMoveTasks => moves::list,
        CancelMessageMoveTask => moves::cancel,
        AddPermission => permissions,
        RemovePermission => permissions,
    }
}

fn parameters<T: DeserializeOwned>(action: Action, input: Input) -> Result<T> {
    match action {
        Action::SendMessage | Action::SendMessageBatch => input.parse_messages(),
        _ => input.parse(),
    }
}

fn not_here(action: &str) -> Fault {
    BAD_ACTION.says(format!("The action {action} is not valid for this endpoint."))
}

async fn permissions(_: &Context<'_>, _: IgnoredAny) -> Result<Value> {
    Err(UNSUPPORTED
        .says("Queues have no permissions of their own here. Give a user grants: narad user grant"))
}
