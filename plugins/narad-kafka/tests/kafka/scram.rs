//! Logins by SCRAM, with a client that is written from RFC 5802.

use std::time::Duration;

use base64::{Engine, engine::general_purpose::STANDARD};
use kafka_protocol::{
    ResponseError::{SaslAuthenticationFailed, TopicAuthorizationFailed, UnsupportedSaslMechanism},
    messages::{MetadataRequest, SaslAuthenticateRequest, SaslHandshakeRequest},
};
use narad_broker::{Action, GivenUserLimits, Grant, NewUser, security::Access, settings::BrokerSettings};
use narad_kafka::Settings;
use ring::{digest::digest, hmac, pbkdf2};

use crate::rig::{Batch, Bed, Client, text};

const PASSWORD: &str = "password-of-ann";
const SHA_256: &str = "SCRAM-SHA-256";
const SHA_512: &str = "SCRAM-SHA-512";

#[derive(Debug, PartialEq, Eq)]
enum Failure {
    Refused,
    Closed,
}

/// A login that has had its handshake.
struct Login {
    client: Client,
    mechanism: &'static str,
    is_bare: bool,
    /// Stands before the nonce in the last message.
    before_nonce: &'static str,
}

impl Login {
    async fn begin(bed: &Bed, mechanism: &'static str, version: i16) -> Self {
        let mut client = bed.client().await;
        let handshake =
            client.call(version, SaslHandshakeRequest::default().with_mechanism(text(mechanism))).await;
        assert_eq!(handshake.error_code, 0);
        Self { client, mechanism, is_bare: version == 0, before_nonce: "" }
    }

    async fn say(&mut self, message: String) -> Result<String, Failure> {
        let reply = if self.is_bare {
            self.client.send_frame(message.as_bytes()).await;
            self.client.receive_frame().await.ok_or(Failure::Closed)?
        } else {
            let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
            let answer = self.client.try_call(2, request).await.ok_or(Failure::Closed)?;
            if answer.error_code == SaslAuthenticationFailed.code() {
                assert_eq!(self.client.receive_frame().await, None);
                return Err(Failure::Refused);
            }
            answer.auth_bytes
        };
        Ok(String::from_utf8(reply.to_vec()).unwrap())
    }

    /// Returns the client's last message, and the answer that it expects.
    async fn prove(&mut self, user: &str, password: &str) -> Result<(String, String), Failure> {
        let (signing, salting) = match self.mechanism {
            SHA_256 => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
            _ => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
        };
        let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(signing, key), text.as_bytes());
        let first = self.say(format!("n,,n={user},r=mine")).await?;
        let [nonce, salt, rounds] = Vec::from_iter(first.split(',').map(|field| &field[2..]))[..] else {
            panic!("{first}")
        };
        let mut salted = vec![0; signing.digest_algorithm().output_len()];
        let salt = STANDARD.decode(salt).unwrap();
        pbkdf2::derive(salting, rounds.parse().unwrap(), &salt, password.as_bytes(), &mut salted);
        let last = format!("c=biws,r={}{nonce}", self.before_nonce);
        let messages = format!("n={user},r=mine,{first},{last}");
        let key = sign(&salted, "Client Key");
        let signature = sign(digest(signing.digest_algorithm(), key.as_ref()).as_ref(), &messages);
        let proof =
            Vec::from_iter(key.as_ref().iter().zip(signature.as_ref()).map(|(one, other)| one ^ other));
        let expected = sign(sign(&salted, "Server Key").as_ref(), &messages);
        Ok((format!("{last},p={}", STANDARD.encode(proof)), format!("v={}", STANDARD.encode(expected))))
    }

    async fn finish(mut self, user: &str, password: &str) -> Result<Client, Failure> {
        let (last, expected) = self.prove(user, password).await?;
        assert_eq!(self.say(last).await?, expected);
        Ok(self.client)
    }
}

async fn failure(bed: &Bed, user: &str, password: &str) -> Option<Failure> {
    Login::begin(bed, SHA_256, 1).await.finish(user, password).await.err()
}

fn without_secret(broker: &mut BrokerSettings, _: &mut Settings) {
    broker.access = Access::Users;
    broker.makes_scram_keys = true;
}

fn with_secret(broker: &mut BrokerSettings, kafka: &mut Settings) {
    without_secret(broker, kafka);
    broker.access_key_secret = Some("the secret of the broker".into());
}

fn with_another_secret(broker: &mut BrokerSettings, kafka: &mut Settings) {
    without_secret(broker, kafka);
    broker.access_key_secret = Some("another secret of the broker".into());
}

async fn with_ann() -> Bed {
    let bed = Bed::start_with(with_secret).await;
    bed.user("ann", &[(Action::Produce, "t")]).await;
    bed
}

/// Returns true if the metastore's file, which a backup copies whole, has unsealed keys anywhere.
fn stores_cheap_keys(bed: &Bed) -> bool {
    bed.disk.contents("/data/meta/meta.redb").unwrap().windows(6).any(|bytes| bytes == b"16384$")
}

fn admin_grants() -> Vec<Grant> {
    vec![Grant { action: Action::Admin, patterns: Vec::new() }]
}

#[tokio::test]
async fn ka_70_both_mechanisms_log_in_with_the_grants_of_the_user_also_after_a_crash() {
    let bed = with_ann().await.crash().await;
    bed.create_topic("t", 1).await;
    bed.create_topic("secret", 1).await;

    for (mechanism, version, before_nonce) in [(SHA_256, 1, ""), (SHA_512, 1, "mine"), (SHA_512, 0, "")] {
        let login = Login { before_nonce, ..Login::begin(&bed, mechanism, version).await };
        let mut ann = login.finish("ann", PASSWORD).await.unwrap();

        assert!(ann.put("t", Batch::of_values(&["a"])).await.is_ok());
        assert_eq!(ann.put("secret", Batch::of_values(&["a"])).await, Err(TopicAuthorizationFailed.code()));
    }
}

#[tokio::test]
async fn ka_70_a_wrong_incomplete_or_repeated_login_is_refused() {
    let bed = with_ann().await;
    let begin = async || Login::begin(&bed, SHA_256, 1).await;

    for (user, password) in [("ann", "wrong"), ("bob", PASSWORD), ("$token", PASSWORD)] {
        assert_eq!(failure(&bed, user, password).await, Some(Failure::Refused), "{user}");
    }
    for first in ["", "p=tls-unique,,n=ann,r=mine", "n,a=admin,n=ann,r=mine", "n,,n=ann"] {
        assert_eq!(begin().await.say(first.to_owned()).await, Err(Failure::Refused), "{first}");
    }
    let mut earlier = begin().await;
    let (last, _) = earlier.prove("ann", PASSWORD).await.unwrap();
    let mut later = begin().await;
    later.prove("ann", PASSWORD).await.unwrap();
    assert_eq!(later.say(last).await, Err(Failure::Refused));
    assert!(earlier.client.try_call(12, MetadataRequest::default()).await.is_none());
}

#[tokio::test]
async fn ka_70_a_new_password_ends_the_old_one_whose_repeats_hold_nobody_up() {
    let bed = with_ann().await;
    let mut before = Login::begin(&bed, SHA_256, 1).await.finish("ann", PASSWORD).await.unwrap();

    bed.session.set_password("ann", "new".into(), None).await.unwrap();

    assert!(before.try_call(12, MetadataRequest::default()).await.is_none());
    for _ in 0..6 {
        assert_eq!(failure(&bed, "ann", PASSWORD).await, Some(Failure::Refused));
    }
    assert_eq!(failure(&bed, "ann", "new").await, None);
}

#[tokio::test]
async fn ka_70_after_five_wrong_proofs_the_next_one_waits() {
    let bed = with_ann().await;

    for _ in 0..5 {
        assert_eq!(failure(&bed, "ann", "wrong").await, Some(Failure::Refused));
    }

    assert_eq!(failure(&bed, "ann", PASSWORD).await, Some(Failure::Closed));
    assert_eq!(bed.client().await.log_in("ann", PASSWORD).await.error_code, 0);
    bed.clock.advance(Duration::from_secs(12));
    assert_eq!(failure(&bed, "ann", PASSWORD).await, None);
}

#[tokio::test]
async fn ka_70_scram_needs_security_and_a_password_that_was_set_for_it() {
    let open = Bed::start().await;
    let without_keys = Bed::start_secure().await;
    without_keys.user("ann", &[]).await;

    let handshake =
        open.client().await.call(1, SaslHandshakeRequest::default().with_mechanism(text(SHA_256))).await;

    assert_eq!(
        (handshake.error_code, handshake.mechanisms),
        (UnsupportedSaslMechanism.code(), vec![text("PLAIN")])
    );
    assert_eq!(without_keys.session.user("ann").await.unwrap().scram, None);
    assert_eq!(failure(&without_keys, "ann", PASSWORD).await, Some(Failure::Refused));
}

#[tokio::test]
async fn ka_70_with_a_secret_all_keys_are_sealed_and_need_that_secret() {
    let bed = with_ann().await;
    bed.broker.seed_root(Some("root".into())).await.unwrap();
    assert!(!stores_cheap_keys(&bed));
    assert_eq!(failure(&bed, "admin", "root").await, None);

    let bed = bed.restart_with(without_secret).await;
    assert_eq!(failure(&bed, "ann", PASSWORD).await, Some(Failure::Refused));
    let bed = bed.restart_with(with_another_secret).await;
    assert_eq!(failure(&bed, "ann", PASSWORD).await, Some(Failure::Refused));
    assert_eq!(bed.client().await.log_in("ann", PASSWORD).await.error_code, 0);
    bed.session.set_password("admin", "new".into(), None).await.unwrap();
    assert_eq!(failure(&bed, "admin", "new").await, None);

    let bed = bed.restart_with(with_secret).await;
    assert_eq!(failure(&bed, "ann", PASSWORD).await, None);
}

#[tokio::test]
async fn ka_70_the_first_start_with_a_secret_seals_the_stored_keys() {
    let bed = Bed::start_with(without_secret).await;
    bed.user("ann", &[]).await;
    assert!(stores_cheap_keys(&bed));

    let bed = bed.restart_with(with_secret).await;

    assert!(!stores_cheap_keys(&bed));
    assert_eq!(failure(&bed, "ann", PASSWORD).await, None);
}

#[tokio::test]
async fn ka_70_without_a_secret_an_admin_has_keys_only_on_request() {
    let bed = Bed::start_with(without_secret).await;
    let limits = GivenUserLimits::default();
    let bob = NewUser { name: "bob".to_owned(), password: "p".into(), grants: admin_grants(), limits };
    bed.broker.seed_root(Some("root".into())).await.unwrap();
    bed.session.create_user(bob).await.unwrap();
    assert!(!stores_cheap_keys(&bed));
    assert_eq!(failure(&bed, "admin", "root").await, Some(Failure::Refused));

    bed.session.set_password_with_scram("admin", "root".into(), None).await.unwrap();
    assert_eq!(failure(&bed, "admin", "root").await, None);

    bed.session.set_password("admin", "root".into(), None).await.unwrap();
    assert!(!stores_cheap_keys(&bed));
}

#[tokio::test]
async fn ka_70_a_new_admin_keeps_only_sealed_keys() {
    let sealed = with_ann().await;
    let unsealed = Bed::start_with(without_secret).await;
    unsealed.user("ann", &[]).await;
    assert_eq!(failure(&unsealed, "ann", PASSWORD).await, None);

    sealed.session.set_grants("ann", admin_grants()).await.unwrap();
    unsealed.session.set_grants("ann", admin_grants()).await.unwrap();

    assert_eq!(failure(&sealed, "ann", PASSWORD).await, None);
    assert_eq!(failure(&unsealed, "ann", PASSWORD).await, Some(Failure::Refused));
    assert!(!stores_cheap_keys(&unsealed));
}
