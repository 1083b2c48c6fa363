//! Shows the progress of a run on standard error: one changing line on a terminal, otherwise one line per second, and
//! nothing with JSON output.

use std::{
    convert::Infallible,
    io::IsTerminal,
    time::{Duration, Instant},
};

use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;

use super::figures::Figures;
use crate::output::Output;

/// Shows the progress of `figures` repeatedly, until it is dropped.
pub(super) async fn show(
    phase: &str,
    figures: &Mutex<Figures>,
    started: Instant,
    out: &Output,
) -> Infallible {
    let terminal = std::io::stderr().is_terminal();
    // An invalid template would only change how the line looks.
    let style =
        ProgressStyle::with_template("{spinner} {msg}").unwrap_or_else(|_| ProgressStyle::default_spinner());
    let bar = ProgressBar::new_spinner().with_style(style);
    let pause = if terminal { Duration::from_millis(200) } else { Duration::from_secs(1) };
    let _clear = Clear(&bar);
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

/// Removes the progress line when the run ends, even after an error.
struct Clear<'a>(&'a ProgressBar);

impl Drop for Clear<'_> {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}
