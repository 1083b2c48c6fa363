//! Builds the OpenAPI document from the operations of the routes.

use axum::{
    extract::State,
    http::header,
    response::{IntoResponse, Response},
    routing::MethodRouter,
};
use schemars::{Schema, SchemaGenerator, generate::SchemaSettings};
use serde_json::{Map, Value, json};

use super::{
    answers::{self, Answer},
    parameters::{self, Parameter},
    served, table,
};
use crate::{App, error::ErrorObject};

/// Describes one method of a route.
pub(crate) struct Operation {
    pub(crate) path: &'static str,
    pub(crate) handler: fn() -> MethodRouter<App>,
    /// In lower case, as in the document.
    pub(super) method: &'static str,
    pub(super) id: &'static str,
    pub(super) summary: &'static str,
    pub(crate) query: &'static [Parameter],
    /// True if it refuses unknown parameters. One such as `dry_run` must not be ignored by a request that deletes.
    pub(crate) strict: bool,
    /// True if it takes an `Idempotency-Key`.
    pub(super) repeatable: bool,
    pub(super) body: Body,
    /// The answers that are not errors.
    pub(super) answers: &'static [Answer],
    /// Error statuses in addition to those of [`answers::ANY`] and [`answers::WITH_CREDENTIALS`], and to the 404
    /// of a path with a name in it.
    pub(super) errors: &'static [u16],
    /// True if it needs no credentials.
    pub(super) open: bool,
}

/// The body that an operation takes.
#[derive(Clone, Copy)]
pub(super) enum Body {
    None,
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

pub(crate) async fn document(State(app): State<App>) -> Response {
    let document = app.0.openapi.get_or_init(|| of(served(&app)).to_string().into());
    ([(header::CONTENT_TYPE, "application/json")], document.clone()).into_response()
}

/// Returns the document of all routes.
pub fn openapi() -> Value {
    of(table::all())
}

fn of(operations: impl Iterator<Item = &'static Operation>) -> Value {
    let settings = || SchemaSettings::draft2020_12().with(|settings| settings.meta_schema = None);
    let mut requests =
        settings().with(|settings| settings.inline_subschemas = true).for_deserialize().into_generator();
    let mut answers = settings()
        .with(|settings| settings.definitions_path = "/components/schemas".into())
        .for_serialize()
        .into_generator();
    let error = answers.subschema_for::<ErrorObject>();
    let mut paths = Map::new();
    for operation in operations {
        let item = paths.entry(operation.path).or_insert_with(|| {
            let parameters = parameters::of_path(operation.path);
            if parameters.is_empty() { json!({}) } else { json!({"parameters": parameters}) }
        });
        if let Value::Object(item) = item {
            item.insert(operation.method.to_owned(), operation.describe(&mut requests, &mut answers, &error));
        }
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "narad",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "A message log over HTTP: topics, produce, lease-based consume, replay.",
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{"url": "/"}],
        "security": [{"basic": []}, {"token": []}],
        "paths": paths,
        "components": {
            "schemas": answers.take_definitions(true),
            "securitySchemes": {
                "basic": {"type": "http", "scheme": "basic"},
                "token": {"type": "http", "scheme": "bearer", "bearerFormat": "narad"},
            },
        },
    })
}

impl Operation {
    fn describe(
        &self,
        requests: &mut SchemaGenerator,
        answers: &mut SchemaGenerator,
        error: &Schema,
    ) -> Value {
        let mut described = Map::new();
        described.insert("operationId".to_owned(), self.id.into());
        described.insert("summary".to_owned(), self.summary.into());
        let mut parameters: Vec<Value> = self.query.iter().map(Parameter::describe).collect();
        if self.repeatable {
            parameters.push(parameters::idempotency_key());
        }
        if !parameters.is_empty() {
            described.insert("parameters".to_owned(), parameters.into());
        }
        if self.open {
            described.insert("security".to_owned(), json!([]));
        }
        if let Some(body) = self.body.describe(requests) {
            described.insert("requestBody".to_owned(), body);
        }
        let mut responses = Map::new();
        for answer in self.answers {
            responses.insert(answer.status.to_string(), answer.describe(answers));
        }
        let with_credentials = if self.open { &[] } else { answers::WITH_CREDENTIALS };
        let not_found = self.path.contains('{').then_some(&404);
        for &status in not_found.into_iter().chain(self.errors).chain(answers::ANY).chain(with_credentials) {
            responses.insert(status.to_string(), answers::error(status, error));
        }
        described.insert("responses".to_owned(), responses.into());
        described.into()
    }
}

impl Body {
    fn describe(self, requests: &mut SchemaGenerator) -> Option<Value> {
        let json = |schema: Schema| json!({"application/json": {"schema": schema}});
        match self {
            Self::None => None,
            Self::Json(schema) => Some(json!({"required": true, "content": json(schema(requests))})),
            Self::Batch(schema) => {
                Some(json!({"required": true, "content": answers::both_forms(schema(requests))}))
            }
            Self::OptionalJson(schema) => Some(json!({"required": false, "content": json(schema(requests))})),
            Self::Toml => {
                Some(json!({"required": false, "content": {"text/plain": {"schema": {"type": "string"}}}}))
            }
            Self::Bytes(most) => {
                let bytes = json!({"schema": {"type": "string", "minLength": 1, "maxLength": most}});
                // Every content type is accepted, because it is ignored.
                Some(json!({"required": true, "content": {
                    "application/octet-stream": {"schema": {"type": "string", "format": "binary", "minLength": 1, "maxLength": most}},
                    "text/plain": bytes,
                    "*/*": {},
                }}))
            }
        }
    }
}
