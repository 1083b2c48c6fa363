//! Checks nested text before a parser makes a tree of it.
//!
//! Each walk of a tree takes stack for each level, even its drop. And a table of two bytes takes a kilobyte. So the
//! size of a text bounds neither.

use std::ops::Range;

use serde_json::Value;
use toml_parser::{
    Expected, ParseError, Source,
    parser::{Event, EventKind, RecursionGuard, parse_document},
};

/// The most levels of a TOML file, and of the settings of a plugin. JSON's parser takes twice as many, so what is
/// stored inside a record can be read again.
const MAX_DEPTH: usize = 64;
/// What a TOML table takes while it is read and converted to JSON, in bytes.
const TABLE_BYTES: usize = 2048;
/// What each word, sign and space of TOML takes, in bytes.
const TOKEN_BYTES: usize = 192;
const MAX_TOML_BYTES: usize = 128 << 20;
/// What a JSON object with a field takes, in bytes.
const OBJECT_BYTES: usize = 700;
/// What any other JSON value takes, in bytes.
const VALUE_BYTES: usize = 64;
/// The largest schema stays below this.
const MAX_JSON_BYTES: usize = 16 << 20;

/// Why a TOML text is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct TomlRefusal {
    /// Where in the text, in bytes.
    pub span: Range<usize>,
    /// What is wrong there.
    pub reason: String,
}

/// Checks that a TOML text can be parsed within the limits. Returns how many bytes of memory that takes at most.
///
/// # Errors
/// The text is malformed, nests too deep, or has too many tables and values.
pub fn check_toml(text: &str) -> Result<usize, TomlRefusal> {
    let source = Source::new(text);
    let tokens = Vec::from_iter(source.lex().take(MAX_TOML_BYTES / TOKEN_BYTES + 1));
    let mut tree = TomlTree { bytes: tokens.len() * TOKEN_BYTES, ..TomlTree::default() };
    if tree.bytes > MAX_TOML_BYTES {
        return Err(too_much(tokens.last().map_or(0, |token| token.span().start())));
    }
    let mut refusal = None;
    let mut malformed: Option<ParseError> = None;
    let mut follow = |event: Event| {
        if refusal.is_none() {
            refusal = tree.follow(event).err();
        }
    };
    parse_document(&tokens, &mut RecursionGuard::new(&mut follow, MAX_DEPTH as u32), &mut malformed);
    // After a mistake the parser goes on, and nobody knows what tree it builds then.
    let refusals = refusal.into_iter().chain(malformed.as_ref().map(TomlRefusal::from));
    refusals.min_by_key(|refusal| refusal.span.start).map_or(Ok(tree.bytes), Err)
}

/// Where the parser is in the tree of a TOML text, and what the tree takes.
#[derive(Default)]
struct TomlTree {
    /// The level at which keys begin: after the last header, and in each open bracket.
    bases: Vec<usize>,
    level: usize,
    bytes: usize,
}

impl TomlTree {
    fn follow(&mut self, event: Event) -> Result<(), TomlRefusal> {
        match event.kind() {
            EventKind::StdTableOpen | EventKind::ArrayTableOpen => {
                self.bases.clear();
                self.level = 0;
            }
            EventKind::KeySep => self.enter(TABLE_BYTES),
            EventKind::StdTableClose | EventKind::ArrayTableClose | EventKind::InlineTableOpen => {
                self.enter(TABLE_BYTES);
                self.bases.push(self.level);
            }
            EventKind::ArrayOpen => {
                self.enter(TOKEN_BYTES);
                self.bases.push(self.level);
            }
            EventKind::InlineTableClose | EventKind::ArrayClose => {
                self.bases.pop();
                self.end_value();
            }
            EventKind::Scalar => self.end_value(),
            _ => {}
        }
        let at = event.span().start();
        if self.level > MAX_DEPTH {
            return Err(TomlRefusal { span: at..at, reason: too_deep() });
        }
        if self.bytes > MAX_TOML_BYTES { Err(too_much(at)) } else { Ok(()) }
    }

    fn enter(&mut self, bytes: usize) {
        self.level += 1;
        self.bytes += bytes;
    }

    fn end_value(&mut self) {
        self.level = self.bases.last().copied().unwrap_or(0);
    }
}

impl From<&ParseError> for TomlRefusal {
    fn from(error: &ParseError) -> Self {
        let name = |expected: &Expected| match expected {
            Expected::Literal("\n") => Some("newline".to_owned()),
            Expected::Literal(text) => Some(format!("`{text}`")),
            Expected::Description(text) => Some((*text).to_owned()),
            _ => None,
        };
        let expected = Vec::from_iter(error.expected().unwrap_or_default().iter().filter_map(name));
        let mut reason = error.description().to_owned();
        if !expected.is_empty() {
            reason = format!("{reason}, expected {}", expected.join(", "));
        }
        Self { span: error.unexpected().map_or(0..0, |span| span.start()..span.end()), reason }
    }
}

fn too_deep() -> String {
    format!("it nests more than {MAX_DEPTH} levels deep")
}

fn too_much(at: usize) -> TomlRefusal {
    let most = MAX_TOML_BYTES >> 20;
    let reason =
        format!("so many tables and values would take more than {most} MiB of memory; split the file");
    TomlRefusal { span: at..at, reason }
}

/// Checks a client's JSON text. Call it before any part of the text becomes a `Value`. The parser limits the depth.
///
/// # Errors
/// The text has too many objects and values, or a field's name would lift the parser's limit.
pub fn check_json(json: &[u8]) -> Result<(), String> {
    if json.len() > MAX_JSON_BYTES / OBJECT_BYTES && tree_bytes(json) > MAX_JSON_BYTES {
        let most = MAX_JSON_BYTES >> 20;
        return Err(format!("so many objects and values would take more than {most} MiB of memory"));
    }
    narad_schema::check_field_names(json)
}

/// Returns about how many bytes `json` takes as a `Value`.
pub(crate) fn tree_bytes(json: &[u8]) -> usize {
    let mut bytes = json.iter();
    let mut is_in_string = false;
    let mut is_first_field = false;
    let mut sum = 0_usize;
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => _ = bytes.next(),
            _ if is_in_string => {}
            b'{' => is_first_field = true,
            b':' if std::mem::take(&mut is_first_field) => sum = sum.saturating_add(OBJECT_BYTES),
            b':' | b',' => sum = sum.saturating_add(VALUE_BYTES),
            b'[' => sum = sum.saturating_add(2 * VALUE_BYTES),
            _ => {}
        }
    }
    sum
}

/// Checks how deep a value nests.
///
/// # Errors
/// It nests too deep.
pub(crate) fn check_depth(value: &Value) -> Result<(), String> {
    fn fits(value: &Value, levels: usize) -> bool {
        match value {
            Value::Array(items) => levels > 0 && items.iter().all(|item| fits(item, levels - 1)),
            Value::Object(fields) => levels > 0 && fields.values().all(|field| fits(field, levels - 1)),
            _ => true,
        }
    }
    if fits(value, MAX_DEPTH) { Ok(()) } else { Err(too_deep()) }
}
