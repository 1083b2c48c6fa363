//! Takes tokens and checked values from the front of a JSON text.

use jiter::Jiter;

use super::string;

/// The rest of a JSON text.
pub(super) struct Unread<'a>(pub(super) &'a str);

impl<'a> Unread<'a> {
    /// Skips white space, and returns what follows.
    #[inline]
    pub(super) fn skip_space(&mut self) -> &'a str {
        while let Some(rest) = self.0.strip_prefix([' ', '\t', '\n', '\r']) {
            self.0 = rest;
        }
        self.0
    }

    /// Takes `token` and returns true if it comes next.
    #[inline]
    pub(super) fn take(&mut self, token: &str) -> bool {
        let rest = self.0.strip_prefix(token).or_else(|| self.skip_space().strip_prefix(token));
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }

    /// Takes all `tokens`, or returns `None`.
    #[inline]
    pub(super) fn require<const N: usize>(&mut self, tokens: [&str; N]) -> Option<()> {
        tokens.iter().all(|token| self.take(token)).then_some(())
    }

    /// Takes the name of a field and its colon. Escapes stay as they are.
    pub(super) fn name(&mut self) -> Option<&'a str> {
        let name = self.value()?.strip_prefix('"')?.strip_suffix('"')?;
        self.take(":").then_some(name)
    }

    /// Checks the next value, and returns its text.
    #[inline]
    pub(super) fn value(&mut self) -> Option<&'a str> {
        let text = self.skip_space();
        let (value, rest) = string::split(text).or_else(|| {
            let mut json = Jiter::new(text.as_bytes());
            json.next_skip().ok()?;
            text.split_at_checked(json.current_index())
        })?;
        self.0 = rest;
        Some(value)
    }
}
