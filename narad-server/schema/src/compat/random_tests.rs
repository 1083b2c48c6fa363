//! Tests the compatibility check with random schemas and documents.

use std::collections::HashSet;

use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};

use super::comparison::mentions;
use crate::Schema;

/// Makes schemas at random. Each property is named after the path to it, so a schema that mentions a name also
/// describes that property in its place.
struct Random(StdRng);

impl Random {
    fn chance(&mut self, percent: u32) -> bool {
        self.0.random_range(0..100) < percent
    }

    fn schema(&mut self, path: &str, depth: u32) -> Value {
        if depth == 0 || self.chance(10) {
            return [json!(true), json!({}), json!({"type": "integer"}), json!(false)]
                .choose(&mut self.0)
                .unwrap()
                .clone();
        }
        let mut map = serde_json::Map::new();
        for _ in 0..self.0.random_range(1..5) {
            let (keyword, value) = self.keyword(path, depth);
            map.insert(keyword.to_owned(), value);
        }
        Value::Object(map)
    }

    fn keyword(&mut self, path: &str, depth: u32) -> (&'static str, Value) {
        let keywords = [
            "type",
            "type",
            "type",
            "properties",
            "properties",
            "properties",
            "required",
            "additionalProperties",
            "items",
            "prefixItems",
            "minimum",
            "exclusiveMinimum",
            "maximum",
            "multipleOf",
            "minLength",
            "maxLength",
            "minItems",
            "maxProperties",
            "minProperties",
            "enum",
            "const",
            "anyOf",
            "oneOf",
            "allOf",
            "not",
            "if",
            "then",
            "else",
            "contains",
            "maxContains",
            "uniqueItems",
            "patternProperties",
            "propertyNames",
            "dependentRequired",
            "dependentSchemas",
            "unevaluatedProperties",
            "pattern",
        ];
        let keyword = *keywords.choose(&mut self.0).unwrap();
        let child = format!("{path}i");
        let value = match keyword {
            "type" => {
                let names = ["object", "array", "string", "integer", "number", "null", "boolean"];
                let count = self.0.random_range(1..4);
                let mut chosen: Vec<_> = (0..count).map(|_| *names.choose(&mut self.0).unwrap()).collect();
                chosen.sort_unstable();
                chosen.dedup();
                json!(chosen)
            }
            "properties" => self.named(path, depth),
            "dependentSchemas" => json!({format!("{path}a"): self.schema(path, depth - 1)}),
            "patternProperties" => {
                json!({format!("^{path}[ab]$"): self.schema(&format!("{path}a"), depth - 1)})
            }
            "required" => json!([format!("{path}{}", ["a", "b"].choose(&mut self.0).unwrap())]),
            "dependentRequired" => json!({format!("{path}a"): [format!("{path}b")]}),
            "additionalProperties" | "unevaluatedProperties" => {
                if self.chance(50) {
                    json!(false)
                } else {
                    self.schema(&format!("{path}o"), depth - 1)
                }
            }
            "propertyNames" => json!({"maxLength": self.0.random_range(1..4)}),
            "items" | "contains" => self.schema(&child, depth - 1),
            "prefixItems" => json!([self.schema(&child, depth - 1)]),
            "minimum" | "exclusiveMinimum" | "maximum" => json!(self.0.random_range(-2..4)),
            "multipleOf" => json!(self.0.random_range(1..5)),
            "minLength" | "maxLength" | "minItems" | "maxProperties" | "minProperties" | "maxContains" => {
                json!(self.0.random_range(0..3))
            }
            "enum" => json!([self.document(path, 1, &[]), 1, "x"]),
            "const" => self.document(path, 1, &[]),
            "anyOf" | "oneOf" | "allOf" => {
                let count = self.0.random_range(1..4);
                json!((0..count).map(|_| self.schema(path, depth - 1)).collect::<Vec<_>>())
            }
            "uniqueItems" => json!(self.chance(50)),
            "pattern" => json!("x"),
            _ => self.schema(path, depth - 1),
        };
        (keyword, value)
    }

    fn named(&mut self, path: &str, depth: u32) -> Value {
        let mut map = serde_json::Map::new();
        for letter in ["a", "b"] {
            if self.chance(60) {
                let path = format!("{path}{letter}");
                let part = self.schema(&path, depth - 1);
                map.insert(path, part);
            }
        }
        Value::Object(map)
    }

    /// Returns `schema` with some places changed.
    fn edited(&mut self, schema: &Value, path: &str, depth: u32) -> Value {
        let Value::Object(map) = schema else {
            return if self.chance(20) { self.schema(path, depth) } else { schema.clone() };
        };
        let mut edited = serde_json::Map::new();
        for (keyword, value) in map {
            if self.chance(8) {
                continue;
            }
            let child = format!("{path}i");
            let value = match (keyword.as_str(), value) {
                ("properties", Value::Object(parts)) => {
                    let mut parts: serde_json::Map<_, _> = parts
                        .iter()
                        .map(|(name, part)| (name.clone(), self.edited(part, name, depth.saturating_sub(1))))
                        .collect();
                    if depth > 0 && self.chance(30) {
                        for (name, part) in self.named(path, depth).as_object().unwrap() {
                            parts.entry(name).or_insert_with(|| part.clone());
                        }
                    }
                    Value::Object(parts)
                }
                ("anyOf" | "oneOf" | "allOf", Value::Array(parts)) => {
                    let mut parts: Vec<_> =
                        parts.iter().map(|part| self.edited(part, path, depth.saturating_sub(1))).collect();
                    if self.chance(20) {
                        parts.push(self.schema(path, depth.saturating_sub(1)));
                    }
                    Value::Array(parts)
                }
                ("items" | "contains", part) => self.edited(part, &child, depth.saturating_sub(1)),
                ("not" | "if" | "then" | "else", part) => self.edited(part, path, depth.saturating_sub(1)),
                ("minimum" | "maxLength" | "minLength" | "minItems" | "maximum", Value::Number(number))
                    if self.chance(30) =>
                {
                    json!((number.as_i64().unwrap() + self.0.random_range(-1..2)).max(0))
                }
                ("type", Value::Array(names)) if self.chance(30) => {
                    let mut names = names.clone();
                    if !names.contains(&json!("null")) {
                        names.push(json!("null"));
                    }
                    Value::Array(names)
                }
                (_, value) => value.clone(),
            };
            edited.insert(keyword.clone(), value);
        }
        if self.chance(8) && depth > 0 {
            let (keyword, value) = self.keyword(path, depth);
            edited.insert(keyword.to_owned(), value);
        }
        let edited = Value::Object(edited);
        match self.0.random_range(0..60) {
            0 => json!({"anyOf": [edited, {"type": "null"}]}),
            1 => json!({"allOf": [edited]}),
            _ => edited,
        }
    }

    /// Returns a document whose properties have names from `names`, and sometimes one that no schema mentions.
    fn document(&mut self, path: &str, depth: u32, names: &[&str]) -> Value {
        let nested = if depth == 0 { 5 } else { 9 };
        match self.0.random_range(0..nested) {
            0 => json!(null),
            1 => json!(self.chance(50)),
            2 => json!(self.0.random_range(-3..5)),
            3 => json!(1.5),
            4 => json!(["", "x", "xyz"].choose(&mut self.0).unwrap()),
            5 => {
                let count = self.0.random_range(0..3);
                json!(
                    (0..count)
                        .map(|_| self.document(&format!("{path}i"), depth - 1, names))
                        .collect::<Vec<_>>()
                )
            }
            _ => {
                let mut map = serde_json::Map::new();
                for letter in ["a", "b", "z"] {
                    let name = format!("{path}{letter}");
                    if self.chance(60) && (letter == "z" || names.contains(&name.as_str())) {
                        let value = self.document(&name, depth - 1, names);
                        map.insert(name, value);
                    }
                }
                Value::Object(map)
            }
        }
    }
}

#[test]
fn whatever_the_current_version_takes_a_compatible_one_takes() {
    let seed = std::env::var("NARAD_SEED")
        .ok()
        .and_then(|seed| seed.parse().ok())
        .unwrap_or_else(rand::random::<u64>);
    let (mut random, mut compatible, mut taken) = (Random(StdRng::seed_from_u64(seed)), 0, 0);
    for round in 0..6000 {
        let old = random.schema("", 3);
        let new = random.edited(&old, "", 3);
        let schemas = (Schema::new(&old.to_string()), Schema::new(&new.to_string()));
        let (Ok(old_schema), Ok(new_schema)) = schemas else { continue };
        if old == new || new_schema.check_successor_of(&old_schema).is_err() {
            continue;
        }
        compatible += 1;
        let (before, after) = (
            old_schema.compiled(crate::patterns::MAX_PATTERN_BYTES).unwrap(),
            new_schema.compiled(crate::patterns::MAX_PATTERN_BYTES).unwrap(),
        );
        let mut mentioned = HashSet::new();
        mentions(&old, &mut mentioned);
        // A pattern stands for two names: `^ai[ab]$` for aia and aib.
        let prefixes = mentioned.iter().filter_map(|text| text.strip_prefix('^')?.strip_suffix("[ab]$"));
        let by_pattern: Vec<_> = prefixes.flat_map(|path| [format!("{path}a"), format!("{path}b")]).collect();
        let names: Vec<_> = mentioned.iter().copied().chain(by_pattern.iter().map(String::as_str)).collect();
        for _ in 0..60 {
            let document = random.document("", 3, &names);
            if before.is_valid(&document) {
                taken += 1;
                assert!(
                    after.is_valid(&document),
                    "NARAD_SEED={seed}, round {round}: {document}\n{old}\n{new}"
                );
            }
        }
    }
    assert!(
        compatible > 100 && taken > 1000,
        "NARAD_SEED={seed}: {compatible} compatible, {taken} documents"
    );
}
