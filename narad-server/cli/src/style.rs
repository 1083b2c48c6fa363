//! The format in which consumed messages are written.

use std::io;

use narad_core::internal::text::escaped;

use crate::{
    client::Message,
    error::CliError,
    output::{Output, printable},
};

/// The format of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    /// The payload unchanged, followed by a newline.
    Raw,
    /// A JSON object.
    Object,
    /// Text for people at a terminal.
    Shown,
}

impl Style {
    /// Returns the style that the flags select.
    pub(super) fn choose(raw: bool, out: &Output) -> Result<Self, CliError> {
        match (raw, out.is_json()) {
            (true, true) => {
                Err(CliError::Usage("--raw and --json exclude each other; give one of them".into()))
            }
            (false, true) => Ok(Self::Object),
            (false, false) if out.is_terminal() => Ok(Self::Shown),
            _ => Ok(Self::Raw),
        }
    }

    /// Writes one message.
    pub(super) fn write(self, message: &Message, out: &mut Output) -> io::Result<()> {
        match self {
            Self::Raw => out.raw_line(&message.payload),
            Self::Object => out.object(message),
            Self::Shown if message.is_tombstone => {
                out.line(shown(message.partition, message.offset, &message.key, b"(tombstone)"))
            }
            Self::Shown => out.line(shown(message.partition, message.offset, &message.key, &message.payload)),
        }
    }
}

/// Formats a message for people. Further lines of a payload are indented, so that they cannot pass for other messages.
fn shown(partition: u32, offset: u64, key: &[u8], payload: &[u8]) -> String {
    let place = format!("{partition}:{offset}");
    let payload = printable(payload).replace('\n', "\n          | ");
    if key.is_empty() {
        format!("{place:<10}  {payload}")
    } else {
        format!("{place:<10}  [{}]  {payload}", escaped(&String::from_utf8_lossy(key)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_key_nor_a_payload_can_forge_a_row() {
        assert_eq!(shown(0, 7, b"k\n0:8", b"a\n0:9\r"), "0:7         [k\\n0:8]  a\n          | 0:9\\r");
    }
}
