//! `narad user`: creates, lists and deletes users, and changes their grants and passwords.

use clap::{Args, Subcommand};
use serde_json::json;

use crate::{
    client::{
        Client,
        model::{Grant, User},
    },
    credentials::{self, CredentialCommand},
    error::{CliError, Outcome},
    output::{Output, or_dash},
    password::PasswordSource,
    quotas::{self, UserLimits},
};

/// The subcommands of `narad user`.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Create a user; its password is in --password-file or NARAD_NEW_PASSWORD, or typed
    Add(AddArgs),
    /// List the users by name
    Ls,
    /// Delete a user; its topics stay, without an owner
    Rm {
        /// The user
        name: String,
    },
    /// Replace all grants of a user
    Grant(GrantArgs),
    /// Manage API tokens, with which programs log in as a user
    #[command(subcommand)]
    Token(CredentialCommand),
    /// Manage access keys, with which clients of SQS sign as a user
    #[command(subcommand)]
    Key(CredentialCommand),
    /// Change how much a user may produce, consume and store
    Limit(LimitArgs),
    /// Change a user's password: it is in --password-file or NARAD_NEW_PASSWORD, or typed
    Passwd(PasswdArgs),
    /// Free a transactional id of Kafka from its user, so that another user can take it
    Release {
        /// The producer's transactional.id
        transactional_id: String,
    },
}

/// The user to create.
#[derive(Debug, Args)]
pub struct AddArgs {
    /// Its name: 1 to 64 of A-Z a-z 0-9 . _ -
    name: String,
    /// What it may do: ACTION:PATTERN,PATTERN with the action produce, consume, create or monitor and topics or prefixes that
    /// end in *; or admin
    #[arg(long = "grant", value_name = "GRANT", value_parser = grant)]
    grants: Vec<Grant>,
    #[command(flatten)]
    limits: UserLimits,
    #[command(flatten)]
    password: PasswordSource,
}

/// A user's new grants.
#[derive(Debug, Args)]
pub struct GrantArgs {
    /// The user
    name: String,
    /// As for `user add`
    #[arg(long = "grant", value_name = "GRANT", value_parser = grant, required_unless_present = "none")]
    grants: Vec<Grant>,
    /// Remove all grants
    #[arg(long, conflicts_with = "grants")]
    none: bool,
}

/// A user's new limits. Those that are missing stay as they are.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true).args([
    "max_bytes_per_second", "max_messages_per_second", "max_bytes", "max_topics",
]))]
pub struct LimitArgs {
    /// The user
    name: String,
    #[command(flatten)]
    limits: UserLimits,
}

/// A user's new password.
#[derive(Debug, Args)]
pub struct PasswdArgs {
    /// The user
    name: String,
    /// Make keys for a login by SCRAM in any case. An admin needs it on a broker without NARAD_ACCESS_KEY_SECRET; its
    /// password is then much cheaper to guess from a backup
    #[arg(long)]
    scram: bool,
    #[command(flatten)]
    password: PasswordSource,
}

/// Runs the command.
pub(super) async fn run(
    command: UserCommand,
    client: &Client,
    out: &mut Output,
) -> Result<Outcome, CliError> {
    match command {
        UserCommand::Add(args) => {
            let password = args.password.read_new(&args.name)?.expose().into();
            show(
                &client.create_user(&args.name, &password, &args.grants, &args.limits).await?,
                "created",
                out,
            )?;
        }
        UserCommand::Ls => list(&client.users().await?, out)?,
        UserCommand::Rm { name } => {
            client.delete_user(&name).await?;
            confirm(&name, "deleted", out)?;
        }
        UserCommand::Grant(args) => {
            show(&client.set_grants(&args.name, &args.grants).await?, "changed", out)?;
        }
        UserCommand::Key(command) => credentials::key(command, client, out).await?,
        UserCommand::Token(command) => credentials::token(command, client, out).await?,
        UserCommand::Limit(args) => {
            show(&client.set_limits(&args.name, &args.limits).await?, "changed", out)?;
        }
        UserCommand::Passwd(args) => {
            let password = args.password.read_new(&args.name)?.expose().into();
            client.set_password(&args.name, &password, args.scram).await?;
            confirm(&args.name, "changed", out)?;
        }
        UserCommand::Release { transactional_id: id } => {
            client.release_transactional_id(&id).await?;
            out.result(&json!({ "transactional_id": id, "released": true }), format_args!("released {id}"))?;
        }
    }
    Ok(Outcome::Complete)
}

fn confirm(name: &str, done: &str, out: &mut Output) -> Result<(), CliError> {
    Ok(out.result(&json!({ "username": name, done: true }), format_args!("{done} {name}"))?)
}

fn show(user: &User, done: &str, out: &mut Output) -> Result<(), CliError> {
    let limits = limits_text(user).map_or_else(String::new, |limits| format!("; at most {limits}"));
    Ok(out.result(user, format_args!("{done} {}: {}{limits}", user.username, grants_text(user)))?)
}

fn list(users: &[User], out: &mut Output) -> Result<(), CliError> {
    let row = |user: &User| [user.username.clone(), grants_text(user), or_dash(limits_text(user))];
    Ok(out.list(users, ["USER", "GRANTS", "LIMITS"], [false; 3], row)?)
}

fn limits_text(user: &User) -> Option<String> {
    quotas::text(user.rest.get("limits")?.as_object()?)
}

fn grants_text(user: &User) -> String {
    if user.root {
        return "root".to_owned();
    }
    let texts: Vec<String> = user
        .grants
        .iter()
        .map(|grant| match grant.patterns.is_empty() {
            true => grant.action.clone(),
            false => format!("{}:{}", grant.action, grant.patterns.join(",")),
        })
        .collect();
    if texts.is_empty() { "no grants".to_owned() } else { texts.join(" ") }
}

/// Parses `ACTION:PATTERN,PATTERN`, or `admin`.
fn grant(text: &str) -> Result<Grant, String> {
    let (action, patterns) = text.split_once(':').unwrap_or((text, ""));
    let patterns: Vec<String> =
        patterns.split(',').filter(|one| !one.is_empty()).map(str::to_owned).collect();
    match (action, patterns.is_empty()) {
        ("admin", true) | ("produce" | "consume" | "create" | "monitor", false) => {
            Ok(Grant { action: action.to_owned(), patterns })
        }
        _ => {
            Err("give produce:PATTERN, consume:PATTERN, create:PATTERN or monitor:PATTERN, or admin"
                .to_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_is_an_action_and_its_topics() {
        let parsed = grant("produce:orders,eu-*").unwrap();
        assert_eq!(
            (parsed.action.as_str(), parsed.patterns),
            ("produce", vec!["orders".into(), "eu-*".into()])
        );
        assert!(grant("admin").unwrap().patterns.is_empty());
        for bad in ["", "produce", "produce:", "admin:*", "delete:x", ":x"] {
            assert!(grant(bad).is_err(), "{bad}");
        }
    }
}
