//! The empty mount point of a detached disk, which its agent reports as another copy of the volume.

use model::volumes::VolumeRecord;

use super::{Cluster, can_write, with_volume};

const MOUNT_POINT: &str = "00000000000b";

impl Cluster {
    /// Detaches the disk with `/v0`, and returns its host.
    fn leave_mount_point(&mut self) -> usize {
        let index = self.hosts.iter().position(|host| host.has("/v0")).unwrap();
        self.hosts[index].mount(false);
        self.hosts[index].install("/v0", MOUNT_POINT, 0);
        self.settle().unwrap();
        index
    }

    /// For each copy of `/v0`, whether it is lost.
    fn losses(&self) -> Vec<bool> {
        self.master.volumes.map.copies("/v0").iter().map(VolumeRecord::is_lost).collect()
    }
}

#[test]
fn a_mount_point_is_forgotten_when_its_disk_returns() {
    for is_removed_first in [false, true] {
        let mut cluster = with_volume(0);
        let index = cluster.leave_mount_point();
        assert_eq!(cluster.losses(), [true, false]);

        if is_removed_first {
            cluster.hosts[index].remove_directory("/v0");
            cluster.settle().unwrap();
        }
        cluster.hosts[index].mount(true);
        cluster.settle().unwrap();
        assert_eq!(cluster.losses(), [false], "removed first: {is_removed_first}");
        assert!(can_write(&mut cluster, 0));
    }
}

#[test]
fn an_unused_volume_stays_missing_while_its_mount_point_is_reported() {
    let mut cluster = Cluster::new(0, true);
    cluster.elect();
    cluster.hosts[0].install("/v0", "00000000000a", 1);
    cluster.settle().unwrap();
    cluster.leave_mount_point();

    cluster.disconnect(0);
    cluster.settle().unwrap();
    assert_eq!(cluster.losses(), [true, false]);
}
