//! Leases, retries and delays in several partitions each end at their own time, on their own clock.

use std::{collections::BTreeMap, time::Duration};

use narad_core::{
    clock::Clock,
    internal::testkit::{SeedGuard, seed},
};
use narad_queue::{
    headers::DELIVER_AT,
    leases::{Consume, Delivery, Settle},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::support::{text, wait};

/// What an unsettled message waits for.
enum Wait {
    Delay { unix_ms: i64 },
    Retry { at: Duration },
    Lease { until: Duration, delivery: Box<Delivery> },
}

#[tokio::test]
async fn a_consume_gets_exactly_the_messages_whose_time_has_come() {
    let seed = seed();
    let _guard = SeedGuard::new(seed);
    let ((bed, clock), mut random) = (crate::clock::bed(), StdRng::seed_from_u64(seed));
    for partition in 0..3 {
        bed.put(partition, &["opens the partition"]);
        bed.ack(&bed.next().await).await;
    }
    let mut waits = BTreeMap::new();
    for step in 0..600 {
        let ms: u32 = random.random_range(1..20);
        let length = Duration::from_millis(ms.into());
        match random.random_range(0..6) {
            0 if waits.len() < 8 => {
                let (name, unix_ms) = (step.to_string(), clock.unix_ms() + i64::from(ms));
                bed.put_with_to(random.random_range(0..3), "", &[(DELIVER_AT, &unix_ms.to_string())], &name);
                waits.insert(name, Wait::Delay { unix_ms });
            }
            1 => clock.set_unix_ms(clock.unix_ms() + random.random_range(0..8)),
            2 | 3 => {
                let leased = waits.extract_if(.., |_, wait| matches!(wait, Wait::Lease { .. })).next();
                let Some((name, Wait::Lease { delivery, .. })) = leased else { continue };
                if random.random() {
                    bed.ack(&delivery).await;
                } else {
                    bed.settle(&delivery, Settle::Release { after: length }).await.unwrap();
                    waits.insert(name, Wait::Retry { at: clock.monotonic() + length });
                }
            }
            _ => clock.advance_monotonic(Duration::from_millis(random.random_range(1..5))),
        }

        let now = clock.monotonic();
        let is_over = |wait: &Wait| match *wait {
            Wait::Delay { unix_ms } => unix_ms <= clock.unix_ms(),
            Wait::Retry { at } | Wait::Lease { until: at, .. } => at <= now,
        };
        let due: Vec<_> = waits.extract_if(.., |_, wait| is_over(wait)).map(|(name, _)| name).collect();
        let request = Consume { max: 100, visibility: Some(length), ..wait(Duration::ZERO) };
        let mut got = bed.consume(request).await.unwrap();
        got.sort_by_key(text);
        assert_eq!(Vec::from_iter(got.iter().map(text)), due, "step {step}");
        for delivery in got {
            waits.insert(text(&delivery), Wait::Lease { until: now + length, delivery: Box::new(delivery) });
        }
    }
}
