//! A broker on a simulated disk, a small client, and record batches that are written without the crate's own code.

mod batches;
mod bed;
mod client;
mod records;
mod runtime;

pub(crate) use self::{
    batches::{Batch, Fetched, Rec, fetched},
    bed::{Bed, Listening, PATIENCE, open_broker, open_sweeping, registry, skip, until},
    client::{Client, name, text},
    records::{fetch_request, produce_request},
    runtime::{occupy_a_blocking_thread, without_timers},
};
