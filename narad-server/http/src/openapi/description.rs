//! Builds the OpenAPI document from the operations of the routes.

use axum::{
    extract::State,
    http::header,
    response::{IntoResponse, Response},
};
use schemars::{Schema, SchemaGenerator, generate::SchemaSettings};
use serde_json::{Map, Value, json};

use super::{
    answers::{self, without_nulls},
    operation::{Body, Operation},
    parameters::{self, Parameter, WAIT},
    served, table,
};
use crate::{App, error::ErrorObject, gate::admit::is_open};

pub(crate) async fn document(State(app): State<App>) -> Response {
    let document = app.0.openapi.get_or_init(|| of(served(&app)).to_string().into());
    ([(header::CONTENT_TYPE, "application/json")], document.clone()).into_response()
}

/// Returns the document of all routes.
pub fn openapi() -> Value {
    of(table::ALL.iter())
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
        let key = self.is_repeatable.then(parameters::idempotency_key);
        let parameters: Vec<Value> = self.query.iter().map(Parameter::describe).chain(key).collect();
        let may_wait = self.query.iter().any(|parameter| parameter.name == WAIT.name);
        let mut responses = Map::new();
        for answer in &self.answers {
            responses.insert(answer.status.to_string(), answer.describe(answers, may_wait));
        }
        let with_credentials = if is_open(self.path) { &[] } else { answers::WITH_CREDENTIALS };
        let not_found = self.path.contains('{').then_some(&404);
        for &status in not_found.into_iter().chain(self.errors).chain(answers::ANY).chain(with_credentials) {
            responses.insert(status.to_string(), answers::error(status, error));
        }
        without_nulls(json!({
            "operationId": self.id,
            "summary": self.summary,
            "parameters": (!parameters.is_empty()).then_some(parameters),
            "security": is_open(self.path).then(|| json!([])),
            "requestBody": self.body.map(|body| body.describe(requests)),
            "responses": responses,
        }))
    }
}

impl Body {
    fn describe(self, requests: &mut SchemaGenerator) -> Value {
        let content = match self {
            Self::Json(schema) | Self::OptionalJson(schema) => {
                json!({"application/json": {"schema": schema(requests)}})
            }
            Self::Batch(schema) => answers::both_forms(schema(requests)),
            Self::Toml => json!({"text/plain": {"schema": {"type": "string"}}}),
            // Every content type is accepted, because it is ignored.
            Self::Bytes(most) => json!({
                "application/octet-stream": {"schema": {"type": "string", "format": "binary", "minLength": 1, "maxLength": most}},
                "text/plain": {"schema": {"type": "string", "minLength": 1, "maxLength": most}},
                "*/*": {},
            }),
        };
        json!({"required": !matches!(self, Self::OptionalJson(_) | Self::Toml), "content": content})
    }
}
