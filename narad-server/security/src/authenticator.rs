//! Checks passwords and API tokens. Only the first request of a client costs a hash.
//!
//! Keeps a little state for each existing user, and none for other names. A password is cached only as a
//! digest, made with a per-process key.

use std::{sync::Arc, time::Duration};

use dashmap::DashMap;
use foldhash::fast::RandomState;
use narad_core::{clock::Clock, units::secret::Secret};
use narad_meta::{MetaError, MetaStore, PasswordHash, User, UserName};
use sha2::{Digest as _, Sha256};
use tokio::sync::watch;

use crate::{
    AccessKey, Caller, access_key,
    guesses::Guesses,
    hasher,
    hasher::Hasher,
    quotas::whole_seconds,
    scram,
    seal::{seal, unseal},
    token,
};

/// How long correct credentials are accepted without a new hash, counted from their last use.
pub(crate) const REMEMBERED: Duration = Duration::from_secs(5 * 60);

/// Why a password could not be checked.
#[derive(Debug, Clone, thiserror::Error)]
pub enum AuthError {
    /// Too many wrong passwords for this user.
    #[error("too many wrong passwords for user {name}; try again in {} s", retry_after.as_secs())]
    Throttled {
        /// The user.
        name: String,
        /// How long to wait before the next try, in whole seconds.
        retry_after: Duration,
    },
    /// Too many passwords are being checked. Retry in a moment.
    #[error("too many passwords are being checked")]
    Busy,
    /// The system has no randomness for a salt.
    #[error("a password could not be hashed")]
    Hash,
    /// The metastore failed.
    #[error(transparent)]
    Meta(#[from] MetaError),
    /// The process is shutting down.
    #[error("the check of a password was stopped")]
    Stopped,
}

/// Checks the passwords and API tokens of users. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Authenticator(Arc<Inner>);

struct Inner {
    meta: Arc<dyn MetaStore>,
    version: watch::Receiver<u64>,
    clock: Arc<dyn Clock>,
    hasher: Hasher,
    /// The key of the digests, made at random when the process starts.
    key: [u8; 32],
    known: DashMap<Arc<str>, Known, RandomState>,
}

impl std::fmt::Debug for Inner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authenticator").finish_non_exhaustive()
    }
}

/// The cached state of an existing user.
struct Known {
    user: Arc<User>,
    /// The version of the metadata at which the record was last known to be current.
    current_at: u64,
    verified: Option<Verified>,
    guesses: Guesses,
    scram: scram::Attempts,
    /// Only one password of a user is checked at a time, so that many clients that start together cost one hash.
    check_lock: Arc<tokio::sync::Mutex<()>>,
}

impl Known {
    fn new(user: User, current_at: u64) -> Self {
        Self {
            user: Arc::new(user),
            current_at,
            verified: None,
            guesses: Guesses::default(),
            scram: scram::Attempts::default(),
            check_lock: Arc::default(),
        }
    }
}

/// Credentials that were correct.
struct Verified {
    digest: [u8; 32],
    /// The hash that they were checked against. It changes with the password.
    hash: PasswordHash,
    used: Duration,
}

impl Authenticator {
    /// Creates an authenticator for the users in `meta`. `clock` times the throttle.
    pub fn new(meta: Arc<dyn MetaStore>, clock: Arc<dyn Clock>) -> Self {
        Self(Arc::new(Inner {
            version: meta.version(),
            meta,
            clock,
            hasher: Hasher::new(),
            key: rand::random(),
            known: DashMap::default(),
        }))
    }

    /// Returns the user `name` if `password` is correct. An unknown user and a new wrong password take equally long and
    /// get the same answer.
    ///
    /// # Errors
    /// `Throttled` after too many different wrong passwords: then even the right one is refused, unless it was accepted in the
    /// last minutes. `Busy`; a failure of the metastore.
    pub async fn verify(&self, name: &str, password: &Secret) -> Result<Option<Arc<User>>, AuthError> {
        let Some(user) = self.find(name).await? else {
            let password = password.clone();
            self.0.hasher.run(move || hasher::matches(&password, hasher::DECOY)).await?;
            return Ok(None);
        };
        let digest = self.digest(name, password);
        if self.0.is_verified(&user, &digest) {
            return Ok(Some(user));
        }
        // Before taking the lock, so that a client that is refused holds up no others.
        if self.0.is_known_as_wrong(&user, &digest)? {
            return Ok(None);
        }
        let (this, password) = (self.clone(), password.clone());
        // Runs to its end even if the client leaves, so that every guess counts.
        let trying = tokio::spawn(async move { this.try_password(&user.name, password, digest).await });
        trying.await.map_err(|_| AuthError::Stopped)?
    }

    /// Begins a login by SCRAM. An unknown user gets a challenge too. `master` is the broker's master secret.
    ///
    /// # Errors
    /// A failure of the metastore.
    pub async fn challenge(
        &self,
        mechanism: scram::Mechanism,
        name: &str,
        master: Option<&Secret>,
    ) -> Result<scram::Challenge, AuthError> {
        let keys = self.find(name).await?.and_then(|user| unseal(user.scram.as_ref()?, master));
        Ok(scram::Challenge::new(mechanism, name, keys.as_ref(), &self.0.key))
    }

    /// Ends a login by SCRAM. If `proof` is right, returns the user, and the signature that the client expects.
    ///
    /// # Errors
    /// `Throttled`; a failure of the metastore.
    pub async fn verify_proof(
        &self,
        challenge: &scram::Challenge,
        proof: scram::Proof<'_>,
        master: Option<&Secret>,
    ) -> Result<Option<(Arc<User>, Vec<u8>)>, AuthError> {
        let Some(user) = self.find(&challenge.name).await? else { return Ok(None) };
        let Some(keys) = &user.scram else {
            tracing::warn!(
                user = %user.name,
                "this user has no keys for SCRAM: set its password again, with `narad user passwd --scram`"
            );
            return Ok(None);
        };
        let Some(keys) = unseal(keys, master) else {
            tracing::warn!(
                user = %user.name,
                "this user's keys for SCRAM are sealed, and NARAD_ACCESS_KEY_SECRET {}: start the broker with the former \
                 value, or set the password again",
                if master.is_some() { "has changed" } else { "is missing" }
            );
            return Ok(None);
        };
        let Some(mut known) = self.0.known.get_mut(&user.name) else { return Ok(None) };
        let checked = known.scram.check(&keys, challenge.mechanism, proof, self.0.clock.monotonic());
        let signature = checked.map_err(|wait| throttled(&user, wait))?;
        Ok(signature.map(|signature| (user, signature)))
    }

    /// Returns the caller for an API token if the token is correct and has not expired.
    ///
    /// # Errors
    /// A failure of the metastore.
    pub async fn verify_token(&self, token: &Secret) -> Result<Option<Caller>, AuthError> {
        let Some((name, hash)) = token::parse(token) else { return Ok(None) };
        let Some(user) = self.find(name).await? else { return Ok(None) };
        let now = self.0.clock.unix_ms();
        if user
            .tokens
            .iter()
            .any(|token| token.hash == hash && token.seed.is_none() && !token.has_expired(now))
        {
            return Ok(Some(Caller::with_token(user, hash.into())));
        }
        // For an unknown user, `find` has read the metastore. Both refusals must take equally long.
        self.0.meta.user(name).await?;
        Ok(None)
    }

    /// Returns the access key with this id, if it exists and has not expired. `master` is the broker's master secret.
    ///
    /// # Errors
    /// A failure of the metastore.
    pub async fn access_key(
        &self,
        id: &str,
        master: Option<&Secret>,
    ) -> Result<Option<AccessKey>, AuthError> {
        let Some(name) = access_key::user_of(id) else { return Ok(None) };
        let Some(user) = self.find(name).await? else { return Ok(None) };
        let now = self.0.clock.unix_ms();
        let mut keys = user.tokens.iter().filter(|key| key.seed.is_some() && !key.has_expired(now));
        let Some(record) = keys.find(|key| access_key::access_key_id(name, key) == id) else {
            return Ok(None);
        };
        let Some(secret) = access_key::secret_of(record, master) else {
            tracing::warn!(
                id,
                "this access key was made with another NARAD_ACCESS_KEY_SECRET, and is refused"
            );
            return Ok(None);
        };
        if access_key::is_unprotected(record, &secret) {
            tracing::warn!(
                id,
                "this access key was made without NARAD_ACCESS_KEY_SECRET, so backups and the bucket give it away: replace it"
            );
        }
        Ok(Some(AccessKey {
            secret,
            caller: Caller::with_token(Arc::clone(&user), record.hash.as_str().into()),
        }))
    }

    /// Returns the caller with its current rights. `None` if it could not log in any more: its user was deleted, the
    /// password or the token was changed, or the token has expired.
    ///
    /// # Errors
    /// A failure of the metastore.
    pub async fn renew(&self, caller: &Caller) -> Result<Option<Caller>, AuthError> {
        let Some(name) = caller.name() else { return Ok(Some(caller.clone())) };
        Ok(self.find(name).await?.and_then(|current| caller.with_current(current, self.0.clock.unix_ms())))
    }

    /// Caches a user's new password as correct; `user` is the new record. Clients with the new password can then log
    /// in, even if others trigger the throttle with the old password or with guesses.
    pub fn changed(&self, user: &User, password: &Secret) {
        let (digest, now) = (self.digest(&user.name, password), self.0.clock.monotonic());
        let make = || Known::new(user.clone(), user.version);
        let mut known = self.0.known.entry(Arc::clone(&user.name)).or_insert_with(make);
        if known.user.version > user.version {
            return;
        }
        known.user = Arc::new(user.clone());
        known.current_at = known.current_at.max(user.version);
        known.verified = Some(Verified { digest, hash: user.password.clone(), used: now });
    }

    /// Hashes `password` for a user's record.
    ///
    /// # Errors
    /// `Busy`, `Hash`.
    pub async fn hash(&self, password: Secret) -> Result<PasswordHash, AuthError> {
        self.0.hasher.run(move || hasher::hash(&password)).await?
    }

    /// Makes the keys of `password` for SCRAM, for a user's record that has the `former` ones. Seals them with `master`.
    ///
    /// # Errors
    /// `Busy`, `Hash`.
    pub async fn scram_keys(
        &self,
        password: Secret,
        former: Option<PasswordHash>,
        master: Option<&Secret>,
    ) -> Result<PasswordHash, AuthError> {
        let former = former.and_then(|former| unseal(&former, master));
        let keys = self.0.hasher.run(move || scram::make_keys(&password, former.as_ref())).await?;
        match master {
            Some(master) => seal(&keys, master).ok_or(AuthError::Hash),
            None => Ok(keys),
        }
    }

    /// Returns how many hashes were computed since the start.
    pub fn hashes(&self) -> u64 {
        self.0.hasher.hashes()
    }

    async fn try_password(
        &self,
        name: &str,
        password: Secret,
        digest: [u8; 32],
    ) -> Result<Option<Arc<User>>, AuthError> {
        let Some(check_lock) = self.0.known.get(name).map(|known| Arc::clone(&known.check_lock)) else {
            return Ok(None);
        };
        let _turn = check_lock.lock().await;
        let Some(user) = self.find(name).await? else { return Ok(None) };
        if self.0.is_verified(&user, &digest) {
            return Ok(Some(user));
        }
        if self.0.is_known_as_wrong(&user, &digest)? {
            return Ok(None);
        }
        let hash = user.password.clone();
        let is_right = self.0.hasher.run(move || hasher::matches(&password, hash.as_str())).await?;
        // The password may have changed meanwhile.
        let current = self.find(name).await?.filter(|current| current.password == user.password);
        let now = self.0.clock.monotonic();
        let Some(mut known) = self.0.known.get_mut(name) else { return Ok(None) };
        if !is_right {
            let was_right = known.verified.as_ref().is_some_and(|verified| verified.digest == digest);
            if known.guesses.wrong(digest, &user.password, was_right, now) {
                tracing::warn!(user = %name, "so many wrong passwords that further ones have to wait");
            }
            return Ok(None);
        }
        known.guesses.right();
        known.verified = Some(Verified { digest, hash: user.password.clone(), used: now });
        Ok(current)
    }

    /// Returns the current record of `name`. Reads the metastore only if something has changed there.
    pub(crate) async fn find(&self, name: &str) -> Result<Option<Arc<User>>, AuthError> {
        // Get the version before the record, so that a change in between makes the next call read again.
        let version = *self.0.version.borrow();
        if let Some(known) = self.0.known.get(name)
            && known.current_at == version
        {
            return Ok(Some(Arc::clone(&known.user)));
        }
        if UserName::new(name).is_err() {
            return Ok(None);
        }
        let found = self.0.meta.user(name).await?;
        let Some(user) = found else {
            self.0.known.remove(name);
            return Ok(None);
        };
        let make = || Known::new(user.clone(), version);
        let mut known = self.0.known.entry(Arc::clone(&user.name)).or_insert_with(make);
        if known.user.version < user.version {
            if known.user.password != user.password {
                known.guesses = Guesses::default();
            }
            known.user = Arc::new(user);
        }
        known.current_at = known.current_at.max(version);
        Ok(Some(Arc::clone(&known.user)))
    }

    fn digest(&self, name: &str, password: &Secret) -> [u8; 32] {
        // A name has no zero byte, so different credentials never give the same bytes.
        let digest = Sha256::new().chain_update(self.0.key).chain_update(name).chain_update([0]);
        digest.chain_update(password.expose()).finalize().into()
    }
}

impl Inner {
    fn is_verified(&self, user: &User, digest: &[u8; 32]) -> bool {
        let now = self.clock.monotonic();
        let Some(mut known) = self.known.get_mut(&user.name) else { return false };
        let Some(verified) = &mut known.verified else { return false };
        let is_it = verified.digest == *digest
            && verified.hash == user.password
            && now.saturating_sub(verified.used) < REMEMBERED;
        if is_it {
            verified.used = now;
        }
        is_it
    }

    /// See [`Guesses::is_repeat`].
    fn is_known_as_wrong(&self, user: &User, digest: &[u8; 32]) -> Result<bool, AuthError> {
        let now = self.clock.monotonic();
        let Some(mut known) = self.known.get_mut(&user.name) else { return Ok(false) };
        known.guesses.is_repeat(digest, &user.password, now).map_err(|wait| throttled(user, wait))
    }
}

fn throttled(user: &User, wait: Duration) -> AuthError {
    AuthError::Throttled {
        name: user.name.as_ref().to_owned(),
        retry_after: Duration::from_secs(whole_seconds(wait)),
    }
}
