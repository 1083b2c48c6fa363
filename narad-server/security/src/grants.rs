//! Validates grants and matches their patterns against topic names.

use narad_meta::{Action, Grant};

/// The maximum number of patterns per user.
const MAX_PATTERNS: usize = 1000;
/// The longest pattern, in bytes.
const MAX_PATTERN_BYTES: usize = 255;

/// Why a user cannot have these grants.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GrantError {
    /// A grant other than `admin` has no pattern.
    #[error("{0} needs at least one pattern")]
    NoPatterns(&'static str),
    /// A pattern cannot match the name of any topic.
    #[error("\"{0}\" is no pattern: a name of A-Z a-z 0-9 . _ -, or a prefix of one that ends in *")]
    Pattern(String),
    /// There are too many patterns.
    #[error("at most {MAX_PATTERNS} patterns")]
    TooMany,
}

/// Checks that a user may have these grants.
///
/// # Errors
/// The first problem.
pub fn check(grants: &[Grant]) -> Result<(), GrantError> {
    // A grant without patterns counts as one, so that the number of grants is limited too.
    if grants.iter().map(|grant| grant.patterns.len().max(1)).sum::<usize>() > MAX_PATTERNS {
        return Err(GrantError::TooMany);
    }
    for grant in grants {
        // `admin` needs no patterns because it allows everything. Some clients send patterns with it anyway.
        if grant.patterns.is_empty() && grant.action != Action::Admin {
            return Err(GrantError::NoPatterns(name_of(grant.action)));
        }
        if let Some(pattern) = grant.patterns.iter().find(|pattern| !is_pattern(pattern)) {
            return Err(GrantError::Pattern(pattern.chars().take(MAX_PATTERN_BYTES).collect()));
        }
    }
    Ok(())
}

/// Returns the name of an action in requests and errors.
pub(crate) fn name_of(action: Action) -> &'static str {
    match action {
        Action::Produce => "produce",
        Action::Consume => "consume",
        Action::Create => "create",
        Action::Admin => "admin",
        Action::Monitor => "monitor",
    }
}

fn is_pattern(text: &str) -> bool {
    let name = text.strip_suffix('*').unwrap_or(text);
    (1..=MAX_PATTERN_BYTES).contains(&text.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

/// Returns true if a pattern of `grant` matches the topic.
pub(crate) fn matches(grant: &Grant, topic: &str) -> bool {
    grant.patterns.iter().any(|pattern| match pattern.strip_suffix('*') {
        Some(prefix) => topic.starts_with(prefix),
        None => topic == pattern,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(action: Action, patterns: &[&str]) -> Grant {
        Grant { action, patterns: patterns.iter().map(|&pattern| pattern.to_owned()).collect() }
    }

    #[test]
    fn a_pattern_is_a_name_or_a_prefix() {
        for (pattern, topic, is_it) in [
            ("orders", "orders", true),
            ("orders", "orders-eu", false),
            ("orders", "Orders", false),
            ("orders-*", "orders-eu", true),
            ("orders-*", "orders-", true),
            ("orders-*", "orders", false),
            ("*", "anything", true),
        ] {
            assert_eq!(matches(&grant(Action::Produce, &[pattern]), topic), is_it, "{pattern} {topic}");
        }
    }

    #[test]
    fn what_is_no_grant_is_refused_and_named() {
        assert_eq!(check(&[grant(Action::Admin, &[]), grant(Action::Create, &["a", "b.*", "*"])]), Ok(()));
        assert_eq!(check(&[grant(Action::Admin, &["*"])]), Ok(()));
        assert_eq!(check(&[grant(Action::Consume, &[])]), Err(GrantError::NoPatterns("consume")));
        for pattern in ["", "**", "a*b", "*a", "a/b", "ä*", &"x".repeat(256)] {
            let refused = check(&[grant(Action::Produce, &["fine", pattern])]);
            assert!(matches!(refused, Err(GrantError::Pattern(_))), "{pattern}");
        }
        assert_eq!(check(&vec![grant(Action::Admin, &[]); 1001]), Err(GrantError::TooMany));
    }
}
