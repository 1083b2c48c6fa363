//! Metadata, and the requests that manage topics.

mod configs;
mod metadata;
mod requests;
mod storage;
mod topics;
