//! Tests of the checkpoint of resources, and of the files of volumes.

use std::fs;

use super::*;

fn volume(role: &str, id: &str) -> Resource {
    let text = format!(
        r#"{{"name":"disk","type":"SCALAR","scalar":{{"value":1}},"reservations":[{{"type":"DYNAMIC","role":"{role}"}}],
        "disk":{{"persistence":{{"id":"{id}"}}}}}}"#
    );
    Resource::from_wire(&wire::json::from_slice(text.as_bytes()).unwrap()).unwrap()
}

fn saved(volumes: &[&Resource]) -> SavedResources {
    SavedResources { checkpointed: volumes.iter().copied().cloned().collect(), operations: Vec::new() }
}

/// A work directory with the volume `v` of the role `db/a`, and a file in it.
fn with_volume() -> (tempfile::TempDir, ResourcesFile, Resource, PathBuf) {
    let work = tempfile::tempdir().unwrap();
    let (mut file, resource) = (ResourcesFile::new(Paths::new(work.path())), volume("db/a", "v"));
    file.write(&saved(&[&resource]), &[VolumeChange::Create(resource.clone())]).unwrap();
    let data = work.path().join("volumes/roles/db a/v/data");
    fs::write(&data, "rows").unwrap();
    (work, file, resource, data)
}

fn restart(work: &tempfile::TempDir) -> Result<SavedResources, CheckpointError> {
    ResourcesFile::new(Paths::new(work.path())).load()
}

#[test]
fn a_volume_that_is_created_again_is_empty() {
    let (work, mut file, resource, data) = with_volume();
    assert_eq!(restart(&work).unwrap(), saved(&[&resource]));
    file.write(&saved(&[]), &[VolumeChange::Destroy(resource.clone())]).unwrap();
    assert_eq!(restart(&work).unwrap(), saved(&[]));
    file.write(&saved(&[&resource]), &[VolumeChange::Create(resource.clone())]).unwrap();
    assert_eq!(fs::read_dir(data.parent().unwrap()).unwrap().count(), 0);
}

#[test]
fn volume_files_are_kept_if_the_destroy_checkpoint_fails() {
    let (work, mut file, resource, data) = with_volume();
    // The temporary file can't be created.
    fs::create_dir(work.path().join("meta/resources/reservations.info.tmp")).unwrap();
    file.write(&saved(&[]), &[VolumeChange::Destroy(resource.clone())]).unwrap_err();
    assert_eq!(restart(&work).unwrap(), saved(&[&resource]));
    assert!(data.exists());
}

#[test]
fn restart_completes_checkpointed_operations() {
    for to in [None, Some(volume("web", "v"))] {
        let (work, file, resource, data) = with_volume();
        let departures = vec![Departure { from: resource.to_wire(), to: to.as_ref().map(Resource::to_wire) }];
        file.store(&ResourcesRecord { is_present: true, departures, ..Default::default() }).unwrap();
        restart(&work).unwrap();
        assert!(!data.exists());
        assert_eq!(work.path().join("volumes/roles/web/v/data").exists(), to.is_some());
        // It is done once: files that an operator restores are not deleted.
        fs::create_dir_all(&data).unwrap();
        restart(&work).unwrap();
        assert!(data.exists());
    }
}

#[test]
fn moving_a_volume_never_overwrites_other_files() {
    let (work, mut file, from, data) = with_volume();
    fs::create_dir_all(work.path().join("volumes/roles/web/v/old")).unwrap();
    let to = volume("web", "v");
    let error = file.write(&saved(&[&to]), &[VolumeChange::Move { from, to: to.clone() }]).unwrap_err();
    assert!(error.chain().contains("not empty") && data.exists(), "{}", error.chain());
}

#[test]
fn volume_files_survive_a_corrupt_checkpoint() {
    let (work, _, resource, data) = with_volume();
    fs::write(work.path().join("meta/resources/reservations.info"), "rubbish").unwrap();
    assert!(matches!(restart(&work), Err(CheckpointError::Damaged { .. })));
    let mut file = ResourcesFile::new(Paths::new(work.path()));
    file.write(&saved(&[&resource]), &[VolumeChange::Create(resource.clone())]).unwrap();
    assert!(data.exists());
}

#[test]
fn a_mount_disk_must_be_mounted_and_apart_from_the_work_directory() {
    let (work, mut file, ..) = with_volume();
    let empty = tempfile::tempdir().unwrap();
    for (root, why) in
        [(empty.path(), "no filesystem is mounted"), (work.path().parent().unwrap(), "--work_dir")]
    {
        let mut message = volume("db", "m").to_wire();
        let source = format!(r#"{{"type":"MOUNT","mount":{{"root":"{}"}}}}"#, root.display());
        message.disk.as_mut().unwrap().source = Some(wire::json::from_slice(source.as_bytes()).unwrap());
        let resource = Resource::from_wire(&message).unwrap();
        let error = file.write(&saved(&[&resource]), &[VolumeChange::Create(resource.clone())]).unwrap_err();
        assert!(error.chain().contains(why), "{}", error.chain());
    }
}
