//! Keeps one head of a connection, for the requests that repeat it.

use axum::http::Request;
use bytes::Bytes;

use super::{Reader, pattern::Pattern};
use crate::requests::params::Query;

/// Of the requests that do not match, only one in this many can replace the head, because that parses it again.
/// The number is prime, so that each step of a client's loop gets its turn.
const LEARN_EVERY: u64 = 61;

/// The pattern of the kept head, and what the protocol has made of it.
pub(crate) struct Repeats<T> {
    known: Option<(Pattern, T)>,
    misses: u64,
}

impl<T> Repeats<T> {
    pub(crate) fn new() -> Self {
        Self { known: None, misses: 0 }
    }

    /// Takes the next request if it repeats the kept head, and returns its query and body too. Otherwise the request
    /// stays in `reader`, and its head may be offered to `learn`.
    pub(crate) fn take(
        &mut self,
        reader: &mut Reader,
        learn: impl FnOnce(Request<()>) -> Option<T>,
    ) -> Option<(&mut T, Query, Bytes)> {
        if let Some((query, body)) =
            self.known.as_ref().and_then(|(pattern, _)| pattern.find(reader.unread()))
        {
            return Some((&mut self.known.as_mut()?.1, Query::parse(query), reader.end_request(body)?));
        }
        if self.misses.is_multiple_of(LEARN_EVERY)
            && let Some((pattern, head)) = Pattern::of(reader.unread())
            && let Some(learned) = learn(head)
        {
            self.known = Some((pattern, learned));
        }
        self.misses += 1;
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn post(path: char) -> String {
        format!("POST /{path} HTTP/1.1\r\nhost: x\r\ncontent-length: 2\r\n\r\n{path}{path}")
    }

    /// Reads requests that arrive at once, and learns every path but `/x`. Returns the path of each repeat, a dot for each
    /// other request, and then the unread bytes.
    async fn read(requests: String) -> String {
        let (mut reader, mut repeats, mut seen) = (Reader::default(), Repeats::new(), String::new());
        reader.fill(&mut requests.as_bytes()).await.unwrap();
        loop {
            let learn = |head: Request<()>| head.uri().path().chars().last().filter(|&path| path != 'x');
            if let Some((&mut path, _, body)) = repeats.take(&mut reader, learn) {
                assert_eq!(body, format!("{path}{path}"));
                seen.push(path);
            } else if reader.take().is_some() {
                seen.push('.');
            } else {
                return seen + str::from_utf8(reader.unread()).unwrap();
            }
        }
    }

    #[tokio::test]
    async fn the_head_stays_until_another_is_learned() {
        let (others, dots) = ("x".repeat(60), ".".repeat(60));
        for (paths, expected) in [
            ("aabba".to_owned(), ".a..a".to_owned()),
            (format!("a{others}xa"), format!(".{dots}.a")),
            (format!("a{others}bba"), format!(".{dots}.b.")),
        ] {
            assert_eq!(read(paths.chars().map(post).collect()).await, expected);
        }
    }

    #[tokio::test]
    async fn a_repeat_without_its_whole_body_stays_unread() {
        let cut = post('a').replace("aa", "a");

        assert_eq!(read(post('a') + &cut).await, format!(".{cut}"));
    }
}
