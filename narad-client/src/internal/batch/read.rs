//! Reads the binary form. A length or a count in a body never decides how much memory is reserved.

use super::{BATCH_MAGIC, Content, Deliver, NULL, flags};

/// What is wrong with a body.
type Result<T> = std::result::Result<T, &'static str>;

const ENDS_EARLY: &str = "it ends early";

/// Returns the messages in the body of a produce.
pub fn contents(body: &[u8]) -> Result<Vec<Content<'_>>> {
    let mut unread = Unread(body.strip_prefix(BATCH_MAGIC).ok_or("it is no binary batch")?);
    let count = unread.u32()?;
    let _expected_offset = unread.u64()?;
    let contents = (0..count).map(|_| unread.content()).collect::<Result<_>>()?;
    unread.end().map(|()| contents)
}

/// The rest of a body.
pub(in crate::internal) struct Unread<'a>(pub(in crate::internal) &'a [u8]);

impl<'a> Unread<'a> {
    pub(in crate::internal) fn content(&mut self) -> Result<Content<'a>> {
        let [set] = self.fixed()?;
        if set >= flags::DELIVER_AT << 1 {
            return Err("a message has an unknown flag");
        }
        let has = |flag| set & flag != 0;
        let key = if has(flags::KEY) { self.bytes()?.unwrap_or_default() } else { &[] };
        let count = if has(flags::HEADERS) { self.u32()? } else { 0 };
        let headers = (0..count).map(|_| Ok((self.text()?, self.bytes()?))).collect::<Result<_>>()?;
        let partition = has(flags::PARTITION).then(|| self.u32()).transpose()?;
        let after = has(flags::DELIVER_AFTER).then(|| self.u64().map(Deliver::AfterMs)).transpose()?;
        let at = has(flags::DELIVER_AT).then(|| self.u64().map(Deliver::AtUnixMs)).transpose()?;
        Ok(Content { key, headers, partition, deliver: after.or(at), payload: self.bytes()? })
    }

    pub(in crate::internal) fn u32(&mut self) -> Result<u32> {
        self.fixed().map(u32::from_be_bytes)
    }

    pub(in crate::internal) fn u64(&mut self) -> Result<u64> {
        self.fixed().map(u64::from_be_bytes)
    }

    pub(in crate::internal) fn text(&mut self) -> Result<&'a str> {
        str::from_utf8(self.bytes()?.unwrap_or_default()).map_err(|_| "a text is not UTF-8")
    }

    /// Fails if bytes are left.
    pub(in crate::internal) fn end(self) -> Result<()> {
        if self.0.is_empty() { Ok(()) } else { Err("bytes follow its last message") }
    }

    pub(in crate::internal) fn fixed<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (bytes, rest) = self.0.split_first_chunk().ok_or(ENDS_EARLY)?;
        self.0 = rest;
        Ok(*bytes)
    }

    fn bytes(&mut self) -> Result<Option<&'a [u8]>> {
        match self.u32()? {
            NULL => Ok(None),
            length => self.0.split_off(..length as usize).ok_or(ENDS_EARLY).map(Some),
        }
    }
}
