//! Follows the subschemas (parts) of a schema through its references, and counts the visits that a value can cause.

use std::collections::{HashMap, VecDeque};

use jsonschema::Draft;
use serde_json::Value;

use super::{
    MAX_DEPTH, SchemaError,
    stack::MAX_VISITS,
    walk::{Target, parts, resolve},
};

/// The maximum number of subschemas in a schema.
const MAX_PARTS: usize = 5000;
/// The maximum subschema visits per document, without and with recursion. Each takes some tens of nanoseconds.
const MAX_MET: u64 = 100_000;
const MAX_MET_BY_RECURSION: u64 = 1_000_000;
/// The minimum document depth that a schema must allow. A schema that allows less is useless, and is rejected.
const MIN_DEPTH: usize = 4;

/// The worst-case work for one value of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Load {
    /// Subschemas and list entries visited, including those visited for its children without recursion.
    pub(super) met: u64,
    /// By how much `met` grows with each further level.
    pub(super) factor: u64,
    /// The part of `met` that each further byte of a document can cause again.
    pub(super) per_byte: u64,
    /// The largest `met` of a part with `anyOf` or `oneOf`; `u64::MAX` if such a part leads into a recursion.
    pub(super) branches: u64,
    /// The most parts in a row that apply to one value.
    pub(super) chain: usize,
}

/// The subschemas that validation can visit, and the edges between them.
pub(super) struct Graph<'a> {
    pub(super) edges: Vec<Vec<(Target<'a>, usize)>>,
    /// For each subschema: 1, plus the entries of its lists, because one value may be compared with each entry.
    own: Vec<u64>,
    pub(super) parts: Vec<&'a Value>,
}

impl<'a> Graph<'a> {
    pub(super) fn of(root: &'a Value, draft: Draft) -> Result<Self, SchemaError> {
        let (mut numbers, mut found) = (HashMap::from([(std::ptr::from_ref(root), 0usize)]), vec![root]);
        let (mut edges, mut own) = (Vec::new(), Vec::new());
        while let Some(&value) = found.get(edges.len()) {
            let mut of_this = Vec::new();
            own.push(1 + listed(value));
            if let Value::Object(map) = value {
                let mut add = |target, part: &'a Value| {
                    let next = found.len();
                    let number = *numbers.entry(std::ptr::from_ref(part)).or_insert(next);
                    if number == next {
                        found.push(part);
                    }
                    of_this.push((target, number));
                };
                if let Some(Value::String(reference)) = map.get("$ref") {
                    add(Target::Itself, resolve(root, reference)?);
                }
                // `not`, `dependencies` and similar keywords may hold something that is not a schema.
                parts(map, draft, |target, _, _, part| {
                    if part.is_object() {
                        add(target, part);
                    }
                });
            }
            edges.push(of_this);
            if found.len() > MAX_PARTS {
                return Err(SchemaError::new(format!("more than {MAX_PARTS} parts")));
            }
        }
        Ok(Self { edges, own, parts: found })
    }

    /// Repeatedly removes subschemas with no edge to a remaining one, and calls `done` with each in that order. Returns
    /// which subschemas remain: those that lead into a cycle.
    fn peel(&self, follows: impl Fn(Target<'a>) -> bool, mut done: impl FnMut(usize)) -> Vec<bool> {
        let mut waits_for = vec![0usize; self.edges.len()];
        let mut leads_here = vec![Vec::new(); self.edges.len()];
        for (from, edges) in self.edges.iter().enumerate() {
            for &(_, to) in edges.iter().filter(|(target, _)| follows(*target)) {
                if let (Some(waits), Some(here)) = (waits_for.get_mut(from), leads_here.get_mut(to)) {
                    *waits += 1;
                    here.push(from);
                }
            }
        }
        let mut stays = vec![true; self.edges.len()];
        let mut ready: VecDeque<usize> =
            (0..waits_for.len()).filter(|&at| waits_for.get(at) == Some(&0)).collect();
        while let Some(at) = ready.pop_front() {
            if let Some(stays) = stays.get_mut(at) {
                *stays = false;
            }
            done(at);
            for &from in leads_here.get(at).into_iter().flatten() {
                if let Some(waits) = waits_for.get_mut(from) {
                    *waits -= 1;
                    if *waits == 0 {
                        ready.push_back(from);
                    }
                }
            }
        }
        stays
    }

    fn edges(&self, at: usize) -> impl Iterator<Item = (Target<'a>, usize)> {
        self.edges.get(at).into_iter().flatten().copied()
    }

    pub(super) fn check_in_place(&self) -> Result<(), SchemaError> {
        let stays = self.peel(|target| target == Target::Itself, |_| ());
        if stays.contains(&true) {
            return Err(SchemaError::new("$ref: a part that is defined by nothing but itself"));
        }
        Ok(())
    }

    /// Returns the most parts in a row that apply to one value. Only a part that `counts` is counted.
    pub(super) fn longest_chain(&self, counts: impl Fn(&Value) -> bool) -> usize {
        let mut lengths = vec![0; self.edges.len()];
        self.peel(
            |target| target == Target::Itself,
            |at| {
                let next = self.edges(at).filter(|(target, _)| *target == Target::Itself);
                let rest = next.filter_map(|(_, to)| lengths.get(to).copied()).max().unwrap_or(0);
                if let Some((length, part)) = lengths.get_mut(at).zip(self.parts.get(at)) {
                    *length = rest + usize::from(counts(part));
                }
            },
        );
        lengths.into_iter().max().unwrap_or(0)
    }

    /// Returns the most branches of one part that are just `false`. Each makes an error, although it is no part.
    pub(super) fn false_branches(&self) -> usize {
        let count = |part: &&Value| {
            let lists =
                ["allOf", "anyOf", "oneOf"].into_iter().filter_map(|keyword| part.get(keyword)?.as_array());
            lists.flatten().filter(|branch| branch.as_bool() == Some(false)).count()
        };
        self.parts.iter().map(count).max().unwrap_or(0)
    }

    /// Returns how deep a document may nest, and the work for its values.
    pub(super) fn depth(&self) -> Result<(usize, Load), SchemaError> {
        let mut met = self.own.clone();
        let recursive = self.peel(
            |_| true,
            |at| {
                let own = weight(&self.own, at);
                let sum = self.edges(at).fold(own, |sum, (_, to)| sum.saturating_add(weight(&met, to)));
                if let Some(met) = met.get_mut(at) {
                    *met = sum;
                }
            },
        );
        let is_recursive = |at: usize| recursive.get(at) == Some(&true);
        let mut growth = vec![Growth::default(); self.edges.len()];
        let (mut in_place, mut factor) = (1u64, 1u64);
        self.peel(
            |target| target == Target::Itself,
            |at| {
                let mut sum = Growth { met: weight(&self.own, at), ..Growth::default() };
                for (target, to) in self.edges(at) {
                    match target {
                        Target::Itself if is_recursive(to) => sum.add(growth.get(to)),
                        _ if is_recursive(to) => sum.count(target),
                        // Reached without recursion, so everything that it leads to counts too.
                        _ => sum.met = sum.met.saturating_add(weight(&met, to)),
                    }
                }
                in_place = in_place.max(sum.met);
                if is_recursive(at) {
                    factor = factor.max(sum.factor());
                }
                if let Some(growth) = growth.get_mut(at) {
                    *growth = sum;
                }
            },
        );
        if in_place > MAX_MET {
            let reason = format!(
                "its parts refer to each other in more than {MAX_MET} ways, lists counted by their entries"
            );
            return Err(SchemaError::new(reason));
        }
        let per_byte = self.per_byte(&met).min(in_place);
        let choices = self
            .parts
            .iter()
            .enumerate()
            .filter(|(_, part)| part.get("anyOf").or(part.get("oneOf")).is_some());
        let branches = choices
            .map(|(at, _)| if is_recursive(at) { u64::MAX } else { weight(&met, at) })
            .max()
            .unwrap_or(0);
        let chain = self.longest_chain(|_| true);
        let deepest = if is_recursive(0) { MAX_DEPTH.min(MAX_VISITS / chain.max(1)) } else { MAX_DEPTH };
        let (mut depth, mut met) = (0, 1u64);
        while depth < deepest && met.saturating_mul(factor) <= MAX_MET_BY_RECURSION {
            depth += 1;
            met = met.saturating_mul(factor);
        }
        if depth < MIN_DEPTH {
            return Err(SchemaError::new("it refers to itself in too many ways at once"));
        }
        Ok((depth, Load { met: in_place, factor, per_byte, branches, chain }))
    }

    /// Returns the visits that one byte of a document can cause, or `u64::MAX` with recursion. A byte lies in only one
    /// property, and the lists of that property are visited once. Only what a rule selects repeats with all its `met`.
    fn per_byte(&self, met: &[u64]) -> u64 {
        let mut visits = vec![u64::MAX; self.edges.len()];
        self.peel(
            |_| true,
            |at| {
                let (mut sum, mut largest) = (1u64, 0);
                for (target, to) in self.edges(at) {
                    match target {
                        Target::Itself => sum = sum.saturating_add(weight(&visits, to)),
                        Target::Names | Target::Items => sum = sum.saturating_add(weight(met, to)),
                        Target::Name(_) | Target::Item(_) => largest = weight(&visits, to).max(largest),
                    }
                }
                if let Some(visits) = visits.get_mut(at) {
                    *visits = sum.saturating_add(largest);
                }
            },
        );
        weight(&visits, 0)
    }
}

/// Counts the entries in the lists of a subschema. One value may be compared with each of them.
fn listed(part: &Value) -> u64 {
    let entries = |value: &Value| value.as_array().map_or(0, Vec::len);
    let lists = ["enum", "required"].into_iter().filter_map(|keyword| part.get(keyword)).map(entries);
    let by_name = ["dependentRequired", "dependencies"].into_iter().filter_map(|keyword| part.get(keyword));
    let by_name =
        by_name.filter_map(Value::as_object).flat_map(|lists| lists.values().map(|list| 1 + entries(list)));
    let sum = lists.chain(by_name).fold(0usize, usize::saturating_add);
    u64::try_from(sum).unwrap_or(u64::MAX - 1)
}

fn weight(met: &[u64], at: usize) -> u64 {
    met.get(at).copied().unwrap_or(u64::MAX)
}

/// How often recursive subschemas are visited one level below a subschema.
#[derive(Debug, Clone, Default)]
struct Growth<'a> {
    met: u64,
    by_target: HashMap<Target<'a>, u64>,
}

impl<'a> Growth<'a> {
    fn count(&mut self, target: Target<'a>) {
        let count = self.by_target.entry(target).or_default();
        *count = count.saturating_add(1);
    }

    fn add(&mut self, other: Option<&Self>) {
        let Some(other) = other else { return };
        self.met = self.met.saturating_add(other.met);
        for (&target, &count) in &other.by_target {
            let sum = self.by_target.entry(target).or_default();
            *sum = sum.saturating_add(count);
        }
    }

    /// Returns how often recursive subschemas can be visited for one child of a value: through its own name or index,
    /// and through the rules for all children.
    fn factor(&self) -> u64 {
        let (mut by_name, mut by_number) = (0, 0);
        for (target, &count) in &self.by_target {
            match target {
                Target::Name(_) => by_name = count.max(by_name),
                Target::Item(_) => by_number = count.max(by_number),
                _ => {}
            }
        }
        let by_rule = |target| self.by_target.get(&target).copied().unwrap_or(0);
        let properties = by_rule(Target::Names).saturating_add(by_name);
        properties.max(by_rule(Target::Items).saturating_add(by_number)).max(1)
    }
}
