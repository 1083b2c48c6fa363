//! Random input for the parsers, and for the writer of XML. A failure prints its input.

use axum::http::Request;
use proptest::{collection::vec, prelude::*, sample::select};
use quick_xml::{Reader, escape::unescape, events::Event};
use serde_json::{Value, json};

use super::{
    Input, form, read,
    xml::{self, is_text},
};
use crate::{endpoint::Endpoints, message::Draft, signature::Signature};

/// Names whose parts mean something to the parser.
fn name() -> impl Strategy<Value = String> {
    let known = [
        "Action",
        "Attribute",
        "AttributeName",
        "DataType",
        "DelaySeconds",
        "Key",
        "MessageAttribute",
        "MessageBody",
        "Name",
        "SendMessageBatchRequestEntry",
        "Tag",
        "Value",
        "0",
        "1",
        "2",
        "18446744073709551616",
        "-1",
        "",
        "%",
        "%FF",
    ];
    vec(select(known.to_vec()), 1..10).prop_map(|parts| parts.join("."))
}

fn parse(form: &str) -> Value {
    form::parameters(form::pairs(form.as_bytes())).unwrap()
}

proptest! {
    #[test]
    fn a_form_gives_parameters_or_a_fault_of_the_sender(
        pairs in vec((name(), "[0-9]{0,20}|\\PC{0,8}"), 0..12),
        noise in vec(any::<u8>(), 0..8),
    ) {
        let form: Vec<_> = pairs.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let body = [b"Action=SendMessage&", form.join("&").as_bytes(), &noise].concat();

        let outcome = read(&Request::new(()).into_parts().0, body.into()).and_then(|(_, input)| input.parse::<Draft>());

        prop_assert!(outcome.err().is_none_or(|fault| fault.code.is_of_sender()));
    }

    #[test]
    fn any_text_survives_a_form(text in any::<String>()) {
        let encoded = percent_encoding::utf8_percent_encode(&text, percent_encoding::NON_ALPHANUMERIC);

        prop_assert_eq!(parse(&format!("Tag.1.Key=k&Tag.1.Value={encoded}")), json!({ "Tags": { "k": text } }));
    }

    #[test]
    fn any_text_gives_xml_that_reads_back(characters in vec(any::<char>(), 1..20)) {
        let document = xml::document("Root", "", &[json!({ "Body": String::from_iter(&characters) })]);

        let mut reader = Reader::from_str(&document);
        while !matches!(reader.read_event().unwrap(), Event::Eof) {}
        let inside = document.split_once("<Body>").unwrap().1.strip_suffix("</Body></Root>").unwrap();
        let expected = characters.iter().map(|&one| if is_text(one) { one } else { char::REPLACEMENT_CHARACTER });
        prop_assert!(!inside.contains(['\r', '<']));
        prop_assert_eq!(unescape(inside).unwrap(), String::from_iter(expected));
    }

    #[test]
    fn no_made_up_signature_is_right(
        credential in "[a-z]{0,3}(/[a-z0-9_-]{0,8}){0,5}|k/20260101/r/sqs/aws4_request",
        headers in "[ -+a-z;]{0,12}",
        digits in "[0-9a-f]{0,64}",
        time in "[0-9TZ]{0,17}|20260101T000000Z",
    ) {
        let authorization = format!("AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={headers}, Signature={digits}");
        let request = Request::get("/").header("authorization", authorization).header("x-amz-date", time);
        let request = request.body(()).unwrap().into_parts().0;

        let checked = Signature::of(&request).and_then(|signature| {
            signature.check_time(1_767_225_600_000)?;
            signature.verify(&request, b"", &"secret".into(), &Endpoints { scheme: "http", listener: None, public: None })
        });

        prop_assert!(checked.unwrap_err().code.is_of_sender());
    }
}

#[test]
fn lists_and_maps_of_a_form_need_no_numbers_and_may_be_empty() {
    assert_eq!(parse("AttributeName.10=b&AttributeName.9=a"), json!({ "AttributeNames": ["a", "b"] }));
    assert_eq!(parse("AttributeName=All"), json!({ "AttributeNames": ["All"] }));
    assert_eq!(parse("Attribute.Name=a&Attribute.Value=1"), json!({ "Attributes": { "a": "1" } }));
    assert_eq!(parse("TagKey=&MaxResults=5"), json!({ "TagKeys": [], "MaxResults": 5 }));
}

#[test]
fn a_form_with_too_many_parameters_and_json_that_is_no_object_are_refused() {
    let many = "a=1&".repeat(2001);

    assert!(form::parameters(form::pairs(many.as_bytes())).is_err());
    assert!(
        Input::Json("[null, null, \"body\", null, null, null, null, null]".into()).parse::<Draft>().is_err()
    );
}

#[test]
fn json_with_very_many_values_is_refused_unless_they_are_inside_a_text() {
    let parse = |body: String| Input::Json(body.into()).parse::<Value>().is_ok();

    assert!(!parse(format!(r#"{{"a": "\\", "Entries": [{}{{}}]}}"#, "{},".repeat(5000))));
    assert!(parse(format!(r#"{{"MessageBody": "\"{}"}}"#, "{},".repeat(5000))));
}

#[test]
fn a_form_may_name_its_tags_as_the_sdks_for_java_do() {
    assert_eq!(parse("Tags.1.Key=a&Tags.1.Value=1"), json!({ "Tags": { "a": "1" } }));
}
