//! Reads the parameters of the query protocol, such as `Attribute.1.Name=DelaySeconds`, into the shapes of JSON.

use std::collections::BTreeMap;

use percent_encoding::percent_decode;
use serde_json::{Map, Value};

use super::surrogates;
use crate::fault::{Fault, MALFORMED, Result, bad_value};

/// A batch of ten messages with ten attributes each has about 400 parameters.
pub(super) const MAX_PARAMETERS: usize = 2000;
/// The most parts of a name, as in `SendMessageBatchRequestEntry.1.MessageAttribute.1.Value.StringListValue.1`.
const MAX_DEPTH: usize = 7;
const NUMBERS: [&str; 6] = [
    "DelaySeconds",
    "MaxNumberOfMessages",
    "MaxNumberOfMessagesPerSecond",
    "MaxResults",
    "VisibilityTimeout",
    "WaitTimeSeconds",
];

/// Decodes the names and values of a form.
pub(crate) fn byte_pairs(form: &[u8]) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
    let decode = |text: &[u8]| -> Vec<u8> {
        let spaced: Vec<u8> = text.iter().map(|&byte| if byte == b'+' { b' ' } else { byte }).collect();
        percent_decode(&spaced).collect()
    };
    form.split(|&byte| byte == b'&').filter(|pair| !pair.is_empty()).map(move |pair| {
        let mut parts = pair.splitn(2, |&byte| byte == b'=');
        (decode(parts.next().unwrap_or_default()), decode(parts.next().unwrap_or_default()))
    })
}

/// Like [`byte_pairs`], as text. Refuses bytes that are not UTF-8, because replacing them would change a message.
pub(crate) fn pairs(form: &[u8]) -> impl Iterator<Item = Result<(String, String)>> {
    let text = |bytes| String::from_utf8(bytes).map_err(|_| MALFORMED.says("A parameter is not UTF-8."));
    byte_pairs(form).map(move |(name, mut value)| {
        let name = text(name)?;
        if name.contains("Message") && value.contains(&0xED) {
            surrogates::mark_encoded(&mut value);
        }
        Ok((name, text(value)?))
    })
}

/// Returns the parameters as the JSON protocol has them.
pub(super) fn parameters(pairs: impl Iterator<Item = Result<(String, String)>>) -> Result<Value> {
    let mut root = Node::default();
    for (index, pair) in pairs.enumerate() {
        if index == MAX_PARAMETERS {
            return Err(too_many());
        }
        let (name, value) = pair?;
        let parts = name.splitn(MAX_DEPTH, '.');
        parts.fold(&mut root, |node, part| node.children.entry(part.to_owned()).or_default()).text =
            Some(value);
    }
    root.into_value()
}

pub(super) fn too_many() -> Fault {
    MALFORMED.says(format!("The request has more than {MAX_PARAMETERS} parameters.")).refused_by("size")
}

/// The parameters whose names begin alike.
#[derive(Debug, Default)]
struct Node {
    text: Option<String>,
    children: BTreeMap<String, Node>,
}

impl Node {
    fn into_value(self) -> Result<Value> {
        if self.children.is_empty() {
            return Ok(self.text.map_or_else(|| Map::new().into(), Value::from));
        }
        let members = self.children.into_iter().map(|(name, node)| {
            Ok(match &*name {
                "Attribute" | "MessageAttribute" | "MessageSystemAttribute" => {
                    (name + "s", node.into_map("Name")?)
                }
                "Tag" => (name + "s", node.into_map("Key")?),
                // The SDKs for Java write `Tags.1.Key`.
                "Tags" if !node.children.is_empty() => (name, node.into_map("Key")?),
                "AttributeName"
                | "MessageAttributeName"
                | "MessageSystemAttributeName"
                | "TagKey"
                | "StringListValue"
                | "BinaryListValue" => (name + "s", node.into_list()?),
                _ if name.ends_with("BatchRequestEntry") => ("Entries".to_owned(), node.into_list()?),
                _ if NUMBERS.contains(&&*name) => {
                    let text = node.text.unwrap_or_default();
                    let number: i64 =
                        text.parse().map_err(|_| bad_value(&name, &text, "Must be an integer."))?;
                    (name, number.into())
                }
                // Some clients write an empty list or map like this.
                "Attributes"
                | "AttributeNames"
                | "Entries"
                | "MessageAttributes"
                | "MessageAttributeNames"
                | "Tags"
                | "TagKeys"
                | "tags" => (String::new(), Value::Null),
                _ => (name, node.into_value()?),
            })
        });
        members.collect()
    }

    /// Returns the numbered children in their order. Without any, the node itself is the only item, unless it is empty.
    fn into_items(mut self) -> Vec<Self> {
        let numbered = self.children.extract_if(.., |name, _| name.parse::<u64>().is_ok());
        let mut items: Vec<_> = numbered.map(|(name, item)| (name.parse::<u64>().ok(), item)).collect();
        items.sort_by_key(|(number, _)| *number);
        if items.is_empty()
            && (!self.children.is_empty() || self.text.as_ref().is_some_and(|text| !text.is_empty()))
        {
            return vec![self];
        }
        items.into_iter().map(|(_, item)| item).collect()
    }

    fn into_list(self) -> Result<Value> {
        self.into_items().into_iter().map(Self::into_value).collect()
    }

    fn into_map(self, key: &str) -> Result<Value> {
        let entries = self.into_items().into_iter().map(|mut item| {
            let name = item.children.remove(key).and_then(|name| name.text).unwrap_or_default();
            Ok((name, item.children.remove("Value").map_or(Ok("".into()), Self::into_value)?))
        });
        entries.collect()
    }
}
