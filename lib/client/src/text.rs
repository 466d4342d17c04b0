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

/// Formats a size in bytes with a binary unit and at most one decimal, as the console does.
pub fn bytes(count: u64) -> String {
    mebibytes(count as f64 / f64::from(1 << 20))
}

/// Formats an amount of the resources `mem` and `disk` like [`bytes`].
pub fn mebibytes(amount: f64) -> String {
    // The size of each unit in MiB, as a power of two.
    const UNITS: [(&str, i32); 4] = [("TiB", 20), ("GiB", 10), ("MiB", 0), ("KiB", -10)];
    let (unit, exponent) =
        UNITS.into_iter().find(|(_, power)| amount >= 2_f64.powi(*power)).unwrap_or(("B", -20));
    format!("{} {unit}", plain((amount / 2_f64.powi(exponent) * 10.0).round() / 10.0))
}
