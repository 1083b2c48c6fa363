//! Sends made-up and damaged requests of each kind and version, under a cap on memory and time.
//! `NARAD_SEED` chooses others, and `NARAD_ROUNDS` more.

use std::{cell::Cell, ops::Range, panic, time::Instant};

use bytes::{Buf, Bytes, TryGetError};
use kafka_protocol::{
    messages::{self, ApiKey, ApiVersionsRequest},
    protocol::{
        Request,
        buf::{ByteBuf, NotEnoughBytesError},
    },
};
use narad_core::internal::testkit::{SeedGuard, seed};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use crate::rig::{Batch, Bed, PATIENCE};

/// The length of a long array. With a few fields in each element, its request is heavy.
const LONG: usize = 3000;
/// The most memory that one round may take on the thread of the connections, with that of its client.
const MAX_BYTES: u64 = 16 << 20;

thread_local! {
    /// The tasks of the broker run on the thread of their test.
    static PANICS: Cell<usize> = const { Cell::new(0) };
}

/// Makes up each field when a decoder asks for it. So a request has short arrays, and names that exist.
struct Inventor {
    rng: StdRng,
    /// True while one number of the request may still be [`LONG`].
    may_be_long: bool,
    /// True after that number. One wrong length among thousands would spoil each long request.
    is_tame: bool,
}

impl Inventor {
    fn number(&mut self, extremes: [i64; 2]) -> i64 {
        if self.is_tame {
            return self.rng.random_range(0..2);
        }
        let numbers =
            if self.rng.random_bool(0.04) { &extremes[..] } else { &[-1, 0, 0, 1, 1, 1, 1, 1, 2, 2] };
        *numbers.choose(&mut self.rng).unwrap()
    }
}

impl Buf for Inventor {
    fn remaining(&self) -> usize {
        LONG
    }

    fn chunk(&self) -> &[u8] {
        &[0; LONG]
    }

    fn advance(&mut self, _: usize) {}

    /// A flag, a compact length, or a number of tagged fields.
    fn try_get_u8(&mut self) -> Result<u8, TryGetError> {
        Ok(*[0, 1, 2, 2, 2, 2, 2, 2, 3].choose(&mut self.rng).unwrap())
    }

    fn try_get_i8(&mut self) -> Result<i8, TryGetError> {
        Ok(*[-1, 0, 1, 2, 2, 3, 4, 32].choose(&mut self.rng).unwrap())
    }

    fn try_get_i16(&mut self) -> Result<i16, TryGetError> {
        Ok(self.number([i16::MIN.into(), i16::MAX.into()]) as i16)
    }

    fn try_get_i32(&mut self) -> Result<i32, TryGetError> {
        if self.may_be_long && self.rng.random_bool(0.5) {
            self.may_be_long = false;
            self.is_tame = true;
            return Ok(LONG as i32);
        }
        Ok(self.number([i32::MIN.into(), i32::MAX.into()]) as i32)
    }

    fn try_get_i64(&mut self) -> Result<i64, TryGetError> {
        Ok(self.number([i64::MIN, i64::MAX]))
    }
}

impl ByteBuf for Inventor {
    fn peek_bytes(&mut self, range: Range<usize>) -> Bytes {
        self.get_bytes(range.len())
    }

    fn get_bytes(&mut self, size: usize) -> Bytes {
        vec![b't'; size].into()
    }

    fn try_get_bytes(&mut self, size: usize) -> Result<Bytes, NotEnoughBytesError> {
        if size <= i16::MAX as usize { Ok(self.get_bytes(size)) } else { Err(NotEnoughBytesError) }
    }
}

/// Returns a request that can be encoded in `version`.
fn invent<R: Request>(inventor: &mut Inventor, version: i16) -> R {
    let may_be_long = inventor.may_be_long;
    loop {
        inventor.may_be_long = may_be_long && inventor.rng.random_bool(0.9);
        inventor.is_tame = false;
        if let Ok(request) = R::decode(inventor, version)
            && request.compute_size(version).is_ok()
        {
            return request;
        }
    }
}

/// A valid request must get an answer that decodes. A damaged one may close its connection.
async fn exercise<R: Request + Clone + std::fmt::Debug>(bed: &Bed, inventor: &mut Inventor, version: i16) {
    if bed.session.topic("t").await.is_err() {
        bed.create_topic("t", 2).await;
        bed.client().await.put("t", Batch::of_values(&["a", "b"])).await.unwrap();
    }
    let request: R = invent(inventor, version);
    let mut client = bed.client().await;
    let mut damaged = client.encode(version, &request);
    for _ in 0..inventor.rng.random_range(1..4) {
        let at = inventor.rng.random_range(8..damaged.len());
        damaged[at] = *[0, 1, 0x7f, 0x80, 0xff, inventor.rng.random()].choose(&mut inventor.rng).unwrap();
    }

    client.send(version, request.clone()).await;
    // This ends each wait of the broker.
    client.send_no_more().await;
    let is_answered = client.receive::<R>().await.is_some();
    let mut client = bed.client().await;
    client.send_frame(&damaged).await;
    client.send_no_more().await;
    while client.receive_frame().await.is_some() {}

    let has_no_answer = R::KEY == ApiKey::Produce as i16 && format!("{request:?}").contains("acks: 0");
    assert!(is_answered || has_no_answer, "version {version} of {request:?}");
    assert_eq!(PANICS.get(), 0, "version {version} of {request:?}, damaged as {damaged:?}");
}

macro_rules! by_key {
    ($key:expr, $arguments:tt, $($request:ident)*) => {
        match $key {
            $(messages::$request::KEY => Box::pin(exercise::<messages::$request> $arguments).await,)*
            other => panic!("the list of this test lacks the request {other}"),
        }
    };
}

#[test]
fn ka_04_no_request_makes_the_broker_panic_hang_or_swell_and_each_valid_one_is_answered() {
    let seed = SeedGuard::new(std::env::var("NARAD_SEED").map_or(84, |_| seed()));
    let rounds = std::env::var("NARAD_ROUNDS").map_or(6, |rounds| rounds.parse().unwrap());
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        PANICS.set(PANICS.get() + 1);
        report(panic);
    }));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let _entered = runtime.enter();
    let bed = runtime.block_on(Bed::start());
    let apis =
        runtime.block_on(async { bed.client().await.call(3, ApiVersionsRequest::default()).await.api_keys });
    let mut inventor =
        Inventor { rng: StdRng::seed_from_u64(seed.get()), may_be_long: false, is_tame: false };

    for api in apis {
        let first = if api.api_key == ApiKey::Produce as i16 { 3 } else { api.min_version };
        for (round, version) in
            (first..=api.max_version).flat_map(|version| vec![version; rounds]).enumerate()
        {
            inventor.may_be_long = round % 20 == 0;
            let begun = Instant::now();

            let used = allocation_counter::measure(|| {
                runtime.block_on(one_round(&bed, &mut inventor, api.api_key, version))
            });

            let cost = format!("request {} {version}: {used:?} in {:?}", api.api_key, begun.elapsed());
            assert!(used.bytes_max < MAX_BYTES && begun.elapsed() < PATIENCE, "{cost}");
        }
    }
}

async fn one_round(bed: &Bed, inventor: &mut Inventor, key: i16, version: i16) {
    by_key!(key, (bed, inventor, version),
        AlterConfigsRequest ApiVersionsRequest ConsumerGroupDescribeRequest ConsumerGroupHeartbeatRequest
        CreatePartitionsRequest CreateTopicsRequest DeleteGroupsRequest DeleteRecordsRequest DeleteTopicsRequest
        DescribeClusterRequest DescribeConfigsRequest DescribeGroupsRequest DescribeLogDirsRequest
        DescribeShareGroupOffsetsRequest FetchRequest FindCoordinatorRequest HeartbeatRequest
        IncrementalAlterConfigsRequest InitProducerIdRequest JoinGroupRequest LeaveGroupRequest ListGroupsRequest
        ListOffsetsRequest ListPartitionReassignmentsRequest MetadataRequest OffsetCommitRequest
        OffsetDeleteRequest OffsetFetchRequest ProduceRequest SaslAuthenticateRequest SaslHandshakeRequest
        ShareAcknowledgeRequest ShareFetchRequest ShareGroupDescribeRequest ShareGroupHeartbeatRequest
        SyncGroupRequest AlterShareGroupOffsetsRequest DeleteShareGroupOffsetsRequest DescribeAclsRequest
        AddPartitionsToTxnRequest AddOffsetsToTxnRequest TxnOffsetCommitRequest EndTxnRequest ListTransactionsRequest
        DescribeTransactionsRequest DescribeProducersRequest WriteTxnMarkersRequest
    );
}
