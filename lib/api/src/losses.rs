//! The items of `--accept`, which the planner and the schedulers name in their refusals.

/// `KIND:SUBJECT`. It needs no quotes in a shell, and has no comma, which separates items.
pub fn item(kind: &str, subject: &str) -> String {
    let is_plain = |letter: char| letter.is_alphanumeric() || "._-/:@*".contains(letter);
    format!("{kind}:{}", subject.replace(|letter| !is_plain(letter), "_"))
}
