//! The parts of `narad cluster` for local partitions: forgets a node, and waits for a drain.

use std::time::Duration;

use tokio::time::sleep;

use crate::{
    client::Client,
    cluster::{BLOCKED, LOOK, wait_for_moves},
    error::CliError,
    output::Output,
};

/// Forgets a node, and waits until the partitions that were given up are served again.
pub(crate) async fn forget(
    client: &Client,
    out: &mut Output,
    node: &str,
    accepts_loss: bool,
) -> Result<(), CliError> {
    let forgotten = client.forget(node, accepts_loss).await?;
    let lost = &forgotten.lost_partitions;
    if out.is_json() {
        out.object(&forgotten)?;
    } else {
        for one in lost {
            out.line(format_args!("the messages of {}/{} are given up", one.topic, one.partition))?;
        }
        out.line(format_args!("node {node} is forgotten; local partitions given up: {}", lost.len()))?;
    }
    wait_for_moves(client, |one| {
        lost.iter().any(|lost| lost.topic == one.topic && lost.partition == one.partition)
    })
    .await
}

/// Waits until a node that drains has no local partitions. A copy may take any time, but a blocked drain may not.
pub(crate) async fn wait_for_drain(client: &Client, node: &str) -> Result<(), CliError> {
    let (mut left, mut blocked_for) = (u64::MAX, Duration::ZERO);
    loop {
        let members = client.members().await?.members;
        let Some(member) = members.into_iter().find(|member| member.id == node) else { return Ok(()) };
        let why = match member.local_partitions {
            0 if member.away_partitions == 0 => return Ok(()),
            0 => "no living node has their files: bring them back, or see `narad cluster forget`".to_owned(),
            _ if !member.draining => "its drain was cancelled".to_owned(),
            count => {
                if std::mem::replace(&mut left, count) > count {
                    blocked_for = Duration::ZERO;
                }
                // A blocked move is tried again, and has no reason meanwhile.
                if member.decommission_blocked.len() as u64 >= count {
                    blocked_for += LOOK;
                }
                if blocked_for <= BLOCKED {
                    sleep(LOOK).await;
                    continue;
                }
                let reasons: Vec<_> =
                    member.decommission_blocked.into_iter().map(|one| one.message).collect();
                format!("{}. The drain goes on", reasons.join("; "))
            }
        };
        return Err(CliError::Other(format!("node {node} still has local partitions: {why}").into()));
    }
}
