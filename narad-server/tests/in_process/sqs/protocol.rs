//! Both protocols, URLs and ARNs, and input that is refused before any action runs.

use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::sqs::support::{Bed, bodies, outcome};

#[tokio::test]
async fn sq_01_errors_have_the_names_of_both_protocols() {
    let bed = Bed::start().await;

    let json = bed.request("GetQueueUrl", &json!({ "QueueName": "none" })).send().await.unwrap();
    let xml = bed.http.get(bed.url("/?Action=GetQueueUrl&QueueName=none")).send().await.unwrap();

    assert_eq!((json.status().as_u16(), xml.status().as_u16()), (400, 400));
    assert_eq!(json.headers()["x-amzn-query-error"], "AWS.SimpleQueueService.NonExistentQueue;Sender");
    assert!(json.text().await.unwrap().contains("com.amazonaws.sqs#QueueDoesNotExist"));
    assert!(xml.text().await.unwrap().contains("<Code>AWS.SimpleQueueService.NonExistentQueue</Code>"));
}

#[tokio::test]
async fn sq_01_a_form_sends_a_batch_and_xml_returns_it_unchanged() {
    let bed = Bed::start().await;
    bed.create("q", json!({})).await;
    let form = "Action=SendMessageBatch&E.10.Id=late&E.10.MessageBody=z&E.2.Id=early&E.2.MessageBody=%3Ca+%26%0D\
        &E.2.MessageAttribute.1.Name=n&E.2.MessageAttribute.1.Value.DataType=Number&E.2.MessageAttribute.1.Value.StringValue=7";
    let get = async |query: &str| {
        bed.http.get(bed.url(&format!("/000000000000/q?{query}"))).send().await.unwrap().text().await.unwrap()
    };

    let sent = bed
        .http
        .post(bed.url("/000000000000/q"))
        .body(form.replace("E.", "SendMessageBatchRequestEntry."))
        .send()
        .await
        .unwrap();
    let received = get("Action=ReceiveMessage&MessageAttributeName.1=All").await;

    assert_eq!(sent.text().await.unwrap().matches("<SendMessageBatchResultEntry>").count(), 2);
    assert!(received.contains("<Body>&lt;a &amp;&#13;</Body>"), "{received}");
    assert!(
        received
            .contains("<Name>n</Name><Value><DataType>Number</DataType><StringValue>7</StringValue></Value>"),
        "{received}"
    );
    assert_eq!(bodies(&bed.receive("q").await), ["z"]);
    assert!(get("Action=ReceiveMessage").await.contains("<ReceiveMessageResult/>"));
    assert!(get("Action=SendMessage&MessageBody=%FF").await.contains("MalformedInput"));
    assert!(get("Action=ListQueues").await.contains("InvalidAction"));
}

#[tokio::test]
async fn sq_03_04_05_urls_have_the_host_of_the_request_and_only_their_names_count() {
    let bed = Bed::start().await;
    let signed = "AWS4-HMAC-SHA256 Credential=any/20260101/eu-west-3/sqs/aws4_request, SignedHeaders=host, Signature=00";
    assert_eq!(bed.call("ListQueues", json!({})).await, Ok(json!({})));

    let created = bed
        .request("CreateQueue", &json!({ "QueueName": "q" }))
        .header("host", "sqs.example:9")
        .send()
        .await
        .unwrap();
    let ask = json!({ "QueueUrl": "https://sqs.us-west-1.amazonaws.com/123456789012/q", "AttributeNames": ["QueueArn"] });
    let asked = bed
        .request("GetQueueAttributes", &ask)
        .header("authorization", signed)
        .header("x-amz-date", "20260101T000000Z");

    assert_eq!(created.headers()["x-amzn-requestid"].len(), 36);
    assert_eq!(outcome(created).await, Ok(json!({ "QueueUrl": "http://sqs.example:9/000000000000/q" })));
    let arn = json!({ "Attributes": { "QueueArn": "arn:aws:sqs:eu-west-3:000000000000:q" } });
    assert_eq!(outcome(asked.send().await.unwrap()).await, Ok(arn));
    assert_eq!(bed.call("ReceiveMessage", json!({ "QueueUrl": "q" })).await, Ok(json!({})));
}

#[tokio::test]
async fn a_body_above_the_limit_is_refused_before_it_is_sent() {
    let bed = Bed::start().await;
    for (action, error) in
        [("SendMessage", "shorter than 1048576 bytes"), ("SendMessageBatch", "#BatchRequestTooLong")]
    {
        let mut stream = TcpStream::connect(bed.addr).await.unwrap();

        let head = format!(
            "POST / HTTP/1.1\r\nhost: localhost\r\nx-amz-target: AmazonSQS.{action}\r\ncontent-length: 5000000\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();

        assert!(answer.starts_with("HTTP/1.1 400") && answer.contains(error), "{answer}");
    }
}

#[tokio::test]
async fn a_web_page_cannot_use_a_broker_without_security() {
    let bed = Bed::start().await;
    let create = "/?Action=CreateQueue&QueueName=q";

    let foreign = bed.http.post(bed.url(create)).header("origin", "http://evil.example");
    let rebound =
        bed.http.post(bed.url(create)).header("origin", "http://evil.example").header("host", "evil.example");
    let linked = bed.http.get(bed.url(create)).header("sec-fetch-site", "cross-site");
    let rebound_get = bed.http.get(bed.url(create)).header("host", "evil.example");

    for request in [foreign, rebound, linked, rebound_get] {
        assert_eq!(request.send().await.unwrap().status(), 403);
    }
    assert_eq!(bed.call("ListQueues", json!({})).await, Ok(json!({})));
}

#[tokio::test]
async fn sq_01_a_form_stays_a_form_with_a_target_and_json_stays_json_whatever_its_type() {
    let bed = Bed::start().await;
    let post = async |path: &str, target: &str, body: &'static str| {
        let request = bed.http.post(bed.url(path)).header("x-amz-target", target).body(body);
        let request = request.header("content-type", "application/x-www-form-urlencoded;charset=utf-8");
        request.send().await.unwrap().text().await.unwrap()
    };

    for target in ["AmazonSQSv20121105.CreateQueue", "AmazonSQS.CreateQueue"] {
        assert!(post("/", target, "Action=CreateQueue&QueueName=q").await.contains("<QueueUrl>"));
        assert!(post("/?Action=CreateQueue&QueueName=q", target, "").await.contains("<QueueUrl>"));
    }
    for body in ["", r#"{"Note":"&Action=DeleteQueue&QueueUrl=q&"}"#] {
        assert!(post("/", "AmazonSQS.ListQueues", body).await.starts_with(r#"{"QueueUrls""#));
    }
}

#[tokio::test]
async fn half_of_a_character_fails_only_its_own_message() {
    let bed = Bed::start().await;
    bed.create("q", json!({})).await;
    let call = async |action: &str, body: &str| {
        outcome(bed.request(action, &json!({})).body(body.to_owned()).send().await.unwrap()).await
    };
    let batch = r#"{"QueueUrl": "q", "Entries": [
        {"Id": "0", "MessageBody": "\ud83d\ude00 \\ud83d"},
        {"Id": "1", "MessageBody": "cut \ud83d"},
        {"Id": "2", "MessageBody": "\uDE00 cut"},
        {"Id": "3", "MessageBody": "\ud83d\ud83d\ude00"},
        {"Id": "4", "MessageBody": "x", "MessageAttributes": {"a": {"DataType": "String", "StringValue": "\ud83d"}}}]}"#;
    let form = "/?Action=SendMessageBatch&QueueUrl=q&E.1.Id=0&E.1.MessageBody=%ED%A0%BD&E.2.Id=1&E.2.MessageBody=whole";

    let alone = call("SendMessage", r#"{"QueueUrl": "q", "MessageBody": "cut \ud83d"}"#).await;
    let answer = call("SendMessageBatch", batch).await.unwrap();
    let xml =
        bed.http.post(bed.url(&form.replace("E.", "SendMessageBatchRequestEntry."))).send().await.unwrap();
    let tagged = call("TagQueue", r#"{"QueueUrl": "q", "Tags": {"a": "\ud83d"}}"#).await;

    let contents = "InvalidMessageContents";
    let codes = Vec::from_iter(answer["Failed"].as_array().unwrap().iter().map(|one| one["Code"].clone()));
    assert_eq!(alone.unwrap_err().code, contents);
    assert_eq!(codes, [contents, contents, contents, "InvalidParameterValue"]);
    assert!(xml.text().await.unwrap().contains(contents));
    assert_eq!(tagged.unwrap_err().code, "MalformedInput");
    assert_eq!(bodies(&bed.receive("q").await), ["\u{1F600} \\ud83d", "whole"]);
}
