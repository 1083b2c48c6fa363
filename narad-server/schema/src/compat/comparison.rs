//! Walks two schemas side by side, and reports the first place where the new one may be stricter.

use std::collections::HashSet;

use jsonschema::Draft;
use serde_json::{Map, Value};

use super::{bounds, combine, object, value};
use crate::{
    Schema, quoted,
    walk::{ref_stands_alone, resolve},
};

/// The maximum number of subschema comparisons. Hostile schemas could otherwise keep the broker busy for very long.
const MAX_STEPS: usize = 20_000;
/// The maximum nesting depth of the subschemas that are compared.
const MAX_LEVELS: usize = 400;

/// The new version may reject a document that the current one accepts.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {reason}", if place.is_empty() { "/" } else { place })]
pub struct Incompatible {
    /// The place in the new version, as a JSON pointer.
    pub place: String,
    /// What is wrong there.
    pub reason: String,
}

pub(super) type Outcome = Result<(), Incompatible>;

pub(super) fn refuse<T>(place: &str, reason: impl Into<String>) -> Result<T, Incompatible> {
    Err(Incompatible { place: quoted(place), reason: quoted(&reason.into()) })
}

/// Checks that `new` accepts every document that `current` accepts.
pub(crate) fn check(current: &Schema, new: &Schema) -> Outcome {
    if current.is_same(new) {
        return Ok(());
    }
    if current.draft != new.draft {
        return refuse("/$schema", "another draft than that of the current version");
    }
    let mut mentioned = HashSet::new();
    mentions(&current.value, &mut mentioned);
    let mut comparison = Comparison {
        old: &current.value,
        new: &new.value,
        draft: new.draft,
        has_rules: has_rules(&current.value),
        mentioned,
        steps: 0,
        under_way: Vec::new(),
    };
    comparison.covers(&current.value, &new.value, "", true)
}

/// Collects every string in `value`, including the names of all properties that it describes.
pub(super) fn mentions<'a>(value: &'a Value, texts: &mut HashSet<&'a str>) {
    match value {
        Value::String(text) => {
            texts.insert(text);
        }
        Value::Array(values) => values.iter().for_each(|value| mentions(value, texts)),
        Value::Object(map) => {
            for (key, value) in map {
                texts.insert(key);
                mentions(value, texts);
            }
        }
        _ => {}
    }
}

/// Returns true if some part of `value` describes properties without naming them.
fn has_rules(value: &Value) -> bool {
    match value {
        Value::Array(values) => values.iter().any(has_rules),
        Value::Object(map) => map.iter().any(|(key, value)| match key.as_str() {
            "patternProperties" => true,
            // `false` allows no other property, so it describes none.
            "additionalProperties" | "unevaluatedProperties" if !value.is_boolean() => true,
            _ => has_rules(value),
        }),
        _ => false,
    }
}

pub(super) struct Comparison<'a> {
    pub(super) old: &'a Value,
    pub(super) new: &'a Value,
    pub(super) draft: Draft,
    /// Every string in the current version.
    pub(super) mentioned: HashSet<&'a str>,
    /// True if some part of the current version describes properties without naming them.
    pub(super) has_rules: bool,
    steps: usize,
    /// The pairs that are being compared, each with a flag for a lenient comparison. A pair that recurs is assumed to
    /// be compatible. This is sound because each round goes deeper into the document, and documents are finite.
    under_way: Vec<(*const Value, *const Value, bool)>,
}

pub(super) static ANYTHING: Value = Value::Bool(true);

impl<'a> Comparison<'a> {
    /// Checks that `new` accepts every value that `old` accepts. `at` is the location of `new`. `alone` is true if only
    /// `old` describes that location in the current version.
    pub(super) fn covers(&mut self, old: &'a Value, new: &'a Value, at: &str, alone: bool) -> Outcome {
        self.steps += 1;
        if self.steps > MAX_STEPS || self.under_way.len() > MAX_LEVELS {
            return refuse(at, "the schemas are too entangled to be compared");
        }
        let takes_all = new == &ANYTHING || new.as_object().is_some_and(Map::is_empty);
        let pair = |alone| (std::ptr::from_ref(old), std::ptr::from_ref(new), alone);
        let is_under_way =
            self.under_way.contains(&pair(false)) || alone && self.under_way.contains(&pair(true));
        if takes_all || old == &Value::Bool(false) || is_under_way {
            return Ok(());
        }
        if self.is_same(old, new, &mut HashSet::new()) {
            return Ok(());
        }
        let Some(wanted) = new.as_object() else {
            return refuse(at, "takes nothing any more");
        };
        self.under_way.push(pair(alone));
        let outcome = self.covers_one_by_one(old, new, wanted, at, alone);
        self.under_way.pop();
        outcome
    }

    fn covers_one_by_one(
        &mut self,
        old: &'a Value,
        new: &'a Value,
        wanted: &'a Map<String, Value>,
        at: &str,
        alone: bool,
    ) -> Outcome {
        if let Some(values) = self.values_of(old).filter(|_| !holds_reference(new)) {
            return self.takes_each(&values, new, at);
        }
        let Err(refusal) = self.keywords(old, wanted, at, alone) else { return Ok(()) };
        // The keywords of `old` alone do not prove compatibility. One of its subschemas may.
        let Some(map) = old.as_object() else { return Err(refusal) };
        if let Some(Value::String(reference)) = map.get("$ref")
            && let Ok(target) = resolve(self.old, reference)
            && self.covers(target, new, at, alone && combine::is_mere_reference(old)).is_ok()
        {
            return Ok(());
        }
        if ref_stands_alone(map, self.draft) {
            return Err(refusal);
        }
        for keyword in ["anyOf", "oneOf"] {
            if let Some(Value::Array(parts)) = map.get(keyword)
                && parts.iter().all(|part| self.covers(part, new, at, false).is_ok())
            {
                return Ok(());
            }
        }
        if let Some(Value::Array(parts)) = map.get("allOf")
            && parts.iter().any(|part| self.covers(part, new, at, false).is_ok())
        {
            return Ok(());
        }
        Err(refusal)
    }

    /// Checks each keyword of `wanted` against `old`.
    fn keywords(&mut self, old: &'a Value, wanted: &'a Map<String, Value>, at: &str, alone: bool) -> Outcome {
        let only_reference = ref_stands_alone(wanted, self.draft);
        let had = self.asserted(old);
        let alone_below = alone && !object::describes_twice(old);
        for (keyword, value) in wanted {
            if only_reference && keyword != "$ref" {
                continue;
            }
            let here = format!("{at}/{}", escaped(keyword));
            match keyword.as_str() {
                "$ref" | "allOf" | "anyOf" | "oneOf" | "not" | "if" | "then" | "else" => {
                    self.combination(keyword, value, old, wanted, at, alone)?;
                }
                "type" | "enum" | "const" => self.value_keyword(keyword, value, old, &here)?,
                "minimum" | "maximum" | "exclusiveMinimum" | "exclusiveMaximum" | "multipleOf"
                | "minLength" | "maxLength" | "minItems" | "maxItems" | "minProperties" | "maxProperties"
                    if self.may_be(old, bounds::bounded(keyword)) =>
                {
                    bounds::check(keyword, value, had, &here)?;
                }
                "properties"
                | "patternProperties"
                | "additionalProperties"
                | "propertyNames"
                | "required"
                | "dependentRequired"
                | "dependentSchemas"
                | "unevaluatedProperties"
                    if self.may_be(old, value::OBJECT) =>
                {
                    self.object_keyword(keyword, value, had, wanted, at, alone_below)?;
                }
                "items" | "prefixItems" | "additionalItems" | "contains" | "minContains" | "maxContains"
                | "uniqueItems"
                    if self.may_be(old, value::ARRAY) =>
                {
                    self.array_keyword(keyword, value, had, wanted, at, alone_below)?;
                }
                "pattern" | "format" | "contentEncoding" | "contentMediaType" | "contentSchema"
                    if self.may_be(old, value::STRING) && had.get(keyword) != Some(value) =>
                {
                    return refuse(&here, "added or changed");
                }
                "dependencies" | "unevaluatedItems" | "$dynamicRef" | "$recursiveRef" => {
                    return refuse(&here, "beside a change here it cannot be told what this takes");
                }
                // Other keywords reject no document that the current version accepts.
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns the keywords of `old` that have an effect.
    pub(super) fn asserted(&self, old: &'a Value) -> &'a Map<String, Value> {
        static NONE: std::sync::LazyLock<Map<String, Value>> = std::sync::LazyLock::new(Map::new);
        match old.as_object() {
            Some(map) if !ref_stands_alone(map, self.draft) => map,
            _ => &NONE,
        }
    }

    /// Returns true if `old` and `new` are equal, including everything that they refer to.
    pub(super) fn is_same(&self, old: &'a Value, new: &'a Value, seen: &mut HashSet<&'a str>) -> bool {
        old == new && self.refers_alike(new, seen)
    }

    fn refers_alike(&self, value: &'a Value, seen: &mut HashSet<&'a str>) -> bool {
        match value {
            Value::Array(values) => values.iter().all(|value| self.refers_alike(value, seen)),
            Value::Object(map) => map.iter().all(|(key, value)| match value {
                Value::String(reference) if key == "$ref" => {
                    !seen.insert(reference)
                        || matches!((resolve(self.old, reference), resolve(self.new, reference)),
                            (Ok(old), Ok(new)) if self.is_same(old, new, seen))
                }
                other => self.refers_alike(other, seen),
            }),
            _ => true,
        }
    }
}

fn holds_reference(value: &Value) -> bool {
    match value {
        Value::Array(values) => values.iter().any(holds_reference),
        Value::Object(map) => map.contains_key("$ref") || map.values().any(holds_reference),
        _ => false,
    }
}

/// Escapes `name` for a JSON pointer.
pub(super) fn escaped(name: &str) -> String {
    name.replace('~', "~0").replace('/', "~1")
}
