//! Notes in the record of a stack when one of its volumes gets other data. Its next deploy then repeats the migrations.

use std::collections::BTreeSet;

use model::stacks::StackRecord;
use model::volumes::{Origin, VolumeRecord};

use crate::logic::stacks;
use crate::logic::state::State;

/// Maximum number of volumes in [`StackRecord::replaced_data`]. The oldest entry makes room.
const MAX_VOLUMES: usize = 100;

/// The copies with data that a change of a volume's records drops without a successor. A move leaves one.
pub(super) fn find_dropped(old_copies: &[VolumeRecord], copies: &[VolumeRecord]) -> Vec<VolumeRecord> {
    let lives_on = |old: &VolumeRecord| {
        copies
            .iter()
            .any(|copy| copy.number == old.number || copy.id == old.id || copy.replaces.contains(&old.id))
    };
    let used = old_copies.iter().filter(|old| !old.workloads.is_empty() && old.origin != Origin::PerHost);
    used.filter(|old| !lives_on(old)).cloned().collect()
}

/// Tells the deployed stacks that own or have mounted these copies.
pub(super) fn note(state: &mut State, copies: &[VolumeRecord]) {
    for copy in copies {
        for name in stack_names(copy) {
            let Some(record) = state.stacks.get(name).filter(|record| record.last_result.is_some()) else {
                continue;
            };
            let mut record = StackRecord::clone(record);
            add(&mut record, &copy.path, state.now.wall.as_secs_f64());
            stacks::replace(state, record);
        }
    }
}

/// The directories of a copy and of its workloads.
fn stack_names(copy: &VolumeRecord) -> BTreeSet<&str> {
    let paths = copy.workloads.iter().chain([&copy.path]);
    paths.filter_map(|path| Some(path.trim_start_matches('/').rsplit_once('/')?.0)).collect()
}

fn add(record: &mut StackRecord, path: &str, time: f64) {
    let times = &mut record.replaced_data;
    let oldest = times.iter().min_by(|left, right| left.1.total_cmp(right.1)).map(|(path, _)| path.clone());
    times.insert(path.to_owned(), time);
    if let Some(oldest) = oldest.filter(|oldest| oldest != path)
        && times.len() > MAX_VOLUMES
    {
        times.remove(&oldest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(number: u64, workloads: &[&str]) -> VolumeRecord {
        VolumeRecord {
            number,
            id: number.to_string(),
            path: "/shop/data".to_owned(),
            workloads: workloads.iter().map(|path| (*path).to_owned()).collect(),
            ..VolumeRecord::default()
        }
    }

    #[test]
    fn data_is_lost_only_with_a_used_copy_that_has_no_successor() {
        let used = [copy(1, &["/shop/db"])];
        assert_eq!(find_dropped(&used, &[]), used);
        assert_eq!(find_dropped(&used, &[copy(2, &[])]), used);

        let moved = VolumeRecord { replaces: vec!["1".to_owned()], ..copy(2, &["/shop/db"]) };
        assert!(find_dropped(&used, &[moved]).is_empty());
        assert!(find_dropped(&used, &used).is_empty());
        assert!(find_dropped(&[copy(1, &[])], &[]).is_empty());
    }

    #[test]
    fn an_external_volume_concerns_the_stacks_of_its_users() {
        let shared = copy(1, &["/shop/prod/db", "/shop/prod/shop-prod-migrate", "/alone"]);
        assert_eq!(Vec::from_iter(stack_names(&shared)), ["shop", "shop/prod"]);
    }

    #[test]
    fn a_record_keeps_the_newest_replacements() {
        let mut record = StackRecord::default();
        for number in 0..=MAX_VOLUMES {
            add(&mut record, &format!("/shop/{number}"), number as f64);
        }
        assert!(record.replaced_data.len() == MAX_VOLUMES && !record.replaced_data.contains_key("/shop/0"));
    }
}
