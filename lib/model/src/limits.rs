//! The rule by which a limit that can't free itself announces that it is nearly reached.
//!
//! The component that enforces a limit measures its [`Usage`], and lists the resulting problem with its others.
//! `docs/reference/limits.md` has a row for each limit.

use std::fmt::Display;

use crate::problems::{Problem, ProblemKind, Subject};
use crate::size::format_bytes;

/// The share of a limit at which it is reported.
const WARNING_PERCENT: u128 = 80;

#[derive(Clone, Copy, Debug)]
enum Unit {
    Count,
    Bytes,
}

/// How much of a limit is used. History that makes room by itself doesn't count.
#[derive(Clone, Copy, Debug)]
pub struct Usage<'a> {
    /// A plural noun, such as `secrets`.
    objects: &'a str,
    unit: Unit,
    used: u64,
    limit: u64,
}

impl<'a> Usage<'a> {
    /// The usage of a limit on the number of objects.
    pub fn count(objects: &'a str, used: usize, limit: usize) -> Usage<'a> {
        Usage { objects, unit: Unit::Count, used: used as u64, limit: limit as u64 }
    }

    /// The usage of a limit on their total size.
    pub fn bytes(objects: &'a str, used: u64, limit: u64) -> Usage<'a> {
        Usage { objects, unit: Unit::Bytes, used, limit }
    }

    /// The warning `limit_near`, if the limit is nearly reached. A limit of 0 is a prohibition, and never reported.
    pub fn problem(self, subject: Subject, remedy: impl Display) -> Option<Problem> {
        let Usage { objects, unit, used, limit } = self;
        let percent = (u128::from(used) * 100).checked_div(limit.into())?;
        if percent < WARNING_PERCENT {
            return None;
        }
        let cause = match unit {
            Unit::Count => format!("the number of {objects} is {used}, and the limit is {limit}"),
            Unit::Bytes => format!("{objects} take {percent}% of their limit of {}", format_bytes(limit)),
        };
        Some(Problem::warning(ProblemKind::LimitNear, subject, cause, remedy))
    }

    /// The same for a limit of a path, whose users see the problem too.
    pub fn problem_at(self, path: impl Display, remedy: impl Display) -> Option<Problem> {
        Some(self.problem(Subject::new("path", &path), remedy)?.owned_by(path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_reported_from_four_fifths() {
        let text =
            |usage: Usage<'_>| usage.problem_at("/shop", "delete some").map(|problem| problem.to_string());
        assert_eq!(text(Usage::count("secrets", 399, 500)), None);
        assert_eq!(text(Usage::bytes("backups", 1, 0)), None);
        assert_eq!(
            text(Usage::count("secrets", 400, 500)).unwrap(),
            "path /shop: the number of secrets is 400, and the limit is 500; delete some"
        );
        assert_eq!(
            text(Usage::bytes("secrets", 5 << 20, 4 << 20)).unwrap(),
            "path /shop: secrets take 125% of their limit of 4MB; delete some"
        );
    }
}
