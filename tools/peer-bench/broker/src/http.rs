//! The broker's `/v1`. Answers are searched and not parsed as JSON, which would cost more than reading RESP does.

use memchr::memmem;

use crate::{
    Result,
    protocol::{Protocol, Request},
};

const TOPIC: &str = "/v1/topics/bench";

pub struct Http;

fn get(path: &str) -> Request {
    Request::single(format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n"))
}

fn post(path: &str, body: &str) -> Request {
    let length = body.len();
    Request::single(format!(
        "POST {path} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {length}\r\n\r\n{body}"
    ))
}

/// Returns the text from each `start` to the next `end`.
pub fn values<'a>(answer: &'a [u8], start: &'static str, end: u8) -> impl Iterator<Item = &'a str> {
    memmem::find_iter(answer, start).filter_map(move |at| {
        let rest = answer.get(at + start.len()..)?;
        str::from_utf8(rest.get(..memchr::memchr(end, rest)?)?).ok()
    })
}

/// Takes a message with neither key nor headers from a binary list, and returns its handle.
fn binary_handle<'a>(rest: &mut &'a [u8]) -> Option<&'a str> {
    let mut sized_after = |skipped: usize| {
        let length = u32::from_be_bytes(*rest.split_off(..skipped + 4)?.last_chunk()?);
        rest.split_off(..length as usize)
    };
    // The place, the time and the deliveries come before the handle, and the flags before the payload.
    let handle = sized_after(24)?;
    sized_after(1)?;
    str::from_utf8(handle).ok()
}

impl Protocol for Http {
    fn answer_length(&self, bytes: &[u8]) -> Result<Option<usize>> {
        let mut headers = [httparse::EMPTY_HEADER; 16];
        let mut head = httparse::Response::new(&mut headers);
        let httparse::Status::Complete(mut length) = head.parse(bytes)? else { return Ok(None) };
        match head.headers.iter().find(|header| header.name.eq_ignore_ascii_case("content-length")) {
            Some(header) => length += str::from_utf8(header.value)?.parse::<usize>()?,
            None if head.code == Some(204) => {}
            None => return Err("an answer has no content-length".into()),
        }
        match (bytes.get(..length), head.code) {
            (None, _) => Ok(None),
            (Some(_), Some(200..300)) => Ok(Some(length)),
            (Some(refusal), _) => Err(String::from_utf8_lossy(refusal).into()),
        }
    }

    fn ping(&self) -> Request {
        get("/readyz")
    }

    fn create(&self, partitions: usize, delayed: bool) -> (Request, Vec<Request>) {
        let delay = if delayed { "&deliver_after=1h" } else { "" };
        let first = (0..partitions)
            .map(|number| post(&format!("{TOPIC}/produce?partition={number}{delay}"), "first"));
        (post("/v1/topics", &format!(r#"{{"name":"bench","partitions":{partitions}}}"#)), first.collect())
    }

    fn produce(&self, key: Option<usize>, payload: &str) -> Request {
        let query = key.map(|key| format!("?key=key-{key}")).unwrap_or_default();
        post(&format!("{TOPIC}/produce{query}"), payload)
    }

    fn produce_batch(&self, payloads: &[String]) -> Request {
        let messages: Vec<_> = payloads.iter().map(|payload| format!(r#"{{"payload":{payload}}}"#)).collect();
        post(&format!("{TOPIC}/produce/batch"), &format!(r#"{{"messages":[{}]}}"#, messages.join(",")))
    }

    fn consume(&self, consumer: usize, max: usize, pinned: bool) -> Request {
        let max = if max > 1 { format!("&max={max}") } else { String::new() };
        let partition = if pinned { format!("&partition={consumer}") } else { String::new() };
        get(&format!("{TOPIC}/consume?wait=1s{max}{partition}"))
    }

    fn consume_binary(&self, _: usize, max: usize) -> Request {
        let accept = "accept: application/vnd.narad.batch";
        Request::single(format!(
            "GET {TOPIC}/consume?wait=1s&max={max} HTTP/1.1\r\nhost: localhost\r\n{accept}\r\n\r\n"
        ))
    }

    fn handles<'a>(&self, answer: &'a [u8]) -> Vec<&'a str> {
        let body =
            memmem::find(answer, b"\r\n\r\n").and_then(|end| answer.get(end + 4..)).unwrap_or_default();
        let Some(mut rest) = body.strip_prefix(b"NRM1").and_then(|list| list.get(13..)) else {
            return values(body, r#""receipt_handle":""#, b'"').collect();
        };
        std::iter::from_fn(|| binary_handle(&mut rest)).collect()
    }

    fn ack(&self, handles: &[&str]) -> Request {
        match handles {
            [handle] => post(&format!("{TOPIC}/ack?receipt_handle={handle}"), ""),
            _ => post(
                &format!("{TOPIC}/ack"),
                &format!(r#"{{"receipt_handles":["{}"]}}"#, handles.join(r#"",""#)),
            ),
        }
    }

    fn acked(&self, answer: &[u8]) -> Result<usize> {
        if answer.starts_with(b"HTTP/1.1 204") {
            return Ok(1);
        }
        Ok(memmem::find_iter(answer, r#""status":204"#).count())
    }

    fn count(&self) -> Request {
        get(TOPIC)
    }

    fn counted(&self, answer: &[u8]) -> Result<usize> {
        values(answer, r#""high_watermark":"#, b',').map(|number| Ok(number.parse::<usize>()?)).sum()
    }
}
