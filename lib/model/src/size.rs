//! Parses and formats sizes. As in Docker and Mesos, all units are powers of 1024.
//!
//! A size is a decimal number and a unit: `B`, or `K`, `M`, `G`, `T` or `P` with an optional `i` and `B`, in any case
//! and after optional blanks. The three `parse_` functions differ in what a number without a unit means.

/// Mesos' units, largest first.
const UNITS: [(&str, u32); 5] = [("TB", 40), ("GB", 30), ("MB", 20), ("KB", 10), ("B", 0)];

const MEGABYTE: f64 = 1_048_576.0;

/// Parses a size such as `512m` or `1.5 GiB`, below 2^64 bytes. Only zero needs no unit.
pub fn parse_bytes(text: &str) -> Option<u64> {
    let has_unit = text.contains(char::is_alphabetic);
    if has_unit || text.trim() == "0" { parse_bytes_or_number(text) } else { None }
}

/// Parses a size, or a number of bytes. A fraction of a byte is cut off, as Docker does.
pub fn parse_bytes_or_number(text: &str) -> Option<u64> {
    let (number, unit) = number_and_unit(text)?;
    scale(number, unit)?.try_into().ok()
}

/// Parses a size, or a number of megabytes, into an amount of the resources `mem` and `disk`.
pub fn parse_megabytes(text: &str) -> Option<f64> {
    let amount = text.trim().parse().ok().or_else(|| {
        let (number, unit) = number_and_unit(text)?;
        Some(number.parse::<f64>().ok()? * unit as f64 / MEGABYTE)
    })?;
    (0.0..u64::MAX as f64 / MEGABYTE).contains(&amount).then_some(amount)
}

/// Splits a size into its number and the bytes of its unit.
fn number_and_unit(text: &str) -> Option<(&str, u64)> {
    let text = text.trim();
    let (number, unit) = split_number(text.strip_prefix('+').unwrap_or(text));

    let unit = unit.trim_start().to_ascii_lowercase();
    let prefix = ["ib", "b", "i"].iter().find_map(|suffix| unit.strip_suffix(suffix)).unwrap_or(&unit);
    let power = ["", "k", "m", "g", "t", "p"].iter().position(|known| *known == prefix)?;
    Some((number, 1 << (10 * power)))
}

pub(crate) fn is_decimal(c: char) -> bool {
    c.is_ascii_digit() || c == '.'
}

/// Splits a text after its leading digits and points.
pub(crate) fn split_number(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c| !is_decimal(c)).unwrap_or(text.len()))
}

/// Multiplies a decimal number, such as `1.5`, by a unit, and rounds down. Floating point would not be exact.
pub(crate) fn scale(number: &str, unit: u64) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let whole: u128 = if whole.is_empty() && !fraction.is_empty() { 0 } else { whole.parse().ok()? };

    let unit = u128::from(unit);
    let add_digit = |carry: u128, digit: char| Some((u128::from(digit.to_digit(10)?) * unit + carry) / 10);
    whole.checked_mul(unit)?.checked_add(fraction.chars().rev().try_fold(0, add_digit)?)
}

/// Formats a size in the largest unit that is exact, as in Mesos' messages.
pub fn format_bytes(bytes: u64) -> String {
    let is_multiple = |shift: u32| bytes != 0 && bytes.trailing_zeros() >= shift;
    let (unit, shift) = UNITS.into_iter().find(|(_, shift)| is_multiple(*shift)).unwrap_or(("B", 0));
    format!("{}{unit}", bytes >> shift)
}

/// Formats a size for people, with at most one decimal: `1.5 GiB`.
pub fn rounded_bytes(bytes: u64) -> String {
    rounded_megabytes(bytes as f64 / MEGABYTE)
}

/// Formats an amount of the resources `mem` and `disk` like [`rounded_bytes`].
pub fn rounded_megabytes(amount: f64) -> String {
    let units = [("TiB", MEGABYTE), ("GiB", 1024.0), ("MiB", 1.0), ("KiB", 1.0 / 1024.0)];
    let (unit, size) = units.into_iter().find(|(_, size)| amount >= *size).unwrap_or(("B", 1.0 / MEGABYTE));
    format!("{} {unit}", (amount / size * 10.0).round() / 10.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_and_written() {
        for (text, bytes) in
            [("0B", 0), ("1B", 1), ("1023B", 1023), ("1KB", 1 << 10), ("10MB", 10 << 20), ("3TB", 3 << 40)]
        {
            assert_eq!(parse_bytes(text), Some(bytes), "{text}");
            assert_eq!(format_bytes(bytes), text);
        }
        assert_eq!(parse_bytes(&format_bytes(u64::MAX)), Some(u64::MAX));
    }

    #[test]
    fn sizes_have_the_spellings_of_docker_mesos_and_kubernetes() {
        for text in ["1536m", "+1536M", "1536MB", " 1536 Mb\n", "1536Mi", "1.5GiB", "1.5 g", "1572864.k"] {
            assert_eq!(
                (parse_bytes(text), parse_megabytes(text)),
                (Some(1536 << 20), Some(1536.0)),
                "{text}"
            );
        }
        assert_eq!([parse_bytes(".5k"), parse_bytes("1p")], [Some(512), Some(1 << 50)]);
    }

    #[test]
    fn a_fraction_of_a_byte_is_cut_off() {
        let nearly_two = format!("1.{}k", "9".repeat(60));
        for (text, bytes) in [("0.7k", 716), ("1.1g", 1_181_116_006), ("1.9b", 1), (&nearly_two, 2047)] {
            assert_eq!(parse_bytes(text), Some(bytes), "{text}");
        }
        assert_eq!(parse_megabytes("1.1g"), Some(1126.4));
    }

    #[test]
    fn the_caller_says_what_a_number_means() {
        let read = |text| (parse_bytes(text), parse_bytes_or_number(text), parse_megabytes(text));
        assert_eq!(read("10"), (None, Some(10), Some(10.0)));
        assert_eq!(read("0"), (Some(0), Some(0), Some(0.0)));
        assert_eq!(read("1e3"), (None, None, Some(1000.0)));
    }

    #[test]
    fn malformed_negative_and_huge_sizes_are_refused() {
        let malformed = ["", " ", "MB", ".m", "1M B", "1.2.3m", "1,5g", "1 5g", "1g1m", "1x", "1é", "++1m"];
        let huge = ["inf", "NaN", "1e999", "99999999TB", "18446744073709551616B", &"9".repeat(400)];
        for text in malformed.into_iter().chain(["-1", "-1B"]).chain(huge) {
            assert_eq!((parse_bytes_or_number(text), parse_megabytes(text)), (None, None), "{text}");
        }
    }

    #[test]
    fn sizes_are_rounded_to_one_decimal() {
        let sizes = [0, 999, 1234, 96 << 20, 1536 << 20, 3 << 40].map(rounded_bytes);
        assert_eq!(sizes, ["0 B", "999 B", "1.2 KiB", "96 MiB", "1.5 GiB", "3 TiB"]);
    }
}
