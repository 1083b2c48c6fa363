//! Estimates the worst-case cost of validating a document, from the schema alone.
//!
//! References can make a small document expensive. Each `$ref` that is visited twice doubles the work, and in a
//! recursive schema it does so at every level. So a schema whose subschemas (parts) multiply too much is rejected. If
//! they multiply with each level of the document, the depth limit for documents is lowered. The remaining cost grows
//! with the number of values in the document. So a schema with long lists or many parts lowers the limit on values.

use jsonschema::Draft;
use serde_json::{Map, Value};

use super::{
    SchemaError,
    graph::{Graph, Load},
    patterns::{Engine, MAX_PATTERNS, patterns},
};

/// The maximum visits of subschemas and list entries for all values of one document. Each takes nanoseconds.
const MAX_MET_BY_ALL: u64 = 1 << 27;
/// The approximate memory of a subschema, in bytes.
const BYTES_OF_PART: usize = 1 << 10;

/// What it costs to check documents against a schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Cost {
    parts: usize,
    patterns: usize,
    /// The most parts with `unevaluatedProperties` or `unevaluatedItems` in a row. Each nearly triples the work of the next.
    unevaluated: usize,
    false_branches: usize,
    quotation: u64,
    depth: usize,
    load: Load,
}

impl Cost {
    /// Computes the cost of `root`.
    ///
    /// # Errors
    /// The cost is too high, or a subschema refers only to itself, to something outside, or to nothing.
    pub(super) fn of(root: &Value, draft: Draft) -> Result<Self, SchemaError> {
        check_references(root, draft, true)?;
        let patterns = patterns(root).len();
        if patterns > MAX_PATTERNS {
            let reason = format!("{patterns} regular expressions; at most {MAX_PATTERNS} are taken");
            return Err(SchemaError::new(reason));
        }
        let graph = Graph::of(root, draft)?;
        graph.check_in_place()?;
        let unevaluated = graph.longest_chain(|part| {
            part.get("unevaluatedProperties").or(part.get("unevaluatedItems")).is_some()
        });
        let (depth, load) = graph.depth()?;
        Ok(Self {
            parts: graph.edges.len(),
            patterns,
            unevaluated,
            false_branches: graph.false_branches(),
            quotation: graph.parts.iter().map(|part| quotation(part)).max().unwrap_or(0),
            depth,
            load,
        })
    }

    /// Returns how many levels a document may have.
    pub(super) fn depth(&self) -> usize {
        self.depth
    }

    /// Returns how many subschemas and list entries may be visited for one value.
    pub(super) fn met(&self) -> u64 {
        self.load.met
    }

    /// Returns the part of [`met`](Self::met) that each further byte of a document can cause again.
    pub(super) fn per_byte(&self) -> u64 {
        self.load.per_byte
    }

    /// Returns how many values a document with `levels` levels may have.
    pub(super) fn values(&self, levels: usize) -> u64 {
        MAX_MET_BY_ALL / self.met_at(levels).max(1)
    }

    fn met_at(&self, levels: usize) -> u64 {
        let levels = u32::try_from(levels).unwrap_or(u32::MAX);
        self.load.factor.saturating_pow(levels).saturating_mul(self.load.met)
    }

    /// Returns true if `unevaluatedProperties` or `unevaluatedItems` repeat the counted visits many times.
    pub(super) fn repeats_visits(&self) -> bool {
        self.unevaluated > 2
    }

    /// Returns how many visits can nest for a document with `levels` levels.
    pub(super) fn nested_visits(&self, levels: usize) -> usize {
        self.load.chain * (levels + 1)
    }

    /// Returns how many errors can hold a copy of one value. The library collects all errors of all branches.
    pub(super) fn errors(&self, levels: usize) -> u64 {
        let visits = self.load.branches.min(self.met_at(levels).saturating_mul(levels as u64 + 1));
        visits.saturating_mul(1 + self.false_branches as u64)
    }

    /// Returns roughly the most bytes of the schema that one error copies.
    pub(super) fn quotation(&self) -> u64 {
        self.quotation
    }

    /// Returns roughly how much memory the compiled schema takes, if its text has `text` bytes and each regular
    /// expression takes `pattern`.
    pub(super) fn bytes(&self, text: usize, engine: Engine, pattern: usize) -> usize {
        let pieces = if let Engine::Backtracking { pieces } = engine { pieces } else { self.patterns };
        2 * text + self.parts * BYTES_OF_PART + pieces * pattern
    }
}

/// Returns roughly the most bytes that an error copies from `part`: all of `not`, a pattern, or one required name.
fn quotation(part: &Value) -> u64 {
    let by_name =
        ["dependentRequired", "dependencies"].into_iter().filter_map(|key| part.get(key)?.as_object());
    let lists = by_name.flat_map(Map::values).chain(part.get("required")).filter_map(Value::as_array);
    lists.flatten().chain(part.get("not")).chain(part.get("pattern")).map(heap_bytes).max().unwrap_or(0)
        as u64
}

fn heap_bytes(value: &Value) -> usize {
    let held = |value| size_of::<Value>() + heap_bytes(value);
    match value {
        Value::Array(values) => values.iter().map(held).sum(),
        Value::Object(map) => {
            BYTES_OF_PART + map.iter().map(|(name, value)| name.len() + held(value)).sum::<usize>()
        }
        Value::String(text) => text.len(),
        _ => 0,
    }
}

/// Refuses keywords that change what a `$ref` refers to.
fn check_references(value: &Value, draft: Draft, is_root: bool) -> Result<(), SchemaError> {
    match value {
        Value::Array(values) => values.iter().try_for_each(|value| check_references(value, draft, false)),
        Value::Object(map) => map.iter().try_for_each(|(key, value)| {
            let renames = !is_root && (key == "$id" || key == "id" && draft == Draft::Draft4);
            let leads_elsewhere = key == "$dynamicRef" || key == "$recursiveRef";
            if value.is_string() && (renames || leads_elsewhere) {
                return Err(SchemaError::new(format!(
                    "{key}: not taken here; refer with $ref, by a pointer"
                )));
            }
            check_references(value, draft, false)
        }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::MAX_DEPTH;

    fn depth(schema: &Value) -> Result<usize, String> {
        Cost::of(schema, Draft::Draft202012).map(|cost| cost.depth()).map_err(|error| error.to_string())
    }

    #[test]
    fn recursion_that_meets_each_child_once_is_free() {
        for schema in [
            json!({"properties": {"next": {"$ref": "#"}}}),
            json!({"properties": {"left": {"$ref": "#"}, "right": {"$ref": "#"}}}),
            json!({"items": {"$ref": "#"}}),
            json!({"additionalProperties": {"anyOf": [{"type": "string"}, {"$ref": "#"}]}}),
        ] {
            assert_eq!(depth(&schema), Ok(MAX_DEPTH), "{schema}");
        }
    }

    #[test]
    fn recursion_that_multiplies_takes_fewer_levels() {
        let node = |kind: &str| json!({"properties": {"kind": {"const": kind}, "child": {"$ref": "#"}}});
        assert_eq!(depth(&json!({"oneOf": [node("a"), node("b")]})), Ok(19));
        let many: Vec<_> = (0..40).map(|number| node(&number.to_string())).collect();
        assert!(depth(&json!({ "oneOf": many })).is_err());
    }

    #[test]
    fn lists_count_by_their_entries_and_long_ones_take_fewer_values() {
        let cost = |schema: &Value| Cost::of(schema, Draft::Draft202012);
        let names = |count: usize| (0..count).map(|number| number.to_string()).collect::<Vec<_>>();
        for (schema, met) in [
            (json!({"enum": names(1000)}), 1001),
            (json!({"items": {"required": names(1000)}}), 1002),
            (json!({"dependentRequired": {"a": names(500), "b": names(499)}}), 1002),
            (json!({"$schema": "", "dependencies": {"a": names(10)}}), 12),
        ] {
            assert_eq!(cost(&schema).unwrap().met(), met, "{schema:.60}");
        }
        let plain = cost(&json!({"properties": {"a": {"type": "string"}}})).unwrap();
        assert!(plain.values(256) > 1 << 20, "all that fit into a payload");
        let listed = cost(&json!({"items": {"enum": names(5000)}})).unwrap();
        assert!((10_000..50_000).contains(&listed.values(1)), "{}", listed.values(1));
        let node = |kind: &str| json!({"properties": {"kind": {"const": kind}, "child": {"$ref": "#"}}});
        let recursive = cost(&json!({"oneOf": [node("a"), node("b")]})).unwrap();
        assert!(recursive.values(2) > 1_000_000 && recursive.values(19) < 100, "{}", recursive.values(19));
        let many = json!({"allOf": vec![json!({"$ref": "#/$defs/long"}); 30], "$defs": {"long": {"enum": names(5000)}}});
        assert!(cost(&many).unwrap_err().to_string().contains("entries"));
    }

    #[test]
    fn references_that_double_are_refused_and_some_repetition_is_not() {
        let doubling = |levels: usize| {
            let mut parts = serde_json::Map::new();
            for level in 0..levels {
                let next = json!({"$ref": format!("#/$defs/{}", level + 1)});
                parts.insert(level.to_string(), json!({"allOf": [next, next]}));
            }
            parts.insert(levels.to_string(), json!({"type": "object"}));
            json!({"$defs": parts, "$ref": "#/$defs/0"})
        };
        assert_eq!(depth(&doubling(10)), Ok(MAX_DEPTH));
        assert!(depth(&doubling(30)).unwrap_err().contains("ways"));
    }
}
