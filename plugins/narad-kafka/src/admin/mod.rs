//! Metadata, and the requests that manage topics.
