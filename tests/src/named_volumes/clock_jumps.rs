//! The wall clock jumps by seconds and by months, also between two leaders. Scheduled backups go on, and a delayed purge
//! waits for its whole delay.

use std::time::Duration;

use master::logic::{BackupChange, BackupEntry, Coverage, Event, unix_secs};
use model::volumes::backups::{DuePurge, Schedule};
use model::volumes::transfers::VolumeRef;
use security::access::Path;

use super::operations::PATH;
use super::{Cluster, seeds, with_volume};
use crate::clocks::ERRORS;
use crate::world::START;

const HOUR: Duration = Duration::from_secs(3600);

impl Cluster {
    /// Makes the backups that are due, and returns whether there was one.
    fn back_up(&mut self) -> bool {
        let table = &self.master.volumes;
        let sources = table.sources(std::iter::empty());
        let due = table.due_backups(&sources, unix_secs(self.clocks().wall));
        let members: Vec<_> = due.into_iter().map(|source| source.member.clone()).collect();
        if members.is_empty() {
            return false;
        }
        self.change_backups(BackupChange::Ended(members, None));
        true
    }

    fn purge(&self) -> DuePurge {
        self.master.volumes.purges().next().expect("the purge is recorded").clone()
    }
}

fn with_purge(seed: u64) -> Cluster {
    let mut cluster = with_volume(seed);
    cluster.now = START;
    cluster.elect();
    cluster.set_target("/backups");
    let schedule = Schedule { every_secs: HOUR.as_secs(), ..Schedule::default() };
    cluster.change_backups(BackupChange::Schedule(Path::of("/"), Coverage::Schedule(schedule)));
    let volume = VolumeRef { role: "*".to_owned(), name: PATH.to_owned() };
    cluster.change_backups(BackupChange::DelayPurge {
        volume,
        id: None,
        before_ms: u64::MAX,
        author: "ci".to_owned(),
    });
    cluster
}

#[test]
fn backups_go_on_and_no_purge_is_early_while_the_clock_jumps() {
    for seed in seeds() {
        let mut cluster = with_purge(seed);
        let delay = cluster.master.settings.backup_purge_delay;
        let mut latest = START + delay;
        let mut last_backup = START;
        for round in 1.. {
            if cluster.pick(3) == 0 {
                cluster.clock_error = ERRORS[cluster.pick(ERRORS.len())];
            }
            if round % 40 == 0 {
                cluster.elect();
                latest = latest + 2 * HOUR;
            }
            let seconds = 600 + cluster.pick(3000) as u64;
            cluster.pass(seconds);
            cluster.settle().unwrap();
            if cluster.back_up() {
                last_backup = cluster.now;
            }
            assert!(cluster.now.since(last_backup) < 2 * HOUR, "SIM_SEED={seed}: the backups have stopped");
            let purge = cluster.purge();
            if purge.is_due() {
                assert!(cluster.now >= START + delay, "SIM_SEED={seed}: the purge is early");
                break;
            }
            assert!(cluster.now < latest, "SIM_SEED={seed}: the purge is late");
            // The date that users see, and that a leader of an earlier version goes by.
            let left = purge.due.saturating_sub(unix_secs(cluster.clocks().wall));
            assert!(left + 61 >= (START + delay).since(cluster.now).as_secs(), "SIM_SEED={seed}: {purge:?}");
            assert!(left <= latest.since(cluster.now).as_secs() + 61, "SIM_SEED={seed}: {purge:?}");
        }
    }
}

#[test]
fn a_purge_of_an_earlier_version_goes_on_waiting() {
    let mut cluster = with_purge(0);
    let stored = &mut cluster.registry.volumes.backups;
    for entry in stored.values_mut() {
        if let BackupEntry::Purge(purge) = entry {
            purge.left_secs = None;
        }
    }
    cluster.now = cluster.now + 24 * HOUR;
    cluster.elect();
    cluster.settle().unwrap();
    cluster.clock_error = 8_000_000;
    cluster.step(Event::Tick);
    let left = cluster.master.settings.backup_purge_delay - 24 * HOUR;
    assert_eq!(cluster.purge().left_secs, Some(left.as_secs()));
    assert_eq!(cluster.purge().due, unix_secs(cluster.clocks().wall + left));
}
