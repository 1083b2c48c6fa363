//! Authentication, authorization and quotas: passwords, API tokens, grants and limits.
//!
//! This crate uses the metastore's users and topics, and knows nothing about HTTP. No password is logged or shown, and
//! none is hashed on an async thread. Only the generated password of the first user is stored, in its own file.
//!
//! This crate is a part of narad-server. Any release can change its items.

mod access;
mod access_key;
pub mod audit;
mod authenticator;
mod caller;
mod grants;
mod guesses;
mod hasher;
pub mod login;
mod password_file;
pub mod quotas;
pub mod refusals;
pub mod scram;
pub mod seal;
pub mod secrets;
mod throttle;
mod token;

pub use access::Access;
pub use access_key::{AccessKey, access_key_id, generate_access_key, record_id};
pub use authenticator::{AuthError, Authenticator};
pub use caller::Caller;
pub use grants::{GrantError, check as check_grants};
pub use hasher::generate_password;
pub use password_file::PasswordFile;
pub use token::{generate_token, token_id};
