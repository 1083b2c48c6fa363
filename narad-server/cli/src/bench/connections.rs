//! Opens the connections of a run, and finds out how many of them the broker serves.
//!
//! The system completes a connection above the broker's limit too, but its requests wait until another one closes.

use std::time::Duration;

use futures_util::{StreamExt, stream::FuturesUnordered};
use tokio::time::timeout;

use crate::{
    client::{Client, Repeater},
    output::Output,
};

/// If no further connection gets an answer for this long, the others are above the limit.
const SILENCE: Duration = Duration::from_secs(3);

/// Opens `wanted` connections, and returns those that are served: at least one. Tells the user if they are fewer.
pub(super) async fn open<'a>(client: &'a Client, wanted: u16, out: &Output) -> Vec<Repeater<'a>> {
    if wanted == 1 {
        return vec![Repeater::open(client).await];
    }
    let greeted = |_| async move {
        let mut connection = Repeater::open(client).await;
        connection.greet().await;
        connection
    };
    let mut opening: FuturesUnordered<_> = (0..wanted).map(greeted).collect();
    let mut served = Vec::from_iter(opening.next().await);
    while let Ok(Some(connection)) = timeout(SILENCE, opening.next()).await {
        served.push(connection);
    }
    if !opening.is_empty() {
        out.complain(format_args!(
            "the broker serves only {} of {wanted} connections, so the run uses these; for more, raise its \
             http.max_connections and its limit of open files",
            served.len()
        ));
    }
    served
}
