//! `narad user token` and `narad user key`: create, list and delete the API tokens of users, and the access keys with
//! which clients of SQS sign their requests.

use clap::Subcommand;
use serde_json::{Number, json};

use crate::{client::Client, error::CliError, output::Output, topic::millis, topic_text::time_text};

const COLUMNS: [&str; 4] = ["ID", "CREATED", "EXPIRES", "DESCRIPTION"];

/// The subcommands for tokens, and for access keys.
#[derive(Debug, Subcommand)]
pub enum CredentialCommand {
    /// Create one for a user and print it; its secret cannot be shown again
    Add {
        /// The user whose grants count for it
        user: String,
        /// How long it is valid, such as 90d; by default it never expires
        #[arg(long, value_name = "DURATION", value_parser = millis)]
        expires: Option<u64>,
        /// What it is for
        #[arg(long, value_name = "TEXT", default_value = "")]
        description: String,
    },
    /// List those of a user
    Ls {
        /// The user
        user: String,
    },
    /// Delete one; its next request is refused
    Rm {
        /// The user
        user: String,
        /// Its id, as `ls` shows it
        id: String,
    },
}

/// Runs `narad user token`.
pub(super) async fn token(
    command: CredentialCommand,
    client: &Client,
    out: &mut Output,
) -> Result<(), CliError> {
    match command {
        CredentialCommand::Add { user, expires, description } => {
            let token = client.create_token(&user, &description, expires).await?;
            out.remark("keep this token in a safe place; it is not shown again");
            out.result(&token, token.token.as_deref().unwrap_or_default())?;
        }
        CredentialCommand::Ls { user } => {
            out.list(&client.tokens(&user).await?, COLUMNS, [false; 4], |token| {
                row(&token.id, token.created_at_ms, token.expires_at_ms, &token.description)
            })?
        }
        CredentialCommand::Rm { user, id } => {
            client.delete_token(&user, &id).await?;
            let object = json!({ "username": user, "id": id, "deleted": true });
            out.result(&object, format_args!("deleted token {id} of {user}"))?;
        }
    }
    Ok(())
}

/// Runs `narad user key`.
pub(super) async fn key(
    command: CredentialCommand,
    client: &Client,
    out: &mut Output,
) -> Result<(), CliError> {
    match command {
        CredentialCommand::Add { user, expires, description } => {
            let key = client.create_access_key(&user, &description, expires).await?;
            let id = &key.access_key_id;
            let secret = key.secret_access_key.as_deref().unwrap_or_default();
            out.remark("keep this secret in a safe place; it is not shown again");
            out.result(&key, format_args!("AWS_ACCESS_KEY_ID={id}\nAWS_SECRET_ACCESS_KEY={secret}"))?;
        }
        CredentialCommand::Ls { user } => {
            out.list(&client.access_keys(&user).await?, COLUMNS, [false; 4], |key| {
                row(&key.access_key_id, key.created_at_ms, key.expires_at_ms, &key.description)
            })?
        }
        CredentialCommand::Rm { user, id } => {
            client.delete_access_key(&user, &id).await?;
            let object = json!({ "username": user, "access_key_id": id, "deleted": true });
            out.result(&object, format_args!("deleted access key {id} of {user}"))?;
        }
    }
    Ok(())
}

fn row(id: &str, created_at_ms: i64, expires_at_ms: Option<i64>, description: &str) -> [String; 4] {
    let time = |ms: i64| time_text(&Number::from(ms / 1000));
    let expires = expires_at_ms.map_or_else(|| "never".to_owned(), time);
    [id.to_owned(), time(created_at_ms), expires, description.to_owned()]
}
