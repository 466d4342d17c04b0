//! What follows from the move of a volume. The old host keeps its copy in place, as if it had been away.

use master::logic::{BackupChange, OperatorAction, StoredTarget};
use model::volumes::operations::Phase;
use model::volumes::transfers::Member;

use super::operations::{Kind, PATH, Run};
use super::{Cluster, HOSTS, can_write, with_volume};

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

    /// Moves the volume to the next host, and writes to it there.
    pub(super) fn with_moved_volume(self) -> Cluster {
        let mut run = Run::begin_on(self, Kind::Move);
        run.run_until(Phase::Ended);
        assert_eq!(run.operation().failure, None);

        let mut cluster = run.cluster;
        // A restore from a backup leaves no seal on a host that is away.
        cluster.hosts.iter_mut().for_each(|host| host.seal(false));
        assert!(can_write(&mut cluster, 0));
        cluster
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
        for _ in 1..HOSTS {
            cluster = cluster.with_moved_volume();
        }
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
    cluster = cluster.with_moved_volume();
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
    cluster.with_moved_volume();
}

#[test]
fn a_move_does_not_replace_a_volume_that_was_opened_meanwhile() {
    let cluster = with_volume(0);
    let old = cluster.master.volumes.map.copies(PATH)[0].id.clone();
    let mut run = Run::begin_on(cluster, Kind::Move);
    run.run_until(Phase::Install);

    run.cluster.hosts[run.from].seal(false);
    run.run_until(Phase::Ended);

    assert!(run.operation().failure.is_some());
    assert_eq!(run.cluster.master.volumes.map.copies(PATH)[0].id, old);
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
