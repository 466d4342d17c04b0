//! How full a file system is, in bytes and in inodes, and the two marks on the way to `--min_free_disk`.
//!
//! At the first mark the agent deletes history. The second is reached only if that didn't help, and is a problem.

use std::path::Path;

use model::problems::{Problem, ProblemKind, Subject};
use model::size::format_bytes;
use rustix::fs::StatVfs;

use super::free_space::rounded;
use crate::config::MinFreeDisk;
use crate::logic::disk_guard::Level;

/// The second mark, in percent, unless `--min_free_disk` is close to it.
const NEARLY_FULL_PERCENT: u64 = 92;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Unit {
    Bytes,
    Inodes,
}

impl Unit {
    pub(super) fn format(self, amount: u64) -> String {
        match self {
            Unit::Bytes => format_bytes(rounded(amount)),
            Unit::Inodes => format!("{amount} inodes"),
        }
    }
}

/// The bytes or the inodes of a file system.
#[derive(Clone, Copy, Debug)]
struct Gauge {
    /// Without the blocks that are reserved for root, as `df` counts. Zero if the file system has no limit.
    size: u64,
    free: u64,
    /// What `--min_free_disk` requires.
    minimum: u64,
}

impl Gauge {
    /// The used share in percent, rounded up as in `df`.
    fn percent(self) -> u64 {
        let used = u128::from(self.size.saturating_sub(self.free));
        u64::try_from((used * 100).div_ceil(u128::from(self.size.max(1)))).unwrap_or(100)
    }

    /// The distance between the minimum and the first mark.
    fn margin(self) -> u64 {
        self.minimum.min(self.size / 20).max(self.minimum / 5)
    }

    /// Whether the second mark is passed: [`NEARLY_FULL_PERCENT`], or less than three fifths of the margin above the minimum.
    fn is_nearly_full(self) -> bool {
        self.percent() >= NEARLY_FULL_PERCENT
            || self.free < self.minimum.saturating_add(self.margin() / 5 * 3)
    }

    /// The amount to free to get back to the first mark, or to a free share of `headroom` if that is more.
    #[allow(clippy::cast_precision_loss, clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    fn shortfall(self, headroom: f64) -> u64 {
        let target_free =
            self.minimum.saturating_add(self.margin()).max((self.size as f64 * headroom) as u64);
        target_free.saturating_sub(self.free)
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Usage {
    bytes: Gauge,
    inodes: Gauge,
}

impl Usage {
    pub(super) fn new(space: &StatVfs, limit: Option<MinFreeDisk>) -> Usage {
        let limit = limit.filter(|limit| !limit.is_off());
        let in_bytes = |blocks: u64| blocks.saturating_mul(space.f_frsize);
        let bytes = Gauge {
            size: in_bytes(space.f_blocks.saturating_sub(space.f_bfree).saturating_add(space.f_bavail)),
            free: in_bytes(space.f_bavail),
            minimum: limit.map_or(0, |limit| limit.of_bytes(in_bytes(space.f_blocks))),
        };
        let inodes = Gauge {
            size: space.f_files,
            free: space.f_favail,
            minimum: limit.map_or(0, |limit| limit.of_files(space.f_files)),
        };
        Usage { bytes, inodes }
    }

    pub(super) fn size(self) -> u64 {
        self.bytes.size
    }

    pub(super) fn free(self) -> u64 {
        self.bytes.free
    }

    /// Beyond the first mark, the bytes to free; one if only inodes are lacking. `headroom` is the share of the disk that
    /// should be free, whatever the minimum.
    pub(super) fn shortfall(self, headroom: f64) -> Option<u64> {
        let bytes = self.bytes.shortfall(headroom).max(self.inodes.shortfall(headroom).min(1));
        (bytes > 0).then_some(bytes)
    }

    pub(super) fn level(self, unit: Unit) -> Level {
        let gauge = if unit == Unit::Bytes { self.bytes } else { self.inodes };
        Level {
            size: gauge.size,
            free: gauge.free,
            minimum: gauge.minimum,
            is_nearly_full: gauge.is_nearly_full(),
        }
    }

    /// What is beyond the second mark. If both are, one below its minimum comes first.
    pub(super) fn scarce_unit(self) -> Option<Unit> {
        let scarce = [Unit::Bytes, Unit::Inodes].into_iter().filter(|unit| self.level(*unit).is_nearly_full);
        scarce.min_by_key(|unit| self.level(*unit).free >= self.level(*unit).minimum)
    }

    /// The problem of the disk with this directory, if it is beyond the second mark.
    pub(super) fn problem(self, kind: ProblemKind, directory: &Path) -> Option<Problem> {
        let fullness = match self.scarce_unit()? {
            Unit::Bytes => format!("is {}% full", self.bytes.percent()),
            Unit::Inodes => format!("has used {}% of its inodes", self.inodes.percent()),
        };
        let cause = format!("the disk with {} {fullness}", directory.display());
        let remedy = "enlarge it, or free space: see `tepui volume list --wide`, and run `tepui image prune` on that host";
        Some(Problem::warning(kind, Subject::this_host(), cause, remedy))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_is_deleted_before_the_warning_which_precedes_the_refusal() {
        for minimum in [10, 500, 800, 2000, 6000] {
            let gauge = |free| Gauge { size: 10_000, free, minimum };
            let highest =
                |is_beyond: &dyn Fn(Gauge) -> bool| (0..10_000).rfind(|free| is_beyond(gauge(*free)));
            let deletion = highest(&|gauge| gauge.shortfall(0.1) > 0).unwrap();
            let warning = highest(&Gauge::is_nearly_full).unwrap();
            assert!(
                deletion > warning && warning >= minimum + minimum / 10,
                "{minimum}: {deletion}, {warning}"
            );
        }
    }

    #[test]
    fn bytes_and_inodes_both_count() {
        let gauge = |free| Gauge { size: 1000, free, minimum: 0 };
        let cause = |usage: Usage| {
            usage.problem(ProblemKind::DiskNearlyFull, Path::new("/d")).map(|problem| problem.cause)
        };
        let roomy = Usage { bytes: gauge(100), inodes: gauge(100) };
        assert_eq!((roomy.shortfall(0.1), cause(roomy)), (None, None));
        let bytes = Usage { bytes: gauge(80), ..roomy };
        assert_eq!(bytes.shortfall(0.1), Some(20));
        assert_eq!(cause(bytes).unwrap(), "the disk with /d is 92% full");
        let inodes = Usage { inodes: gauge(80), ..roomy };
        assert_eq!(inodes.shortfall(0.1), Some(1));
        assert_eq!(cause(inodes).unwrap(), "the disk with /d has used 92% of its inodes");
        // btrfs has no limit for the number of files.
        let unlimited = Usage { inodes: Gauge { size: 0, free: 0, minimum: 0 }, ..roomy };
        assert_eq!((unlimited.shortfall(0.1), cause(unlimited)), (None, None));
    }
}
