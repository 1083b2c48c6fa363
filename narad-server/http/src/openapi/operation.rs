//! A row of the route table: one method of a path, with its handler, what it takes and what it answers.

use axum::{handler::Handler, routing, routing::MethodRouter};
use schemars::{JsonSchema, Schema, SchemaGenerator};

use super::{
    answers::{Answer, Content},
    parameters::Parameter,
};
use crate::{App, error};

/// One method of a route. The methods that set its fields describe them.
#[derive(Default)]
pub(crate) struct Operation {
    pub(crate) path: &'static str,
    pub(crate) handler: MethodRouter<App>,
    /// In lower case, as in the document.
    pub(super) method: &'static str,
    pub(super) id: &'static str,
    pub(super) summary: &'static str,
    pub(crate) query: Vec<Parameter>,
    pub(super) is_strict: bool,
    pub(super) is_repeatable: bool,
    pub(super) body: Option<Body>,
    pub(super) answers: Vec<Answer>,
    pub(super) errors: &'static [u16],
}

/// The body that an operation takes.
#[derive(Clone, Copy)]
pub(super) enum Body {
    /// A JSON object of this type.
    Json(fn(&mut SchemaGenerator) -> Schema),
    /// A JSON object of this type, or a binary batch.
    Batch(fn(&mut SchemaGenerator) -> Schema),
    /// A JSON object of this type, or nothing.
    OptionalJson(fn(&mut SchemaGenerator) -> Schema),
    /// At least one byte, and at most this many.
    Bytes(usize),
    /// A TOML file, which may be empty.
    Toml,
}

pub(super) fn get<T: 'static>(path: &'static str, handler: impl Handler<T, App>) -> Operation {
    Operation { path, method: "get", handler: routing::get(handler), ..Operation::default() }
}

pub(super) fn post<T: 'static>(path: &'static str, handler: impl Handler<T, App>) -> Operation {
    Operation { path, method: "post", handler: routing::post(handler), ..Operation::default() }
}

pub(super) fn put<T: 'static>(path: &'static str, handler: impl Handler<T, App>) -> Operation {
    Operation { path, method: "put", handler: routing::put(handler), ..Operation::default() }
}

pub(super) fn patch<T: 'static>(path: &'static str, handler: impl Handler<T, App>) -> Operation {
    Operation { path, method: "patch", handler: routing::patch(handler), ..Operation::default() }
}

pub(super) fn delete<T: 'static>(path: &'static str, handler: impl Handler<T, App>) -> Operation {
    Operation { path, method: "delete", handler: routing::delete(handler), ..Operation::default() }
}

impl Operation {
    /// Refuses HEAD on a GET that changes something. Otherwise axum would run the handler to answer it.
    pub(super) fn without_head(self) -> Self {
        Self { handler: self.handler.head(error::get_alone).fallback(error::get_alone), ..self }
    }

    pub(super) fn named(self, id: &'static str, summary: &'static str) -> Self {
        Self { id, summary, ..self }
    }

    pub(super) fn query(self, parameters: impl Into<Vec<Parameter>>) -> Self {
        Self { query: parameters.into(), ..self }
    }

    /// Lets a GET refuse unknown parameters. One such as `key` must not be ignored by a request for messages.
    pub(super) fn strict(self) -> Self {
        Self { is_strict: true, ..self }
    }

    /// Returns true if an unknown parameter gets 400. A request that changes something never ignores one, such as `dry_run`.
    pub(crate) fn refuses_unknown_parameters(&self) -> bool {
        self.is_strict || self.method != "get"
    }

    /// Says that it takes an `Idempotency-Key`.
    pub(super) fn repeatable(self) -> Self {
        Self { is_repeatable: true, ..self }
    }

    pub(super) fn body(self, body: Body) -> Self {
        Self { body: Some(body), ..self }
    }

    pub(super) fn takes<T: JsonSchema>(self) -> Self {
        self.body(Body::Json(SchemaGenerator::subschema_for::<T>))
    }

    pub(super) fn may_take<T: JsonSchema>(self) -> Self {
        self.body(Body::OptionalJson(SchemaGenerator::subschema_for::<T>))
    }

    /// Adds an answer that is not an error.
    pub(super) fn answer(mut self, status: u16, says: &'static str, content: Content) -> Self {
        self.answers.push(Answer { status, says, content, next: &[], values: &[] });
        self
    }

    pub(super) fn returns<T: JsonSchema>(self, status: u16, says: &'static str) -> Self {
        self.answer(status, says, Content::Json(SchemaGenerator::subschema_for::<T>))
    }

    pub(super) fn returns_nothing(self, says: &'static str) -> Self {
        self.answer(204, says, Content::None)
    }

    /// Names the operations that follow the first answer, and where the values of their parameters are.
    pub(super) fn leads_to(mut self, next: &'static [&str], values: &'static [(&str, &str)]) -> Self {
        if let Some(first) = self.answers.first_mut() {
            first.next = next;
            first.values = values;
        }
        self
    }

    /// Names error statuses beside those of any request, those of a login, and the 404 of a path with a name in it.
    pub(super) fn errors(self, errors: &'static [u16]) -> Self {
        Self { errors, ..self }
    }
}
