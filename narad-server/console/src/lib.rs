//! The web console: a page for people who run a broker. This crate only holds its files, and knows nothing of the
//! broker.
//!
//! The browser loads the files in `static/` as they are, without a build step. The page uses `/v1` like any other
//! client.
//! `static/app.js` is its first module.
//!
//! This crate is a part of narad-server. Any release can change its items.

mod files;

pub use self::files::{CONTENT_SECURITY_POLICY, FILES, File, PAGE};
