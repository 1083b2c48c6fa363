//! Formats a count with its unit.

/// Returns a number with its unit, in singular or plural: `1 byte`, `2 bytes`.
pub fn counted(number: u64, what: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{number} {what}{plural}")
}
