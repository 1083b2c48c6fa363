//! Checks that an object store grants the rights and supports the conditional writes that the log relies on.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use object_store::{Error, ObjectStore, PutMode, path::Path};

use crate::{
    names::Names,
    refusal::{describe, is_lasting},
    store::{self, Store},
};

/// The number of concurrent attempts to create the same object.
const RACERS: usize = 8;
/// The timeout for each of the concurrent attempts.
const RACE: Duration = Duration::from_secs(2);
/// How long each step of a check is retried.
const PATIENCE: Duration = Duration::from_secs(5);

/// The size of a large entry of the log. Proxies often refuse much less.
const LARGE: usize = 20 << 20;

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
    /// The store did not answer, or refused a request: see [`is_lasting`](Self::is_lasting).
    #[error("{}", describe(.0))]
    Unavailable(#[from] Error),
    /// The store refuses a request that the log needs. A retry does not help.
    #[error("cannot {action} objects: {}", describe(.source))]
    Refused {
        /// `write`, `write large`, `read`, `list` or `delete`.
        action: &'static str,
        /// The store's answer.
        source: Error,
    },
}

impl Unfit {
    /// Returns false if the store did not answer, so that the check may succeed later.
    pub fn is_lasting(&self) -> bool {
        match self {
            Self::Unavailable(error) => is_lasting(error),
            Self::Create { .. } | Self::Refused { .. } => true,
        }
    }
}

/// Checks the rights to write, read, list and delete. If there is no log below `prefix` yet, also checks the conditions
/// as [`check_conditions`] does, which takes seconds on some stores.
///
/// # Errors
/// As [`check_conditions`].
pub async fn check_new_bucket(store: &dyn ObjectStore, prefix: &Path) -> Result<(), Unfit> {
    let check = Check::new(store, prefix)?;
    check.rights().await?;
    // The answer to a `HEAD` would not tell throttling from a refusal.
    if check.store.read(&Names::new(prefix).session(1)).await?.is_some() {
        return Ok(());
    }
    check.conditions().await
}

/// Checks that a store lets this process write, read, list and delete, and that it creates an object only if there is
/// none of that name. Writes a few small objects and one of 20 MiB below `prefix`, and deletes them.
///
/// # Errors
/// The store ignores the condition, refuses a request, or did not answer.
pub async fn check_conditions(store: &dyn ObjectStore, prefix: &Path) -> Result<(), Unfit> {
    let check = Check::new(store, prefix)?;
    check.rights().await?;
    check.conditions().await?;
    check.size().await
}

/// One check, in a folder of its own.
struct Check<'a> {
    store: Store<'a>,
    folder: Path,
}

/// Names the request that failed.
fn refused(action: &'static str) -> impl Fn(Error) -> Unfit {
    move |source| if is_lasting(&source) { Unfit::Refused { action, source } } else { source.into() }
}

impl<'a> Check<'a> {
    fn new(store: &'a dyn ObjectStore, prefix: &Path) -> Result<Self, Error> {
        let folder = prefix.clone().join("check").join(format!("{:016x}", store::token()?));
        Ok(Self { store: Store::new(store, PATIENCE), folder })
    }

    async fn rights(&self) -> Result<(), Unfit> {
        let (store, name) = (self.store, self.folder.clone().join("rights"));
        store.put(&name, &Bytes::from_static(b"1")).await.map_err(refused("write"))?;
        let (read, listed) = tokio::join!(store.read(&name), store.list(&self.folder, None));
        let deleted = store.delete(vec![name]).await;
        read.map_err(refused("read"))?;
        listed.map_err(refused("list"))?;
        deleted.map_err(refused("delete"))
    }

    async fn size(&self) -> Result<(), Unfit> {
        let (name, content) = (self.folder.clone().join("large"), Bytes::from(vec![0; LARGE]));
        let written = self.store.put(&name, &content).await;
        let deleted = self.store.delete(vec![name]).await;
        written.map_err(refused("write large"))?;
        deleted.map_err(refused("delete"))
    }

    async fn conditions(&self) -> Result<(), Unfit> {
        let names = ["one", "race"].map(|name| self.folder.clone().join(name));
        let checked = self.create_twice(&names).await;
        if let Err(error) = self.store.delete(names.into()).await {
            tracing::debug!(%error, folder = %self.folder, "an object of the check is left");
        }
        checked
    }

    async fn create_twice(&self, [one, race]: &[Path; 2]) -> Result<(), Unfit> {
        self.store.create(one, &Bytes::from_static(b"first")).await?;
        // Some stores take only one write a second to a name.
        if store::repeat(|| self.wins(one, 0), self.store.deadline()).await? {
            return Err(Unfit::Create { winners: 2 });
        }
        let racers = join_all((0..RACERS).map(|racer| store::within(RACE, self.wins(race, racer)))).await;
        // A racer that was throttled or had to wait has not won. A store may refuse all of them.
        let winners = racers.iter().filter(|racer| matches!(racer, Ok(true))).count();
        if winners > 1 {
            return Err(Unfit::Create { winners });
        }
        Ok(())
    }

    /// Tries once to create an object. Returns false if the condition was not met.
    async fn wins(&self, name: &Path, content: usize) -> Result<bool, Error> {
        match self.store.upload(name, &content.to_string().into(), PutMode::Create).await {
            Ok(()) => Ok(true),
            Err(Error::AlreadyExists { .. } | Error::Precondition { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }
}
