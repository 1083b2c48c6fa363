//! Writes the outcome of an action as a response.

use axum::{
    http::{HeaderName, HeaderValue, StatusCode, header},
    response::Response,
};
use serde::Serialize;
use serde_json::{Value, json};

use super::{Dialect, xml};
use crate::{
    fault::{Fault, NO_ACTION, NO_QUEUE, Result},
    message::{Described, Id, Sent},
};

const REQUEST_ID: HeaderName = HeaderName::from_static("x-amzn-requestid");

/// The result of an action. The frequent ones have types, which are far quicker to write than a tree of values.
#[derive(Serialize)]
#[serde(untagged, rename_all_fields = "PascalCase")]
pub(crate) enum Output {
    Sent(Sent),
    Received {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        messages: Vec<Described>,
    },
    /// `null` if the action has no result.
    Tree(Value),
}

impl From<Value> for Output {
    fn from(result: Value) -> Self {
        Self::Tree(without_empty(result))
    }
}

/// Returns the response.
pub(crate) fn write(dialect: Dialect, action: &str, outcome: Result<Output>) -> Response<Vec<u8>> {
    let (request_id, mut response) = (Id::random().text(), Response::new(()));
    let (content_type, body) = match outcome {
        Ok(result) => success(dialect, action, &result, &request_id),
        Err(fault) => {
            *response.status_mut() =
                StatusCode::from_u16(fault.code.status).unwrap_or(StatusCode::BAD_REQUEST);
            let blame = if fault.code.is_of_sender() { "Sender" } else { "Receiver" };
            if let (Dialect::Json, Ok(code)) = (dialect, format!("{};{blame}", fault.code.query).try_into()) {
                response.headers_mut().insert("x-amzn-query-error", code);
            }
            failure(dialect, fault, blame, &request_id)
        }
    };
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    if dialect != Dialect::Json {
        // A cache that repeated the answer to a GET would hand out a leased message again.
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    }
    if let Ok(id) = request_id.try_into() {
        headers.insert(REQUEST_ID, id);
    }
    response.map(|()| body)
}

const JSON: &str = "application/x-amz-json-1.0";
const PLAIN_JSON: &str = "application/json";
const XML: &str = "text/xml";

/// Leaves out the members that are `null`, empty lists or empty maps. Clients of a batch expect `Successful` in any case.
fn without_empty(mut value: Value) -> Value {
    match &mut value {
        Value::Array(items) => items.iter_mut().for_each(|item| *item = without_empty(item.take())),
        Value::Object(members) => members.retain(|name, member| {
            *member = without_empty(member.take());
            !member.is_null()
                && member.as_array().is_none_or(|items| !items.is_empty() || name == "Successful")
                && member.as_object().is_none_or(|members| !members.is_empty())
        }),
        _ => {}
    }
    value
}

fn success(dialect: Dialect, action: &str, result: &Output, request_id: &str) -> (&'static str, Vec<u8>) {
    let (root, inner) = (|| format!("{action}Response"), || format!("{action}Result"));
    let metadata = || json!({ "RequestId": request_id });
    let is_null = matches!(result, Output::Tree(Value::Null));
    match dialect {
        Dialect::Json if is_null => (JSON, b"{}".to_vec()),
        Dialect::Json => {
            let mut body = Vec::with_capacity(1024);
            // All keys are text, so this cannot fail.
            _ = serde_json::to_writer(&mut body, result);
            (JSON, body)
        }
        Dialect::Query => {
            let result = if is_null { Value::Null } else { json!({ inner(): result }) };
            (XML, xml::document(&root(), action, &[result, json!({ "ResponseMetadata": metadata() })]).into())
        }
        Dialect::QueryAsJson => {
            let answer =
                json!({ root(): { inner(): as_in_query(json!(result)), "ResponseMetadata": metadata() } });
            (PLAIN_JSON, answer.to_string().into())
        }
    }
}

/// Returns a result as the query protocol writes it in JSON: maps are lists, and two lists have other names.
fn as_in_query(value: Value) -> Value {
    let member = |(name, value): (String, Value)| match (&*name, value) {
        ("Attributes" | "MessageAttributes" | "Tags", Value::Object(entries)) => {
            let key = if name == "Tags" { "Key" } else { "Name" };
            (name, entries.into_iter().map(|(name, value)| json!({ key: name, "Value": value })).collect())
        }
        ("Messages", value) => ("messages".to_owned(), as_in_query(value)),
        ("QueueUrls", value) => ("queueUrls".to_owned(), value),
        (_, value) => (name, value),
    };
    match value {
        Value::Array(items) => items.into_iter().map(as_in_query).collect(),
        Value::Object(members) => members.into_iter().map(member).collect(),
        other => other,
    }
}

fn failure(dialect: Dialect, fault: Fault, blame: &str, request_id: &str) -> (&'static str, Vec<u8>) {
    let message = match fault.code {
        NO_QUEUE if dialect != Dialect::Json => "The specified queue does not exist for this wsdl version.",
        _ => &fault.message,
    };
    let error = || json!({ "Error": { "Type": blame, "Code": fault.code.query, "Message": message, "Detail": null }, "RequestId": request_id });
    match dialect {
        Dialect::Json => (JSON, json!({ "__type": fault.code.json, "message": message }).to_string().into()),
        _ if fault.code == NO_ACTION => (XML, b"<UnknownOperationException/>".to_vec()),
        Dialect::Query => (XML, xml::document("ErrorResponse", "", &[error()]).into()),
        Dialect::QueryAsJson => (PLAIN_JSON, without_empty(error()).to_string().into()),
    }
}
