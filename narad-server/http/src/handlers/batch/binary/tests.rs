use std::time::Instant;

use base64::{Engine, prelude::BASE64_STANDARD};
use narad_broker::front_end::Memory;
use proptest::{collection::vec, option, prelude::*, sample::Index, test_runner::RngSeed};
use serde_json::json;

use super::{
    super::{parse_binary, parse_json},
    *,
};

/// A message as a client means it, also one that the broker must refuse.
#[derive(Debug, Clone, Default)]
struct Meant {
    key: Option<Vec<u8>>,
    headers: Vec<(String, Option<Vec<u8>>)>,
    partition: Option<u32>,
    after_ms: Option<u64>,
    at_ms: Option<u64>,
    payload: Option<Vec<u8>>,
}

impl Meant {
    fn binary(&self) -> Vec<u8> {
        let sized = |bytes: Option<&[u8]>| match bytes {
            Some(bytes) => [&(bytes.len() as u32).to_be_bytes(), bytes].concat(),
            None => vec![0xFF; 4],
        };
        let headers = self
            .headers
            .iter()
            .flat_map(|(name, value)| [sized(Some(name.as_bytes())), sized(value.as_deref())].concat());
        let count = self.headers.len() as u32;
        let fields = [
            self.key.as_deref().map(|key| sized(Some(key))),
            (count > 0).then(|| count.to_be_bytes().into_iter().chain(headers).collect()),
            self.partition.map(|partition| partition.to_be_bytes().into()),
            self.after_ms.map(|ms| ms.to_be_bytes().into()),
            self.at_ms.map(|ms| ms.to_be_bytes().into()),
        ];
        let set = fields.iter().enumerate().map(|(bit, field)| u8::from(field.is_some()) << bit).sum();
        [vec![set], fields.into_iter().flatten().flatten().collect(), sized(self.payload.as_deref())].concat()
    }

    fn json(&self) -> String {
        let base64 = |bytes: &Option<Vec<u8>>| bytes.as_ref().map(|bytes| BASE64_STANDARD.encode(bytes));
        let header = |(name, value): &(String, _)| {
            format!("{}:{}", json!(name), json!(base64(value).map(|value| json!({"base64": value}))))
        };
        let others = json!({
            "key": base64(&self.key), "key_encoding": "base64", "partition": self.partition,
            "deliver_after_ms": self.after_ms, "deliver_at_ms": self.at_ms, "tombstone": self.payload.is_none(),
            "payload": base64(&self.payload), "payload_encoding": self.payload.as_ref().map(|_| "base64"),
        });
        // A `Value` would sort the headers, and drop repeated names.
        let headers: Vec<_> = self.headers.iter().map(header).collect();
        format!(r#"{{"headers":{{{}}},{}"#, headers.join(","), &others.to_string()[1..])
    }
}

fn meant() -> impl Strategy<Value = Meant> {
    let bytes = || vec(any::<u8>(), 0..20);
    let name = prop_oneof![40 => Just("a"), 40 => Just("Größe"), 1 => Just(""), 1 => Just("narad-tombstone")];
    let headers = vec((name.prop_map(str::to_owned), option::of(bytes())), 0..3);
    let time = || option::weighted(0.2, 0..=i64::MAX as u64);
    (option::of(bytes()), headers, any::<Option<u32>>(), time(), time(), option::weighted(0.9, bytes()))
        .prop_map(|(key, headers, partition, after_ms, at_ms, payload)| Meant {
            key,
            headers,
            partition,
            after_ms,
            at_ms,
            payload,
        })
}

fn batch(count: usize, expected: i64, messages: &[u8]) -> Bytes {
    [b"NRB1", &(count as u32).to_be_bytes()[..], &expected.to_be_bytes(), messages].concat().into()
}

fn batch_of(messages: &[Meant], expected: Option<i64>) -> Bytes {
    batch(
        messages.len(),
        expected.unwrap_or(-1),
        &messages.iter().flat_map(Meant::binary).collect::<Vec<_>>(),
    )
}

proptest! {
    #[test]
    fn both_forms_take_the_same_batches_and_read_them_alike(
        messages in vec(meant(), 0..5),
        expected in option::of(0..=i64::MAX),
    ) {
        let list: Vec<_> = messages.iter().map(Meant::json).collect();
        let json = format!(r#"{{"expected_offset":{},"messages":[{}]}}"#, json!(expected), list.join(","));

        prop_assert_eq!(read(&batch_of(&messages, expected)).ok(), parse_json(&json.into()).ok());
    }

    #[test]
    fn no_cut_batch_is_taken(messages in vec(meant(), 0..5)) {
        let whole = batch_of(&messages, None);

        for length in 0..whole.len() {
            prop_assert_eq!(read(&whole.slice(..length)).unwrap_err().status, 400);
        }
    }

    #[test]
    fn a_damaged_batch_is_refused_or_yields_no_more_than_it_holds(
        messages in vec(meant(), 1..5),
        damage in vec((any::<Index>(), prop_oneof![Just(0xFF), Just(0), any::<u8>()], 1..5_usize), 1..4),
    ) {
        let mut body = batch_of(&messages, None).to_vec();
        for (place, byte, length) in damage {
            let start = place.index(body.len());
            body[start..].iter_mut().take(length).for_each(|old| *old = byte);
        }
        let length = body.len();

        match read(&body.into()) {
            Ok(Parsed { messages, .. }) => {
                let bytes: usize = messages.iter().map(|one| one.key.len() + one.payload.len()).sum();
                prop_assert!(bytes + messages.capacity() * SMALLEST_MESSAGE <= length);
            }
            Err(error) => prop_assert_eq!(error.status, 400),
        }
    }
}

/// Reads a body of either form, and checks that it takes no more than the budget counts: its size again, and its messages.
fn read_within_caps(body: &Bytes, parse: fn(&Bytes) -> Result<Parsed, ApiError>) {
    let begun = Instant::now();

    let used = allocation_counter::measure(|| drop(parse(body)));

    let messages = (body.len() / SMALLEST_MESSAGE).min(MAX_BATCH_MESSAGES);
    let most = (16 << 10) + body.len() + messages * 2 * Memory::RECORD;
    assert!(used.bytes_max <= most as u64, "{used:?} for {} bytes", body.len());
    assert!(begun.elapsed() < Duration::from_secs(30));
}

proptest! {
    // `PROPTEST_RNG_SEED` chooses other batches, and `PROPTEST_CASES` more.
    #![proptest_config(match ProptestConfig::default() {
        config if config.rng_seed == RngSeed::Random => ProptestConfig { rng_seed: RngSeed::Fixed(90), ..config },
        config => config,
    })]

    #[test]
    fn no_batch_takes_more_than_it_counts(
        messages in vec(meant(), 1..4),
        times in prop_oneof![1..4_usize, 250..340_usize],
        claimed in option::weighted(0.2, any::<u32>()),
        damage in vec((any::<Index>(), any::<[u8; 4]>(), 1..5_usize), 0..3),
    ) {
        let all = messages.iter().flat_map(Meant::binary).collect::<Vec<_>>().repeat(times);
        let mut body = batch(claimed.map_or(messages.len() * times, |count| count as usize), -1, &all).to_vec();
        for (place, bytes, length) in damage {
            let start = place.index(body.len());
            body[start..].iter_mut().zip(bytes).take(length).for_each(|(old, new)| *old = new);
        }

        read_within_caps(&body.into(), parse_binary);
    }
}

#[test]
fn headers_without_values_take_no_memory() {
    let json =
        format!(r#"{{"messages":[{{"payload":1,"headers":{{{}"b":"c"}}}}]}}"#, r#""a":[],"#.repeat(100_000));

    read_within_caps(&json.into(), parse_json);
}

#[test]
fn what_is_wrong_is_named() {
    let second = |message: &[u8]| batch(2, -1, &[b"\0\0\0\0\x01a", message].concat());
    for (body, says) in [
        (Bytes::from(r#"{"messages":[]}"#), "body: application/vnd.narad.batch begins with NRB1"),
        (Bytes::from("NRB1\0\0"), "body: count: the body ends early"),
        (batch(u32::MAX as usize, -1, b""), "messages: 1 to 1000, not 4294967295"),
        (batch(1, -2, b""), "expected_offset: an offset, or -1 for none, not -2"),
        (second(b""), "message 1: flags: the body ends early"),
        (second(b"\x21"), "message 1: flags: 0x20 has no meaning"),
        (second(b"\0\x7f\0\0\0ab"), "message 1: payload: its length is 2130706432, but only 2 bytes follow"),
        (second(b"\x01\xff\xff\xff\xff"), "message 1: key: only a payload or a header's value can be null"),
        (second(b"\x02\x7f\0\0\0"), "message 1: headers: a message has at most 64, not 2130706432"),
        (second(b"\x02\0\0\0\x01\0\0\0\x01\xff"), "message 1: headers: a name is not UTF-8"),
        (second(b"\0\0\0\0\x01abc"), "body: 2 bytes follow the 2 messages that it announces"),
    ] {
        assert_eq!(read(&body).unwrap_err().message, says);
    }
}

#[test]
fn keys_and_payloads_are_views_of_the_body() {
    let plain = Meant { payload: Some(b"payload".into()), ..Meant::default() };
    let body = batch_of(&[Meant { key: Some(b"key".into()), ..plain.clone() }, plain], None);

    let messages = read(&body).unwrap().messages;

    for part in [&messages[0].key, &messages[0].payload, &messages[1].payload] {
        assert!(body.as_ptr_range().contains(&part.as_ptr()));
    }
}
