//! Recognises requests whose head repeats an earlier one byte by byte, except for the query and the length of the body.

use std::ops::Range;

use axum::http::Request;
use bytes::Bytes;

use super::request::{MAX_HEADERS, decimal, parse_head};

/// The largest request that can match, in bytes. It is below any `max_header_bytes`, and too small to count against the
/// memory for bodies.
const MAX_BYTES: usize = 4096;

/// The fixed parts of a head. They may contain credentials.
pub(super) struct Pattern {
    before_query: Bytes,
    before_length: Bytes,
    rest: Bytes,
}

impl Pattern {
    /// Returns the pattern of the first head in `bytes`, and that head. It must be simple, and have a `Content-Length`.
    pub(super) fn of(bytes: &[u8]) -> Option<(Self, Request<()>)> {
        let mut lines = [httparse::EMPTY_HEADER; MAX_HEADERS];
        let mut parsed = httparse::Request::new(&mut lines);
        let Ok(httparse::Status::Complete(end @ ..=MAX_BYTES)) = parsed.parse(bytes) else { return None };
        // After a `#`, a `?` begins no query.
        let target = parsed.path.filter(|target| !target.contains('#'))?;
        let path = target.split('?').next()?;
        let length =
            parsed.headers.iter().find(|line| line.name.eq_ignore_ascii_case("content-length"))?.value;

        let end_of = |part: &[u8]| part.as_ptr_range().end.addr() - bytes.as_ptr().addr();
        // A copy, so that the connection can reuse its buffer.
        let head = Bytes::copy_from_slice(bytes.get(..end)?);
        let (request, _) = parse_head(&head)?;
        let pattern = Self {
            before_query: head.slice(..end_of(path.as_bytes())),
            before_length: head.slice(end_of(target.as_bytes())..end_of(length) - length.len()),
            rest: head.slice(end_of(length)..),
        };
        Some((pattern, request))
    }

    /// If `bytes` begin with a matching head, returns its query and the place of its body.
    pub(super) fn find<'a>(&self, bytes: &'a [u8]) -> Option<(&'a str, Range<usize>)> {
        let next = bytes.strip_prefix(&*self.before_query)?;
        let (query, next) = match next.strip_prefix(b"?") {
            // A query with any other byte is left to the parser.
            Some(next) => {
                split_while(next, |byte| byte.is_ascii_alphanumeric() || b"=&%+-._~:/@,".contains(byte))
            }
            None => next.split_at(0),
        };
        let (length, next) = split_while(next.strip_prefix(&*self.before_length)?, u8::is_ascii_digit);
        let start = bytes.len() - next.strip_prefix(&*self.rest)?.len();
        let end = start.checked_add(decimal(length)?).filter(|&end| end <= MAX_BYTES)?;
        Some((str::from_utf8(query).ok()?, start..end))
    }
}

fn split_while(bytes: &[u8], belongs: impl Fn(&u8) -> bool) -> (&[u8], &[u8]) {
    bytes.split_at(bytes.iter().take_while(|byte| belongs(byte)).count())
}

#[cfg(test)]
mod tests {
    use axum::http::header::CONTENT_LENGTH;

    use super::*;

    fn head(query: &str, length: &str) -> String {
        format!("POST /p{query} HTTP/1.1\r\nHost: 1\r\nContent-Length: {length}\r\nB: 2\r\n\r\n")
    }

    #[test]
    fn the_query_and_the_length_may_differ() {
        let kinds = [("", 0), ("?", 7), ("?key=a%20b&deliver_after=1.5s", 1234)];
        for (query, length) in kinds {
            let (pattern, _) = Pattern::of(head(query, &length.to_string()).as_bytes()).unwrap();
            for (query, length) in kinds {
                let next = head(query, &length.to_string());
                let expected = (query.trim_start_matches('?'), next.len()..next.len() + length);
                assert_eq!(pattern.find(next.as_bytes()), Some(expected));
            }
        }
    }

    #[test]
    fn a_cut_head_a_large_request_or_a_missing_length_does_not_match() {
        let usual = head("?a", "1");
        let (pattern, _) = Pattern::of(usual.as_bytes()).unwrap();
        let odd = [
            head(&format!("?{}", "a".repeat(MAX_BYTES)), "1"),
            head("", ""),
            head("", "4096"),
            head("", &usize::MAX.to_string()),
        ];
        for next in (0..usual.len()).map(|end| &usual[..end]).chain(odd.iter().map(String::as_str)) {
            assert_eq!(pattern.find(next.as_bytes()), None, "{next}");
        }
    }

    /// If `next` matches `first`, checks that the parser reads it in the same way.
    fn matched(first: &[u8], next: &[u8]) -> Option<()> {
        let (pattern, kept) = Pattern::of(first)?;
        let found = pattern.find(next)?;
        let (parsed, body) = parse_head(&Bytes::copy_from_slice(next)).unwrap();
        assert_eq!(found, (parsed.uri().query().unwrap_or_default(), body), "{}", next.escape_ascii());
        let [kept, parsed] = [kept, parsed].map(|mut head| {
            head.headers_mut().remove(CONTENT_LENGTH);
            (head.method().clone(), head.uri().path().to_owned(), head.headers().clone())
        });
        assert_eq!(kept, parsed);
        Some(())
    }

    #[test]
    fn with_any_byte_changed_or_added_a_match_means_what_the_parser_reads() {
        let (usual, mut matches) = (head("?a=b", "12").into_bytes(), 0);
        for (at, byte) in (0..usual.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
            for odd in [at, at + 1].map(|rest| [&usual[..at], &[byte], &usual[rest..]].concat()) {
                matches += [matched(&usual, &odd), matched(&odd, &usual), matched(&odd, &odd)]
                    .iter()
                    .flatten()
                    .count();
            }
        }
        assert!(matches > 1000, "{matches}");
    }
}
