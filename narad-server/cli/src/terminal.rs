//! Helpers for the terminal and the process.

use std::{future::Future, io::IsTerminal};

pub(crate) use narad_client::internal::signals::{asked_to_stop, interrupted};
use tokio::runtime::Builder;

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

/// Returns true if standard input is a terminal.
pub(crate) fn stdin_is_terminal() -> bool {
    std::io::stdin().is_terminal()
}
