//! Waits for the signals that stop a program.

#[cfg(unix)]
use tokio::signal::unix::{SignalKind, signal};

/// Resolves when the user presses Ctrl-C. After the first poll, Ctrl-C no longer ends the process by itself.
pub async fn interrupted() {
    if tokio::signal::ctrl_c().await.is_err() {
        // Without a handler, Ctrl-C still ends the process, so there is nothing to wait for.
        std::future::pending().await
    }
}

/// Like [`interrupted`], but also resolves on SIGTERM, with which service managers stop a program.
pub async fn asked_to_stop() {
    #[cfg(unix)]
    if let Ok(mut terminated) = signal(SignalKind::terminate()) {
        return tokio::select! {
            () = interrupted() => {}
            _ = terminated.recv() => {}
        };
    }
    interrupted().await;
}
