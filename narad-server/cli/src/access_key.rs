//! `narad user key`: creates, lists and deletes the access keys with which clients of SQS sign their requests.

use clap::{Args, Subcommand};
use serde_json::json;

use crate::{
    client::{Client, model::AccessKey},
    error::{CliError, Outcome},
    output::Output,
    token::list_table,
    topic::millis,
};

/// The subcommands of `narad user key`.
#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// Create an access key for a user and print it; its secret cannot be shown again
    Add(AddArgs),
    /// List the access keys of a user
    Ls {
        /// The user
        user: String,
    },
    /// Delete an access key; its next request is refused
    Rm {
        /// The user
        user: String,
        /// The key's id, as `ls` shows it
        id: String,
    },
}

/// The key to create.
#[derive(Debug, Args)]
pub struct AddArgs {
    /// The user whose grants count for the key
    user: String,
    /// How long the key is valid, such as 90d; by default it never expires
    #[arg(long, value_name = "DURATION", value_parser = millis)]
    expires: Option<u64>,
    /// What the key is for
    #[arg(long, value_name = "TEXT", default_value = "")]
    description: String,
}

/// Runs the command.
pub(super) async fn run(command: KeyCommand, client: &Client, out: &mut Output) -> Result<Outcome, CliError> {
    match command {
        KeyCommand::Add(args) => {
            let key = client.create_access_key(&args.user, &args.description, args.expires).await?;
            if out.is_json() {
                out.object(&key)?;
            } else {
                out.remark("keep this secret in a safe place; it is not shown again");
                out.line(format_args!("AWS_ACCESS_KEY_ID={}", key.access_key_id))?;
                out.line(format_args!(
                    "AWS_SECRET_ACCESS_KEY={}",
                    key.secret_access_key.unwrap_or_default()
                ))?;
            }
        }
        KeyCommand::Ls { user } => list(&client.access_keys(&user).await?, out)?,
        KeyCommand::Rm { user, id } => {
            client.delete_access_key(&user, &id).await?;
            let object = json!({ "username": user, "access_key_id": id, "deleted": true });
            out.result(&object, format_args!("deleted access key {id} of {user}"))?;
        }
    }
    Ok(Outcome::Complete)
}

fn list(keys: &[AccessKey], out: &mut Output) -> Result<(), CliError> {
    if out.is_json() {
        return Ok(keys.iter().try_for_each(|key| out.object(key))?);
    }
    let rows =
        keys.iter().map(|key| (&key.access_key_id, key.created_at_ms, key.expires_at_ms, &key.description));
    Ok(out.line(list_table(rows))?)
}
