//! The rule for names of topics, users and groups.

/// Returns true if `text` is 1 to `most` of `A-Z a-z 0-9 . _ -`. Rejects `.` and `..`, which are special in paths.
pub(crate) fn is_name(text: &str, most: usize) -> bool {
    (1..=most).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
        && text != "."
        && text != ".."
}
