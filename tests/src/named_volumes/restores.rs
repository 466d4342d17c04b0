//! What a restored cluster doesn't know yet: the backups in its target, and the volumes of silent agents.

use master::logic::BackupChange;
use model::problems::Problem;
use model::volumes::{Demand, Obstacle, Terms};

use super::operations::PATH;
use super::{Cluster, HOSTS, can_write, with_volume};

impl Cluster {
    pub(super) fn find_problem(&self, kind: &str) -> Option<Problem> {
        self.master.problems().iter().find(|problem| problem.kind.as_str() == kind).cloned()
    }

    /// Lets the agents that are up return and report.
    fn await_agents(&mut self) {
        self.settle().unwrap();
        (0..4).for_each(|_| self.pass(6));
    }

    /// Why the scheduler places no workload with this volume.
    fn find_obstacle(&self, path: &str) -> Option<Obstacle> {
        let mounts = [(path.to_owned(), true)].into();
        self.known.map.place(&Demand { workload: "/app0".to_owned(), mounts, terms: Terms::single() }).err()
    }
}

#[test]
fn only_new_volumes_wait_until_the_target_is_scanned_or_removed() {
    for way_on in [BackupChange::Found(Vec::new()), BackupChange::Target(None)] {
        let mut cluster = with_volume(0);
        cluster.is_server = true;
        cluster.set_target("/backups");
        cluster.backup = cluster.registry.clone();
        for start in [Cluster::restore, Cluster::elect] {
            start(&mut cluster);
            cluster.await_agents();
            assert!(matches!(cluster.find_obstacle("/v1"), Some(Obstacle::Unscanned { .. })));
            assert!(cluster.find_problem("volumes_unknown").unwrap().remedy.contains("target remove"));
            // The master also refuses a launch that ignores the rule.
            cluster.launch(1, false);
            cluster.settle().unwrap();
            assert!(!cluster.lines.contains_key("/v1"));
            assert!(can_write(&mut cluster, 0));
        }
        cluster.change_backups(way_on);
        assert!(cluster.find_problem("volumes_unknown").is_none());
        assert!(can_write(&mut cluster, 1));
    }
}

#[test]
fn a_volume_that_has_moved_to_a_silent_agent_is_not_called_deleted() {
    let mut cluster = with_volume(0);
    cluster.backup = cluster.registry.clone();
    let from = cluster.holder();
    let to = (from + 1) % HOSTS;
    let old = cluster.master.volumes.map.copies(PATH)[0].id.clone();
    cluster = cluster.with_moved_volume();
    cluster.hosts[from].retire(PATH, &old);
    assert!(can_write(&mut cluster, 0));

    cluster.hosts[to].is_down = true;
    for start in [Cluster::restore, Cluster::elect] {
        start(&mut cluster);
        cluster.await_agents();
        assert!(matches!(cluster.find_obstacle(PATH), Some(Obstacle::Unconfirmed { .. })));
        let Problem { cause, remedy, .. } = cluster.find_problem("volume_missing").unwrap();
        assert!(cause.contains("has not reported") && !remedy.contains("tepui volume"), "{cause}; {remedy}");
    }
    cluster.hosts[to].is_down = false;
    cluster.await_agents();
    assert!(cluster.find_problem("volume_missing").is_none());
    assert!(can_write(&mut cluster, 0));
}
