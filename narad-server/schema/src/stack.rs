//! Gives deep recursion a stack of its own. The library recurses for each part of a schema, also through references, and
//! an overflow would end the process.

use std::{panic::resume_unwind, thread};

/// So many nested visits of parts fit on any thread's stack.
pub(crate) const USUAL_VISITS: usize = 512;
/// So many fit on the large stack.
pub(crate) const MAX_VISITS: usize = 32 << 10;
/// Only the part that is used takes memory.
const LARGE_BYTES: usize = 128 << 20;

/// Runs `work`, on a large stack if it `may_be_deep`.
///
/// # Errors
/// The system gives no such thread.
pub(crate) fn with_stack<T: Send>(may_be_deep: bool, work: impl FnOnce() -> T + Send) -> Result<T, String> {
    if !may_be_deep {
        return Ok(work());
    }
    thread::scope(|scope| {
        let large = thread::Builder::new().name("narad-schema".into()).stack_size(LARGE_BYTES);
        let running = large
            .spawn_scoped(scope, work)
            .map_err(|error| format!("no thread can be started to check it: {error}"))?;
        Ok(running.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}
