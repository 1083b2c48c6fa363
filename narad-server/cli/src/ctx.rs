//! `narad ctx`: save, list, select and remove brokers.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use narad_core::units::secret::Secret;
use serde_json::json;

use crate::{
    client::{Client, DEFAULT_SERVER, TlsFiles, without_secrets},
    contexts::{Context, Contexts},
    error::{CliError, Outcome},
    output::{Output, or_dash, table},
    password::{PasswordSource, first_line},
    target::Target,
};

/// The subcommands of `narad ctx`.
#[derive(Debug, Subcommand)]
pub enum CtxCommand {
    /// Save a broker under a name, with its --server and --user
    #[command(
        after_help = "The first context is selected at once. The password is read from --password-file, from \
        NARAD_PASS, or typed, and kept in $XDG_CONFIG_HOME/narad/contexts.json or ~/.narad/contexts.json, which only \
        you can read."
    )]
    Add(AddArgs),
    /// List the contexts; the selected one is marked
    Ls,
    /// Use this context whenever neither --server nor --context is given
    Select {
        /// The context
        name: String,
    },
    /// Remove a context
    Rm {
        /// The context
        name: String,
    },
}

/// The context to save. It replaces one with the same name.
#[derive(Debug, Args)]
pub struct AddArgs {
    /// Its name
    name: String,
    #[command(flatten)]
    password: PasswordSource,
    /// Save the API token in the first line of this file, instead of a user and a password; - is standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["password_file", "no_password"])]
    token_file: Option<PathBuf>,
    /// Save no password; it is read from NARAD_PASS or asked for each time
    #[arg(long, conflicts_with = "password_file")]
    no_password: bool,
}

/// Runs the command.
pub(super) fn run(command: CtxCommand, target: &Target, out: &mut Output) -> Result<Outcome, CliError> {
    let mut contexts = Contexts::load()?;
    match command {
        CtxCommand::Add(args) => {
            let context = context(&args, target)?;
            let shown = without_secrets(&context.server);
            let is_replaced = contexts.contexts.insert(args.name.clone(), context).is_some();
            let selected = contexts.selected.get_or_insert_with(|| args.name.clone());
            let is_selected = *selected == args.name;
            contexts.save()?;
            let told = json!({ "context": args.name, "server": shown, "selected": is_selected,
                "replaced": is_replaced });
            let done_what = if is_replaced { "replaced" } else { "kept" };
            let name = &args.name;
            let use_it = if is_selected {
                "selected".to_owned()
            } else {
                format!("not selected: `narad ctx select {name}` does")
            };
            out.result(&told, format!("{done_what} {name}: {shown} ({use_it})"))?;
        }
        CtxCommand::Ls => list(&contexts, out)?,
        CtxCommand::Select { name } => {
            contexts.get(&name)?;
            contexts.selected = Some(name.clone());
            contexts.save()?;
            out.result(&json!({ "context": name, "selected": true }), format!("selected {name}"))?;
        }
        CtxCommand::Rm { name } => {
            contexts.get(&name)?;
            contexts.contexts.remove(&name);
            let was_selected = contexts.selected.take_if(|selected| *selected == name).is_some();
            contexts.save()?;
            let from_now = if was_selected {
                format!("; none is selected now: without --server or --context, {DEFAULT_SERVER} is asked")
            } else {
                String::new()
            };
            let told = json!({ "context": name, "removed": true, "was_selected": was_selected });
            out.result(&told, format!("forgot {name}{from_now}"))?;
        }
    }
    Ok(Outcome::Complete)
}

fn context(args: &AddArgs, target: &Target) -> Result<Context, CliError> {
    let server = target.server.clone().ok_or_else(|| CliError::Usage("give --server URL".to_owned()))?;
    // Check the address now, not at its first use.
    let TlsFiles { ca, client } = target.tls(None);
    let absolute = |path: Option<PathBuf>| path.map(std::path::absolute).transpose();
    let tls = TlsFiles { ca: absolute(ca)?, client: absolute(client)? };
    Client::new(&server, &tls)?;
    let mut context = Context { server, ca_file: tls.ca, client_cert: tls.client, ..Context::default() };
    let text = |secret: Secret| secret.expose_text().map(|text| text.to_owned().into());
    if let Some(file) = &args.token_file {
        context.token = text(first_line(file, "token")?);
    } else if let Some(user) = target.acting_user.clone().filter(|user| !user.is_empty()) {
        context.password = if args.no_password { None } else { text(args.password.read(&user)?) };
        context.user = Some(user);
    }
    Ok(context)
}

fn list(contexts: &Contexts, out: &mut Output) -> Result<(), CliError> {
    let is_selected = |name: &String| contexts.selected.as_ref() == Some(name);
    if out.is_json() {
        for (name, context) in &contexts.contexts {
            let told = json!({ "context": name, "server": without_secrets(&context.server), "user": context.user,
                "selected": is_selected(name) });
            out.object(&told)?;
        }
        return Ok(());
    }
    if contexts.contexts.is_empty() {
        out.remark("no contexts yet; `narad --server URL --user NAME ctx add CONTEXT` keeps one");
        return Ok(());
    }
    let rows = contexts.contexts.iter().map(|(name, context)| {
        let mark = if is_selected(name) { "*" } else { "" };
        [mark.to_owned(), name.clone(), without_secrets(&context.server), or_dash(context.user.as_ref())]
    });
    Ok(out.line(table(["", "CONTEXT", "SERVER", "USER"], [false; 4], &Vec::from_iter(rows)))?)
}
