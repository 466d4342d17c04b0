//! A cluster's line of backups across failovers and restores, and the other lines that write to its target.

use master::logic::BackupChange;
use model::volumes::lines::{Line, LineSummary};
use model::volumes::transfers::VolumeRef;

use super::operations::PATH;
use super::{Cluster, with_volume};

const SHARED: &str = "backup_target_shared";

fn summary(id: &str, order: u64) -> LineSummary {
    LineSummary { id: id.to_owned(), reach: [("root".to_owned(), order)].into(), ..LineSummary::default() }
}

impl Cluster {
    fn line(&self) -> Line {
        self.master.volumes.line().unwrap().clone()
    }

    fn scan(&mut self, lines: &[LineSummary]) {
        self.change_backups(BackupChange::Found(Vec::new()));
        self.change_backups(BackupChange::Scanned(lines.to_vec()));
    }
}

#[test]
fn a_restore_begins_a_line_that_reports_its_parent_only_if_that_goes_on() {
    let mut cluster = with_volume(0);
    cluster.set_target("/backups");
    cluster.scan(&[]);
    let parent = cluster.line().id;
    cluster.backup = cluster.registry.clone();
    cluster.restore();
    cluster.settle().unwrap();
    let child = cluster.line().id;
    assert_ne!(child, parent);
    cluster.change_backups(BackupChange::Listed(vec![summary(&parent, 5)]));
    cluster.scan(&[summary(&parent, 5), summary("dead", 9)]);
    cluster.elect();
    cluster.change_backups(BackupChange::Listed(vec![summary(&parent, 5), summary(&child, 10)]));
    assert!(cluster.line().id == child && !cluster.master.volumes.needs_scan);
    assert!(cluster.find_problem(SHARED).is_none());

    let settled = cluster.line();
    cluster.scan(&[summary(&parent, 11)]);
    assert_eq!(cluster.line(), settled, "what the parent saves later is not this line's");
    cluster.elect();
    assert!(cluster.find_problem(SHARED).is_some());
    cluster.set_target("/backups");
    assert!(cluster.find_problem(SHARED).is_none());
    cluster.change_backups(BackupChange::Listed(vec![summary(&parent, 12)]));
    assert!(cluster.find_problem(SHARED).is_some());
}

#[test]
fn a_delayed_purge_spares_the_backups_after_its_time() {
    let mut cluster = with_volume(0);
    cluster.set_target("/backups");
    cluster.pass(10);
    let volume = VolumeRef { role: "*".to_owned(), name: PATH.to_owned() };
    cluster.change_backups(BackupChange::DelayPurge {
        volume,
        id: None,
        before_ms: 1234,
        author: "ci".to_owned(),
    });
    cluster.pass(cluster.master.settings.backup_purge_delay.as_secs() + 1);
    let purge = cluster.master.volumes.purges().next().unwrap();
    assert_eq!((purge.is_due(), purge.before_ms), (true, 1234));
}
