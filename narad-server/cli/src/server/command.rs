//! The subcommands of `narad server`, and their output.

use clap::Subcommand;

use super::{
    facts::{Facts, Known},
    redact::Redaction,
};
use crate::{
    client::Client,
    error::{CliError, Outcome},
    output::{Output, bound_of_sum, count_cell, human_bytes, or_dash},
};

/// The subcommands for a running broker.
#[derive(Debug, Subcommand)]
pub enum ServerCommand {
    /// Print a one-page report about a running broker for an issue: health, topics, lag, sizes, disk, versions
    #[command(
        after_help = "Names of topics, the address, the node's name and paths are replaced, and no key, payload or \
        receipt is read; --names leaves the names in. What the broker does not tell (such as metrics on another port) is \
        reported as unknown. Exit status: 0 when the broker is ready and nothing is degraded, else 1."
    )]
    Report {
        /// Show the topics by their names
        #[arg(long)]
        names: bool,
    },
    /// Check that a running broker serves requests; needs no user
    #[command(
        after_help = "For health checks. Says what does not work although the broker serves requests; it names topics \
        only to a user with a grant. Exit status: 0 when the broker is ready, else 1."
    )]
    Ready,
}

/// Prints whether the broker is ready, and what does not work.
pub(crate) async fn ready(client: &Client, out: &mut Output) -> Result<Outcome, CliError> {
    let readiness = client.readiness().await?;
    if out.is_json() {
        out.object(&readiness)?;
        return Ok(Outcome::Complete);
    }
    out.line(&readiness.status)?;
    section("degraded", readiness.degraded.into_iter(), out)?;
    Ok(Outcome::Complete)
}

/// Prints the report, with or without the topics' names.
pub(crate) async fn report(names: bool, client: &Client, out: &mut Output) -> Result<Outcome, CliError> {
    let mut facts = Facts::gather(client).await?;
    if !names {
        Redaction::of(&facts).apply(&mut facts);
    }
    if out.is_json() {
        out.object(&facts)?;
    } else {
        show(&facts, out)?;
    }
    Ok(Outcome::of(facts.is_well()))
}

fn show(facts: &Facts, out: &mut Output) -> Result<(), CliError> {
    let known =
        |fact: &Option<u64>, shown: fn(u64) -> String| fact.map_or_else(|| "unknown".to_owned(), shown);
    let at_least = bound_of_sum(facts.totals_complete, None);
    let bound = bound_of_sum(facts.totals_complete, facts.lag_exact);
    let lines = [
        ("command", facts.command_version.to_owned()),
        ("server", facts.server_version.clone().unwrap_or_else(|| "unknown".to_owned())),
        ("node", facts.node.clone().unwrap_or_else(|| "unknown".to_owned())),
        ("alive", if facts.alive { "yes" } else { "shutting down" }.to_owned()),
        ("ready", facts.ready.clone()),
        ("topics", facts.topics.len().to_string()),
        ("partitions", facts.partitions.to_string()),
        ("data in topics", format!("{at_least}{}", human_bytes(facts.topic_bytes))),
        ("disk left", known(&facts.available_bytes, human_bytes)),
        ("lag", facts.lag_messages.map_or_else(|| "unknown".to_owned(), |lag| format!("{bound}{lag}"))),
        ("waiting records", known(&facts.backlog_records, |number| number.to_string())),
        (
            "journal",
            match facts.journal_failed {
                Some(true) => "FAILED: nothing can be produced",
                Some(false) if facts.degraded.iter().any(|entry| entry.starts_with("journal: ")) => {
                    "see below"
                }
                Some(false) => "ok",
                None => "unknown",
            }
            .to_owned(),
        ),
        ("requests in flight", known(&facts.requests_in_flight, |number| number.to_string())),
    ];
    let bucket = facts.bucket.as_ref().map(|bucket| {
        let away = match bucket.away_seconds {
            0 => String::new(),
            seconds => format!("; NO ANSWER for {seconds} s"),
        };
        let (kept, waiting) = (human_bytes(bucket.kept_bytes), human_bytes(bucket.waiting_bytes));
        ("bucket", format!("{kept}, {waiting} not there yet, {:.1} ms for a write{away}", bucket.write_ms))
    });
    for (name, value) in lines.into_iter().chain(bucket) {
        out.line(format_args!("{name:<20}{value}"))?;
    }
    if let Known::Not(why) = &facts.metrics {
        out.line(format_args!("{:<20}{why}", "metrics"))?;
    }
    section("degraded", facts.degraded.iter().cloned(), out)?;
    section(
        "failures since the start",
        facts.errors.iter().map(|(what, count)| format!("{what}: {count}")),
        out,
    )?;
    if facts.topics.is_empty() {
        return Ok(());
    }
    out.line("")?;
    let names = ["TOPIC", "PARTITIONS", "SEGMENTS", "MESSAGES", "LAG", "SIZE", "NOT OK"];
    Ok(out.list(&facts.topics, names, [false, true, true, true, true, true, false], |topic| {
        [
            topic.name.clone(),
            topic.partitions.to_string(),
            or_dash(topic.segments),
            count_cell(topic.messages, topic.messages_exact),
            count_cell(topic.lag_messages, topic.lag_exact),
            or_dash(topic.size_bytes.map(human_bytes)),
            topic.not_ok.join(", "),
        ]
    })?)
}

fn section(name: &str, lines: impl Iterator<Item = String>, out: &mut Output) -> Result<(), CliError> {
    for (index, line) in lines.enumerate() {
        if index == 0 {
            out.line(format_args!("\n{name}:"))?;
        }
        out.line(format_args!("  {line}"))?;
    }
    Ok(())
}
