//! Encodes a user as JSON with a layout number, like a topic.

use std::sync::Arc;

use crate::{MetaError, User, record};

/// The layout that this program writes, and the newest one it reads.
const LAYOUT: u32 = 1;

/// Encodes `user`. Its name is the key and is not included.
pub(super) fn encode(user: &User) -> Result<Vec<u8>, MetaError> {
    record::write(User { name: Arc::default(), ..user.clone() }, LAYOUT)
        .map_err(|reason| unreadable(&user.name, reason))
}

/// Decodes the user `name`.
pub(super) fn decode(name: &str, bytes: &[u8]) -> Result<User, MetaError> {
    let user: User = record::read(bytes, LAYOUT).map_err(|reason| unreadable(name, reason))?;
    Ok(User { name: name.into(), ..user })
}

fn unreadable(name: &str, reason: String) -> MetaError {
    MetaError::UnreadableUser { name: name.to_owned(), reason }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{Action, Grant, PasswordHash, UserName},
        *,
    };

    #[test]
    fn a_record_reads_back_and_a_later_layout_is_refused() {
        let mut user = User::new(UserName::new("u").unwrap(), PasswordHash::new("$argon2id$"), 5);
        user.grants = vec![Grant { action: Action::Produce, patterns: vec!["a*".into()] }];
        let bytes = encode(&user).unwrap();
        assert_eq!(decode("u", &bytes).unwrap(), user);
        let later = String::from_utf8(bytes).unwrap().replace("\"layout\":1", "\"layout\":2");
        assert!(matches!(decode("u", later.as_bytes()), Err(MetaError::UnreadableUser { .. })));
        assert!(!format!("{user:?}").contains("argon2id"), "a hash is not for the log");
    }

    #[test]
    fn limits_are_stored_only_where_there_are_some() {
        let mut user = User::new(UserName::new("u").unwrap(), PasswordHash::new("$argon2id$"), 5);
        assert!(!String::from_utf8(encode(&user).unwrap()).unwrap().contains("limits"));

        user.limits.max_topics = 7;
        let bytes = encode(&user).unwrap();

        assert_eq!(decode("u", &bytes).unwrap(), user);
    }
}
