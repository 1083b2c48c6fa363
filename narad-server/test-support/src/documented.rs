//! Runs the examples of a manual. An example is a command in a `console` block, followed by its answer.
//!
//! ````text
//! ```console
//! $ curl -i -d '{"name":"orders"}' http://127.0.0.1:7942/v1/topics
//! HTTP/1.1 201 Created
//!
//! {"name":"orders","id":"<id>","created_at":<seconds>}
//! ```
//! ````
//!
//! A command begins with `$ `, and continues on the next line after a `\`. With `-i`, its answer is the status line, the
//! relevant headers, an empty line and the body. Without `-i` the request must succeed, and the answer is only the body,
//! which can be left out. JSON bodies are compared as JSON, with all fields unless an object ends in `,...}`. `<word>`
//! matches any single value, quoted or not, and later commands can use it as `$word`. A body that is not JSON must
//! contain each of the lines. `...` matches any body.

use std::{collections::BTreeMap, path::Path, process::Command};

use serde_json::Value;

/// The broker's address in the manual.
pub const ADDRESS: &str = "127.0.0.1:7942";

/// Stands for the fields that an example leaves out.
const MORE: &str = "...";

/// A command and its answer.
#[derive(Debug, Clone)]
pub struct Example {
    /// The line in the manual where it begins.
    pub line: usize,
    pub command: String,
    pub answer: String,
}

/// Returns the blocks of `manual` with this `info` after the fence, each with its first line number.
pub fn blocks(manual: &str, info: &str) -> Vec<(usize, String)> {
    let (mut blocks, mut open): (Vec<(usize, String)>, Option<bool>) = (Vec::new(), None);
    for (number, line) in (1..).zip(manual.lines()) {
        match (line.trim_start().strip_prefix("```"), open) {
            (Some(said), None) => {
                let wanted = said.trim() == info;
                open = Some(wanted);
                if wanted {
                    blocks.push((number + 1, String::new()));
                }
            }
            (Some(_), Some(_)) => open = None,
            (None, Some(true)) => {
                let (_, text) = blocks.last_mut().unwrap();
                text.push_str(line);
                text.push('\n');
            }
            _ => {}
        }
    }
    blocks
}

/// Returns every example of `manual`, in order.
pub fn examples(manual: &str) -> Vec<Example> {
    let mut examples: Vec<Example> = Vec::new();
    for (first, block) in blocks(manual, "console") {
        let mut continued = false;
        for (line, text) in (first..).zip(block.lines()) {
            if let Some(command) = text.strip_prefix("$ ") {
                examples.push(Example { line, command: command.to_owned(), answer: String::new() });
            } else {
                let example = examples.last_mut().expect("a console block begins with a command");
                let to = if continued { &mut example.command } else { &mut example.answer };
                to.push_str(text);
                to.push('\n');
            }
            continued = text.ends_with('\\') && (continued || text.starts_with("$ "));
            if continued {
                examples.last_mut().unwrap().command.push('\n');
            }
        }
    }
    examples
}

impl Example {
    /// Returns the method, and the path without its query.
    pub fn request(&self) -> (String, String) {
        let words: Vec<&str> = self.command.split_whitespace().collect();
        let explicit = words.windows(2).find(|pair| pair[0] == "-X").map(|pair| pair[1]);
        let has_body = words.iter().any(|word| word.starts_with("-d") || word.starts_with("--data"));
        let method = explicit.unwrap_or(if has_body { "POST" } else { "GET" });
        let at = self.command.find(ADDRESS).unwrap_or_else(|| panic!("line {}: no address", self.line));
        let rest = &self.command[at + ADDRESS.len()..];
        let end = rest.find(|c: char| c.is_whitespace() || "?'\"".contains(c)).unwrap_or(rest.len());
        (method.to_owned(), rest[..end].to_owned())
    }

    /// Runs the command against the broker at `address` and compares the answers. Stores the values of the placeholders
    /// in `known`, which become the command's environment variables.
    #[track_caller]
    pub fn check(&self, address: &str, dir: &Path, known: &mut BTreeMap<String, String>) {
        let shows_head = self.command.starts_with("curl -i ");
        let command = self.command.replace(ADDRESS, address);
        let command = if shows_head { command } else { command.replacen("curl ", "curl -i ", 1) };
        let mut shell = crate::clean_env::command("sh");
        shell.args(["-c", &command]).current_dir(dir).envs(&*known);
        let ran = shell.output().unwrap();
        let (said, complaints) = (String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr));
        let fail = |why: String| -> ! {
            panic!("line {}: {why}\n$ {command}\n{said}\n{complaints}\nexpected:\n{}", self.line, self.answer)
        };
        let (head, body) = halves(&said);
        let (wanted_head, wanted_body) = match (shows_head, self.answer.trim()) {
            (true, _) => halves(&self.answer),
            (false, "") => (String::new(), "...".to_owned()),
            (false, body) => (String::new(), body.to_owned()),
        };
        let headers: Vec<String> = head.lines().map(|line| line.trim().to_lowercase()).collect();
        for line in wanted_head.lines().map(|line| line.trim().to_lowercase()) {
            if !headers.contains(&line) {
                fail(format!("no {line}"));
            }
        }
        if shows_head && !wanted_head.starts_with("HTTP/1.1 ") {
            fail("the manual states no status".to_owned());
        }
        if !shows_head && !head.starts_with("HTTP/1.1 2") {
            fail("the request failed".to_owned());
        }
        if let Err(why) = same_body(wanted_body.trim(), body.trim(), known) {
            fail(why);
        }
    }
}

/// Splits an answer into its head and body.
fn halves(answer: &str) -> (String, String) {
    let answer = answer.replace("\r\n", "\n");
    let (head, body) = answer.split_once("\n\n").unwrap_or((&answer, ""));
    (head.to_owned(), body.to_owned())
}

/// Checks that `found` matches the manual's `wanted`. The error says why not.
pub fn same_body(wanted: &str, found: &str, known: &mut BTreeMap<String, String>) -> Result<(), String> {
    if wanted == "..." {
        return Ok(());
    }
    let json = |text: &str| serde_json::from_str::<Value>(text).ok();
    match (json(&quoted(&wanted.replace(",...}", &format!(",\"{MORE}\":null}}")))), json(found)) {
        (Some(wanted), Some(found)) => same(&wanted, &found, "", known),
        _ if wanted.is_empty() != found.is_empty() => Err("one body is empty".to_owned()),
        _ => {
            let missing =
                wanted.lines().find(|line| *line != "..." && !found.lines().any(|other| other == *line));
            missing.map_or(Ok(()), |line| Err(format!("the body has no line {line}")))
        }
    }
}

/// Returns `wanted` with quotes around its unquoted placeholders.
fn quoted(wanted: &str) -> String {
    let (mut out, mut in_string, mut escaped) = (String::new(), false, false);
    for character in wanted.chars() {
        match character {
            '"' if !escaped => in_string = !in_string,
            '<' if !in_string => out.push('"'),
            _ => {}
        }
        escaped = character == '\\' && !escaped;
        out.push(character);
        if character == '>' && !in_string {
            out.push('"');
        }
    }
    out
}

fn same(wanted: &Value, found: &Value, at: &str, known: &mut BTreeMap<String, String>) -> Result<(), String> {
    let placeholder = wanted.as_str().and_then(|text| text.strip_prefix('<')?.strip_suffix('>'));
    match (placeholder, wanted, found) {
        (Some(_), _, Value::Array(_) | Value::Object(_)) => Err(format!("{at} is no single value")),
        (Some(name), ..) => {
            let value = found.as_str().map_or_else(|| found.to_string(), str::to_owned);
            known.insert(name.to_owned(), value);
            Ok(())
        }
        (None, Value::Object(wanted), Value::Object(found)) => {
            let is_unknown = |field: &&String| !wanted.contains_key(*field) && !wanted.contains_key(MORE);
            if let Some(field) = found.keys().find(is_unknown) {
                return Err(format!("{at}/{field} is not in the manual"));
            }
            wanted.iter().filter(|(field, _)| *field != MORE).try_for_each(|(field, value)| {
                match found.get(field) {
                    Some(other) => same(value, other, &format!("{at}/{field}"), known),
                    None => Err(format!("{at}/{field} is not in the answer")),
                }
            })
        }
        (None, Value::Array(wanted), Value::Array(found)) if wanted.len() == found.len() => {
            let pairs = wanted.iter().zip(found);
            pairs.enumerate().try_for_each(|(index, (a, b))| same(a, b, &format!("{at}/{index}"), known))
        }
        _ if wanted == found => Ok(()),
        _ => Err(format!("{at} is {found}")),
    }
}

/// Returns true if `program` can be run. If not, says so.
pub fn can_run(program: &str) -> bool {
    let runs = Command::new(program).arg("--version").output().is_ok_and(|ran| ran.status.success());
    if !runs {
        crate::clean_env::report_missing(program);
    }
    runs
}
