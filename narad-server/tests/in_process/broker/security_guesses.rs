//! The cost of password guesses. A guess counts even if the client does not wait for the answer.

use std::{path::Path, sync::Arc, time::Duration};

use narad_core::{
    testkit::{ManualClock, SimDisk},
    units::secret::Secret,
};
use narad_meta::{MetaStore, RedbMetaStore, User, UserChange, UserName};
use narad_server::security::{AuthError, Authenticator};

const NAME: &str = "ann";

struct Bed {
    meta: Arc<RedbMetaStore>,
    clock: ManualClock,
    authenticator: Authenticator,
}

/// Creates a user `ann` with the password `right`.
async fn bed() -> Bed {
    let disk = SimDisk::new(1);
    disk.plant_dir("/data/meta");
    let meta = Arc::new(RedbMetaStore::open(Arc::new(disk), Path::new("/data/meta")).unwrap());
    let clock = ManualClock::new();
    let authenticator = Authenticator::new(Arc::<RedbMetaStore>::clone(&meta), Arc::new(clock.clone()));
    let hash = authenticator.hash("right".into()).await.unwrap();
    meta.create_user(User::new(UserName::new(NAME).unwrap(), hash, 0)).await.unwrap();
    Bed { meta, clock, authenticator }
}

impl Bed {
    async fn knows(&self, password: &str) -> Result<bool, AuthError> {
        Ok(self.authenticator.verify(NAME, &Secret::from(password)).await?.is_some())
    }
}

#[tokio::test]
async fn a_guess_counts_even_if_the_client_does_not_wait_for_its_answer() {
    let bed = bed().await;
    assert!(bed.knows("right").await.unwrap());
    let before = bed.authenticator.hashes();
    for guess in ["a", "b", "c", "d", "e"] {
        tokio::select! {
            biased;
            known = bed.knows(guess) => panic!("{guess} was answered at once: {known:?}"),
            () = std::future::ready(()) => {}
        }
    }
    // The sixth attempt waits for the others.
    let sixth = bed.knows("f").await;
    assert!(matches!(&sixth, Err(AuthError::Throttled { name, .. }) if name == NAME), "{sixth:?}");
    assert_eq!(bed.authenticator.hashes() - before, 5);
    assert!(bed.knows("right").await.unwrap(), "it was verified a moment ago");
}

#[tokio::test]
async fn the_right_password_begins_anew() {
    let bed = bed().await;
    for round in 0..3 {
        for guess in 0..4 {
            assert!(!bed.knows(&format!("{round} {guess}")).await.unwrap(), "{round}");
        }
        // Let the verified password expire, so that the next attempt needs a hash and counts.
        bed.clock.advance(Duration::from_secs(5 * 60));
        assert!(bed.knows("right").await.unwrap(), "{round}");
    }
}

#[tokio::test]
async fn a_new_password_gets_in_whatever_was_guessed_before() {
    let bed = bed().await;
    let give = async |password: &str| {
        let hash = Some(bed.authenticator.hash(password.into()).await.unwrap());
        let change = UserChange { password: hash, ..UserChange::default() };
        bed.meta.update_user(NAME, change).await.unwrap()
    };
    let (second, third) = (give("second").await, give("third").await);
    for guess in ["a", "b", "c", "d", "e"] {
        assert!(!bed.knows(guess).await.unwrap());
    }
    let before = bed.authenticator.hashes();
    bed.authenticator.changed(&third, &"third".into());
    // This is late: the password was changed again meanwhile.
    bed.authenticator.changed(&second, &"second".into());
    for password in ["right", "second", "wrong"] {
        assert!(matches!(bed.knows(password).await, Err(AuthError::Throttled { .. })), "{password}");
    }
    assert!(bed.knows("third").await.unwrap());
    assert_eq!(bed.authenticator.hashes(), before);
}

#[tokio::test]
async fn what_is_remembered_ends_with_the_record_it_was_about() {
    let bed = bed().await;
    assert!(bed.knows("right").await.unwrap());
    // The same password with another salt: the stored hash no longer matches the verified one.
    let password = Some(bed.authenticator.hash("right".into()).await.unwrap());
    bed.meta.update_user(NAME, UserChange { password, ..UserChange::default() }).await.unwrap();
    let before = bed.authenticator.hashes();
    assert!(bed.knows("right").await.unwrap());
    assert_eq!(bed.authenticator.hashes() - before, 1);

    bed.meta.delete_user(NAME).await.unwrap();
    assert!(!bed.knows("right").await.unwrap());
    for _ in 0..9 {
        assert!(!bed.knows("wrong").await.unwrap(), "an unknown user is never throttled");
    }
    assert_eq!(bed.authenticator.hashes() - before, 11, "and each costs a hash all the same");
}

#[tokio::test]
async fn without_the_metadata_a_user_is_neither_let_in_nor_refused() {
    let bed = bed().await;
    bed.meta.close().await;
    assert!(matches!(bed.knows("right").await, Err(AuthError::Meta(_))));
}

#[tokio::test]
async fn a_password_that_another_node_has_set_gets_in_despite_old_guesses_and_old_clients() {
    let bed = bed().await;
    assert!(bed.knows("right").await.unwrap());
    for guess in ["a", "b", "c", "d", "e"] {
        assert!(!bed.knows(guess).await.unwrap());
    }
    bed.meta.update_user(NAME, UserChange::default()).await.unwrap();
    assert!(matches!(bed.knows("wrong").await, Err(AuthError::Throttled { .. })));

    let password = Some(bed.authenticator.hash("new".into()).await.unwrap());
    bed.meta.update_user(NAME, UserChange { password, ..UserChange::default() }).await.unwrap();

    let before = bed.authenticator.hashes();
    for _ in 0..6 {
        assert!(!bed.knows("right").await.unwrap());
    }
    assert!(bed.knows("new").await.unwrap());
    assert_eq!(bed.authenticator.hashes() - before, 2);
}

#[tokio::test]
async fn programs_that_repeat_old_passwords_slow_down_only_themselves() {
    let bed = bed().await;
    let before = bed.authenticator.hashes();

    for round in 0..8 {
        let (old, twin, older) = tokio::join!(bed.knows("old"), bed.knows("old"), bed.knows("older"));
        assert!(!matches!(old, Ok(true)) && !matches!(twin, Ok(true)));
        assert_eq!(matches!(older, Err(AuthError::Throttled { .. })), round >= 5, "{round}");
    }

    assert!(bed.knows("right").await.unwrap());
    assert_eq!(bed.authenticator.hashes() - before, 3);
}

#[tokio::test]
async fn a_password_that_was_wrong_gets_in_once_it_is_set() {
    let bed = bed().await;
    assert!(!bed.knows("next").await.unwrap());

    let password = Some(bed.authenticator.hash("next".into()).await.unwrap());
    let user = bed.meta.update_user(NAME, UserChange { password, ..UserChange::default() }).await.unwrap();
    bed.authenticator.changed(&user, &"next".into());
    bed.clock.advance(Duration::from_secs(5 * 60));

    assert!(bed.knows("next").await.unwrap());
}
