//! `narad topic attach`, `detach` and `children`: links between a parent topic and its children.

use clap::{Args, Subcommand};
use narad_core::units::duration::shown;
use serde_json::{Value, json};

use crate::{
    client::{Client, model::Topic},
    error::CliError,
    output::{Output, bound_of_sum},
    topic::millis,
};

/// The subcommands for a topic's children.
#[derive(Debug, Subcommand)]
pub enum LinkCommand {
    /// Copy every message of a topic to another one, from now on
    Attach(AttachArgs),
    /// Stop copying a topic's messages to a child, which keeps what it has
    Detach {
        /// The topic whose messages are copied
        parent: String,
        /// The topic that they are copied to
        child: String,
    },
    /// List the topics that a topic's messages are copied to, and how far behind they are
    Children {
        /// The topic whose messages are copied
        parent: String,
    },
}

/// The topics to link.
#[derive(Debug, Args)]
pub struct AttachArgs {
    /// The topic whose messages are copied
    parent: String,
    /// The topic that they are copied to
    child: String,
    /// How old a message must be before it is copied, such as 10m; at most a year. A child with a delay takes no other
    /// messages
    #[arg(long, value_name = "DURATION", value_parser = millis, default_value = "0s")]
    delay: u64,
}

/// Runs the command.
pub(super) async fn run(command: LinkCommand, client: &Client, out: &mut Output) -> Result<(), CliError> {
    match command {
        LinkCommand::Attach(AttachArgs { parent, child, delay }) => {
            let topic = client.attach(&parent, &child, delay).await?;
            let text = format!("attached {child} to {parent}: messages are copied {}", after(delay));
            Ok(out.result(&topic, text)?)
        }
        LinkCommand::Detach { parent, child } => {
            client.detach(&parent, &child).await?;
            let object = json!({ "parent": parent, "child": child, "detached": true });
            Ok(out.result(&object, format_args!("detached {child} from {parent}"))?)
        }
        LinkCommand::Children { parent } => children(&parent, client, out).await,
    }
}

async fn children(parent: &str, client: &Client, out: &mut Output) -> Result<(), CliError> {
    let children = client.children(parent).await?.children;

    if children.is_empty() {
        out.remark(format_args!("{parent} has no children; `narad topic attach` gives it one"));
        return Ok(());
    }
    Ok(out.list(&children, ["CHILD", "DELAY", "BEHIND"], [false, false, true], |child| {
        let lag = format!("{}{}", bound_of_sum(child.lag_complete, child.lag_exact), child.lag_messages);
        [child.name.clone(), shown(child.delay_ms), lag]
    })?)
}

/// Describes the topic's parent or children; `None` if it has neither.
pub(super) fn linked(topic: &Topic) -> Option<String> {
    let field = |name: &str| topic.rest.get(name);
    if let Some(parent) = field("parent").and_then(Value::as_str) {
        let delay_ms = field("fanout_delay_ms").and_then(Value::as_u64).unwrap_or_default();
        return Some(format!("child of {parent}, copied {}", after(delay_ms)));
    }
    let children = field("children").and_then(Value::as_array)?;
    let names: Vec<&str> = children.iter().filter_map(Value::as_str).collect();
    (!names.is_empty()).then(|| format!("parent of {}", names.join(", ")))
}

fn after(delay_ms: u64) -> String {
    match delay_ms {
        0 => "at once".to_owned(),
        ms => format!("after {}", shown(ms)),
    }
}
