//! Keeps a recurring fault from flooding the log. Warnings and errors from one place in the code, about one log or
//! topic, are written at most once a minute, with the number of suppressed repeats.
//!
//! An event with the field `refusal` is about that and its `user`. A few different causes of it are written each minute.

use std::{
    collections::HashMap,
    fmt::Debug,
    hash::{DefaultHasher, Hash, Hasher},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tracing::{
    Event, Level, Metadata,
    callsite::Identifier,
    field::{Field, Visit},
};

/// The minimum time between two lines from one place.
pub(super) const PERIOD: Duration = Duration::from_secs(60);
/// The target of the lines that report suppressed messages. They are never suppressed.
pub(crate) const SUMMARY_TARGET: &str = concat!(env!("CARGO_CRATE_NAME"), "::logging");
/// The maximum number of tracked pairs of call site and subject. Beyond it, all subjects of a call site share one
/// entry.
const MAX_PLACES: usize = 4096;
/// How many characters of a suppressed message are kept for the report.
const MAX_MESSAGE_CHARS: usize = 200;
/// The fields that say what an event is about, so that one failing partition does not hide another.
const SUBJECT_FIELDS: [&str; 10] =
    ["log", "topic", "partition", "parent", "child", "path", "dir", "plugin", "user", "refusal"];
/// How many causes of one refusal are written in a period. A user can make up any number, such as names of topics.
const MAX_CAUSES: usize = 10;

/// The recent warnings and errors, by place.
#[derive(Debug, Default)]
pub(crate) struct Steady(Mutex<HashMap<(Identifier, u64), Repeats>>);

#[derive(Debug)]
struct Repeats {
    /// When it was last written.
    written: Instant,
    /// When it last occurred.
    seen: Instant,
    /// How often it was suppressed since it was last written.
    suppressed: u64,
    /// The hashes of the causes that were written in this period.
    causes: Vec<u64>,
    metadata: &'static Metadata<'static>,
    message: String,
}

/// What to do with an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Write it, with the number of suppressed repeats before it.
    Write(u64),
    /// Suppress and count it.
    Suppress,
}

/// A suppressed message that has not recurred within a period.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Suppressed {
    pub(super) times: u64,
    pub(super) target: &'static str,
    pub(super) message: String,
    pub(super) is_error: bool,
}

impl Steady {
    /// Decides whether to write an event. Events below WARN are always written.
    pub(crate) fn judge(&self, event: &Event<'_>, now: Instant) -> Verdict {
        let metadata = event.metadata();
        if *metadata.level() > Level::WARN || metadata.target() == SUMMARY_TARGET {
            return Verdict::Write(0);
        }
        let mut about = About::default();
        event.record(&mut about);
        let cause = about.cause();
        let mut places = self.0.lock();
        let mut place = (metadata.callsite(), about.hasher.finish());
        if places.len() >= MAX_PLACES && !places.contains_key(&place) {
            places.retain(|_, repeats| {
                repeats.suppressed > 0 || now.saturating_duration_since(repeats.written) < PERIOD
            });
            if places.len() >= MAX_PLACES {
                place.1 = 0;
            }
        }
        match places.get_mut(&place) {
            Some(repeats) if now.saturating_duration_since(repeats.written) < PERIOD => {
                repeats.seen = now;
                if repeats.causes.len() < MAX_CAUSES && !repeats.causes.contains(&cause) {
                    repeats.causes.push(cause);
                    return Verdict::Write(0);
                }
                repeats.suppressed = repeats.suppressed.saturating_add(1);
                Verdict::Suppress
            }
            Some(repeats) => {
                (repeats.written, repeats.seen) = (now, now);
                repeats.causes = vec![cause];
                Verdict::Write(std::mem::take(&mut repeats.suppressed))
            }
            None => {
                let message = about.summary();
                let causes = vec![cause];
                places.insert(
                    place,
                    Repeats { written: now, seen: now, suppressed: 0, causes, metadata, message },
                );
                Verdict::Write(0)
            }
        }
    }

    /// Returns the suppressed messages that have not recurred for a period, because no later line will report them.
    /// Counts them as written now.
    pub(super) fn take_ended(&self, now: Instant) -> Vec<Suppressed> {
        let mut places = self.0.lock();
        places.retain(|_, repeats| {
            repeats.suppressed > 0 || now.saturating_duration_since(repeats.written) < PERIOD
        });
        let due = places.values_mut().filter(|repeats| {
            repeats.suppressed > 0 && now.saturating_duration_since(repeats.seen) >= PERIOD
        });
        due.map(|repeats| {
            repeats.written = now;
            repeats.causes.truncate(1);
            Suppressed {
                times: std::mem::take(&mut repeats.suppressed),
                target: repeats.metadata.target(),
                message: repeats.message.clone(),
                is_error: *repeats.metadata.level() == Level::ERROR,
            }
        })
        .collect()
    }
}

/// Collects an event's message and what it is about.
#[derive(Default)]
struct About {
    hasher: DefaultHasher,
    message: String,
    refusal: Option<String>,
    user: Option<String>,
    address: String,
    cause: String,
}

impl About {
    /// Returns the hash of a refusal's cause, and 0 for any other event. Without a user, the address tells clients apart.
    fn cause(&self) -> u64 {
        if self.refusal.is_none() {
            return 0;
        }
        let mut hasher = DefaultHasher::new();
        (&self.cause, self.user.as_ref().unwrap_or(&self.address)).hash(&mut hasher);
        hasher.finish()
    }

    /// Returns the text that reports suppressed repeats.
    fn summary(self) -> String {
        match (self.refusal, self.user) {
            (Some(refusal), Some(user)) => format!("{}: {refusal} for user {user}", self.message),
            (Some(refusal), None) => format!("{}: {refusal}", self.message),
            (None, _) => self.message,
        }
    }
}

impl Visit for About {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let text = || format!("{value:?}");
        match field.name() {
            "message" => self.message = text().chars().take(MAX_MESSAGE_CHARS).collect(),
            "refusal" => self.refusal = Some(text()),
            "user" => self.user = Some(text()),
            "address" => self.address = text(),
            "cause" => self.cause = text(),
            _ => {}
        }
        if SUBJECT_FIELDS.contains(&field.name()) {
            (field.name(), text()).hash(&mut self.hasher);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tracing_subscriber::{Layer, layer::SubscriberExt};

    use super::*;

    /// Judges every event at a time that the test sets.
    struct Judge(Arc<Steady>, Arc<Mutex<(Instant, Vec<Verdict>)>>);

    impl<S: tracing::Subscriber> Layer<S> for Judge {
        fn on_event(&self, event: &Event<'_>, _: tracing_subscriber::layer::Context<'_, S>) {
            let mut seen = self.1.lock();
            let verdict = self.0.judge(event, seen.0);
            seen.1.push(verdict);
        }
    }

    #[test]
    fn a_steady_fault_is_one_line_a_minute_for_each_partition_and_every_time_is_counted() {
        let (steady, seen) = (Arc::<Steady>::default(), Arc::new(Mutex::new((Instant::now(), Vec::new()))));
        let subscriber = tracing_subscriber::registry().with(Judge(Arc::clone(&steady), Arc::clone(&seen)));
        let _default = tracing::subscriber::set_default(subscriber);
        let fail = |partition: u32| tracing::warn!(partition, "it failed");
        let verdicts = || std::mem::take(&mut seen.lock().1);

        fail(0);
        fail(0);
        fail(1);
        fail(0);
        tracing::info!(partition = 0, "all is well");
        tracing::info!(partition = 0, "all is well");
        let write = Verdict::Write(0);
        assert_eq!(verdicts(), [write, Verdict::Suppress, write, Verdict::Suppress, write, write]);

        seen.lock().0 += PERIOD;
        fail(0);
        assert_eq!(verdicts(), [Verdict::Write(2)]);
        fail(0);
        assert_eq!(verdicts(), [Verdict::Suppress]);

        // The fault has ended, and the last suppressed repeat is reported once.
        let later = seen.lock().0 + PERIOD;
        let left = steady.take_ended(later);
        assert_eq!(left.len(), 1);
        assert_eq!((left[0].times, left[0].message.as_str(), left[0].is_error), (1, "it failed", false));
        assert_eq!(steady.take_ended(later), []);
        assert_eq!(steady.take_ended(later + PERIOD), []);
        assert!(steady.0.lock().is_empty(), "what is over is forgotten");
    }

    #[test]
    fn the_next_line_counts_repeats_and_summaries_are_never_suppressed() {
        let (steady, seen) = (Arc::<Steady>::default(), Arc::new(Mutex::new((Instant::now(), Vec::new()))));
        let subscriber = tracing_subscriber::registry().with(Judge(Arc::clone(&steady), Arc::clone(&seen)));
        let _default = tracing::subscriber::set_default(subscriber);
        let fail = || tracing::warn!("it fails every now and then");
        let after = |wait: Duration| {
            seen.lock().0 += wait;
            seen.lock().0
        };
        fail();
        after(PERIOD - Duration::from_secs(1));
        fail();
        assert_eq!(steady.take_ended(after(Duration::from_secs(1))), [], "it goes on");
        after(Duration::from_secs(1));
        fail();
        for _ in 0..2 {
            tracing::warn!(target: SUMMARY_TARGET, path = "x", "said again, and left out of the log");
        }
        let write = Verdict::Write(0);
        assert_eq!(seen.lock().1, [write, Verdict::Suppress, Verdict::Write(1), write, write]);
    }

    #[test]
    fn a_noisy_user_hides_no_other_user_or_refusal_and_takes_one_place() {
        let (steady, seen) = (Arc::<Steady>::default(), Arc::new(Mutex::new((Instant::now(), Vec::new()))));
        let subscriber = tracing_subscriber::registry().with(Judge(Arc::clone(&steady), Arc::clone(&seen)));
        let _default = tracing::subscriber::set_default(subscriber);
        let is_written = |user: Option<&str>, address: usize, refusal: &str, cause: usize| {
            tracing::warn!(user, address, refusal, cause, "refused");
            seen.lock().1.pop() != Some(Verdict::Suppress)
        };
        let many = 2 * MAX_PLACES;

        let repeats = (0..many).filter(|&address| is_written(Some("ann"), address, "grant", 0)).count();
        let causes = (1..many).filter(|&cause| is_written(Some("ann"), 0, "grant", cause)).count();
        let strangers = (0..many).filter(|&address| is_written(None, address, "login", 0)).count();

        assert_eq!([repeats, causes, strangers], [1, MAX_CAUSES - 1, MAX_CAUSES]);
        assert!(is_written(Some("bob"), 0, "grant", 0) && is_written(Some("ann"), 0, "size", 0));
        assert_eq!(steady.0.lock().len(), 4);
        let later = seen.lock().0 + PERIOD;
        let mut left =
            Vec::from_iter(steady.take_ended(later).into_iter().map(|one| (one.message, one.times)));
        left.sort();
        let of_ann = (r#"refused: "grant" for user "ann""#.to_owned(), (2 * many - 1 - MAX_CAUSES) as u64);
        assert_eq!(left, [of_ann, (r#"refused: "login""#.to_owned(), (many - MAX_CAUSES) as u64)]);
    }

    #[test]
    fn the_places_are_bounded() {
        let (steady, seen) = (Arc::<Steady>::default(), Arc::new(Mutex::new((Instant::now(), Vec::new()))));
        let subscriber = tracing_subscriber::registry().with(Judge(Arc::clone(&steady), Arc::clone(&seen)));
        let _default = tracing::subscriber::set_default(subscriber);
        for topic in 0..2 * MAX_PLACES {
            tracing::error!(topic, "it failed");
        }
        assert!(steady.0.lock().len() <= MAX_PLACES + 1);
        let written = seen.lock().1.iter().filter(|verdict| **verdict != Verdict::Suppress).count();
        assert_eq!(written, MAX_PLACES + 1);
    }
}
