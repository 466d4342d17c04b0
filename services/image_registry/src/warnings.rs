//! Reports a disk or a quota that will soon refuse pushes, although history makes room.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::cluster_images::Repository;
use model::size::format_bytes;
use serving::problems::{Problem, ProblemKind, Subject};

use crate::blobs::Space;
use crate::catalog::Catalog;
use crate::eviction::Inventory;
use crate::manifests::MAX_IMAGES;
use crate::{Registry, Uses};

/// The share of a quota from which it is reported.
const WARNING_PERCENT: u64 = 80;
/// Rounds between two checks of an unchanged catalog. A check may read the schedulers' stores.
const ROUNDS_UNDECIDED: u64 = 2;
const ROUNDS_WITH_PROBLEM: u64 = 6;
const ROUNDS_WITHOUT_PROBLEM: u64 = 60;

pub(crate) fn disk_problem(space: Space) -> Option<Problem> {
    if space.free >= space.reserve + space.reserve / 2 {
        return None;
    }
    // Rounds down to whole MiB.
    let megabytes = |bytes: u64| format_bytes(bytes >> 20 << 20);
    let cause = format!(
        "the disk of its pushed images has {} free, and it refuses pushes that would leave less than {}",
        megabytes(space.free),
        megabytes(space.reserve)
    );
    let remedy = "free space there, such as with `tepui image prune --cluster /`, or enlarge the disk";
    Some(Problem::warning(ProblemKind::ImageDiskLow, Subject::this_host(), cause, remedy))
}

/// A warning if the images that can't be evicted nearly fill a path's quota or count limit. Without `uses`, all count.
fn quota_problem(path: &str, inventory: &Inventory, limit: u64, uses: Option<&Uses>) -> Option<Problem> {
    let kept = uses.map_or_else(|| inventory.total(), |uses| inventory.kept(uses));
    let tags = inventory.repositories.values().flat_map(|records| records.tags.values());
    let count = tags.filter(|tag| tag.is_live()).count().max(kept.images);

    let subject = if inventory.is_paused {
        "its images, which all stay for a week after a restore,"
    } else {
        "its images that are tagged, in use or needed for a rollback"
    };
    let mut remedy = format!("delete some with `tepui image prune --cluster {path} --all`");
    let cause = if kept.bytes > limit / 100 * WARNING_PERCENT
        || kept.bytes.saturating_add(inventory.last_growth()) > limit
    {
        remedy.push_str(&format!(", or ask an admin to run `tepui image quota {path} SIZE`"));
        let percent = kept.bytes.saturating_mul(100) / limit.max(1);
        format!("{subject} take {percent}% of its quota of {}, so pushes may be refused", format_bytes(limit))
    } else if count as u64 * 100 > MAX_IMAGES as u64 * WARNING_PERCENT {
        format!("{subject} count for {count} of at most {MAX_IMAGES} images or tags")
    } else {
        return None;
    };

    Some(
        Problem::warning(ProblemKind::ImageQuotaLow, Subject::new("path", path), cause, remedy)
            .owned_by(path),
    )
}

/// The problems of the quotas, and when to check them again.
#[derive(Default)]
pub(crate) struct QuotaWatch {
    pub problems: BTreeMap<String, Problem>,
    checked: Arc<Catalog>,
    next_round: u64,
}

impl QuotaWatch {
    pub async fn update(&mut self, registry: &Registry, round: u64) {
        let catalog = registry.catalog();
        if round < self.next_round && Arc::ptr_eq(&catalog, &self.checked) {
            return;
        }

        let paths: BTreeSet<String> = catalog.repositories.keys().map(Repository::top_level).collect();
        let mut nearly_full = BTreeMap::new();
        for path in paths {
            let inventory = registry.inventory(&catalog, &path);
            if quota_problem(&path, &inventory, registry.limit(&path), None).is_some() {
                nearly_full.insert(path, inventory);
            }
        }
        self.problems.retain(|path, _| nearly_full.contains_key(path));

        let uses = if nearly_full.is_empty() { None } else { registry.stored_uses().await };
        let mut is_undecided = false;
        for (path, inventory) in nearly_full {
            // An apply needs the room of one more image until it has finished.
            let Some(uses) = uses.as_ref().filter(|uses| !uses.is_applying_below(&path)) else {
                is_undecided = true;
                continue;
            };
            match quota_problem(&path, &inventory, registry.limit(&path), Some(uses)) {
                Some(problem) => self.problems.insert(path, problem),
                None => self.problems.remove(&path),
            };
        }

        let rounds = if is_undecided {
            ROUNDS_UNDECIDED
        } else if self.problems.is_empty() {
            ROUNDS_WITHOUT_PROBLEM
        } else {
            ROUNDS_WITH_PROBLEM
        };
        self.next_round = round + rounds;
        self.checked = catalog;
    }
}
