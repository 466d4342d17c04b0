//! What a cluster of `tepui server` knows about the safety of its volumes: removed writers, damage, volumes that only the
//! target has, and changes that only an admin makes at once.

use std::sync::Arc;

use master::logic::{BackupChange, CallId, Coverage, Event, ForgottenVolume, OperatorAction};
use model::problems::Severity;
use model::volumes::backups::{BackupStatus, History, Schedule};
use model::volumes::transfers::VolumeRef;
use security::Caller;
use security::access::{AccessChange, Path};

use super::operations::PATH;
use super::{Cluster, can_write, with_volume};

fn volume(path: &str) -> VolumeRef {
    VolumeRef { role: "*".to_owned(), name: path.to_owned() }
}

impl Cluster {
    fn into_server(mut self) -> Cluster {
        self.is_server = true;
        self.elect();
        self.settle().unwrap();
        self
    }

    fn severity_of(&self, kind: &str) -> Option<Severity> {
        self.master
            .problems()
            .iter()
            .find(|problem| problem.kind.as_str() == kind)
            .map(|problem| problem.severity)
    }

    /// Cuts the volume's host off, and removes its agent. Returns its index.
    fn remove_holder(&mut self, after_failover: bool) -> usize {
        let index = self.holder();
        self.hosts[index].is_down = true;
        if after_failover {
            self.elect();
        }
        self.disconnect(index);
        self.operate(OperatorAction::MarkAgentGone { agent: self.hosts[index].id.clone().unwrap() });
        self.settle().unwrap();
        index
    }

    fn fenced_hosts(&self) -> usize {
        self.hosts.iter().filter(|host| !host.is_down).map(|host| host.fenced).min().unwrap()
    }
}

#[test]
fn a_removed_writer_is_fenced_until_its_tasks_are_known_to_have_stopped() {
    for way_out in 0..3 {
        let mut cluster = Cluster::with_app(way_out).into_server();
        let index = cluster.remove_holder(false);
        for _ in 0..2 {
            assert_eq!(cluster.severity_of("removed_host_may_write"), Some(Severity::Critical));
            assert_eq!(cluster.fenced_hosts(), 1);
            cluster.elect();
            cluster.change_backups(BackupChange::HostStopped("10.9.9.9".to_owned()));
        }
        let host = &mut cluster.hosts[index];
        match way_out {
            0 => cluster.change_backups(BackupChange::HostStopped(format!("10.0.0.{}", index + 1))),
            1 => {
                let id = host.id.as_ref().unwrap().to_string();
                cluster.change_backups(BackupChange::HostStopped(id));
            }
            _ => {
                host.stop_writers();
                host.change_identity(2, 99);
                host.is_down = false;
                cluster.settle().unwrap();
            }
        }
        assert_eq!((cluster.severity_of("removed_host_may_write"), cluster.fenced_hosts()), (None, 0));
    }
}

#[test]
fn a_removal_is_a_problem_only_if_a_volume_may_be_in_use() {
    let is_reported = |mut cluster: Cluster, after_failover| {
        cluster.remove_holder(after_failover);
        cluster.severity_of("removed_host_may_write").is_some()
    };
    assert!(!is_reported(with_volume(0).into_server(), false));
    assert!(is_reported(with_volume(0).into_server(), true));
    // Mesos: the operator who marks an agent gone vouches for that.
    assert!(!is_reported(Cluster::with_app(0), false));
}

#[test]
fn a_volume_that_only_the_target_has_waits_until_it_is_forgotten() {
    let mut cluster = with_volume(0).into_server();
    cluster.set_target("/backups");
    let history = History { succeeded: Some(1), ..History::default() };
    let found = BackupStatus { volume: volume("/v1"), copy: "0123456789ab".to_owned(), history };
    cluster.change_backups(BackupChange::Found(vec![found.clone()]));
    cluster.elect();
    assert!(!can_write(&mut cluster, 1));
    assert_eq!(cluster.severity_of("volume_not_restored"), Some(Severity::Advice));
    let forgotten =
        ForgottenVolume { path: "/v1".to_owned(), id: found.copy.clone(), agent_id: String::new() };
    cluster.operate(OperatorAction::ForgetVolume(forgotten.into()));
    cluster.change_backups(BackupChange::Found(vec![found]));
    assert!(can_write(&mut cluster, 1));
}

#[test]
fn damage_is_critical_until_all_data_was_read_or_the_target_is_another() {
    let mut cluster = with_volume(0);
    for repair in [BackupChange::Verified(volume(PATH), None), BackupChange::Target(None)] {
        cluster.set_target("/backups");
        cluster.change_backups(BackupChange::Verified(volume(PATH), Some("a pack".to_owned())));
        cluster.set_target("/backups");
        cluster.change_backups(BackupChange::Checked(volume(PATH), None));
        assert_eq!(cluster.severity_of("volume_backups_damaged"), Some(Severity::Critical));
        cluster.change_backups(repair);
        assert_eq!(cluster.severity_of("volume_backups_damaged"), None);
    }
}

#[test]
fn a_volume_in_use_without_a_schedule_is_advice_until_a_path_needs_none() {
    assert_eq!(with_volume(0).severity_of("volume_unprotected"), None);
    for coverage in [Coverage::Unneeded, Coverage::Schedule(Schedule::default())] {
        let mut cluster = Cluster::with_app(0);
        assert_eq!(cluster.severity_of("volume_unprotected"), Some(Severity::Advice));
        cluster.change_backups(BackupChange::Schedule(Path::of("/"), coverage));
        assert_eq!(cluster.severity_of("volume_unprotected"), None);
    }
}

#[test]
fn schedulers_learn_which_paths_need_no_backups() {
    let mut cluster = with_volume(0);
    let scheduled = Coverage::Schedule(Schedule::default());
    for (path, coverage) in [("/blog", scheduled), ("/shop", Coverage::Unneeded), ("/shop/db", scheduled)] {
        cluster.change_backups(BackupChange::Schedule(Path::of(path), coverage));
    }
    let expected = [("/shop".to_owned(), false), ("/shop/db".to_owned(), true)];
    assert_eq!(Vec::from_iter(cluster.known.map.context.needs_backups.clone()), expected);
}

#[test]
fn only_an_admin_weakens_a_schedule_at_once() {
    let mut cluster = with_volume(0);
    let grants = Arc::make_mut(&mut cluster.registry.grants);
    grants.rows.clear();
    for (user, role) in [("ci", "edit"), ("anna", "admin")] {
        let grant = serde_json::from_value(serde_json::json!({"who": user, "role": role, "path": "/"}));
        grants.apply(&AccessChange::Grant(grant.unwrap())).unwrap();
    }
    cluster.elect();
    let set = |cluster: &mut Cluster, user: &str, path: &str, keep: Option<u32>| {
        let coverage = keep
            .map_or(Coverage::Unneeded, |keep| Coverage::Schedule(Schedule { keep, ..Schedule::default() }));
        let action = OperatorAction::Backups(BackupChange::Schedule(Path::of(path), coverage).into());
        let caller = Caller { principal: Some(user.to_owned()), ..Caller::default() };
        cluster.step(Event::Operator { call: CallId(0), caller, action });
        cluster.settle().unwrap();
        cluster.master.volumes.sources(std::iter::empty())[0].member.schedule.map(|schedule| schedule.keep)
    };
    assert_eq!(set(&mut cluster, "anna", "/", Some(9)), Some(9));
    assert_eq!(set(&mut cluster, "ci", "/", Some(10)), Some(10));
    assert_eq!(set(&mut cluster, "ci", "/app0/@host", None), Some(10));
    assert_eq!(cluster.severity_of("volume_purge_pending"), None);
    for (path, keep) in [("/", Some(2)), ("/", Some(1)), (PATH, None), (PATH, Some(3))] {
        assert_eq!(set(&mut cluster, "ci", path, keep), Some(10));
    }
    assert_eq!(cluster.severity_of("volume_purge_pending"), Some(Severity::Warning));
    assert_eq!(set(&mut cluster, "anna", PATH, Some(5)), Some(5));
    assert_eq!(set(&mut cluster, "ci", PATH, Some(4)), Some(5));
    cluster.clock_error = 8_000_000;
    cluster.pass(1);
    assert_eq!(set(&mut cluster, "ci", "/other", Some(4)), Some(5));
    cluster.pass(cluster.master.settings.backup_purge_delay.as_secs());
    assert_eq!(set(&mut cluster, "ci", PATH, Some(4)), Some(4));
}
