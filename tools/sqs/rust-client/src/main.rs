//! Uses a broker through aws-sdk-sqs, and panics at a wrong answer. `bash .ci/sqs rust` runs it.

use std::{env, error::Error};

use aws_sdk_sqs::{
    Client, Config,
    config::{Credentials, Region},
    primitives::Blob,
    types::{MessageAttributeValue, QueueAttributeName, SendMessageBatchRequestEntry},
};

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome {
    let sqs = client()?;
    a_message_comes_back_with_its_attribute(&sqs).await?;
    a_fifo_queue_keeps_the_order_and_drops_a_duplicate(&sqs).await?;
    let missing = sqs.get_queue_url().queue_name("none").send().await;
    assert!(missing.is_err_and(|error| error.into_service_error().is_queue_does_not_exist()));
    Ok(())
}

fn client() -> Outcome<Client> {
    let endpoint = env::var("AWS_ENDPOINT_URL")?;
    assert!(endpoint.starts_with("http://127.0.0.1:"), "{endpoint} is not on loopback");
    let (id, secret) = (env::var("AWS_ACCESS_KEY_ID")?, env::var("AWS_SECRET_ACCESS_KEY")?);
    let config = Config::builder()
        .endpoint_url(endpoint)
        .region(Region::new("eu-north-1"))
        .credentials_provider(Credentials::new(id, secret, None, None, "static"))
        .http_client(aws_smithy_http_client::Builder::new().build_http());
    Ok(Client::from_conf(config.build()))
}

async fn a_message_comes_back_with_its_attribute(sqs: &Client) -> Outcome {
    let url = sqs.create_queue().queue_name("jobs").send().await?.queue_url.ok_or("no URL")?;
    let bytes =
        MessageAttributeValue::builder().data_type("Binary").binary_value(Blob::new([0, 255])).build()?;
    let send =
        sqs.send_message().queue_url(&url).message_body("<ü>").message_attributes("bytes", bytes.clone());
    let sent = send.send().await?;

    let received = sqs.receive_message().queue_url(&url).message_attribute_names("All").send().await?;

    let [message] = received.messages() else { return Err(format!("{received:?}").into()) };
    assert_eq!((message.message_id(), message.body()), (sent.message_id(), Some("<ü>")));
    assert_eq!(message.message_attributes, Some([("bytes".to_owned(), bytes)].into()));
    sqs.delete_message().queue_url(&url).set_receipt_handle(message.receipt_handle.clone()).send().await?;
    let leased = QueueAttributeName::ApproximateNumberOfMessagesNotVisible;
    let counts = sqs.get_queue_attributes().queue_url(&url).attribute_names(leased.clone()).send().await?;
    assert_eq!(counts.attributes, Some([(leased, "0".to_owned())].into()));
    Ok(())
}

async fn a_fifo_queue_keeps_the_order_and_drops_a_duplicate(sqs: &Client) -> Outcome {
    let create = sqs.create_queue().queue_name("jobs.fifo").attributes(QueueAttributeName::FifoQueue, "true");
    let url = create.send().await?.queue_url.ok_or("no URL")?;
    let mut batch = sqs.send_message_batch().queue_url(&url);
    for (id, body) in ["a", "b", "a", "c"].into_iter().enumerate() {
        let entry = SendMessageBatchRequestEntry::builder().id(id.to_string()).message_body(body);
        batch = batch.entries(entry.message_group_id("group").message_deduplication_id(body).build()?);
    }
    assert_eq!(batch.send().await?.successful.len(), 4);

    let received = sqs.receive_message().queue_url(&url).max_number_of_messages(10).send().await?;

    let bodies: Vec<_> = received.messages().iter().filter_map(|message| message.body()).collect();
    assert_eq!(bodies, ["a", "b", "c"]);
    Ok(())
}
