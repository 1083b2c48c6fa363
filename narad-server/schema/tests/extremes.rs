//! Schemas and payloads within the limits that would exhaust the stack, the memory or a thread.
#![allow(clippy::unwrap_used, missing_docs, reason = "tests")]

use narad_schema::{Checker, Schema};
use serde_json::{Value, json};

fn checker(schema: &Value) -> Checker {
    Schema::new(&schema.to_string()).unwrap().checker().unwrap()
}

fn refusal(schema: &Value, payload: &str) -> String {
    checker(schema).check(payload.as_bytes()).unwrap_err().to_string()
}

fn nested(levels: usize, inside: &str) -> String {
    format!("{}{inside}{}", "[".repeat(levels), "]".repeat(levels))
}

/// Returns a schema in which each of `links` definitions refers to the next.
fn chain(links: usize, link: impl Fn(Value) -> Value, end: Value) -> Value {
    let parts = (1..=links).map(|next| link(json!({"$ref": format!("#/$defs/{next}")}))).chain([end]);
    json!({"$ref": "#/$defs/0", "$defs": Value::from_iter(parts.enumerate().map(|(at, part)| (at.to_string(), part)))})
}

#[test]
fn a_chain_of_references_at_each_level_fits_the_stack_or_lowers_the_depth() {
    let schema = |links| {
        let link = |next| json!({"allOf": [next, {"minItems": 0}]});
        chain(links, link, json!({"type": "array", "items": {"$ref": "#"}}))
    };

    assert_eq!(checker(&schema(60)).check(nested(256, "").as_bytes()), Ok(()));
    assert!(refusal(&schema(60), &nested(256, "1")).starts_with("at /0/0/0/"));
    assert!(refusal(&schema(500), &nested(256, "")).contains("at most 32 are taken"));
}

#[test]
fn deep_definitions_in_a_row_are_compiled_and_compared() {
    let schema = |kind| {
        let link = |next| (0..120).fold(next, |inner, _| json!({"items": inner}));
        Schema::new(&chain(10, link, json!({"type": kind})).to_string()).unwrap()
    };

    assert_eq!(schema("integer").checker().unwrap().check(b"1"), Ok(()));
    assert!(schema("string").check_successor_of(&schema("integer")).is_err());
}

#[test]
fn the_place_of_an_error_is_named_unless_the_errors_of_all_branches_would_take_too_much_memory() {
    let (again, strings) =
        (json!({"type": "array", "items": {"$ref": "#"}}), json!({"items": {"type": "string"}}));
    let ones = |count| json!(vec![1; count]).to_string();
    let field = |name: &str| json!({name: vec![1; 2000]}).to_string();
    for (schema, small, large) in [
        (json!({"anyOf": [again, again]}), nested(3, "1"), nested(14, "1")),
        (json!({"anyOf": [again, false]}), nested(3, &ones(2000)), nested(200, &ones(2000))),
        (json!({"oneOf": vec![&strings; 20]}), ones(1000), ones(10_000)),
        (json!({"anyOf": vec![false; 1000]}), ones(10), ones(1000)),
        (
            json!({"anyOf": [{"additionalProperties": strings}, false]}),
            field("a"),
            field(&"a".repeat(30_000)),
        ),
    ] {
        assert!(refusal(&schema, &small).starts_with("at the document"), "{schema}");
        assert!(refusal(&schema, &large).starts_with("the place is not named"), "{schema}");
    }
    assert!(refusal(&strings, &ones(400_000)).starts_with("at /0"));
}

#[test]
fn what_each_error_copies_from_the_schema_counts_as_its_memory() {
    let long = "a".repeat(30_000);
    for part in [
        json!({"not": {"examples": vec![json!({"a": 1}); 50]}}),
        json!({"required": [long]}),
        json!({"dependentRequired": {"b": [long]}}),
    ] {
        let schema = json!({"anyOf": [{"items": part}, {"type": "null"}]});
        let refusal = |count| refusal(&schema, &json!(vec![json!({"b": 1}); count]).to_string());

        assert!(refusal(10).starts_with("at the document"));
        assert!(refusal(5000).starts_with("the place is not named"));
    }
}

#[test]
fn the_name_that_serde_json_reserves_is_a_field_like_any_other() {
    let name = "$serde_json::private::RawValue";
    let schema = json!({"type": "object", "properties": {name: {"const": "1"}}});

    assert_eq!(checker(&schema).check(json!({name: "1"}).to_string().as_bytes()), Ok(()));
    assert!(refusal(&schema, &json!({name: "{}"}).to_string()).contains(name));
}

#[test]
fn nested_unevaluated_properties_leave_the_async_thread() {
    let schema =
        |links| chain(links, |next| json!({"allOf": [next], "unevaluatedProperties": false}), json!({}));

    assert!(checker(&schema(2)).is_quick(2) && !checker(&schema(3)).is_quick(2));
}

#[test]
fn json_in_a_string_is_taken_as_it_is_written() {
    let schema =
        json!({"$schema": "http://json-schema.org/draft-07/schema#", "contentMediaType": "application/json"});
    let text = json!({"$serde_json::private::RawValue": "no JSON"}).to_string();

    assert_eq!(checker(&schema).check(json!(text).to_string().as_bytes()), Ok(()));
    assert!(refusal(&schema, r#""{""#).contains("application/json"));
}
