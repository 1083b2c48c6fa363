//! A front end that lets programs written for Amazon SQS use a Narad broker. A queue is a topic.
//!
//! [`Settings`] is its section of the configuration, and makes the front end. The crate uses only what narad-broker and
//! narad-http offer to every front end.
//!
//! | module | what it does |
//! | --- | --- |
//! | `service` | takes a request through the steps below, and counts it |
//! | `health` | answers health checks |
//! | `endpoint` | finds the URL by which a client has reached the broker |
//! | `signature` | checks signatures of version 4 |
//! | `refusals` | logs wrong keys |
//! | `wire` | reads and writes the JSON and the query protocol |
//! | `actions` | one function for each action |
//! | `queue`, `message` | what a queue and a message are in a topic |

mod actions;
mod endpoint;
mod fault;
mod front_end;
mod health;
mod message;
mod queue;
mod refusals;
mod service;
mod signature;
mod wire;

pub use crate::queue::queue_rules;
pub use front_end::{Settings, Sqs};
