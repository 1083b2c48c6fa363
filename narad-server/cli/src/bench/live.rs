//! Shows the progress of a run on standard error: one changing line on a terminal, otherwise one line per second, and
//! nothing with JSON output.

use std::{
    convert::Infallible,
    io::IsTerminal,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::figures::Figures;
use crate::output::{Output, progress};

/// Shows the progress of `figures` repeatedly, until it is dropped.
pub(super) async fn show(
    phase: &str,
    figures: &Mutex<Figures>,
    started: Instant,
    out: &Output,
) -> Infallible {
    let terminal = std::io::stderr().is_terminal();
    // A bar that is dropped removes its line, also after an error.
    let bar = progress(None, "{spinner} {msg}");
    let pause = if terminal { Duration::from_millis(200) } else { Duration::from_secs(1) };

    loop {
        tokio::time::sleep(pause).await;
        let line = format!("{phase}, {}", figures.lock().so_far(started, Instant::now()));
        if terminal && !out.is_json() {
            bar.set_message(line);
            bar.tick();
        } else {
            out.remark(line);
        }
    }
}
