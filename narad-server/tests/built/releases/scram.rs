//! Logins by SCRAM (RFC 5802), with the keys that a release has stored.

use std::{fs, net::SocketAddr, path::Path};

use base64::{Engine, prelude::BASE64_STANDARD};
use kafka_protocol::{
    ResponseError,
    messages::{SaslAuthenticateRequest, SaslHandshakeRequest},
};
use ring::{digest::digest, hmac, pbkdf2};
use test_support::kafka_client::{Client, text};

use super::{RELEASES, Stored, WITH_JOURNAL, listening_on};

/// The owner of all transactional ids. No test sends its password, so the broker cannot make new keys from it.
const USER: &str = "teller";
const PASSWORD: &str = "teller-password";

struct Mechanism {
    name: &'static str,
    signing: hmac::Algorithm,
    salting: pbkdf2::Algorithm,
}

/// Checks both mechanisms. Returns a connection of the user.
pub(super) async fn assert_logs_in(addr: SocketAddr) -> Client {
    let sha_256 =
        Mechanism { name: "SCRAM-SHA-256", signing: hmac::HMAC_SHA256, salting: pbkdf2::PBKDF2_HMAC_SHA256 };
    let sha_512 =
        Mechanism { name: "SCRAM-SHA-512", signing: hmac::HMAC_SHA512, salting: pbkdf2::PBKDF2_HMAC_SHA512 };

    assert_eq!(sha_256.log_in(addr, PASSWORD).await.err(), None);
    assert_eq!(sha_256.log_in(addr, "wrong").await.err(), Some(ResponseError::SaslAuthenticationFailed));
    sha_512.log_in(addr, PASSWORD).await.unwrap()
}

impl Mechanism {
    /// Logs in, and checks that the broker has the key of the password too.
    async fn log_in(&self, addr: SocketAddr, password: &str) -> Result<Client, ResponseError> {
        let mut client = Client::connect(addr).await;
        let handshake = client.call(1, SaslHandshakeRequest::default().with_mechanism(text(self.name))).await;
        assert_eq!(handshake.error_code, 0, "{}", self.name);

        let first = format!("n={USER},r=test");
        let challenge = say(&mut client, format!("n,,{first}")).await?;
        let fields = Vec::from_iter(challenge.split(',').map(|field| &field[2..]));
        let [nonce, salt, rounds] = fields[..] else { panic!("{challenge}") };
        let salt = BASE64_STANDARD.decode(salt).unwrap();
        let mut salted = vec![0; self.signing.digest_algorithm().output_len()];
        pbkdf2::derive(self.salting, rounds.parse().unwrap(), &salt, password.as_bytes(), &mut salted);

        let last = format!("c=biws,r={nonce}");
        let messages = format!("{first},{challenge},{last}");
        let key = self.sign(&salted, "Client Key");
        let signature = self.sign(digest(self.signing.digest_algorithm(), &key).as_ref(), &messages);
        let proof = Vec::from_iter(key.iter().zip(&signature).map(|(one, other)| one ^ other));
        let answer = say(&mut client, format!("{last},p={}", BASE64_STANDARD.encode(proof))).await?;

        let expected = self.sign(&self.sign(&salted, "Server Key"), &messages);
        assert_eq!(answer, format!("v={}", BASE64_STANDARD.encode(expected)), "{}", self.name);
        Ok(client)
    }

    fn sign(&self, key: &[u8], message: &str) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.signing, key), message.as_bytes()).as_ref().to_vec()
    }
}

/// Returns the broker's reply to a message of the login.
async fn say(client: &mut Client, message: String) -> Result<String, ResponseError> {
    let answer = client.call(2, SaslAuthenticateRequest::default().with_auth_bytes(message.into())).await;
    match ResponseError::try_from_code(answer.error_code) {
        Some(error) => Err(error),
        None => Ok(String::from_utf8(answer.auth_bytes.to_vec()).unwrap()),
    }
}

fn has_unsealed_keys(data_dir: &Path) -> bool {
    fs::read(data_dir.join("meta/meta.redb")).unwrap().windows(6).any(|bytes| bytes == b"16384$")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_unsealed_keys_of_0_5_0_log_in_and_reach_no_new_backup() {
    let stored = Stored::unpack(RELEASES[WITH_JOURNAL], "clean");
    let backup = stored.scratch.path().join("new-backup");
    assert!(has_unsealed_keys(&stored.dir));

    let served = stored.serve(&stored.dir).await;
    served.run("/v1/backups", serde_json::json!({ "to": backup })).await;

    assert!(!has_unsealed_keys(&backup.join("data")));
    assert_logs_in(listening_on(&served.broker, "kafka").await).await;
}
