//! `narad config`: checks settings, prints their JSON Schema, or shows the settings in force.
//!
//! It reads the file and the environment like `serve`, but opens no address, data directory or bucket.

use clap::Subcommand;
use narad_cli::{CliError, Outcome, Output};
use serde_json::json;

use super::{ServeArgs, bucket};
use crate::{
    config::{self, ConfigErrors, Settings},
    serve::{Builder, TopicsFile},
};

/// The subcommands of `narad config`.
#[derive(Debug, Subcommand)]
pub(super) enum ConfigCommand {
    /// List all errors in the settings; without any, `serve` would start with the same arguments
    #[command(
        after_help = "Reads the file, this environment and the files for TLS, and opens nothing else. Exit status: 0 when the settings \
        can be used, else 1."
    )]
    Check(ServeArgs),
    /// Write the JSON Schema of a configuration file, for editors and for checking files elsewhere
    Schema,
    /// Show every setting in force and where it comes from; secrets are masked
    #[command(
        after_help = "With --json one object a line: key, value, layer (default, dev, file, environment, flag) and \
        name (the file, variable or flag; absent for defaults)."
    )]
    Show(ServeArgs),
}

/// Runs the command.
pub(super) fn run(command: ConfigCommand, builder: &Builder, out: &mut Output) -> Result<Outcome, CliError> {
    match command {
        ConfigCommand::Check(args) => check(args, builder, out),
        ConfigCommand::Schema => schema(builder, out),
        ConfigCommand::Show(args) => show(args, builder, out),
    }
}

fn read(args: ServeArgs, builder: &Builder) -> Result<Settings, ConfigErrors> {
    let flags = args.more_flags();
    builder.settings(&args.into(), &flags)
}

fn check(args: ServeArgs, builder: &Builder, out: &mut Output) -> Result<Outcome, CliError> {
    let topics = args.apply.as_deref().and_then(|path| TopicsFile::read(path).err());
    let (mut errors, strangers) = match read(args, builder) {
        Ok(settings) => {
            let tls = narad_http::Tls::load(&settings.config.http).err().map(|error| error.to_string());
            let front_end = builder.sections().check(&settings.config).map(|error| error.to_string());
            (
                [tls, front_end, unusable_bucket(&settings)].into_iter().flatten().collect::<Vec<_>>(),
                settings.strangers,
            )
        }
        Err(errors) => (errors.iter().map(ToString::to_string).collect(), Vec::new()),
    };
    errors.extend(topics.map(|error| error.to_string()));
    if out.is_json() {
        out.object(&json!({ "ok": errors.is_empty(), "errors": errors, "ignored_variables": strangers }))?;
        return Ok(Outcome::of(errors.is_empty()));
    }
    for name in strangers {
        out.complain(format_args!("{name} is no setting of this version, and is ignored"));
    }
    for error in &errors {
        out.complain(error);
    }
    if errors.is_empty() {
        out.line("the settings can be used")?;
    }
    Ok(Outcome::of(errors.is_empty()))
}

/// Returns why `serve` would refuse the bucket before its first request.
fn unusable_bucket(settings: &Settings) -> Option<String> {
    let reason = bucket::check_url(settings.config.bucket.url.as_deref()?).err()?;
    let setting = settings.in_force().into_iter().find(|setting| setting.key == "bucket.url")?;
    Some(format!("bucket.url: {reason} ({})", setting.source))
}

fn schema(builder: &Builder, out: &mut Output) -> Result<Outcome, CliError> {
    let schema = config::schema(builder.registry(), &builder.sections().all());
    out.result(&schema, format_args!("{schema:#}"))?;
    Ok(Outcome::Complete)
}

fn show(args: ServeArgs, builder: &Builder, out: &mut Output) -> Result<Outcome, CliError> {
    let settings = read(args, builder).map_err(|errors| super::not_served(errors.into()))?.in_force();
    let width = settings.iter().map(|setting| setting.key.len()).max().unwrap_or(0);
    for setting in settings {
        if out.is_json() {
            let mut object = json!({
                "key": setting.key, "value": setting.value, "layer": setting.source.layer(),
            });
            if let (Some(name), Some(object)) = (setting.source.name(), object.as_object_mut()) {
                object.insert("name".to_owned(), name.into());
            }
            out.object(&object)?;
        } else {
            let value = if setting.value.is_null() { "none".to_owned() } else { setting.value.to_string() };
            out.line(format_args!("{:<width$}  {value:<16}  {}", setting.key, setting.source))?;
        }
    }
    Ok(Outcome::Complete)
}
