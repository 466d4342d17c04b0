//! Hosts that go back to a snapshot from before the last backup of their volumes.

use master::logic::BackupChange;
use model::volumes::marks::Marking;
use model::volumes::operations::{OldCopy, Part, Plan, Source};
use model::volumes::transfers::VolumeRef;

use super::operations::PATH;
use super::{Cluster, HOSTS, VOLUMES, can_write, with_volume};

const REVERTED: &str = "volume_reverted";

fn volume(path: &str) -> VolumeRef {
    VolumeRef { role: "*".to_owned(), name: path.to_owned() }
}

impl Cluster {
    fn agent_id(&self, index: usize) -> String {
        self.hosts[index].id.as_ref().expect("the host has registered").to_string()
    }

    /// The master's clock is arbitrary.
    fn raise_mark(&mut self, index: usize, path: &str, lines: u64) {
        let expected = self.master.volumes.expected_marks(&self.agent_id(index), &[volume(path)]);
        let marking = Marking { expected, time_ms: self.random.below(1000) };
        self.hosts[index].raise_mark(path, &marking, lines);
    }

    /// Backs up what the master would on a host.
    pub(super) fn back_up_host(&mut self, index: usize) -> Result<(), String> {
        let agent = self.agent_id(index);
        let sources = self.master.volumes.sources(std::iter::empty());
        for source in sources.into_iter().filter(|source| source.agent == agent) {
            let path = &source.member.volume.name;
            let Some((lines, _)) = self.hosts[index].read(path) else { continue };
            if self.hosts[index].is_old(path) {
                return Err(format!("the old data of {path} gets a backup"));
            }
            self.raise_mark(index, path, lines);
            self.change_backups(BackupChange::Ended(vec![source.member], None));
        }
        Ok(())
    }

    /// Reverts a host just after a backup. The master has not heard from it since.
    pub(super) fn revert(&mut self, index: usize) -> Result<(), String> {
        self.back_up_host(index)?;
        self.disconnect(index);
        self.hosts[index].revert();
        Ok(())
    }

    /// Requires that exactly the reverted volumes wait, and restores or accepts each.
    pub(super) fn decide_about_reverts(&mut self) -> Result<(), String> {
        for path in (0..VOLUMES).map(|number| format!("/v{number}")) {
            for index in 0..HOSTS {
                let is_old = self.hosts[index].is_old(&path);
                if is_old != self.master.volumes.is_reverted(&self.agent_id(index), &volume(&path)) {
                    return Err(format!("{path} is old: {is_old}, but {:?}", self.master.volumes));
                }
                if is_old {
                    let (accepted, _) = self.hosts[index].read(&path).expect("the host has the volume");
                    let saved = self.lines.get(&path).copied().unwrap_or(0);
                    let lines = if self.pick(2) == 0 { accepted } else { saved };
                    self.lines.insert(path.clone(), lines);
                    self.raise_mark(index, &path, lines);
                }
            }
        }
        self.settle()
    }
}

#[test]
fn a_reverted_volume_waits_for_a_decision_that_outlasts_a_restore() {
    for has_new_id in [false, true] {
        let mut cluster = with_volume(0);
        let index = cluster.holder();
        cluster.revert(index).unwrap();
        if has_new_id {
            cluster.hosts[index].change_identity(2, 99);
        }
        assert!(!can_write(&mut cluster, 0));
        cluster.elect();
        assert!(!can_write(&mut cluster, 0));
        let remedy = cluster.find_problem(REVERTED).unwrap().remedy;
        assert!(remedy.contains("restore /v0 --backup=latest") && remedy.contains("forget /v0`"), "{remedy}");

        cluster.backup = cluster.registry.clone();
        cluster.decide_about_reverts().unwrap();
        cluster.restore();
        assert!(can_write(&mut cluster, 0) && cluster.find_problem(REVERTED).is_none());
        assert_eq!(cluster.master.volumes.sources(std::iter::empty())[0].member.reverts.len(), 1);
    }
}

#[test]
fn only_the_agent_stops_a_launch_that_precedes_its_report() {
    for ignores_marks in [false, true] {
        let mut cluster = with_volume(0);
        let index = cluster.holder();
        cluster.back_up_host(index).unwrap();
        cluster.hosts[index].ignores_marks = ignores_marks;
        cluster.hosts[index].revert();
        cluster.launch(0, true);
        assert_eq!(cluster.settle().is_err(), ignores_marks);
    }
}

#[test]
fn a_reverted_volume_loses_its_running_tasks_and_does_not_move() {
    let mut cluster = Cluster::with_app(0);
    let index = cluster.holder();
    cluster.revert(index).unwrap();
    cluster.settle().unwrap();
    assert!(cluster.hosts[index].writers().is_empty());

    let record = &cluster.master.volumes.map.copies(PATH)[0];
    let old = Some(OldCopy { agent_id: record.agent_id.clone(), id: record.id.clone() });
    let parts = vec![Part { volume: volume(PATH), source: Source::OldCopy, old, successor: None }];
    let plan =
        Plan { id: "1".to_owned(), agent_id: cluster.agent_id((index + 1) % HOSTS), parts, handover: None };
    for is_decided in [false, true] {
        cluster.change_backups(BackupChange::Begin { plan: plan.clone(), author: "anna".to_owned() });
        assert_eq!(cluster.master.volumes.operation("1").is_some(), is_decided);
        cluster.decide_about_reverts().unwrap();
    }
}
