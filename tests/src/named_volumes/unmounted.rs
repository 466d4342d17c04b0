//! Volumes that a workload no longer mounts.

use super::Cluster;

impl Cluster {
    /// Launches a version of `/db` that mounts only this volume.
    fn deploy(&mut self, volume: usize, keeps_running: bool) {
        self.launch_workload("/db".to_owned(), volume, true, keeps_running);
        self.settle().unwrap();
    }

    /// The paths of the volumes that `/db` ties together.
    fn tied_volumes(&self) -> Vec<&str> {
        let tied =
            self.master.volumes.map.all().filter(|copy| copy.tied_workloads().any(|user| user == "/db"));
        tied.map(|copy| copy.path.as_str()).collect()
    }
}

#[test]
fn a_volume_is_untied_once_no_task_mounts_it_and_a_rollback_finds_its_data() {
    let mut cluster = Cluster::new(0, true);
    cluster.hosts[1..].iter_mut().for_each(|host| host.is_down = true);
    cluster.elect();
    cluster.settle().unwrap();
    cluster.deploy(0, false);
    cluster.deploy(0, true);
    cluster.deploy(1, false);
    cluster.pass(6);
    assert_eq!(cluster.tied_volumes(), ["/v0", "/v1"]);

    cluster.hosts[0].stop_writers();
    cluster.disconnect(0);
    cluster.settle().unwrap();
    cluster.pass(6);
    cluster.settle().unwrap();
    cluster.elect();
    cluster.settle().unwrap();
    assert_eq!(cluster.tied_volumes(), ["/v1"]);

    cluster.deploy(0, false);
    assert_eq!(cluster.tied_volumes(), ["/v0"]);
    assert_eq!(cluster.lines["/v0"], 2);
}
