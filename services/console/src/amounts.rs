//! Formats amounts of resources for display.

pub use model::size::rounded_megabytes as megabytes;

/// Formats a number with at most three decimals, and with commas from 10,000 on.
pub fn number(value: f64) -> String {
    let text = format!("{value:.3}");
    let (whole, decimals) = text.split_once('.').unwrap_or((&text, ""));
    let decimals = decimals.trim_end_matches('0');
    let whole = if value.abs() < 10_000.0 { whole.to_owned() } else { with_commas(whole) };
    if decimals.is_empty() { whole } else { format!("{whole}.{decimals}") }
}

/// Formats a count, with commas from 10,000 on.
pub fn count(value: usize) -> String {
    let text = value.to_string();
    if value < 10_000 { text } else { with_commas(&text) }
}

fn with_commas(digits: &str) -> String {
    let (sign, digits) = digits.strip_prefix('-').map_or(("", digits), |rest| ("-", rest));
    let mut text = String::from(sign);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// A count with its noun in singular or plural: `counted(1, "app", "apps")`.
pub fn counted(value: usize, singular: &str, plural: &str) -> String {
    format!("{} {}", count(value), if value == 1 { singular } else { plural })
}

/// `49 of 60 GiB`
pub fn megabytes_of(part: f64, whole: f64) -> String {
    let (unit, size) = if whole < 1024.0 { ("MiB", 1.0) } else { ("GiB", 1024.0) };
    let [rounded_part, rounded_whole] = [part, whole].map(|amount| one_decimal(amount / size));
    // A small non-zero amount must not be shown as 0.
    let used = if part > 0.0 && rounded_part <= 0.0 { megabytes(part) } else { number(rounded_part) };
    format!("{used} of {} {unit}", number(rounded_whole))
}

/// `12.5 of 16`
pub fn number_of(part: f64, whole: f64) -> String {
    format!("{} of {}", number(part), number(whole))
}

/// Formats a size in bytes.
pub fn bytes(value: f64) -> String {
    megabytes(value / f64::from(1 << 20))
}

fn one_decimal(value: f64) -> f64 {
    (value * 10.0).round() / 10.0
}

/// Fraction of a whole, from 0 to 1.
pub fn share(part: f64, whole: f64) -> f64 {
    if whole > 0.0 { (part / whole).clamp(0.0, 1.0) } else { 0.0 }
}

pub fn count_share(part: usize, whole: usize) -> f64 {
    share(part as f64, whole as f64)
}

/// A fraction as CSS width: `78.1%`
pub fn width(share: f64) -> String {
    format!("{}%", number(one_decimal(share * 100.0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_formatted_compactly() {
        assert_eq!(
            [0.0, 2.5, 16.0, 0.001, 1105.0, 31_204.0].map(number).join(" "),
            "0 2.5 16 0.001 1105 31,204"
        );
        assert_eq!((count(9_999), count(100_000)), ("9999".to_owned(), "100,000".to_owned()));
        assert_eq!(megabytes_of(512.0, 2048.0), "0.5 of 2 GiB");
        let little = [(0.0, 2048.0), (0.3125, 2048.0), (40.0, 2048.0), (0.5, 32.0)];
        assert_eq!(
            little.map(|(part, whole)| megabytes_of(part, whole)).join(", "),
            "0 of 2 GiB, 320 KiB of 2 GiB, 40 MiB of 2 GiB, 0.5 of 32 MiB"
        );
        assert_eq!([12.0, 2048.0, 50_331_648.0].map(bytes).join(", "), "12 B, 2 KiB, 48 MiB");
        assert_eq!((width(0.78125), width(share(3.0, 0.0))), ("78.1%".to_owned(), "0%".to_owned()));
        assert_eq!(counted(1, "app", "apps") + &counted(0, " app", " apps"), "1 app0  apps");
    }
}
