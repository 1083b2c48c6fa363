//! Builds the requests of a run, a message or a batch. Each is built before the clock starts and sent repeatedly.

use bytes::Bytes;
use rand::RngExt;

use crate::client::batch::{Content, HEAD_BYTES, fill_head};

/// The maximum number of messages that a broker accepts in a batch.
pub(super) const MAX_BATCH_MESSAGES: i64 = 1000;
/// The longest batch body that a broker accepts, in bytes.
const LONGEST: usize = 16 << 20;

/// Creates a message of `size` bytes.
pub(super) fn message(size: u64) -> Bytes {
    let mut message = vec![0; length(size)];
    letters(&mut message);
    message.into()
}

/// The body of a batch. All connections share it, because it may be large. Its messages differ, because a codec would
/// compress equal ones to almost nothing.
#[derive(Debug)]
pub(super) struct Batch {
    whole: Bytes,
    /// The bytes that each message takes in the body.
    each: usize,
    /// The number of messages.
    pub(super) messages: u64,
}

impl Batch {
    /// Creates a batch of `messages` messages, each stored as `size` bytes.
    ///
    /// # Errors
    /// The batch would be longer than a broker accepts. The text is meant for the user.
    pub(super) fn new(messages: u64, size: u64, key: Option<&str>) -> Result<Self, String> {
        let key = key.unwrap_or_default().as_bytes();
        let mut payload = vec![0; length(size)];
        let mut push = |whole: &mut Vec<u8>| {
            json(&mut payload);
            Content { key, payload: Some(&payload), ..Content::default() }.write(whole);
        };
        let mut whole = vec![0; HEAD_BYTES];
        push(&mut whole);
        let each = whole.len() - HEAD_BYTES;
        let long = HEAD_BYTES + length(messages) * each;
        if long > LONGEST {
            let most = (LONGEST - HEAD_BYTES) / each;
            return Err(format!(
                "a batch of {messages} such messages takes {long} bytes and a broker takes {LONGEST}: \
                give --batch {most} or less, or a smaller --size"
            ));
        }
        (1..messages).for_each(|_| push(&mut whole));
        fill_head(&mut whole, length(messages), None);
        Ok(Self { whole: whole.into(), each, messages })
    }

    /// Returns the body with only the first `messages`.
    pub(super) fn of(&self, messages: u64) -> Bytes {
        if messages == self.messages {
            return self.whole.clone();
        }
        let mut body = self.whole.slice(..HEAD_BYTES + length(messages) * self.each).to_vec();
        fill_head(&mut body, length(messages), None);
        body.into()
    }
}

/// Fills all of `payload` with a JSON value.
fn json(payload: &mut [u8]) {
    match payload {
        [digit] => *digit = b'7',
        [open, text @ .., close] => {
            (*open, *close) = (b'"', b'"');
            letters(text);
        }
        [] => {}
    }
}

/// Fills `text` with letters, so that it can be read in a terminal.
fn letters(text: &mut [u8]) {
    rand::rng().fill(&mut *text);
    text.iter_mut().for_each(|byte| *byte = b'a' + *byte % 26);
}

/// Converts a number that is known to fit.
fn length(number: u64) -> usize {
    usize::try_from(number).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the payloads of a body as they are stored, and the keys.
    fn messages(body: &Bytes) -> Vec<(String, Option<String>)> {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        let messages = crate::client::batch::contents(body).unwrap();
        messages.iter().map(|message| (text(message.payload.unwrap()), Some(text(message.key)))).collect()
    }

    #[test]
    fn every_message_is_stored_with_its_size_and_differs_from_the_others() {
        for size in [1, 2, 3, 256] {
            let batch = Batch::new(5, size, None).unwrap();
            let mut stored = messages(&batch.of(5));
            assert!(stored.len() == 5 && stored.iter().all(|(payload, _)| payload.len() as u64 == size));
            stored.dedup();
            assert!(size < 256 || stored.len() == 5, "{stored:?}");
        }
    }

    #[test]
    fn a_smaller_batch_is_the_beginning_of_the_whole() {
        let batch = Batch::new(4, 20, Some("a \"key\"\n")).unwrap();
        let whole = messages(&batch.of(4));
        assert!(whole.iter().all(|(_, key)| key.as_deref() == Some("a \"key\"\n")), "{whole:?}");
        for fewer in 1..4 {
            assert_eq!(messages(&batch.of(fewer)), whole[..fewer as usize]);
        }
    }

    #[test]
    fn what_is_longer_than_a_broker_takes_is_refused_with_the_largest_that_fits() {
        let refused = Batch::new(1000, 64 << 10, None).unwrap_err();
        assert!(refused.contains("--batch 255 or less"), "{refused}");
        assert!(Batch::new(256, 64 << 10, None).is_err());
        assert!(Batch::new(255, 64 << 10, None).unwrap().of(255).len() <= LONGEST);
        // The exact limit: 16 bytes before all messages, and 5 for each.
        let size = (LONGEST as u64 - 16) / 16 - 5;
        assert!(Batch::new(16, size, None).unwrap().of(16).len() > LONGEST - 16);
        assert!(Batch::new(16, size + 1, None).is_err());
    }
}
