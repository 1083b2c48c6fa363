//! Redis Streams over RESP 2: one stream with one consumer group.

use std::fmt::Write;

use crate::{
    Result,
    protocol::{Protocol, Request},
};

const STREAM: &str = "bench";
const GROUP: &str = "all";

pub struct Resp;

fn command(words: &[&str]) -> Request {
    let mut text = format!("*{}\r\n", words.len());
    for word in words {
        // Writing to a string cannot fail.
        let _ = write!(text, "${}\r\n{word}\r\n", word.len());
    }
    Request::single(text)
}

/// Reads the value at the start of `bytes`, and shows each of its strings to `visit`. Returns what follows the value,
/// or `None` if it is not complete.
fn walk<'a>(mut bytes: &'a [u8], mut visit: impl FnMut(&'a [u8])) -> Result<Option<&'a [u8]>> {
    let mut missing = 1;
    while missing > 0 {
        missing -= 1;
        let Some(end) = memchr::memchr(b'\n', bytes) else { return Ok(None) };
        let (line, rest) = bytes.split_at(end + 1);
        bytes = rest;
        match line.trim_ascii_end() {
            [b'+' | b':', ..] | b"*-1" | b"$-1" => {}
            [b'*', count @ ..] => missing += number(count)?,
            [b'$', length @ ..] => {
                let Some((string, rest)) = bytes.split_at_checked(number(length)?) else { return Ok(None) };
                let Some(rest) = rest.get(2..) else { return Ok(None) };
                visit(string);
                bytes = rest;
            }
            refusal => return Err(String::from_utf8_lossy(refusal).into()),
        }
    }
    Ok(Some(bytes))
}

fn number(digits: &[u8]) -> Result<usize> {
    Ok(str::from_utf8(digits)?.parse()?)
}

impl Protocol for Resp {
    fn answer_length(&self, bytes: &[u8]) -> Result<Option<usize>> {
        Ok(walk(bytes, |_| ())?.map(|rest| bytes.len() - rest.len()))
    }

    fn ping(&self) -> Request {
        command(&["PING"])
    }

    fn create(&self, _: usize, _: bool) -> (Request, Vec<Request>) {
        (command(&["XGROUP", "CREATE", STREAM, GROUP, "0", "MKSTREAM"]), Vec::new())
    }

    fn produce(&self, _: Option<usize>, payload: &str) -> Request {
        command(&["XADD", STREAM, "*", "p", payload])
    }

    /// A pipeline, whose commands share fsyncs.
    fn produce_batch(&self, payloads: &[String]) -> Request {
        let bytes = payloads.iter().flat_map(|payload| self.produce(None, payload).bytes).collect();
        Request { bytes, answers: payloads.len() }
    }

    fn consume(&self, consumer: usize, max: usize, _: bool) -> Request {
        let (name, max) = (consumer.to_string(), max.to_string());
        command(&[
            "XREADGROUP",
            "GROUP",
            GROUP,
            &name,
            "COUNT",
            &max,
            "BLOCK",
            "1000",
            "STREAMS",
            STREAM,
            ">",
        ])
    }

    fn handles<'a>(&self, answer: &'a [u8]) -> Vec<&'a str> {
        let mut strings = Vec::new();
        // `answer_length` has accepted this answer.
        let _ = walk(answer, |string| strings.push(string));
        // The name of the stream, then the id, the field and the payload of each message.
        strings.into_iter().skip(1).step_by(3).filter_map(|id| str::from_utf8(id).ok()).collect()
    }

    fn ack(&self, handles: &[&str]) -> Request {
        command(&[&["XACK", STREAM, GROUP], handles].concat())
    }

    fn acked(&self, answer: &[u8]) -> Result<usize> {
        self.counted(answer)
    }

    fn count(&self) -> Request {
        command(&["XLEN", STREAM])
    }

    fn counted(&self, answer: &[u8]) -> Result<usize> {
        number(answer.trim_ascii_end().strip_prefix(b":").ok_or("the answer is not a number")?)
    }
}
