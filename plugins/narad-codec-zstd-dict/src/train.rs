//! Trains a dictionary from a sample of records, and keeps it only if it saves enough. Touches no file.

use narad_codecs::frame::{With, ZstdError, compress};
use narad_core::{format::Batch, plugin::Sample};
use zstd::zstd_safe::CDict;

use crate::dictionary::Dictionary;

/// The minimum number of records in a sample. A smaller one is not representative.
const MIN_RECORDS: usize = 20;
/// The training uses at most this many bytes of a sample.
const MAX_BYTES: usize = 4 << 20;

/// Trains a dictionary of at most `max_bytes` on one half of the sample. Compares it with the current one on the
/// other half, with one record per frame. Returns `None` unless it saves at least a tenth.
pub(crate) fn train(
    sample: &Sample<'_>,
    max_bytes: usize,
    level: i32,
    now: With<'_>,
) -> Result<Option<(Dictionary, CDict<'static>)>, ZstdError> {
    let Some(Halves { learnt, measured }) = halves(sample) else { return Ok(None) };
    let lens: Vec<usize> = learnt.iter().map(Vec::len).collect();
    // Some samples are useless for training, such as random bytes or one record repeated. That is no error.
    let Ok(bytes) = zstd::dict::from_continuous(&learnt.concat(), &lens, max_bytes) else { return Ok(None) };
    let Some(dictionary) = Dictionary::trained(bytes) else { return Ok(None) };
    let Some(encoder) = CDict::try_create(dictionary.bytes(), level) else { return Ok(None) };
    let (new, old) = (total(With::Dictionary(&encoder), &measured)?, total(now, &measured)?);
    Ok(is_worth_it(new, old).then_some((dictionary, encoder)))
}

/// The records of a sample in the form that they have inside a frame. They go to the two halves in turn.
#[derive(Default)]
struct Halves {
    learnt: Vec<Vec<u8>>,
    measured: Vec<Vec<u8>>,
}

/// Splits the sample. `None` if it has too few records.
fn halves(sample: &Sample<'_>) -> Option<Halves> {
    let (mut halves, mut bytes) = (Halves::default(), 0_usize);
    for (index, record) in sample.records.iter().enumerate() {
        let mut batch = Batch::new();
        batch.push_parts(record.parts());
        batch.stamp(record.committed_at_ms);
        let raw = batch.as_bytes().to_vec();
        bytes = bytes.saturating_add(raw.len());
        if bytes > MAX_BYTES {
            break;
        }
        if index % 2 == 0 { halves.learnt.push(raw) } else { halves.measured.push(raw) }
    }
    (halves.measured.len() >= MIN_RECORDS / 2).then_some(halves)
}

fn total(with: With<'_>, frames: &[Vec<u8>]) -> Result<usize, ZstdError> {
    let (mut out, mut total) = (Vec::new(), 0_usize);
    for frame in frames {
        out.clear();
        compress(with, frame, &mut out)?;
        total = total.saturating_add(out.len());
    }
    Ok(total)
}

fn is_worth_it(new: usize, old: usize) -> bool {
    new <= old.saturating_sub(old.div_ceil(10))
}
