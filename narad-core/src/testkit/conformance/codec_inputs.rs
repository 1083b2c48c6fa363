//! The inputs of the codec suite: payloads as the engine makes them, and damaged frames.

use rand::{Rng, RngExt, rngs::StdRng};

use crate::format::{Batch, FULL_RECORD_VERSION, Headers, RecordParts};

/// Unix milliseconds at which the records were committed.
const COMMITTED_MS: i64 = 1_700_000_000_000;

/// A test payload, with a name for failure messages.
pub(super) struct Payload {
    pub(super) name: String,
    pub(super) bytes: Vec<u8>,
    /// How many records the frame header states.
    pub(super) count: u32,
}

impl Payload {
    fn new(name: impl Into<String>, bytes: Vec<u8>) -> Self {
        Self { name: name.into(), bytes, count: 1 }
    }

    /// The records of a batch, as a commit hands them to a codec.
    pub(super) fn of(name: impl Into<String>, mut batch: Batch) -> Self {
        batch.stamp(COMMITTED_MS);
        let count = u32::try_from(batch.len()).expect("a batch that fits in a frame");
        Self { name: name.into(), bytes: batch.as_bytes().to_vec(), count }
    }
}

/// Frames of valid records. A codec may parse them and handle some kinds in a special way.
fn real_records() -> Vec<Payload> {
    let frame = |name: &str, records: u64, record: fn(u64) -> (Vec<u8>, Vec<u8>)| {
        Payload::of(name, (0..records).map(record).collect())
    };
    vec![
        frame("3 records of 8-byte integers", 3, |n| (vec![], thousands(n))),
        frame("200 records of 8-byte integers with keys", 200, |n| (thousands(n % 7), thousands(n))),
        frame("200 records of falling 4-byte integers", 200, |n| {
            (vec![], (u32::MAX - n as u32 * 77).to_le_bytes().to_vec())
        }),
        frame("200 records of scattered 2-byte integers", 200, |n| {
            (vec![], (n as u16).wrapping_mul(40_503).to_be_bytes().to_vec())
        }),
        frame("200 records of JSON", 200, |n| (b"orders".to_vec(), json(n))),
        frame("200 records of text", 200, |n| (vec![], format!("line {n}\n").into_bytes())),
        frame("200 records without a payload", 200, |n| (format!("key {n}").into_bytes(), vec![])),
        frame("1 record without key and payload", 1, |_| (vec![], vec![])),
        frame("5,000 records with a key each", 5_000, |n| (format!("c-{n}").into_bytes(), json(n))),
        frame("200 records of integers, JSON and nothing in turn", 200, |n| match n % 3 {
            0 => (vec![], thousands(n)),
            1 => (b"orders".to_vec(), json(n)),
            _ => (vec![], vec![]),
        }),
    ]
}

/// Frames whose records have more than a key and a payload.
fn full_records() -> Vec<Payload> {
    let frame = |name: &str, change: fn(u64, &mut RecordParts<'_>)| {
        let mut batch = Batch::new();
        for n in 0..200 {
            let (key, payload, headers) = (format!("c-{}", n % 7), thousands(n), headers(n % 4));
            let mut parts = RecordParts::new(key.as_bytes(), &payload);
            parts.headers = headers.view();
            change(n, &mut parts);
            batch.push_parts(parts);
        }
        Payload::of(name, batch)
    };
    vec![
        frame("200 records with 0 to 3 headers", |_, _| {}),
        frame("200 records with a create time", |n, parts| {
            parts.created_at_ms = Some(COMMITTED_MS - n as i64)
        }),
        frame("200 records with null keys and null payloads in turn", |n, parts| match n % 3 {
            0 => parts.key = None,
            1 => parts.payload = None,
            _ => (parts.key, parts.payload) = (None, None),
        }),
    ]
}

/// Returns `count` typical headers.
pub(super) fn headers(count: u64) -> Headers {
    let all: [(&str, Option<&[u8]>); 3] =
        [("traceparent", Some(b"00-4bf92f3577b34da6-01")), ("tag", None), ("tag", Some(b"\xFF"))];
    Headers::new(all.into_iter().take(count as usize)).expect("names that are not empty")
}

fn json(n: u64) -> Vec<u8> {
    format!("{{\"order\":{n},\"state\":\"shipped\"}}").into_bytes()
}

fn thousands(n: u64) -> Vec<u8> {
    (1_000 * (n + 1)).to_be_bytes().to_vec()
}

/// Frames that this version of the engine never writes, but a later one can. A codec must keep them as they are.
fn future_records() -> Vec<Payload> {
    let frame = |name: &str, change: fn(i64, &mut Batch) -> Vec<u8>| {
        let mut bytes = Vec::new();
        for n in 0..100 {
            bytes.extend(change(n, &mut Batch::of(b"", &thousands(n as u64))));
        }
        Payload { name: name.to_owned(), bytes, count: 100 }
    };
    vec![
        frame("100 records committed at different times", |n, record| {
            record.stamp(COMMITTED_MS + n * n);
            record.as_bytes().to_vec()
        }),
        frame("100 records of a later version", |_, record| {
            record.stamp(COMMITTED_MS);
            let mut bytes = record.as_bytes().to_vec();
            // The version follows the length.
            bytes[4] = FULL_RECORD_VERSION + 1;
            bytes
        }),
        frame("100 records with a flag that is not known", |n, _| {
            let (payload, headers, mut record) = (thousands(n as u64), headers(1), Batch::new());
            record.push_parts(RecordParts { headers: headers.view(), ..RecordParts::new(b"", &payload) });
            record.stamp(COMMITTED_MS);
            let mut bytes = record.as_bytes().to_vec();
            // The flags follow the version.
            bytes[5] |= 1 << 4;
            bytes
        }),
    ]
}

/// Payloads of many sizes and kinds.
pub(super) fn payloads(rng: &mut StdRng) -> Vec<Payload> {
    let mut payloads = Vec::new();
    for len in [1, 2, 3, 15, 16, 17, 255, 256, 4_095, 65_536, 131_073, 1 << 20] {
        let named = |kind: &str, bytes| Payload::new(format!("{len} bytes of {kind}"), bytes);
        payloads.push(named("zeros", vec![0; len]));
        let mut noise = vec![0; len];
        rng.fill_bytes(&mut noise);
        payloads.push(named("noise", noise));
        let text = b"{\"order\":17,\"state\":\"shipped\"}".iter().copied().cycle().take(len).collect();
        payloads.push(named("text", text));
    }
    payloads.push(Payload::new("100 records of noise", records(rng, 100)));
    payloads.extend(real_records());
    payloads.extend(full_records());
    payloads.extend(future_records());
    payloads
}

/// A payload whose length needs more than 24 bits. Frames can be larger, but few are.
pub(super) fn large() -> Payload {
    let len = (1 << 24) + 1;
    let bytes = b"{\"order\":17,\"state\":\"shipped\"}".iter().copied().cycle().take(len).collect();
    Payload::new(format!("{len} bytes of text"), bytes)
}

/// Returns records of random bytes, each with its length in front. Some are empty.
fn records(rng: &mut StdRng, count: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    for _ in 0..count {
        let mut record = vec![0; rng.random_range(0..200)];
        rng.fill_bytes(&mut record);
        bytes.extend((record.len() as u32).to_be_bytes());
        bytes.extend(record);
    }
    bytes
}

/// Returns damaged forms of `stored`: cut, extended, doubled, with flipped bits, and with huge lengths in it.
pub(super) fn damaged(stored: &[u8], rng: &mut StdRng) -> Vec<Payload> {
    let mut forms: Vec<Payload> = Vec::new();
    let mut push = |name: String, bytes| forms.push(Payload::new(name, bytes));
    push("nothing".to_owned(), Vec::new());
    for _ in 0..16 {
        let keep = rng.random_range(0..stored.len());
        push(format!("cut to {keep} bytes"), stored[..keep].to_vec());
    }
    push("one byte more".to_owned(), [stored, &[0]].concat());
    push("stored twice".to_owned(), [stored, stored].concat());
    for _ in 0..32 {
        let (at, bit) = (rng.random_range(0..stored.len()), rng.random_range(0..8));
        let mut bytes = stored.to_vec();
        bytes[at] ^= 1 << bit;
        push(format!("bit {bit} of byte {at} flipped"), bytes);
    }
    // The codec may store a length or a count anywhere near the start, in any width and byte order.
    for width in [1, 2, 4, 8] {
        for at in 0..stored.len().saturating_sub(width).min(24) {
            for fill in [0xFF, 0x7F] {
                let mut bytes = stored.to_vec();
                bytes[at..at + width].fill(fill);
                push(format!("{width} bytes at {at} set to {fill:#x}"), bytes);
            }
        }
    }
    for len in [1, 20, 1_000] {
        let mut noise = vec![0; len];
        rng.fill_bytes(&mut noise);
        push(format!("{len} bytes of noise"), noise);
    }
    forms
}
