//! Signals between a connection and its current request. The connection reports that the client has stopped sending.
//! The handler registers what to undo if its response cannot be written whole.
//!
//! Nothing is undone after that. A proxy that has read a whole response may end its connection with a reset, just as a
//! client does that has read nothing.
//!
//! This module knows nothing about sockets or leases.

use std::{convert::Infallible, sync::Arc};

use axum::{extract::FromRequestParts, http::request::Parts};
use parking_lot::Mutex;
use tokio::sync::watch;

/// A connection, as its requests see it. Cheap to clone. The code that accepts the connection puts this into the
/// extensions of each request.
#[derive(Debug, Clone, Default)]
pub struct Link(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    left: watch::Sender<bool>,
    handed: Mutex<Option<Handed>>,
}

/// Takes back what a response hands over to the client.
struct Handed(Box<dyn FnOnce() + Send>);

impl std::fmt::Debug for Handed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Handed").finish_non_exhaustive()
    }
}

impl Link {
    /// Reports that the client has stopped sending. It has either gone or is waiting for its last response. The
    /// connection cannot tell which.
    pub fn client_left(&self) {
        self.0.left.send_replace(true);
    }

    /// Waits until the client stops sending.
    pub async fn left(&self) {
        // The sender lives as long as `self`.
        let _ = self.0.left.subscribe().wait_for(|&left| left).await;
    }

    /// Registers `undo`, which takes back what the current response hands over if it cannot be written whole.
    pub fn hand_over(&self, undo: impl FnOnce() + Send + 'static) {
        *self.0.handed.lock() = Some(Handed(Box::new(undo)));
    }

    /// Reports that the response was written whole, or that the next request began. The client keeps what it handed over.
    pub fn request_ended(&self) {
        self.0.handed.lock().take();
    }

    /// Returns true if the current response hands something over, and is not written whole yet.
    pub fn is_in_doubt(&self) -> bool {
        self.0.handed.lock().is_some()
    }

    /// Reports that the connection broke. Takes back what a response hands over that is not written whole.
    pub fn broke(&self) {
        // Not under the lock, because this runs code of the handler.
        let handed = self.0.handed.lock().take();
        if let Some(Handed(undo)) = handed {
            undo();
        }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Link {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(parts.extensions.get::<Self>().cloned().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[test]
    fn what_is_in_doubt_is_undone_once_and_nothing_else() {
        let (link, undone) = (Link::default(), Arc::new(AtomicU32::new(0)));
        let hand_over = || {
            let undone = Arc::clone(&undone);
            link.hand_over(move || {
                undone.fetch_add(1, Ordering::SeqCst);
            });
        };
        let undone = || undone.load(Ordering::SeqCst);
        link.broke();
        hand_over();
        assert!(link.is_in_doubt());
        link.broke();
        link.broke();
        assert_eq!(undone(), 1, "while it is written");
        hand_over();
        link.request_ended();
        assert!(!link.is_in_doubt());
        link.broke();
        assert_eq!(undone(), 1, "it was written whole");
    }

    #[tokio::test]
    async fn who_waits_is_told_that_the_client_left_and_so_is_who_comes_later() {
        let link = Link::default();
        let waiting = tokio::spawn({
            let link = link.clone();
            async move { link.left().await }
        });
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        link.client_left();
        waiting.await.unwrap();
        link.left().await;
    }
}
