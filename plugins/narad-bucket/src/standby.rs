//! Standby: waits until the owner of a log has stopped or died.

use std::time::Duration;

use bytes::Bytes;
use object_store::{ObjectStore, path::Path};
use tokio::time::{Instant, sleep};

use crate::{Error, log::ENDED, names::Names, store};

/// How often to check the owner's heartbeat.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// If the store takes longer to answer, the owner may have the same trouble.
const SLOW: Duration = Duration::from_secs(1);

/// What is known of the owner.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Seen {
    session: u64,
    heartbeat: Option<Bytes>,
}

/// Waits until the log below `prefix` has no owner, or its owner has sent no heartbeat for `silence`: see
/// [`SharedLog::beat`](crate::SharedLog::beat). Returns at once if the owner's name is `owner`, which means that this
/// process was restarted.
///
/// `on_wait` is called with the name of each owner that this call waits for. Silence counts only while this process can
/// write to the store in less than a second. Otherwise the owner may have the same trouble.
pub async fn wait_for_turn(
    store: &dyn ObjectStore,
    prefix: &Path,
    owner: Option<&str>,
    silence: Duration,
    mut on_wait: impl FnMut(&str),
) {
    let names = Names::new(prefix);
    let (mut seen, mut since): (Option<Seen>, _) = (None, Instant::now());
    loop {
        let asked = Instant::now();
        match look(store, &names).await {
            Ok(None) => return,
            Ok(Some(now)) => {
                if now.heartbeat.as_deref() == Some(ENDED.as_bytes()) {
                    return;
                }
                if seen.as_ref().is_none_or(|seen| seen.session != now.session) {
                    let name = name_of(store, &names, now.session).await.unwrap_or_default();
                    if Some(&*name) == owner {
                        tracing::info!(owner, "taking over at once: the last owner had the same name");
                        return;
                    }
                    on_wait(&name);
                }
                let written = store::replace(store, &names.waiting(), Bytes::new()).await;
                if seen.as_ref() != Some(&now) || written.is_err() || asked.elapsed() > SLOW {
                    (seen, since) = (Some(now), Instant::now());
                } else if since.elapsed() >= silence {
                    tracing::info!(silent_for = ?since.elapsed(), "taking over: the last owner gave no sign of life");
                    return;
                }
            }
            Err(error) => {
                tracing::warn!(%error, "the bucket does not answer; trying again");
                since = Instant::now();
            }
        }
        sleep(LOOK_INTERVAL).await;
    }
}

/// Returns the newest session, or `None` if there was none yet.
async fn look(store: &dyn ObjectStore, names: &Names) -> Result<Option<Seen>, Error> {
    let deadline = Instant::now() + LOOK_INTERVAL * 10;
    let sessions = store::list(store, &names.sessions(), deadline).await.map_err(Error::Unavailable)?;
    let newest = sessions.iter().filter_map(|object| names.session_of(&object.location)).max();
    let Some(session) = newest else { return Ok(None) };
    let heartbeat =
        store::read(store, &names.heartbeat(session), deadline).await.map_err(Error::Unavailable)?;
    Ok(Some(Seen { session, heartbeat }))
}

async fn name_of(store: &dyn ObjectStore, names: &Names, session: u64) -> Option<String> {
    let deadline = Instant::now() + LOOK_INTERVAL * 10;
    let content = store::read(store, &names.session(session), deadline).await.ok()??;
    let text = String::from_utf8_lossy(&content).into_owned();
    text.split_once(' ').map(|(_, name)| name.trim_end().to_owned())
}
