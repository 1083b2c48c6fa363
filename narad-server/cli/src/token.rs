//! `narad user token`: creates, lists and deletes the API tokens of users.

use clap::{Args, Subcommand};
use serde_json::{Number, json};

use crate::{
    client::{Client, model::Token},
    error::{CliError, Outcome},
    output::{Output, table},
    topic::millis,
    topic_text::time_text,
};

/// The subcommands of `narad user token`.
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a token for a user and print it; it cannot be shown again
    Add(AddArgs),
    /// List the tokens of a user
    Ls {
        /// The user
        user: String,
    },
    /// Delete a token; its next request is refused
    Rm {
        /// The user
        user: String,
        /// The token's id, as `ls` shows it
        id: String,
    },
}

/// The token to create.
#[derive(Debug, Args)]
pub struct AddArgs {
    /// The user that the token logs in as
    user: String,
    /// How long the token is valid, such as 90d; by default it never expires
    #[arg(long, value_name = "DURATION", value_parser = millis)]
    expires: Option<u64>,
    /// What the token is for
    #[arg(long, value_name = "TEXT", default_value = "")]
    description: String,
}

/// Runs the command.
pub(super) async fn run(
    command: TokenCommand,
    client: &Client,
    out: &mut Output,
) -> Result<Outcome, CliError> {
    match command {
        TokenCommand::Add(args) => {
            let token = client.create_token(&args.user, &args.description, args.expires).await?;
            if out.is_json() {
                out.object(&token)?;
            } else {
                out.remark("keep this token in a safe place; it is not shown again");
                out.line(token.token.as_deref().unwrap_or_default())?;
            }
        }
        TokenCommand::Ls { user } => list(&client.tokens(&user).await?, out)?,
        TokenCommand::Rm { user, id } => {
            client.delete_token(&user, &id).await?;
            let object = json!({ "username": user, "id": id, "deleted": true });
            out.result(&object, format_args!("deleted token {id} of {user}"))?;
        }
    }
    Ok(Outcome::Complete)
}

fn list(tokens: &[Token], out: &mut Output) -> Result<(), CliError> {
    if out.is_json() {
        return Ok(tokens.iter().try_for_each(|token| out.object(token))?);
    }
    let rows =
        tokens.iter().map(|token| (&token.id, token.created_at_ms, token.expires_at_ms, &token.description));
    Ok(out.line(list_table(rows))?)
}

/// Returns a table of credentials from their ids, times of creation and expiry, and descriptions.
pub(super) fn list_table<'a>(
    rows: impl Iterator<Item = (&'a String, i64, Option<i64>, &'a String)>,
) -> String {
    let time = |ms: i64| time_text(&Number::from(ms / 1000));
    let rows: Vec<[String; 4]> = rows
        .map(|(id, created, expires, description)| {
            [id.clone(), time(created), expires.map_or_else(|| "never".to_owned(), time), description.clone()]
        })
        .collect();
    table(["ID", "CREATED", "EXPIRES", "DESCRIPTION"], [false; 4], &rows)
}
