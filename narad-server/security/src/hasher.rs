//! Hashes and checks passwords with argon2id: off the async threads, and only a few at a time.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use argon2::{
    Algorithm, Argon2, Block, Params, Version,
    password_hash::{PasswordHasher, phc},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use narad_core::units::secret::Secret;
use narad_meta::PasswordHash;
use tokio::sync::Semaphore;

use crate::AuthError;

/// The maximum number of hashes computed at once. Each takes 19 MiB of memory and a core.
const AT_ONCE: usize = 4;
/// The maximum number of queued hashes: a second or two of work. Without this limit, a flood of guesses would make
/// every client wait.
const WAITING: usize = 128;
/// The blocks of 1 KiB that a check reserves. It touches only those that it needs. Up to 32 MiB, glibc would keep the freed
/// memory, and ever more of it during a flood of guesses.
const RESERVED_BLOCKS: usize = 33 << 10;
/// The hash that is checked for a user who does not exist. No password is known for it, and the check takes as long as
/// any other.
pub(crate) const DECOY: &str =
    "$argon2id$v=19$m=19456,t=2,p=1$AAAAAAAAAAAAAAAAAAAAAA$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

/// Runs the work on passwords, within these limits.
#[derive(Debug)]
pub(crate) struct Hasher {
    slots: Arc<Semaphore>,
    waiting: Semaphore,
    hashes: AtomicU64,
}

impl Hasher {
    pub(crate) fn new() -> Self {
        Self {
            slots: Arc::new(Semaphore::new(AT_ONCE)),
            waiting: Semaphore::new(WAITING),
            hashes: AtomicU64::new(0),
        }
    }

    /// Returns how many hashes were computed.
    pub(crate) fn hashes(&self) -> u64 {
        self.hashes.load(Ordering::Relaxed)
    }

    /// Runs `work`, which computes one hash.
    ///
    /// # Errors
    /// `Busy`.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, AuthError> {
        let slot = match Arc::clone(&self.slots).try_acquire_owned() {
            Ok(slot) => slot,
            Err(_) => {
                let _place = self.waiting.try_acquire().map_err(|_| AuthError::Busy)?;
                Arc::clone(&self.slots).acquire_owned().await.map_err(|_| AuthError::Stopped)?
            }
        };
        self.hashes.fetch_add(1, Ordering::Relaxed);
        // The work holds the slot, because it goes on even if the caller leaves.
        let working = move || {
            let answer = work();
            drop(slot);
            answer
        };
        tokio::task::spawn_blocking(working).await.map_err(|_| AuthError::Stopped)
    }
}

/// Hashes `password` with a new salt. Fails if the system has no randomness.
pub(crate) fn hash(password: &Secret) -> Result<PasswordHash, AuthError> {
    let hash: phc::PasswordHash =
        Argon2::default().hash_password(password.expose()).map_err(|_| AuthError::Hash)?;
    Ok(PasswordHash::new(hash.to_string()))
}

/// Returns true if the hash `phc` was made from `password`.
pub(crate) fn matches(password: &Secret, phc: &str) -> bool {
    compute(password, phc).is_some_and(|(computed, expected)| computed == expected)
}

/// Hashes `password` with the parameters and salt of `phc`, and returns both hashes. Returns `None` if `phc` is
/// invalid.
fn compute(password: &Secret, phc: &str) -> Option<(phc::Output, phc::Output)> {
    let hash = phc::PasswordHash::new(phc).ok()?;
    let (salt, expected) = (hash.salt?, hash.hash?);
    let algorithm = Algorithm::try_from(hash.algorithm.as_str()).ok()?;
    let version = Version::try_from(hash.version?).ok()?;
    let params = Params::try_from(&hash).ok()?;
    let mut memory = Vec::with_capacity(RESERVED_BLOCKS);
    memory.resize(params.block_count(), Block::new());
    let mut computed = [0; phc::Output::MAX_LENGTH];
    let computed = computed.get_mut(..expected.len())?;
    let argon2 = Argon2::new(algorithm, version, params);
    argon2.hash_password_into_with_memory(password.expose(), &salt, computed, memory).ok()?;
    Some((phc::Output::new(computed).ok()?, expected))
}

/// Generates a password from 24 random bytes.
pub fn generate_password() -> Secret {
    Secret::from(URL_SAFE_NO_PAD.encode(rand::random::<[u8; 24]>()))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use super::*;

    #[test]
    fn the_decoy_costs_what_a_hash_of_ours_costs() {
        let ours: phc::PasswordHash = Argon2::default().hash_password(b"x").unwrap();
        let decoy = phc::PasswordHash::new(DECOY).unwrap();
        assert_eq!(
            (decoy.algorithm, decoy.version, &decoy.params),
            (ours.algorithm, ours.version, &ours.params)
        );
        let lengths = |hash: &phc::PasswordHash| {
            (hash.salt.as_ref().map(|salt| salt.len()), hash.hash.as_ref().map(|hash| hash.len()))
        };
        assert_eq!(lengths(&decoy), lengths(&ours));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn at_most_four_hash_at_once_and_those_who_wait_are_bounded() {
        let hasher = Arc::new(Hasher::new());
        let (go, gate) = (Arc::new(std::sync::Barrier::new(AT_ONCE + 1)), Arc::new(AtomicUsize::new(0)));
        let mut running = tokio::task::JoinSet::new();
        for _ in 0..AT_ONCE {
            let (hasher, go) = (Arc::clone(&hasher), Arc::clone(&go));
            running.spawn(async move { hasher.run(move || _ = go.wait()).await });
        }
        while hasher.slots.available_permits() > 0 {
            tokio::task::yield_now().await;
        }
        for _ in 0..WAITING {
            let (hasher, gate) = (Arc::clone(&hasher), Arc::clone(&gate));
            running.spawn(async move {
                let work = move || _ = gate.fetch_add(1, Ordering::AcqRel);
                hasher.run(work).await
            });
        }
        while hasher.waiting.available_permits() > 0 {
            tokio::task::yield_now().await;
        }
        assert!(matches!(hasher.run(|| ()).await, Err(AuthError::Busy)));
        assert_eq!(gate.load(Ordering::Acquire), 0, "none of them runs while four do");
        tokio::task::spawn_blocking(move || go.wait()).await.unwrap();
        while let Some(done) = running.join_next().await {
            assert!(done.unwrap().is_ok());
        }
        assert_eq!(gate.load(Ordering::Acquire), WAITING);
        assert_eq!(hasher.waiting.available_permits(), WAITING);
    }

    #[test]
    fn a_hash_knows_its_password_and_no_other() {
        let password = Secret::from("secret");
        let made = hash(&password).unwrap();
        assert!(made.as_str().starts_with("$argon2id$v=19$") && !made.as_str().contains("secret"));
        assert!(matches(&password, made.as_str()));
        assert!(!matches(&"Secret".into(), made.as_str()));
        assert!(!matches(&password, "nonsense"));
        assert_ne!(hash(&password).unwrap(), made, "each has a salt of its own");
    }
}
