//! Share groups: KA-60 to KA-66.

mod acks;
mod admin;
mod cluster;
mod features;
mod groups;
mod memory;
mod reader;
mod sessions;
mod settings;
