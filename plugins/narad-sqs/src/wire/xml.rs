//! Writes an answer, given in the shapes of JSON, as the XML of the query protocol.

use quick_xml::escape::escape;
use serde_json::Value;

/// Returns true if XML can carry the character. SQS takes no others in a message.
pub(super) fn is_text(character: char) -> bool {
    matches!(character, '\t' | '\n' | '\r' | ' '..='\u{FFFD}' | '\u{10000}'..)
}

/// Returns true if XML can carry all of the text.
pub(crate) fn is_all_text(text: &str) -> bool {
    // Each character that XML refuses has a byte outside this range. Bytes are far quicker to check than characters.
    let is_plain = text.bytes().fold(true, |is_plain, byte| is_plain & (b' '..0xEF).contains(&byte));
    is_plain || text.chars().all(is_text)
}

/// Returns a document with the element `root`, which holds the members of each of `parts` in turn.
pub(super) fn document(root: &str, action: &str, parts: &[Value]) -> String {
    let mut out =
        format!(r#"<?xml version="1.0"?><{root} xmlns="http://queue.amazonaws.com/doc/2012-11-05/">"#);
    parts.iter().for_each(|part| content(&mut out, action, part));
    out + "</" + root + ">"
}

fn content(out: &mut String, action: &str, value: &Value) {
    match value {
        Value::Object(members) => {
            members.iter().for_each(|(name, member)| self::member(out, action, name, member))
        }
        Value::String(text) => self::text(out, text),
        Value::Number(_) | Value::Bool(_) => *out += &value.to_string(),
        Value::Null | Value::Array(_) => {}
    }
}

fn text(out: &mut String, text: &str) {
    let carried = |character| if is_text(character) { character } else { char::REPLACEMENT_CHARACTER };
    out.extend(escape(text).chars().map(carried));
}

/// Writes a list or a map as one element for each of its items.
fn member(out: &mut String, action: &str, name: &str, value: &Value) {
    match (name, value) {
        (_, Value::Array(items)) => {
            let name = match name {
                "Successful" | "Results" => format!("{action}ResultEntry"),
                "Failed" => "BatchResultErrorEntry".to_owned(),
                "Messages" => "Message".to_owned(),
                _ => "QueueUrl".to_owned(),
            };
            items.iter().for_each(|item| element(out, &name, |out| content(out, action, item)));
        }
        ("Attributes" | "MessageAttributes" | "Tags", Value::Object(entries)) => {
            for (key, value) in entries {
                element(out, name.trim_end_matches('s'), |out| {
                    element(out, if name == "Tags" { "Key" } else { "Name" }, |out| text(out, key));
                    element(out, "Value", |out| content(out, action, value));
                });
            }
        }
        _ => element(out, name, |out| content(out, action, value)),
    }
}

fn element(out: &mut String, name: &str, fill: impl FnOnce(&mut String)) {
    out.extend(["<", name, ">"]);
    let empty = out.len();
    fill(out);
    if out.len() == empty {
        out.insert(empty - 1, '/');
    } else {
        out.extend(["</", name, ">"]);
    }
}
