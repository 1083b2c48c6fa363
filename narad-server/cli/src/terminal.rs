//! Helpers for the terminal and the process.

use std::{future::Future, io::IsTerminal};

use tokio::{
    runtime::Builder,
    signal::unix::{SignalKind, signal},
};

use crate::error::CliError;

/// Runs an asynchronous command to its end.
pub fn block_on<T>(command: impl Future<Output = Result<T, CliError>>) -> Result<T, CliError> {
    run(Builder::new_multi_thread(), command)
}

/// Like [`block_on`], but the caller's thread also waits for the sockets. So no answer has to wake a second thread.
pub(crate) fn block_on_one_thread<T>(
    command: impl Future<Output = Result<T, CliError>>,
) -> Result<T, CliError> {
    run(Builder::new_current_thread(), command)
}

fn run<T>(mut runtime: Builder, command: impl Future<Output = Result<T, CliError>>) -> Result<T, CliError> {
    let runtime = runtime.enable_all().build().map_err(CliError::Start)?;
    let outcome = runtime.block_on(command);
    // A hanging disk call must not delay the exit beyond the shutdown's grace period.
    runtime.shutdown_background();
    outcome
}

/// Resolves when the user presses Ctrl-C. After the first poll, Ctrl-C no longer ends the process by itself.
pub(crate) async fn interrupted() {
    if tokio::signal::ctrl_c().await.is_err() {
        // Without a handler, Ctrl-C still ends the process, so there is nothing to wait for.
        std::future::pending().await
    }
}

/// Like [`interrupted`], but also resolves on SIGTERM, with which service managers stop a program.
pub(crate) async fn asked_to_stop() {
    let Ok(mut terminated) = signal(SignalKind::terminate()) else { return interrupted().await };
    tokio::select! {
        () = interrupted() => {}
        _ = terminated.recv() => {}
    }
}

/// Returns true if standard input is a terminal.
pub(crate) fn stdin_is_terminal() -> bool {
    std::io::stdin().is_terminal()
}
