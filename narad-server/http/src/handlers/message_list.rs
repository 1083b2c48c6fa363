//! Builds a response with several messages, in the form that the client accepts and within the room that it has.

use axum::{
    body::Body,
    http::header,
    response::{IntoResponse, Response},
};
use narad_broker::{Offset, Session};

use super::{
    message_binary,
    message_json::{Object, unwritten},
};
use crate::{ApiError, requests::form::Form};

/// The maximum size of a response body, in bytes.
const MAX_BODY_BYTES: usize = 8 << 20;
/// Room in a body for what surrounds the messages, in bytes.
const REST_BYTES: usize = 64;

/// The messages of a response, without its end.
pub(super) struct List {
    form: Form,
    body: Vec<u8>,
    /// How many messages fit.
    pub(super) taken: usize,
}

/// What a replay says beside its messages.
#[derive(Clone, Copy)]
pub(super) struct RunEnd {
    pub(super) next: Offset,
    pub(super) is_compacted: bool,
}

/// Returns the most bytes for a list that `session` gets now.
fn room(session: &Session) -> usize {
    session.response_room().min(MAX_BODY_BYTES)
}

/// Returns how many bytes of keys and payloads to read for a list. Half of the room stays for what JSON adds.
pub(super) fn bytes_to_read(session: &Session) -> usize {
    room(session) / 2
}

/// Wraps a message object or a finished list in a response.
pub(super) fn response(session: &Session, form: Form, body: Vec<u8>) -> Response {
    ([(header::CONTENT_TYPE, form.content_type())], Body::from(session.count_response(body))).into_response()
}

impl List {
    /// Takes as many messages as fit in a response, and at least one. JSON escaping can make text six times larger.
    pub(super) fn new<'a>(
        session: &Session,
        form: Form,
        objects: impl Iterator<Item = Object<'a>> + Clone,
    ) -> Result<Self, ApiError> {
        let room = room(session);
        let expected: usize = objects.clone().map(|one| one.usual_bytes()).sum();
        let mut body = Vec::with_capacity(room.min(expected + REST_BYTES));
        body.extend_from_slice(match form {
            Form::Json => b"{\"messages\":[",
            Form::Binary => &[0; message_binary::HEAD_BYTES],
        });
        let mut taken = 0;
        for object in objects {
            let end = body.len();
            if form == Form::Json && taken > 0 {
                body.push(b',');
            }
            let written = match form {
                Form::Json => object.write(&mut body),
                Form::Binary => message_binary::write(&object, &mut body),
            };
            written.map_err(|error| unwritten(&error))?;
            if taken > 0 && body.len() + REST_BYTES > room {
                body.truncate(end);
                body.shrink_to(end + REST_BYTES);
                break;
            }
            taken += 1;
        }
        Ok(Self { form, body, taken })
    }

    /// Ends the list. Only a replay has `end`.
    pub(super) fn into_response(self, session: &Session, end: Option<RunEnd>) -> Response {
        let Self { form, mut body, taken } = self;
        match (form, end) {
            (Form::Binary, _) => message_binary::fill_head(&mut body, taken, end),
            (Form::Json, None) => body.extend_from_slice(b"]}"),
            (Form::Json, Some(RunEnd { next, is_compacted })) => {
                let compacted = if is_compacted { ",\"compacted\":true" } else { "" };
                body.extend_from_slice(format!("]{compacted},\"next_offset\":{next}}}").as_bytes());
            }
        }
        response(session, form, body)
    }
}
