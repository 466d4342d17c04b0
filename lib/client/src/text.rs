//! Formats values from responses for people.

/// Escapes the control characters of an untrusted text, so that it can't control the terminal.
pub fn visible(text: &str) -> String {
    let escaped = |c: char| if c.is_control() { c.escape_default().collect() } else { vec![c] };
    text.chars().flat_map(escaped).collect()
}

/// Formats a number with at most three decimals, without trailing zeros.
pub fn plain(number: f64) -> String {
    format!("{number:.3}").trim_end_matches('0').trim_end_matches('.').to_owned()
}
