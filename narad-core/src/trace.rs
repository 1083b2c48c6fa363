//! What all crates share to trace a request: its scope, its steps, and the sampler. Nothing here affects behaviour.
//!
//! A request that is not sampled creates no span of its own. The broker's exporter lets a span with the field
//! `waited_ns` begin so many nanoseconds before it was created.

use std::{cell::Cell, fmt::Display, future::poll_fn, pin::Pin, sync::OnceLock, time::Duration};

use tracing::{Instrument, Level, Span, dispatcher, level_filters::LevelFilter};

/// A step that takes less than this is left out of its trace.
pub const QUICK: Duration = Duration::from_micros(100);

/// The span of another process that a request names as its parent.
#[derive(Debug, Clone, Copy)]
pub struct Parent {
    /// The id of its trace.
    pub trace_id: u128,
    /// True if the other process records that trace.
    pub is_sampled: bool,
}

type Sampler = Box<dyn Fn(Option<Parent>) -> bool + Send + Sync>;

static SAMPLER: OnceLock<Sampler> = OnceLock::new();

thread_local! {
    static IS_UNTRACED: Cell<bool> = const { Cell::new(false) };
}

/// Sets the sampler of the process, unless there is one. It returns true for a request that is to be traced.
pub fn set_sampler(sampler: Sampler) {
    _ = SAMPLER.set(sampler);
}

/// Returns true if a request is to be traced. Without the broker's exporter, the program's own subscriber decides later.
pub fn sample(parent: Option<Parent>) -> bool {
    SAMPLER.get().is_none_or(|sampler| sampler(parent))
}

/// Returns true within a request that is not traced. Its work must not begin a trace of its own.
pub fn is_untraced() -> bool {
    IS_UNTRACED.get()
}

/// Returns true within a span.
pub fn is_traced() -> bool {
    Level::DEBUG <= LevelFilter::current()
        && dispatcher::get_default(|dispatch| dispatch.current_span().id().is_some())
}

/// Creates the span of a step that can make the current span slow. Outside a span, it is disabled.
///
/// Steps have level TRACE. The exporter leaves out those that were [`QUICK`].
pub fn step(name: impl Display) -> Span {
    if is_traced() { named_step(&name) } else { Span::none() }
}

fn named_step(name: &dyn Display) -> Span {
    tracing::trace_span!("step", otel.name = %name)
}

/// Converts a number for a field. An unsigned one would be exported as text.
pub fn int(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

/// The trace that some work belongs to. Use it to carry that knowledge to another task or thread.
#[derive(Debug, Clone)]
pub struct Scope {
    span: Span,
    is_untraced: bool,
}

impl Scope {
    /// Returns the scope of the running code.
    pub fn current() -> Self {
        Self { span: Span::current(), is_untraced: is_untraced() }
    }

    /// Returns the scope of a request. With the broker's exporter, a disabled span means that it is not sampled.
    /// Another subscriber may only have filtered that span out, and still want those below it.
    pub fn of_request(span: Span) -> Self {
        Self { is_untraced: span.is_disabled() && SAMPLER.get().is_some(), span }
    }

    /// Calls `work` in this scope.
    pub fn call<T>(&self, work: impl FnOnce() -> T) -> T {
        let _mark = Mark::set(self.is_untraced);
        self.span.in_scope(work)
    }

    /// Runs `work` in this scope.
    pub fn run<F: Future + Unpin>(self, mut work: F) -> impl Future<Output = F::Output> {
        let Self { span, is_untraced } = self;
        let marked = poll_fn(move |context| {
            let _mark = Mark::set(is_untraced);
            Pin::new(&mut work).poll(context)
        });
        marked.instrument(span)
    }
}

/// Restores the earlier value of `IS_UNTRACED`, even in a panic.
struct Mark(bool);

impl Mark {
    fn set(is_untraced: bool) -> Self {
        Self(IS_UNTRACED.replace(is_untraced))
    }
}

impl Drop for Mark {
    fn drop(&mut self) {
        IS_UNTRACED.set(self.0);
    }
}
