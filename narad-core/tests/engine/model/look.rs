//! Test helpers that capture what readers of a log see and check its invariants.

use std::collections::BTreeMap;

use narad_core::{
    Error, Result,
    format::{Headers, Offset, Record},
    log::Log,
};

/// How often a read that hits a fault is retried.
const TRIES: usize = 50;

/// Every offset from the oldest to the high watermark. `None` for an unreadable record.
pub type Shown = BTreeMap<u64, Option<String>>;

/// Reads everything, and asserts that nothing is readable outside the bounds.
pub fn look(log: &Log) -> Shown {
    let (oldest, end) = (log.oldest_offset(), log.high_watermark());
    let mut shown = Shown::new();
    let mut next = oldest;
    while next < end {
        let batch = retried(|| log.salvage(next, 100, 1 << 20));
        assert!(batch.next > next, "a batch read gets on");
        next = batch.next;
        for record in &batch.records {
            assert!(
                shown.insert(record.offset.get(), Some(text(record))).is_none(),
                "{} twice",
                record.offset
            );
        }
        for offset in batch.unreadable.into_iter().flat_map(|lost| lost.start.get()..lost.end.get()) {
            assert!(shown.insert(offset, None).is_none(), "{offset} is there and unreadable");
        }
    }
    assert!(shown.keys().copied().eq(oldest.get()..end.get().max(oldest.get())), "an answer for each offset");
    assert!(matches!(log.read(end), Err(Error::NotYet { .. })), "nothing shows at the watermark");
    assert!(matches!(log.read(log.next_offset().max(end)), Err(Error::NotYet { .. })));
    let above = log.salvage(end, 100, 1 << 20).unwrap();
    assert!(above.records.is_empty() && above.unreadable.is_empty(), "nothing shows from the watermark on");
    if let Some(gone) = oldest.get().checked_sub(1).filter(|gone| *gone < end.get()) {
        for gone in [0, gone].map(|gone| Offset::new(gone).unwrap()) {
            assert!(matches!(log.read(gone), Err(Error::Expired { .. })), "{gone} was swept");
            assert!(matches!(log.salvage(gone, 9, 999), Err(Error::Expired { .. })), "{gone} was swept");
        }
    }
    shown
}

/// Asserts that commit times never decrease over the readable records.
pub fn assert_times_ascend(log: &Log) {
    let (mut next, mut newest_ms) = (log.oldest_offset(), i64::MIN);
    while next < log.high_watermark() {
        let batch = retried(|| log.salvage(next, 100, 1 << 20));
        next = batch.next;
        for record in &batch.records {
            assert!(record.committed_at_ms >= newest_ms, "commit times decrease at {}", record.offset);
            newest_ms = record.committed_at_ms;
        }
    }
}

/// Returns the headers that these tests give to a record with this payload. Half of the records have none.
pub fn headers_of(payload: &[u8]) -> Headers {
    let start = payload.get(..payload.len().min(4));
    Headers::new((payload.len() % 2 == 1).then_some(("start", start))).expect("a name")
}

/// Returns the payload as text, and checks the headers.
pub fn text(record: &Record) -> String {
    assert_eq!(record.headers, headers_of(&record.payload), "ms_02 the headers of {}", record.offset);
    String::from_utf8(record.payload.to_vec()).expect("the bytes of a payload")
}

/// Retries a read that hits a fault.
fn retried<T>(mut read: impl FnMut() -> Result<T>) -> T {
    for _ in 0..TRIES {
        match read() {
            Ok(found) => return found,
            Err(error) => assert!(matches!(error, Error::Io { .. } | Error::DiskFull { .. }), "{error}"),
        }
    }
    read().unwrap()
}
