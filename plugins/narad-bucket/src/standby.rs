//! Standby: waits until the owner of a log has stopped or died.

use std::time::Duration;

use bytes::Bytes;
use object_store::{Error, ObjectStore, path::Path};
use tokio::time::{Instant, sleep_until};

use crate::{
    heartbeat::BEAT,
    log::{ENDED, PATIENCE},
    names::Names,
    refusal::describe,
    store::Store,
};

/// How often to check the owner's heartbeat. Some stores take only one write a second to a name.
const LOOK_INTERVAL: Duration = Duration::from_millis(1100);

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
/// write to the store, and for at most 2 seconds with each write. A slow store delays the owner too.
pub async fn wait_for_turn(
    store: &dyn ObjectStore,
    prefix: &Path,
    owner: Option<&str>,
    silence: Duration,
    mut on_wait: impl FnMut(&str),
) {
    let store = Store::new(store, PATIENCE);
    let names = Names::new(prefix);
    let mut seen: Option<Seen> = None;
    let (mut silent_for, mut looked_at, mut is_failing) = (Duration::ZERO, Instant::now(), false);
    loop {
        let next_look = Instant::now() + LOOK_INTERVAL;
        let counted = match look(store, &names, seen.as_ref().map(|seen| seen.session)).await {
            Ok(None) => return,
            Ok(Some(now)) if now.heartbeat.as_deref() == Some(ENDED.as_bytes()) => return,
            Ok(Some(now)) => {
                if seen.as_ref().is_none_or(|seen| seen.session != now.session) {
                    let name = name_of(store, &names, now.session).await.unwrap_or_default();
                    if Some(&*name) == owner {
                        tracing::info!(owner, "taking over at once: the last owner had the same name");
                        return;
                    }
                    on_wait(&name);
                }
                let is_same = seen.replace(now.clone()) == Some(now);
                silent_for =
                    if is_same { silent_for + looked_at.elapsed().min(BEAT) } else { Duration::ZERO };
                looked_at = Instant::now();
                store.replace(&names.waiting(), Bytes::new()).await
            }
            Err(error) => Err(error),
        };
        match counted {
            Ok(()) if silent_for >= silence => {
                tracing::info!(?silent_for, "taking over: the last owner gave no sign of life");
                return;
            }
            Ok(()) => is_failing = false,
            Err(error) => {
                if !std::mem::replace(&mut is_failing, true) {
                    let error = describe(&error);
                    tracing::warn!(error, "this standby cannot take over until it reaches the bucket again");
                }
                (silent_for, looked_at) = (Duration::ZERO, Instant::now());
            }
        }
        sleep_until(next_look).await;
    }
}

/// Returns the name of the last owner of the log below `prefix`, alive or not. `None` if it never had one.
///
/// # Errors
/// `Unavailable`.
pub async fn last_owner(store: &dyn ObjectStore, prefix: &Path) -> Result<Option<String>, crate::Error> {
    let store = Store::new(store, PATIENCE);
    let names = Names::new(prefix);
    let Some(session) = newest_session(store, &names, None).await? else { return Ok(None) };
    Ok(Some(name_of(store, &names, session).await?))
}

/// Returns the newest session, or `None` if there was none yet. `known` is the newest one that was seen before.
async fn look(store: Store<'_>, names: &Names, known: Option<u64>) -> Result<Option<Seen>, Error> {
    let Some(session) = newest_session(store, names, known).await? else { return Ok(None) };
    let heartbeat = store.read(&names.heartbeat(session)).await?;
    Ok(Some(Seen { session, heartbeat }))
}

/// Returns the number of the newest session. Lists only those after `known`, a session that exists.
pub(crate) async fn newest_session(
    store: Store<'_>,
    names: &Names,
    known: Option<u64>,
) -> Result<Option<u64>, Error> {
    let after = known.map(|known| names.session(known));
    let sessions = store.list(&names.sessions(), after.as_ref()).await?;
    Ok(sessions.keys().filter_map(|path| names.session_of(path)).max().or(known))
}

async fn name_of(store: Store<'_>, names: &Names, session: u64) -> Result<String, Error> {
    let content = store.read(&names.session(session)).await?;
    let text = String::from_utf8_lossy(&content.unwrap_or_default()).into_owned();
    Ok(text.split_once(' ').map_or("", |(_, name)| name.trim_end()).to_owned())
}
