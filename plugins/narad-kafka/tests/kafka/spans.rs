//! The span of a request.

use std::fs::{File, read_to_string};

use tracing::{Dispatch, Level, subscriber::NoSubscriber};
use tracing_subscriber::fmt::format::FmtSpan;

use crate::rig::{Batch, Bed, until};

#[tokio::test]
async fn a_request_has_a_span_with_its_first_error_and_the_broker_works_below_it() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    let log = tempfile::NamedTempFile::new().unwrap();
    // While a process has only one subscriber, the threads of other tests decide which spans are enabled.
    let _second = Dispatch::new(NoSubscriber::new());
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(Level::DEBUG)
        .with_span_events(FmtSpan::CLOSE)
        .with_ansi(false)
        .with_writer(File::create(log.path()).unwrap());
    let _default = tracing::subscriber::set_default(subscriber.finish());
    let mut client = bed.client().await;

    client.put("t", Batch::of_values(&["a"])).await.unwrap();
    client.put("missing", Batch::of_values(&["a"])).await.unwrap_err();

    let is_logged = |parts: [&str; 2]| {
        read_to_string(log.path()).unwrap().lines().any(|line| parts.iter().all(|part| line.contains(part)))
    };
    let request = "request{otel.name=Produce ";
    for part in [r#"status_code="NONE""#, r#"status_code="UNKNOWN_TOPIC_OR_PARTITION""#, "otel.name=send t"] {
        until(async || is_logged([request, part])).await;
    }
    assert!(!is_logged([request, "error.type"]), "the broker is not at fault");
}
