//! Scalar amounts with three decimals, as in Mesos.

use std::fmt;
use std::ops::{Add, Sub};

/// Up to this many thousandths, dividing a double by 1000 and multiplying it again gives the same integer.
const MAX_EXACT: f64 = 1e15;

/// A scalar amount in thousandths. Addition saturates, so no input overflows it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Milli(i64);

impl Milli {
    /// Zero.
    pub const ZERO: Milli = Milli(0);

    /// Creates an amount from thousandths.
    pub const fn from_millis(millis: i64) -> Milli {
        Milli(millis)
    }

    /// The amount in thousandths.
    pub const fn millis(self) -> i64 {
        self.0
    }

    /// Converts a double, rounded to three decimals; none when it is not a number, infinite or beyond 10^15.
    #[allow(clippy::cast_possible_truncation)]
    pub fn from_f64(value: f64) -> Option<Milli> {
        // 10^15 units are a thousand times Mesos' own limit (an exabyte in MB is 10^12), and still exact in an i64.
        if !value.is_finite() || value.abs() > 1e15 {
            return None;
        }
        let thousandths = value * 1000.0;
        if thousandths.abs() < MAX_EXACT {
            return Some(Milli(thousandths.round() as i64));
        }
        // Beyond that limit, multiplying the whole value by 1000 would lose precision.
        Some(Milli(value.trunc() as i64 * 1000 + (value.fract() * 1000.0).round() as i64))
    }

    /// The amount as a double.
    #[allow(clippy::cast_precision_loss)]
    pub fn as_f64(self) -> f64 {
        let thousandths = self.0 as f64;
        if thousandths.abs() < MAX_EXACT {
            return thousandths / 1000.0;
        }
        (self.0 / 1000) as f64 + (self.0 % 1000) as f64 / 1000.0
    }
}

impl Add for Milli {
    type Output = Milli;
    fn add(self, other: Milli) -> Milli {
        Milli(self.0.saturating_add(other.0))
    }
}

impl Sub for Milli {
    type Output = Milli;
    fn sub(self, other: Milli) -> Milli {
        Milli(self.0.saturating_sub(other.0))
    }
}

impl fmt::Display for Milli {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.0 < 0 { "-" } else { "" };
        let (whole, thousandths) = (self.0.unsigned_abs() / 1000, self.0.unsigned_abs() % 1000);
        if thousandths == 0 {
            return write!(f, "{sign}{whole}");
        }
        let decimals = format!("{thousandths:03}");
        write!(f, "{sign}{whole}.{}", decimals.trim_end_matches('0'))
    }
}

impl fmt::Debug for Milli {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_amounts_survive_a_round_trip() {
        for whole in [999_999_999_999.0, 4_400_000_000_000.0, 18_446_744_073_700.0] {
            for thousandths in 0..1000 {
                let amount = Milli::from_f64(whole + f64::from(thousandths) / 1000.0).unwrap();
                assert_eq!(Milli::from_f64(amount.as_f64()), Some(amount));
            }
        }
    }

    #[test]
    fn scalars_round_to_three_decimals() {
        for (value, text) in [
            (0.1, "0.1"),
            (1.0005, "1.001"),
            (2.0, "2"),
            (0.0004, "0"),
            (-0.25, "-0.25"),
            (429_494_294_967_297.0, "429494294967297"),
        ] {
            assert_eq!(Milli::from_f64(value).unwrap().to_string(), text);
        }
        for value in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, 1e308, -1e16] {
            assert_eq!(Milli::from_f64(value), None);
        }
    }
}
