//! Moves and restores of a volume, as earlier clients make them. The old host keeps its copy in place, as if it had been away.

use master::logic::{BackupChange, OperatorAction, StoredTarget};
use model::volumes::transfers::{Member, Replacement};

use super::{Cluster, HOSTS, can_write, with_volume};

const PATH: &str = "/v0";

impl Cluster {
    pub(super) fn holder(&self) -> usize {
        self.hosts.iter().position(|host| host.has(PATH)).unwrap()
    }

    pub(super) fn change_backups(&mut self, change: BackupChange) {
        self.operate(OperatorAction::Backups(change.into()));
        self.settle().unwrap();
    }

    pub(super) fn set_target(&mut self, url: &str) {
        let target = StoredTarget {
            url: url.to_owned(),
            key_id: String::new(),
            sealed: Vec::new(),
            cluster_passphrase: None,
        };
        self.change_backups(BackupChange::Target(Some(target)));
    }

    /// Replaces the volume by a copy on this host, and writes to that.
    fn move_to(&mut self, index: usize) {
        self.hosts.iter_mut().for_each(|host| host.seal(true));
        self.replace_on(index);
        // A restore from a backup leaves no seal on a host that is away.
        self.hosts.iter_mut().for_each(|host| host.seal(false));
        assert!(can_write(self, 0));
    }

    fn replace_on(&mut self, index: usize) {
        let old = self.master.volumes.map.copies(PATH)[0].id.clone();
        let new = format!("{:012x}", self.next());
        self.hosts[index].install(PATH, &new, self.lines[PATH]);
        self.settle().unwrap();
        self.operate(OperatorAction::ReplaceVolumes(vec![Replacement { path: PATH.to_owned(), old, new }]));
    }

    fn wait(&mut self) {
        self.settle().unwrap();
        (0..4).for_each(|_| self.pass(6));
    }
}

#[test]
fn a_restored_cluster_follows_the_newest_copy_in_any_order_of_reports() {
    for seed in 0..24 {
        let mut cluster = with_volume(seed);
        cluster.set_target("/backups");
        cluster.backup = cluster.registry.clone();
        let first = cluster.holder();
        (1..HOSTS).for_each(|step| cluster.move_to((first + step) % HOSTS));
        cluster.hosts.iter_mut().for_each(|host| host.is_down = true);
        cluster.restore();
        let mut order = Vec::from_iter(0..HOSTS);
        cluster.random.shuffle(&mut order);
        for index in order {
            // A host fails if a task finds stale data.
            can_write(&mut cluster, 0);
            if cluster.pick(3) == 0 {
                cluster.elect();
            }
            cluster.hosts[index].is_down = false;
            cluster.wait();
        }
        assert!(can_write(&mut cluster, 0), "seed {seed}");
        let table = &cluster.master.volumes;
        assert_eq!((table.map.copies(PATH).len(), table.outdated.len()), (1, 2), "seed {seed}");
    }
}

#[test]
fn a_report_does_not_replace_a_copy_that_was_used_since_the_restore() {
    let mut cluster = with_volume(0);
    cluster.backup = cluster.registry.clone();
    let lines = cluster.lines.clone();
    let new = (cluster.holder() + 1) % HOSTS;
    cluster.move_to(new);
    cluster.hosts[new].is_down = true;
    cluster.restore();
    cluster.lines = lines;
    for is_down in [true, true, false] {
        cluster.hosts[new].is_down = is_down;
        cluster.wait();
        assert!(can_write(&mut cluster, 0));
    }
    let copies = cluster.master.volumes.map.copies(PATH);
    assert_eq!(copies[1].contests, [copies[0].id.clone()]);
}

#[test]
fn launches_wait_for_a_sealed_volume() {
    let mut cluster = with_volume(0);
    let old = cluster.holder();
    for is_sealed in [true, false, true] {
        cluster.hosts[old].seal(is_sealed);
        assert_eq!(can_write(&mut cluster, 0), !is_sealed);
    }
    cluster.move_to((old + 1) % HOSTS);
}

#[test]
fn a_cancelled_move_does_not_replace_the_volume() {
    let mut cluster = with_volume(0);
    let old = cluster.master.volumes.map.copies(PATH)[0].id.clone();
    cluster.replace_on((cluster.holder() + 1) % HOSTS);
    cluster.settle().unwrap();
    assert_eq!(cluster.master.volumes.map.copies(PATH)[0].id, old);
}

#[test]
fn a_new_target_keeps_the_names_of_saved_volumes_without_their_results() {
    let mut cluster = with_volume(0);
    cluster.set_target("/a");
    let member = Member { copy: "1".to_owned(), ..Member::default() };
    cluster.change_backups(BackupChange::Ended(vec![member.clone()], None));
    for (url, has_result) in [("/a", true), ("/b", false)] {
        cluster.set_target(url);
        cluster.elect();
        assert_eq!(cluster.master.volumes.history(&member).unwrap().succeeded.is_some(), has_result);
    }
}
