//! The regular expression of a subscription, or of a list of transactions. Each step from its text to a match has a
//! bound, whatever the text is.
//!
//! The names of topics are ASCII, so it is compiled for bytes: folding the case of one class of Unicode takes
//! milliseconds. So `.` matches one byte of a transactional id.
//!
//! The engines of `regex` cannot limit a search, so this module steps through the automaton itself.

use std::mem;

use regex_automata::{
    nfa::thompson::{self, NFA, State, WhichCaptures},
    util::primitives::StateID,
};
use regex_syntax::{
    ParserBuilder,
    ast::{self, Ast, ClassSetItem, ClassUnicode, Flag, Flags},
    hir::{Class, Hir, HirKind},
};

/// The longest text, in bytes.
pub(super) const MAX_PATTERN_BYTES: usize = 16 << 10;
/// The most classes such as `\pL`. Each is looked up in the tables of Unicode.
const MAX_UNICODE_CLASSES: usize = 64;
/// The most parts of a pattern whose repetitions are written out.
const MAX_PARTS: usize = 64 << 10;
/// How many states a pattern may visit: at first, and in addition for each name.
const FIRST_STEPS: usize = 2_000_000;
const STEPS_PER_NAME: usize = 4000;

pub(crate) struct Pattern {
    automaton: NFA,
    /// For each state, the round in which it was last visited. A round reads one byte.
    visited: Vec<u64>,
    round: u64,
    steps_left: usize,
}

impl Pattern {
    /// Compiles `text`, or says why not.
    pub(crate) fn new(text: &str) -> Result<Self, String> {
        if text.len() > MAX_PATTERN_BYTES {
            return Err(format!("a regular expression has at most {MAX_PATTERN_BYTES} bytes"));
        }
        let tree = ast::parse::Parser::new().parse(text).map_err(|error| error.kind().to_string())?;
        let ascii = ast::visit(&tree, ToAscii { text, copied: 0, classes: 0, ascii: String::new() })?;
        let parsed =
            ParserBuilder::new().unicode(false).utf8(false).build().parse(&ascii).map_err(reason_of)?;
        if parts(&parsed) > MAX_PARTS {
            return Err(format!(
                "the regular expression has more than {MAX_PARTS} parts with its repetitions"
            ));
        }
        let config = thompson::Config::new().utf8(false).which_captures(WhichCaptures::None);
        let built = thompson::Compiler::new().configure(config).build_from_hir(&parsed);
        let automaton = built.map_err(|error| error.to_string())?;
        Ok(Self { visited: vec![0; automaton.states().len()], automaton, round: 0, steps_left: FIRST_STEPS })
    }

    /// Returns true if it matches the whole name, as in Kafka. Fails once all calls together have taken too many steps.
    pub(crate) fn matches(&mut self, name: &str) -> Result<bool, String> {
        let name = name.as_bytes();
        let too_slow =
            || "the regular expression takes too many steps for the names of the topics".to_owned();
        self.steps_left += STEPS_PER_NAME;
        let mut next: Vec<StateID> = vec![self.automaton.start_anchored()];
        for at in 0..=name.len() {
            let mut open = mem::take(&mut next);
            self.round += 1;
            while let Some(id) = open.pop() {
                self.steps_left = self.steps_left.checked_sub(1).ok_or_else(too_slow)?;
                let visited = self.visited.get_mut(id.as_usize());
                if visited.is_none_or(|visited| mem::replace(visited, self.round) == self.round) {
                    continue;
                }
                match self.automaton.state(id) {
                    State::ByteRange { trans } => next.extend(trans.matches(name, at).then_some(trans.next)),
                    State::Sparse(ranges) => next.extend(ranges.matches(name, at)),
                    State::Dense(bytes) => next.extend(bytes.matches(name, at)),
                    State::Look { look, next: then } => {
                        open.extend(self.automaton.look_matcher().matches(*look, name, at).then_some(*then));
                    }
                    State::Union { alternates } => open.extend_from_slice(alternates),
                    State::BinaryUnion { alt1, alt2 } => open.extend([*alt1, *alt2]),
                    State::Capture { next: then, .. } => open.push(*then),
                    State::Match { .. } if at == name.len() => return Ok(true),
                    State::Match { .. } | State::Fail => {}
                }
            }
        }
        Ok(false)
    }
}

/// Returns the cause without the pattern, which can be longer than a message.
fn reason_of(error: regex_syntax::Error) -> String {
    match error {
        regex_syntax::Error::Parse(error) => error.kind().to_string(),
        regex_syntax::Error::Translate(error) => error.kind().to_string(),
        other => other.to_string(),
    }
}

/// Counts what the compiler goes through. The parser limits the depth.
fn parts(pattern: &Hir) -> usize {
    let inner = match pattern.kind() {
        HirKind::Empty | HirKind::Look(_) => 0,
        HirKind::Literal(bytes) => bytes.0.len(),
        HirKind::Class(Class::Bytes(class)) => class.ranges().len(),
        HirKind::Class(Class::Unicode(class)) => class.ranges().len(),
        HirKind::Capture(group) => parts(&group.sub),
        HirKind::Repetition(repeated) => {
            let copies = repeated.max.unwrap_or(repeated.min).max(1);
            parts(&repeated.sub).saturating_mul(copies.try_into().unwrap_or(usize::MAX))
        }
        HirKind::Concat(all) | HirKind::Alternation(all) => {
            all.iter().map(parts).fold(0, usize::saturating_add)
        }
    };
    inner.saturating_add(1)
}

/// Writes a pattern again, with the characters of ASCII in place of each class of Unicode.
struct ToAscii<'a> {
    text: &'a str,
    /// How much of `text` is in `ascii`.
    copied: usize,
    classes: usize,
    ascii: String,
}

impl ToAscii<'_> {
    fn replace(&mut self, class: &ClassUnicode) -> Result<(), String> {
        self.classes += 1;
        if self.classes > MAX_UNICODE_CLASSES {
            return Err(format!(
                "a regular expression has at most {MAX_UNICODE_CLASSES} classes such as \\pL"
            ));
        }
        let span = class.span.start.offset..class.span.end.offset;
        let parsed =
            regex_syntax::parse(self.text.get(span.clone()).unwrap_or_default()).map_err(reason_of)?;
        let has = |byte: u8| match parsed.kind() {
            HirKind::Class(Class::Unicode(class)) => {
                let mut low = class.iter().take_while(|range| range.start() <= char::from(byte));
                low.any(|range| char::from(byte) <= range.end())
            }
            HirKind::Literal(only) => *only.0 == [byte],
            _ => false,
        };
        let listed = (0..0x80).filter(|&byte| has(byte) != class.is_negated());
        self.ascii.push_str(self.text.get(self.copied..span.start).unwrap_or_default());
        // No name has the byte 0x80. It keeps the brackets from being empty.
        self.ascii.push_str(if class.is_negated() { r"[^\x80" } else { r"[\x80" });
        self.ascii.extend(listed.map(|byte| format!(r"\x{byte:02x}")));
        self.ascii.push(']');
        self.copied = span.end;
        Ok(())
    }
}

fn check_flags(flags: &Flags) -> Result<(), String> {
    if flags.flag_state(Flag::Unicode) == Some(true) {
        return Err("the flag u is not supported".to_owned());
    }
    Ok(())
}

impl ast::Visitor for ToAscii<'_> {
    type Output = String;
    type Err = String;

    fn finish(self) -> Result<String, String> {
        Ok(self.ascii + self.text.get(self.copied..).unwrap_or_default())
    }

    fn visit_pre(&mut self, part: &Ast) -> Result<(), String> {
        match part {
            Ast::ClassUnicode(class) => self.replace(class),
            Ast::Flags(set) => check_flags(&set.flags),
            Ast::Group(group) => group.flags().map_or(Ok(()), check_flags),
            _ => Ok(()),
        }
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), String> {
        if let ClassSetItem::Unicode(class) = item { self.replace(class) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(pattern: &str, name: &str) -> Result<bool, String> {
        Pattern::new(pattern)?.matches(name)
    }

    #[test]
    fn ka_90_a_pattern_matches_whole_names() {
        for (pattern, matching, other) in [
            (r"log-.\d", "log-a1", "log-a1-old"),
            ("a|ab", "ab", "abc"),
            ("(^a.*)|(^b.*$)", "bc", "cb"),
            (r"(?i)ORDERS\b.*?", "orders-1", "orders1"),
            (r"\pL+-[\p{Nd}_]{2,}", "eu-1_2", "eu-1"),
            (r"(?i)\P{Lu}\p{Any}", "1a", "a1"),
            (r"[^\p{Greek}x]\p{Zl}?", "a", "x"),
            ("(?x) a+ # letters", "aa", "a-"),
            ("é|(|a)*", "aa", "e"),
        ] {
            assert_eq!(matches(pattern, matching), Ok(true), "{pattern}");
            assert_eq!(matches(pattern, other), Ok(false), "{pattern}");
        }
    }

    #[test]
    fn ka_90_a_pattern_that_is_costly_to_compile_is_refused_before() {
        for (pattern, cause) in [
            (format!("(?i){}", r"[\p{Any}]".repeat(MAX_UNICODE_CLASSES + 1)), "classes"),
            (r"(?iu)[\w\W]".to_owned(), "flag u"),
            (r"(?iu:[\w\W])".to_owned(), "flag u"),
            (r"(?i)[a-\x{10ffff}]".to_owned(), "Unicode"),
            ("(a{999}){999}".to_owned(), "parts"),
            (format!("(?:{}cd){{5000}}", "ab|".repeat(5000)), "parts"),
            ("a".repeat(MAX_PATTERN_BYTES + 1), "bytes"),
        ] {
            assert!(matches(&pattern, "a").is_err_and(|reason| reason.contains(cause)), "{cause}");
        }
    }

    #[test]
    fn ka_90_the_steps_of_a_pattern_are_limited_and_suffice_for_a_long_list() {
        let names: Vec<_> = (0..1000).map(|number| format!("orders-{number}")).collect();
        let long = "a".repeat(200);
        let mut list = Pattern::new(&names.join("|")).unwrap();
        let mut slow = Pattern::new("(?:.*a?){4000}b").unwrap();

        assert!(names.iter().all(|name| list.matches(name) == Ok(true)));
        assert!(slow.matches(&long).is_err_and(|reason| reason.contains("steps")));
    }
}
