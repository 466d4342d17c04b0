//! Fractions between 0 and 1 in JSON: stored exactly. 0 and 1 are written as integers, which some clients need.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

/// A fraction between 0 and 1, with six decimals.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Share(u32);

impl Share {
    pub const NONE: Share = Share(0);
    pub const ALL: Share = Share(1_000_000);

    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    pub fn from_f64(value: f64) -> Option<Share> {
        (0.0..=1.0).contains(&value).then(|| Share((value * 1e6).round() as u32))
    }

    pub const fn percent(percent: u32) -> Share {
        Share(if percent > 100 { 1_000_000 } else { percent * 10_000 })
    }

    pub fn as_f64(self) -> f64 {
        f64::from(self.0) / 1e6
    }

    /// This fraction of a count, rounded up.
    pub(in crate::logic) fn of_rounded_up(self, count: u32) -> u32 {
        let part = (u64::from(count) * u64::from(self.0)).div_ceil(1_000_000);
        u32::try_from(part).unwrap_or(count)
    }

    /// This fraction of a count, rounded down.
    pub(in crate::logic) fn of_rounded_down(self, count: u32) -> u32 {
        let part = u64::from(count) * u64::from(self.0) / 1_000_000;
        u32::try_from(part).unwrap_or(count)
    }
}

impl fmt::Debug for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.as_f64())
    }
}

impl Serialize for Share {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match *self {
            Share::NONE => to.serialize_u32(0),
            Share::ALL => to.serialize_u32(1),
            share => to.serialize_f64(share.as_f64()),
        }
    }
}

impl<'de> Deserialize<'de> for Share {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Share, D::Error> {
        Share::from_f64(f64::deserialize(from)?).ok_or_else(|| D::Error::custom("not between 0 and 1"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capacity_fractions_round_exactly() {
        let of = |share: f64, count| {
            let share = Share::from_f64(share).unwrap();
            (share.of_rounded_up(count), share.of_rounded_down(count))
        };
        assert_eq!(of(0.07, 100), (7, 7));
        assert_eq!(of(0.5, 5), (3, 2));
        assert_eq!(of(1.0, u32::MAX), (u32::MAX, u32::MAX));
        assert_eq!(of(0.0, 9), (0, 0));
        assert_eq!(Share::from_f64(0.33).map(Share::as_f64), Some(0.33));
        assert!(Share::from_f64(1.1).is_none() && Share::from_f64(f64::NAN).is_none());
        let text = |share| serde_json::to_string(&share).unwrap();
        assert_eq!([text(Share::ALL), text(Share::NONE), text(Share::percent(50))], ["1", "0", "0.5"]);
    }
}
