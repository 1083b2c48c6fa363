//! Consumes and acks everything that the topic holds.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::figures::Figures;
use crate::client::{Message, Poll, Repeater};

/// If a consume call waits this long without a message, the topic is drained.
const QUIET: Duration = Duration::from_secs(1);
const LARGEST_BATCH: usize = 100;
const NO_CONTENT: u16 = 204;
/// The number of consecutive failures after which a connection gives up.
const PATIENCE: u32 = 10;

/// Consumes until the topic is empty.
pub(super) async fn connection(
    repeater: &mut Repeater<'_>,
    topic: &str,
    figures: &Mutex<Figures>,
    stop: &AtomicBool,
) {
    let mut failures = 0;
    while !stop.load(Ordering::Relaxed) && failures < PATIENCE {
        let began = Instant::now();
        let poll = Poll { wait: QUIET, partition: None, max: LARGEST_BATCH, lease: None };
        let batch = match repeater.consume(topic, poll).await {
            Ok(leased) if leased.batch.is_empty() => {
                if began.elapsed() < QUIET / 2 {
                    // A broker that is shutting down answers at once.
                    failures += 1;
                    tokio::time::sleep(QUIET / 10).await;
                    continue;
                }
                break;
            }
            Ok(leased) => leased.batch,
            Err(error) => {
                failures += 1;
                figures.lock().failed(&error);
                tokio::time::sleep(QUIET / 10).await;
                continue;
            }
        };
        failures = 0;
        let receipts: Vec<&str> =
            batch.iter().map(|message| message.receipt.as_deref().unwrap_or_default()).collect();
        let began = Instant::now();
        match repeater.ack(topic, &receipts).await {
            Ok(results) => {
                let mut figures = figures.lock();
                figures.took(began.elapsed());
                figures.messages += batch.len() as u64;
                figures.bytes += batch.iter().map(size).sum::<u64>();
                for gone in results.into_iter().filter(|settled| settled.status != NO_CONTENT) {
                    figures.note(format!("ack status {}", gone.status), gone.error.unwrap_or_default());
                }
                figures.last_ack = Some(Instant::now());
            }
            Err(error) => figures.lock().failed(&error),
        }
    }
}

fn size(message: &Message) -> u64 {
    message.payload.len() as u64
}
