//! Reads and writes the messages of SCRAM (RFC 5802). The broker has the keys, and checks the proof.

use base64::{Engine, engine::general_purpose::STANDARD};
use narad_broker::security::scram::Challenge;

/// A client's first message.
pub(crate) struct Greeting<'a> {
    pub(crate) user: &'a str,
    /// The part that the client repeats in its last message.
    header: &'a str,
    /// The part that both sides sign.
    signed: &'a str,
    nonce: &'a str,
}

/// A login that waits for the client's proof.
pub(crate) struct Exchange {
    pub(crate) challenge: Challenge,
    /// The client's header in Base64.
    header: String,
    nonce: String,
    /// The first message of each side.
    signed: String,
}

impl<'a> Greeting<'a> {
    /// Returns `None` also for a client that wants channel binding, or to act as another user.
    pub(crate) fn parse(message: &'a [u8]) -> Option<Self> {
        let message = str::from_utf8(message).ok()?;
        let (acts_as, signed) = message.strip_prefix(['n', 'y'])?.strip_prefix(',')?.split_once(',')?;
        let mut fields = signed.split(',');
        // A stored name has neither of the two characters that SCRAM escapes.
        let user = fields.next()?.strip_prefix("n=")?;
        let nonce = fields.next()?.strip_prefix("r=")?;
        let header = message.strip_suffix(signed)?;
        (acts_as.is_empty() || acts_as.strip_prefix("a=") == Some(user)).then_some(Self {
            user,
            header,
            signed,
            nonce,
        })
    }

    /// Returns the server's first message, and what the login must remember.
    pub(crate) fn answer(self, challenge: Challenge) -> (String, Exchange) {
        let nonce = format!("{}{:032x}", self.nonce, rand::random::<u128>());
        let answer = format!("r={nonce},s={},i={}", STANDARD.encode(&challenge.salt), challenge.iterations);
        let signed = format!("{},{answer}", self.signed);
        (answer, Exchange { challenge, header: STANDARD.encode(self.header), nonce, signed })
    }
}

impl Exchange {
    /// Reads the client's last message. Returns all that the client has signed, and its proof.
    pub(crate) fn proof(&self, message: &[u8]) -> Option<(String, Vec<u8>)> {
        let (signed, proof) = str::from_utf8(message).ok()?.rsplit_once(",p=")?;
        let mut fields = signed.split(',');
        let header = fields.next()?.strip_prefix("c=")?;
        let nonce = fields.next()?.strip_prefix("r=")?;
        let proof = STANDARD.decode(proof).ok()?;
        // librdkafka 2.0 sends its own nonce once more in front.
        (header == self.header && nonce.ends_with(&self.nonce))
            .then(|| (format!("{},{signed}", self.signed), proof))
    }
}

/// Returns the server's last message.
pub(crate) fn confirmation(signature: &[u8]) -> String {
    format!("v={}", STANDARD.encode(signature))
}
