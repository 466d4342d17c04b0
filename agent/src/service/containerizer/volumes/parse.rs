//! Parses the volumes of a task, from Mesos' messages and from parameters of `docker run`. Does no I/O.

use std::path::PathBuf;

use ::api::labels::PROJECT_PATHS_LABEL;
use model::named_volumes::{VolumePath, check_driver, named_source};
use model::volumes::read_label;
use runtime::{MemoryDir, Secret, Volume, VolumeSource};
use wire::v1;
use wire::v1::mount_propagation::Mode as Propagation;
use wire::v1::volume::Mode;
use wire::v1::volume::source::{Type, sandbox_path};

use super::super::image::volume_image;
use super::super::parameters;
use super::super::spec::unsupported;

/// Maximum number of bytes of a task's secrets in total, since they are sent to the keeper at each start.
const MAX_SECRET_BYTES: usize = 512 << 10;

/// A volume as a task asks for it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct WantedVolume {
    pub(super) volume: Volume,
    /// The source is a path in the sandbox of the task's executor.
    pub(super) is_in_parent: bool,
}

/// The volumes of a task's container and of its parameters, as Mesos' messages.
pub(super) fn messages(task: &v1::TaskInfo) -> Result<Vec<v1::Volume>, String> {
    let container_volumes = task.container.iter().flat_map(|container| &container.volumes).cloned();
    Ok(container_volumes.chain(parameters::options(task)?.run.volumes).collect())
}

/// Whether a task mounts a named volume, and only read-only.
pub(crate) fn is_mounted_read_only(task: &v1::TaskInfo, volume: &VolumePath) -> bool {
    let names = [volume.relative(), volume.relative().rsplit('/').next().unwrap_or_default()];
    let mut mounts = messages(task).unwrap_or_default();
    mounts.retain(|mount| {
        named_source(mount).is_some_and(|source| names.contains(&source.name.trim_start_matches('/')))
    });
    !mounts.is_empty() && mounts.iter().all(|mount| mount.mode() == Mode::Ro)
}

/// Whether a task mounts a named volume or a host path with write access.
pub(crate) fn mounts_data(task: &v1::TaskInfo) -> bool {
    messages(task).unwrap_or_default().iter().filter(|mount| mount.mode() != Mode::Ro).any(|mount| {
        named_source(mount).is_some()
            || read(mount).is_ok_and(|wanted| matches!(wanted.volume.source, VolumeSource::Host(_)))
    })
}

/// The writable paths of a task's Compose project on the host, except those inside another one.
pub(crate) fn project_paths(task: &v1::TaskInfo) -> Vec<PathBuf> {
    let targets: Vec<PathBuf> = read_label(task.labels.as_ref(), PROJECT_PATHS_LABEL);
    let mut paths = Vec::new();
    for WantedVolume { volume, .. } in volumes(task).unwrap_or_default() {
        if let VolumeSource::Host(path) = volume.source
            && !volume.read_only
            && targets.contains(&volume.target)
        {
            paths.push(path);
        }
    }

    paths.sort();
    paths.dedup_by(|inner, outer| inner.starts_with(outer));
    paths
}

/// All volumes but images and the [named](super::named) ones.
pub(super) fn volumes(task: &v1::TaskInfo) -> Result<Vec<WantedVolume>, String> {
    let options = parameters::options(task)?.run;
    let messages = messages(task)?;
    let unnamed: Vec<&v1::Volume> = messages
        .iter()
        .filter(|volume| named_source(volume).is_none() && volume_image(volume).is_none())
        .collect();

    let secret_size = |volume: &&v1::Volume| {
        let secret_size = volume.source.as_ref()?.secret.as_ref()?;
        Some(secret_size.value.as_ref()?.data.len())
    };
    if unnamed.iter().filter_map(secret_size).sum::<usize>() > MAX_SECRET_BYTES {
        let limit = MAX_SECRET_BYTES >> 10;
        return Err(format!("The secrets of the task's volumes have more than {limit} kB"));
    }

    let mut volumes = unnamed.into_iter().map(read).collect::<Result<Vec<_>, _>>()?;
    volumes.extend(options.tmpfs.iter().map(|tmpfs| {
        let source = VolumeSource::Memory(MemoryDir {
            max_bytes: tmpfs.max_bytes,
            mode: tmpfs.mode,
            uid: tmpfs.uid,
            gid: tmpfs.gid,
            executable: tmpfs.executable,
        });
        let volume = Volume { target: tmpfs.path.as_str().into(), source, read_only: false };
        WantedVolume { volume, is_in_parent: false }
    }));
    Ok(volumes)
}

/// Converts one volume that is neither named nor an image.
fn read(volume: &v1::Volume) -> Result<WantedVolume, String> {
    let source = match (&volume.host_path, &volume.image, &volume.source) {
        (Some(path), None, None) if path.starts_with('/') => VolumeSource::Host(path.into()),
        // Mesos: in this older form a relative path is below the sandbox.
        (Some(path), None, None) => VolumeSource::Sandbox(path.into()),
        (None, None, Some(source)) => of_source(source)?,
        _ => {
            return Err(
                "Exactly one of 'host_path', 'image' and 'source' should be set for volume".to_owned()
            );
        }
    };
    let read_only = match Mode::try_from(volume.mode) {
        Ok(mode) => mode == Mode::Ro,
        Err(_) => return Err("The mode of a volume must be RW or RO".to_owned()),
    };
    let sandbox = volume.source.as_ref().filter(|source| source.r#type() == Type::SandboxPath);
    let sandbox = sandbox.and_then(|source| source.sandbox_path.as_ref());
    let is_in_parent = sandbox.is_some_and(|sandbox| sandbox.r#type() == sandbox_path::Type::Parent);
    let volume = Volume { target: volume.container_path.as_str().into(), source, read_only };
    Ok(WantedVolume { volume, is_in_parent })
}

fn of_source(source: &v1::volume::Source) -> Result<VolumeSource, String> {
    let kind = source.r#type();
    let lacking = || format!("A volume of type {} is missing the matching source field", kind.as_str_name());

    match kind {
        Type::HostPath => {
            let host = source.host_path.as_ref().ok_or_else(lacking)?;
            if host
                .mount_propagation
                .as_ref()
                .is_some_and(|propagation| propagation.mode() == Propagation::Bidirectional)
            {
                return Err(unsupported("mount_propagation BIDIRECTIONAL"));
            }
            if !host.path.starts_with('/') {
                // Same message as in Mesos.
                return Err(format!("Path '{}' in HOST_PATH volume is not absolute", host.path));
            }
            Ok(VolumeSource::Host(host.path.as_str().into()))
        }
        Type::SandboxPath => {
            let sandbox = source.sandbox_path.as_ref().ok_or_else(lacking)?;
            match sandbox.r#type() {
                sandbox_path::Type::Self_ | sandbox_path::Type::Parent => {
                    Ok(VolumeSource::Sandbox(sandbox.path.as_str().into()))
                }
                sandbox_path::Type::Unknown => Err("Unknown SANDBOX_PATH volume type".to_owned()),
            }
        }
        Type::Secret => {
            let secret = source.secret.as_ref().ok_or_else(lacking)?;
            let is_reference = secret.r#type() == v1::secret::Type::Reference;
            let value = if is_reference { None } else { secret.value.as_ref() };
            let value = value.ok_or(
                "A volume refers to a secret by its name, which only the master resolves, when it launches a task; give it by value",
            )?;
            Ok(VolumeSource::Secret(Secret::new(value.data.to_vec())))
        }
        Type::DockerVolume => {
            // Docker: an absolute path in place of a name is a bind mount.
            let docker = source.docker_volume.as_ref().ok_or_else(lacking)?;
            check_driver(docker.driver()).map_err(|why| format!("Can't mount {}: {why}", docker.name))?;
            Ok(VolumeSource::Host(docker.name.as_str().into()))
        }
        Type::CsiVolume => Err(unsupported("a CSI volume")),
        Type::Unknown => Err("A volume has a source without a type".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a task with these volumes, given as JSON.
    fn wanted(volumes: &str) -> Result<Vec<WantedVolume>, String> {
        let text = format!(r#"{{"type":"MESOS","volumes":[{volumes}]}}"#);
        let container: v1::ContainerInfo = wire::json::from_slice(text.as_bytes()).unwrap();
        super::volumes(&v1::TaskInfo { container: Some(container), ..Default::default() })
    }

    fn read(volumes: &str) -> Result<Vec<Volume>, String> {
        Ok(wanted(volumes)?.into_iter().map(|wanted| wanted.volume).collect())
    }

    fn of(kind: &str, field: &str) -> String {
        format!(r#"{{"mode":"RO","container_path":"/c","source":{{"type":"{kind}",{field}}}}}"#)
    }

    #[test]
    fn only_the_outermost_writable_paths_of_the_project_count() {
        let mounts =
            [("/a", "/p/x/in", "RW"), ("/b", "/p/x", "RW"), ("/c", "/p/y", "RO"), ("/d", "/srv", "RW")];
        let mounts = mounts.map(|(target, path, mode)| v1::Volume {
            container_path: target.to_owned(),
            host_path: Some(path.to_owned()),
            mode: Mode::from_str_name(mode).unwrap().into(),
            ..v1::Volume::default()
        });
        let label =
            v1::Label { key: PROJECT_PATHS_LABEL.to_owned(), value: Some(r#"["/a","/b/","/c"]"#.to_owned()) };
        let mut task = v1::TaskInfo::default();
        task.container.get_or_insert_default().volumes.extend(mounts);
        task.labels.get_or_insert_default().labels.push(label);

        assert_eq!(project_paths(&task), [PathBuf::from("/p/x")]);
    }

    #[test]
    fn only_a_writable_mount_outside_the_sandbox_is_data() {
        for (path, mode, is_data) in
            [("/srv", Mode::Rw, true), ("/srv", Mode::Ro, false), ("tmp", Mode::Rw, false)]
        {
            let mut task = v1::TaskInfo::default();
            task.container.get_or_insert_default().volumes.push(v1::Volume {
                container_path: "/data".to_owned(),
                host_path: Some(path.to_owned()),
                mode: mode.into(),
                ..v1::Volume::default()
            });

            assert_eq!(mounts_data(&task), is_data, "{path} {mode:?}");
        }
    }

    #[test]
    fn every_volume_source_type_is_parsed() {
        assert_eq!(read(""), Ok(Vec::new()));
        let host = || VolumeSource::Host("/h".into());
        let sandbox = || VolumeSource::Sandbox("a/b".into());
        let volume =
            |target: &str, source, read_only| Ok(vec![Volume { target: target.into(), source, read_only }]);
        for (volumes, expected) in [
            (r#"{"mode":"RW","container_path":"c","host_path":"/h"}"#.to_owned(), volume("c", host(), false)),
            (
                r#"{"mode":"RO","container_path":"/c","host_path":"a/b"}"#.to_owned(),
                volume("/c", sandbox(), true),
            ),
            (of("HOST_PATH", r#""host_path":{"path":"/h"}"#), volume("/c", host(), true)),
            (of("DOCKER_VOLUME", r#""docker_volume":{"name":"/h"}"#), volume("/c", host(), true)),
            (of("DOCKER_VOLUME", r#""docker_volume":{"name":"h"}"#), Ok(Vec::new())),
            (
                of("SANDBOX_PATH", r#""sandbox_path":{"type":"SELF","path":"a/b"}"#),
                volume("/c", sandbox(), true),
            ),
            (
                of("SECRET", r#""secret":{"type":"VALUE","value":{"data":"aHVzaA=="}}"#),
                volume("/c", VolumeSource::Secret(Secret::new("hush")), true),
            ),
        ] {
            assert_eq!(read(&volumes), expected, "{volumes}");
        }
    }

    #[test]
    fn sandbox_volume_can_refer_to_the_parent() {
        for (kind, is_in_parent) in [("SELF", false), ("PARENT", true)] {
            let path = format!(r#""sandbox_path":{{"type":"{kind}","path":"a/b"}}"#);
            let [parsed] = wanted(&of("SANDBOX_PATH", &path)).unwrap().try_into().unwrap();
            assert_eq!(
                (parsed.is_in_parent, parsed.volume.source),
                (is_in_parent, VolumeSource::Sandbox("a/b".into()))
            );
            // Only the field that the type names counts.
            let both = of("HOST_PATH", &format!(r#"{path},"host_path":{{"path":"/h"}}"#));
            assert!(!wanted(&both).unwrap()[0].is_in_parent);
        }
    }

    #[test]
    fn invalid_volumes_are_reported() {
        let image = r#"{"mode":"RO","container_path":"/c","host_path":"/h","image":{"type":"DOCKER"}}"#;
        let large = "QUFB".repeat(MAX_SECRET_BYTES / 3 + 1);
        for (volumes, why) in [
            (r#"{"mode":"RO","container_path":"/c"}"#.to_owned(), "Exactly one of"),
            (image.to_owned(), "Exactly one of"),
            (of("HOST_PATH", r#""host_path":{"path":"h"}"#), "'h' in HOST_PATH volume is not absolute"),
            (
                of("HOST_PATH", r#""host_path":{"path":"/h","mount_propagation":{"mode":"BIDIRECTIONAL"}}"#),
                "BIDIRECTIONAL",
            ),
            (of("SANDBOX_PATH", r#""sandbox_path":{"path":"a"}"#), "Unknown"),
            (of("SECRET", r#""secret":{"type":"REFERENCE","reference":{"name":"a"}}"#), "by value"),
            (of("SECRET", &format!(r#""secret":{{"type":"VALUE","value":{{"data":"{large}"}}}}"#)), "512 kB"),
            (of("DOCKER_VOLUME", r#""docker_volume":{"driver":"rexray","name":"/db"}"#), "driver 'rexray'"),
            (of("CSI_VOLUME", r#""csi_volume":{"plugin_name":"p"}"#), "CSI"),
            (of("HOST_PATH", r#""secret":{"type":"VALUE"}"#), "HOST_PATH is missing"),
        ] {
            let error = read(&volumes).unwrap_err();
            assert!(error.contains(why), "{volumes}: {error}");
        }
    }

    #[test]
    fn docker_parameter_volumes_are_mounted_last() {
        let parameter =
            |key: &str, value: &str| v1::Parameter { key: key.to_owned(), value: value.to_owned() };
        let docker = v1::container_info::DockerInfo {
            parameters: vec![parameter("tmpfs", "/run:size=1m,uid=7,gid=8"), parameter("volume", "/h:/c:ro")],
            ..Default::default()
        };
        let container = v1::ContainerInfo { docker: Some(docker), ..Default::default() };
        let task = v1::TaskInfo { container: Some(container), ..Default::default() };
        let memory = MemoryDir { max_bytes: Some(1 << 20), mode: 0o1777, uid: 7, gid: 8, executable: false };
        let expected = [
            Volume { target: "/c".into(), source: VolumeSource::Host("/h".into()), read_only: true },
            Volume { target: "/run".into(), source: VolumeSource::Memory(memory), read_only: false },
        ];
        let volumes = super::volumes(&task).unwrap().into_iter().map(|wanted| wanted.volume);
        assert_eq!(volumes.collect::<Vec<_>>(), expected);
    }
}
