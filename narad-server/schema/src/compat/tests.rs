use serde_json::{Value, json};

use super::*;
use crate::Schema;

fn check_values(old: &Value, new: &Value) -> Outcome {
    let schema =
        |value: &Value| Schema::new(&value.to_string()).unwrap_or_else(|error| panic!("{error}: {value}"));
    schema(new).check_successor_of(&schema(old))
}

#[track_caller]
fn takes(old: Value, new: Value) {
    assert_eq!(check_values(&old, &new), Ok(()), "{old} -> {new}");
}

#[track_caller]
fn refuses(old: Value, new: Value, place: &str) {
    let refusal = check_values(&old, &new).expect_err(&format!("{old} -> {new}"));
    assert_eq!(refusal.place, place, "{old} -> {new}: {refusal}");
}

fn order(more: Value) -> Value {
    let mut order = json!({"type": "object", "properties": {"id": {"type": "integer"}}, "required": ["id"]});
    order.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    order
}

#[test]
fn properties() {
    let both = json!({"id": {"type": "integer"}, "note": {"type": "string"}});
    let closed = json!({"additionalProperties": false});
    takes(order(json!({})), order(json!({"title": "Order", "description": "x", "$comment": "y"})));
    takes(order(json!({})), order(json!({"properties": both})));
    takes(order(closed.clone()), order(json!({"properties": both, "additionalProperties": false})));
    takes(order(closed.clone()), order(json!({})));
    takes(order(json!({})), order(json!({"required": []})));
    takes(order(json!({})), order(json!({"properties": {}})));
    refuses(order(json!({})), order(closed.clone()), "/additionalProperties");
    refuses(
        order(closed.clone()),
        json!({"type": "object", "additionalProperties": false}),
        "/additionalProperties",
    );
    refuses(order(json!({})), order(json!({"properties": both, "required": ["id", "note"]})), "/required");
    refuses(
        order(json!({})),
        order(json!({"properties": {"id": {"type": "string"}}})),
        "/properties/id/type",
    );
    refuses(
        order(json!({})),
        order(json!({"properties": {"id": {"type": "integer", "minimum": 0}}})),
        "/properties/id/minimum",
    );
    let any_string = json!({"additionalProperties": {"type": "string"}});
    refuses(
        order(any_string.clone()),
        order(json!({"properties": {"id": {}, "n": {"type": "integer"}}})),
        "/properties/n/type",
    );
    takes(order(any_string), order(json!({"properties": {"id": {}, "n": {"type": ["integer", "string"]}}})));
    refuses(
        json!({"required": ["a"]}),
        json!({"required": ["a"], "properties": {"a": {"type": "string"}}}),
        "/properties/a/type",
    );
    refuses(
        json!({"patternProperties": {"^a": {"type": "string"}}}),
        json!({"properties": {"ab": {"type": "integer"}}}),
        "/properties/ab/type",
    );
    refuses(
        json!({}),
        json!({"patternProperties": {"^a": {"type": "string"}}}),
        "/patternProperties/^a/type",
    );
    refuses(json!({}), json!({"propertyNames": {"maxLength": 3}}), "/propertyNames/maxLength");
    refuses(json!({}), json!({"dependentRequired": {"a": ["b"]}}), "/dependentRequired");
    takes(json!({"required": ["b"]}), json!({"required": ["b"], "dependentRequired": {"a": ["b"]}}));
    refuses(json!({"properties": {"a/~": {}}}), json!({"properties": {"a/~": false}}), "/properties/a~1~0");
}

#[test]
fn a_property_that_another_part_describes_is_not_new() {
    let two = |a: Value, b: Value| json!({"allOf": [{"properties": a}, {"properties": b}]});
    let (text, whole) = (json!({"b": {"type": "string"}}), json!({"b": {"type": "integer"}}));
    refuses(two(json!({}), text.clone()), two(whole.clone(), text.clone()), "/allOf/0/properties/b");
    takes(two(json!({}), text.clone()), two(json!({"c": {"type": "integer"}}), text.clone()));
    let old = json!({"$schema": "http://json-schema.org/draft-07/schema#", "definitions": {"a": {"properties": text}}, "$ref": "#/definitions/a"});
    let new = json!({"$schema": "http://json-schema.org/draft-07/schema#", "properties": {"b": {"type": "integer"}}});
    refuses(old, new, "/properties/b");
    let nested = |of_b: Value| json!({"properties": {"a": {"properties": {"x": {"type": "string"}}}, "b": {"properties": of_b}}});
    takes(nested(json!({})), nested(json!({"x": {"type": "integer"}})));
    let items = |of_items: Value| json!({"properties": {"x": {}}, "items": {"properties": of_items}});
    takes(items(json!({})), items(json!({"x": {"type": "integer"}})));
    // A property is not new either if a rule describes it or a listed value has it.
    for old in [
        json!({"allOf": [{"additionalProperties": {"type": "string"}}]}),
        json!({"unevaluatedProperties": {"type": "string"}}),
        json!({"$defs": {"c": {}, "d": {"$ref": "#/$defs/c"}}, "enum": [{"b": ""}]}),
    ] {
        let mut new = old.clone();
        new["properties"] = whole.clone();
        refuses(old, new, "/properties/b");
    }
}

#[test]
fn types_values_and_bounds() {
    takes(json!({"type": "integer"}), json!({"type": "number"}));
    takes(json!({"type": "string"}), json!({"type": ["string", "null"]}));
    refuses(json!({"type": "number"}), json!({"type": "integer"}), "/type");
    refuses(json!({}), json!({"type": "object"}), "/type");
    refuses(json!({}), json!(false), "");
    takes(json!(false), json!({"type": "object"}));
    takes(json!({"enum": ["a", "b"]}), json!({"enum": ["b", "c", "a"]}));
    takes(json!({"const": "a"}), json!({"enum": ["a", 1]}));
    takes(json!({"enum": [1, 2]}), json!({"type": "integer", "minimum": 1}));
    refuses(json!({"enum": [1, 2]}), json!({"minimum": 2}), "");
    refuses(json!({"enum": ["a", "b"]}), json!({"enum": ["a"]}), "");
    refuses(json!({"type": "string"}), json!({"enum": ["a"]}), "/enum");
    for (keyword, strict, relaxed) in [
        ("minimum", 5, 4),
        ("exclusiveMinimum", 5, 4),
        ("minLength", 5, 4),
        ("minItems", 5, 4),
        ("minProperties", 5, 4),
        ("maximum", 5, 6),
        ("exclusiveMaximum", 5, 6),
        ("maxLength", 5, 6),
        ("maxItems", 5, 6),
        ("maxProperties", 5, 6),
        ("multipleOf", 6, 3),
    ] {
        takes(json!({keyword: strict}), json!({keyword: relaxed}));
        takes(json!({keyword: strict}), json!({}));
        refuses(json!({keyword: relaxed}), json!({keyword: strict}), &format!("/{keyword}"));
        refuses(json!({}), json!({keyword: strict}), &format!("/{keyword}"));
        takes(json!({"type": "null"}), json!({keyword: strict}));
    }
    takes(json!({"exclusiveMinimum": 5}), json!({"minimum": 5}));
    takes(json!({"minimum": 5.5}), json!({"exclusiveMinimum": 5}));
    refuses(json!({"minimum": 5}), json!({"exclusiveMinimum": 5}), "/exclusiveMinimum");
    refuses(
        json!({"maximum": 9_007_199_254_740_993_u64}),
        json!({"maximum": 9_007_199_254_740_992_u64}),
        "/maximum",
    );
    refuses(json!({"type": "string"}), json!({"type": "string", "pattern": "a"}), "/pattern");
    refuses(json!({"pattern": "a"}), json!({"pattern": "b"}), "/pattern");
    takes(json!({"pattern": "a"}), json!({}));
    let draft4 = |exclusive: bool| json!({"$schema": "http://json-schema.org/draft-04/schema#", "minimum": 1, "exclusiveMinimum": exclusive});
    takes(draft4(true), draft4(false));
    refuses(draft4(false), draft4(true), "/exclusiveMinimum");
    refuses(
        json!({"type": "string"}),
        json!({"$schema": "http://json-schema.org/draft-07/schema#"}),
        "/$schema",
    );
}

#[test]
fn items() {
    let text = json!({"type": "string"});
    takes(json!({"items": text}), json!({"items": {"type": ["string", "null"]}}));
    refuses(json!({"items": {}}), json!({"items": text}), "/items/type");
    refuses(json!({"prefixItems": [text]}), json!({"prefixItems": [text, text]}), "/prefixItems/1/type");
    takes(
        json!({"prefixItems": [text], "items": false}),
        json!({"prefixItems": [text, text], "items": false}),
    );
    takes(json!({"prefixItems": [text, text], "items": text}), json!({"items": text}));
    refuses(json!({"prefixItems": [{}], "items": text}), json!({"items": text}), "/items/type");
    let draft7 = |first: Value, rest: Value| json!({"$schema": "http://json-schema.org/draft-07/schema#", "items": first, "additionalItems": rest});
    takes(draft7(json!([text]), json!(false)), draft7(json!([text, text]), json!(false)));
    refuses(draft7(json!([text]), json!(true)), draft7(json!([text]), json!(false)), "/additionalItems");
    takes(draft7(text.clone(), json!(true)), draft7(text.clone(), json!(false)));
    refuses(json!({}), json!({"uniqueItems": true}), "/uniqueItems");
    takes(json!({"uniqueItems": true}), json!({"uniqueItems": false}));
    refuses(json!({}), json!({"contains": text}), "/contains");
    takes(json!({"contains": text}), json!({"contains": {}}));
    refuses(
        json!({"contains": text, "maxContains": 2}),
        json!({"contains": {}, "maxContains": 2}),
        "/contains",
    );
}

#[test]
fn combinations() {
    let (text, number) = (json!({"type": "string"}), json!({"type": "number"}));
    takes(json!({"anyOf": [text, number]}), json!({"type": ["number", "string"]}));
    takes(text.clone(), json!({"anyOf": [number, text]}));
    takes(json!({"anyOf": [text]}), json!({"anyOf": [number, text]}));
    refuses(json!({"anyOf": [text, number]}), json!({"anyOf": [text]}), "/anyOf");
    takes(json!({"oneOf": [text]}), json!({"oneOf": [number, text]}));
    refuses(json!({"oneOf": [{"minimum": 1}]}), json!({"oneOf": [{"minimum": 1}, {"maximum": 9}]}), "/oneOf");
    let event =
        |kind: &str| json!({"type": "object", "properties": {"kind": {"const": kind}}, "required": ["kind"]});
    takes(json!({"oneOf": [event("a")]}), json!({"oneOf": [event("a"), event("b")]}));
    refuses(json!({"oneOf": [event("a")]}), json!({"oneOf": [event("a"), event("a")]}), "/oneOf");
    takes(json!({"allOf": [text, {"minLength": 2}]}), json!({"allOf": [{"minLength": 1}]}));
    takes(json!({"type": "string", "minLength": 3}), json!({"allOf": [text, {"minLength": 1}]}));
    refuses(json!({"allOf": [text]}), json!({"allOf": [text, {"minLength": 1}]}), "/allOf/1");
    refuses(json!({}), json!({"not": text}), "/not");
    takes(json!({"not": text}), json!({}));
    let when = |then: Value| json!({"if": {"required": ["a"]}, "then": then});
    takes(when(json!({"minProperties": 3})), when(json!({"minProperties": 2})));
    refuses(when(json!({"minProperties": 2})), when(json!({"minProperties": 3})), "/then/minProperties");
    refuses(json!({}), when(json!({"minProperties": 3})), "/if");
}

#[test]
fn references() {
    let list = |of: Value| json!({"$defs": {"list": {"properties": {"value": of, "next": {"$ref": "#/$defs/list"}}}}, "$ref": "#/$defs/list"});
    takes(list(json!({"type": "integer"})), list(json!({"type": "number"})));
    refuses(list(json!({"type": "number"})), list(json!({"type": "integer"})), "/$ref/properties/value/type");
    let tree =
        |of: Value| json!({"properties": {"value": of, "left": {"$ref": "#"}, "right": {"$ref": "#"}}});
    takes(tree(json!({"type": "integer"})), tree(json!({"type": "number"})));
    refuses(tree(json!({})), tree(json!({"type": "integer"})), "/properties/value/type");
    // The same text, but the reference leads to something else.
    let named = |of: Value| json!({"$defs": {"a": of}, "not": {"$ref": "#/$defs/a"}});
    refuses(named(json!({"type": "string"})), named(json!({"type": ["string", "null"]})), "/not");
    let inlined = json!({"properties": {"a": {"type": "integer"}}});
    let shared = json!({"$defs": {"n": {"type": "integer"}}, "properties": {"a": {"$ref": "#/$defs/n"}}});
    takes(inlined.clone(), shared.clone());
    takes(shared, inlined);
}

#[test]
fn what_takes_too_long_to_compare_is_refused() {
    let many = |keyword: &str, depth: usize| {
        let mut schema = json!({"type": "string"});
        for level in 0..depth {
            schema = json!({keyword: [schema, {"minLength": level}, {"maxLength": level}]});
        }
        schema
    };
    let _ = check_values(&many("allOf", 60), &many("anyOf", 60));
    let _ = check_values(&many("anyOf", 60), &many("allOf", 61));
}
