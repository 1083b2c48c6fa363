//! Signals between a connection and its current request. The connection reports that the client has stopped sending.
//! The handler registers what to undo if the client turns out to have left before it got the response.
//!
//! This module knows nothing about sockets or leases.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{extract::FromRequestParts, http::request::Parts};
use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};

/// If a connection breaks within this time after a response, the response counts as lost. After that, the client may
/// already be processing it.
const DOUBT: Duration = Duration::from_secs(1);

/// A connection, as its requests see it. Cheap to clone. The code that accepts the connection puts this into the
/// extensions of each request.
#[derive(Debug, Clone, Default)]
pub struct Link(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    left: watch::Sender<bool>,
    handed: Mutex<Option<Handed>>,
}

/// What the current or the last answer hands over to the client.
struct Handed {
    undo: Box<dyn FnOnce() + Send>,
    /// Until when delivery of the response is in doubt; `None` while it is being written.
    until: Option<Instant>,
}

impl std::fmt::Debug for Handed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Handed").field("until", &self.until).finish_non_exhaustive()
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

    /// Registers `undo`, which takes back what the current response hands over if the response is lost.
    pub fn hand_over(&self, undo: impl FnOnce() + Send + 'static) {
        *self.0.handed.lock() = Some(Handed { undo: Box::new(undo), until: None });
    }

    /// Reports that a request began, which shows that the client received the previous response.
    pub fn request_began(&self) {
        self.0.handed.lock().take();
    }

    /// Reports that the answer was written, as far as this side can tell.
    pub fn request_ended(&self) {
        if let Some(handed) = &mut *self.0.handed.lock() {
            handed.until = Some(Instant::now() + DOUBT);
        }
    }

    /// Returns true if the last response handed something over that the client may not have received.
    pub fn is_in_doubt(&self) -> bool {
        self.0.handed.lock().as_ref().is_some_and(Handed::is_in_doubt)
    }

    /// Reports that the connection broke. Undoes the last hand-over if it is still in doubt.
    pub fn broke(&self) {
        self.undo_if(Handed::is_in_doubt);
    }

    /// Reports that the answer could not be written completely. Takes back what it handed over, however long ago that
    /// was.
    pub fn cut_off(&self) {
        self.undo_if(|_| true);
    }

    fn undo_if(&self, not_taken: impl Fn(&Handed) -> bool) {
        // Not under the lock, because this runs code of the handler.
        let handed = self.0.handed.lock().take();
        if let Some(handed) = handed.filter(not_taken) {
            (handed.undo)();
        }
    }
}

impl Handed {
    fn is_in_doubt(&self) -> bool {
        self.until.is_none_or(|until| Instant::now() < until)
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

    #[tokio::test(start_paused = true)]
    async fn what_is_in_doubt_is_undone_once_and_nothing_else() {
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
        tokio::time::advance(DOUBT / 2).await;
        link.broke();
        assert_eq!(undone(), 2, "soon after");
        hand_over();
        link.request_ended();
        tokio::time::advance(DOUBT).await;
        assert!(!link.is_in_doubt());
        link.broke();
        assert_eq!(undone(), 2, "much later");
        hand_over();
        link.request_ended();
        tokio::time::advance(DOUBT).await;
        link.cut_off();
        assert_eq!(undone(), 3, "a client that took its answer slowly");
        hand_over();
        link.request_ended();
        link.request_began();
        link.broke();
        assert_eq!(undone(), 3, "the client went on");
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
