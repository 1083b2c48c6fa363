//! Checks that an object store supports the conditional writes that the log relies on.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use object_store::{Error, ObjectStore, ObjectStoreExt, PutMode, PutOptions, path::Path};
use tokio::time::timeout;

use crate::{names::Names, store};

/// The number of concurrent attempts to create the same object.
const RACERS: usize = 8;
/// The timeout for each of the concurrent attempts.
const RACE: Duration = Duration::from_secs(2);
const PATIENCE: Duration = Duration::from_secs(30);

/// Why a store cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Unfit {
    /// The store lets two writers create the same object, so two owners could overwrite each other's entries.
    #[error("the store ignores `If-None-Match: *`: it let {winners} writers create one object")]
    Create {
        /// How many writers were told that they created it.
        winners: usize,
    },
    /// The store did not answer, or refused a request.
    #[error("the bucket cannot be checked: {0}")]
    Unavailable(#[from] Error),
}

/// Runs [`check_conditions`], but only if there is no log below `prefix` yet. The check takes seconds on some stores.
///
/// # Errors
/// As [`check_conditions`].
pub async fn check_new_bucket(store: &dyn ObjectStore, prefix: &Path) -> Result<(), Unfit> {
    if store::exists(store, &Names::new(prefix).session(1)).await? {
        return Ok(());
    }
    check_conditions(store, prefix).await
}

/// Checks that a store creates an object only if there is none of that name. Writes a few small objects below `prefix` and deletes them.
///
/// # Errors
/// The store ignores the condition, or did not answer.
pub async fn check_conditions(store: &dyn ObjectStore, prefix: &Path) -> Result<(), Unfit> {
    let token =
        getrandom::u64().map_err(|error| Error::Generic { store: "random numbers", source: error.into() })?;
    let folder = prefix.clone().join("check").join(format!("{token:016x}"));
    let names = [folder.clone().join("one"), folder.clone().join("race")];
    let late = |_| Error::Generic { store: "bucket", source: "no answer in time".into() };
    let checked = timeout(PATIENCE, check(store, &names)).await;
    for name in &names {
        if let Err(error) = store.delete(name).await {
            tracing::debug!(%error, %name, "an object of the check is left");
        }
    }
    checked.map_err(late)?
}

async fn check(store: &dyn ObjectStore, [one, race]: &[Path; 2]) -> Result<(), Unfit> {
    let put = |path, content: usize, mode: PutMode| {
        let content = Bytes::from(content.to_string());
        store.put_opts(path, content.into(), PutOptions::from(mode))
    };
    put(one, 1, PutMode::Create).await?;
    if was_done(put(one, 2, PutMode::Create).await.map(drop))? {
        return Err(Unfit::Create { winners: 2 });
    }
    let racers = join_all((0..RACERS).map(|racer| timeout(RACE, put(race, racer, PutMode::Create)))).await;
    let mut winners = 0;
    // Ignore timeouts: a store that makes the writers wait for each other still honours the condition.
    for racer in racers.into_iter().flatten() {
        winners += usize::from(was_done(racer.map(drop))?);
    }
    // A store may refuse all of them. A writer then tries again.
    if winners > 1 {
        return Err(Unfit::Create { winners });
    }
    Ok(())
}

/// Returns false if the condition was not met.
fn was_done(answer: Result<(), Error>) -> Result<bool, Error> {
    match answer {
        Ok(()) => Ok(true),
        Err(Error::AlreadyExists { .. } | Error::Precondition { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}
