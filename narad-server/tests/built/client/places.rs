//! A sender learns where its messages are, or decides it.

use narad_client::{ErrorKind, NewMessage};

use super::{broker_with, stored, text, texts};
use crate::proxy::{Proxy, Step::LoseAnswer};

#[tokio::test]
async fn each_sent_message_names_its_place_also_after_a_repeat_and_beside_a_refused_one() {
    let (broker, client) = broker_with(|topic| topic.partitions(3)).await;
    let proxy = Proxy::start(broker.url("")).await;
    let producer = proxy.client().producer("t");
    proxy.script("produce", [LoseAnswer]);
    producer.send("repeated").await.unwrap().place().await.unwrap().unwrap();
    let mut sent = Vec::new();
    for number in 0..1500 {
        let key = format!("k{}", number % 31);
        let payload = if number == 700 { String::new() } else { number.to_string() };
        sent.push(producer.send(NewMessage::new(&payload).key(&key)).await.unwrap());
    }

    let places = futures_util::future::join_all(sent.into_iter().map(|sent| sent.place())).await;

    let messages = stored(&client, "t").await;
    assert_eq!(messages.len(), 1500);
    assert_eq!(places[700].as_ref().unwrap_err().kind(), ErrorKind::Invalid);
    for message in messages.iter().filter(|message| text(message) != "repeated") {
        let place = places[message.json::<usize>().unwrap()].clone().unwrap().unwrap();
        assert_eq!((place.partition, place.offset), (message.partition, message.offset));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_append_stores_all_its_messages_at_the_expected_offset_or_none() {
    let (_broker, client) = broker_with(|topic| topic.partitions(2)).await;
    let refusal =
        async |offset, messages: Vec<&str>| client.append("t", 1, offset, messages).await.unwrap_err().kind();

    assert_eq!(client.append("t", 1, 0, ["a", "b"]).await.unwrap(), 2);
    assert_eq!(client.append("t", 1, 2, [NewMessage::new("c").header("h", "v")]).await.unwrap(), 3);

    assert_eq!(refusal(2, vec!["late"]).await, ErrorKind::Conflict);
    assert_eq!(refusal(u64::MAX, vec!["far"]).await, ErrorKind::Conflict);
    assert_eq!(refusal(3, vec!["d", ""]).await, ErrorKind::Invalid);
    assert_eq!(refusal(3, vec![]).await, ErrorKind::Invalid);
    assert_eq!(refusal(3, vec!["d"; 1001]).await, ErrorKind::Invalid);
    let messages = stored(&client, "t").await;
    assert_eq!(texts(&messages), ["a", "b", "c"]);
    assert_eq!((messages[2].partition, messages[2].header("h")), (1, Some("v")));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_append_whose_answer_is_lost_is_not_taken_for_a_conflict() {
    let (broker, client) = broker_with(|topic| topic).await;
    let proxy = Proxy::start(broker.url("")).await;
    proxy.script("produce", [LoseAnswer]);

    let error = proxy.client().append("t", 0, 0, ["a"]).await.unwrap_err();

    assert_eq!(error.kind(), ErrorKind::OutcomeUnknown);
    assert_eq!(texts(&stored(&client, "t").await), ["a"]);
}
