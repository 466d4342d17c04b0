//! `--volume` and `--image_volume` of `tepui run`: paths of the agent's host, named volumes and images.

use std::collections::BTreeSet;

use command_line::invocation::CommandError;
use model::flags::invalid_flag;
use model::named_volumes::{NamedVolume, VolumeError, named_source};
use sdk::launch::{HostVolume, TaskDescription, image_volume};
use security::access::Path;
use wire::v1::volume::Mode;

use super::team::labeled_path;

/// Adds the named volumes among `texts` to the task's container, and returns the others.
pub fn read(task: &mut TaskDescription, texts: &[String]) -> Result<Vec<HostVolume>, CommandError> {
    let mut host_volumes = Vec::new();
    for text in texts {
        let refuse = |why: &str| CommandError::from(invalid_flag("volume", text, why));
        let parts: Vec<&str> = text.split(':').collect();
        let (source, container, mode) = match parts[..] {
            [source, container] | [source, container, "rw"] if !container.is_empty() => {
                (source, container, Mode::Rw)
            }
            [source, container, "ro"] if !container.is_empty() => (source, container, Mode::Ro),
            _ => return Err(refuse("expected /host/path:/container/path, name:/container/path or …:ro")),
        };

        // Docker: such paths are relative to the caller's directory, and other words are names of volumes.
        let host = if matches!(source.split('/').next(), Some("." | "..")) {
            let absolute =
                std::fs::canonicalize(source).map_err(|error| refuse(&format!("{source}: {error}")))?;
            absolute.into_os_string().into_string().map_err(|_| refuse("the path is not valid UTF-8"))?
        } else if source.starts_with('/') {
            source.to_owned()
        } else if source.starts_with(['~', '$']) {
            return Err(refuse("the shell did not expand this path; write it in full"));
        } else {
            let named = NamedVolume::new(source)
                .map_err(|why| refuse(&format!("{why}; a path on the host begins with /, ./ or ../")))?;
            task.container_mut().volumes.push(named.to_wire(container, mode));
            continue;
        };
        host_volumes.push(HostVolume { host, container: container.to_owned(), writable: mode == Mode::Rw });
    }

    // `:ro` means what it does in Docker, whatever the container's type.
    let has_label = task.labels.iter().any(|(key, _)| key == api::labels::PROPAGATION_LABEL);
    if !has_label && host_volumes.iter().any(|volume| !volume.writable) {
        super::container::add_label(task, (api::labels::PROPAGATION_LABEL, "[]"));
    }
    Ok(host_volumes)
}

/// Turns the bind mounts whose sources are among the paths of these named volumes into mounts of those.
pub fn replace_host_paths(
    task: &mut TaskDescription,
    role: &str,
    named_paths: &BTreeSet<String>,
) -> Result<(), CommandError> {
    let mounts: Vec<HostVolume> =
        task.volumes.extract_if(.., |mount| named_paths.contains(&mount.host)).collect();
    for HostVolume { host, container, writable } in mounts {
        let refuse = |why: VolumeError| invalid_flag("volume", &host, &why.to_string());
        let volume = NamedVolume::at(&host, home(task, role).as_str()).map_err(refuse)?;
        task.container_mut()
            .volumes
            .push(volume.to_wire(&container, if writable { Mode::Rw } else { Mode::Ro }));
    }
    Ok(())
}

/// The top-level path of the task's label or role, to which plain volume names belong.
fn home(task: &TaskDescription, role: &str) -> Path {
    labeled_path(task).unwrap_or_else(|| Path::of_role(role, None)).top_level()
}

/// Adds images as volumes to the task's container.
pub fn read_images(task: &mut TaskDescription, texts: &[String], pull: bool) -> Result<(), CommandError> {
    for text in texts {
        let (rest, writable) = match text.trim().rsplit_once(':') {
            Some((rest, mode @ ("ro" | "rw"))) => (rest, mode == "rw"),
            _ => (text.trim(), false),
        };
        let parts = rest.rsplit_once(':').filter(|(image, path)| !image.is_empty() && path.starts_with('/'));
        let why = "expected an image and an absolute path, such as shop/model:7:/models";
        let (image, path) = parts.ok_or_else(|| invalid_flag("image_volume", text, why))?;
        task.container_mut().volumes.push(image_volume(path, image, pull, writable));
    }
    Ok(())
}

/// Puts plain names into the top-level path of the task's label or role. An agent would take a label such as `/shop`
/// for the id of an app outside of groups.
pub fn qualify(task: &mut TaskDescription, role: &str) {
    let home = home(task, role);
    let volumes = task.container.iter_mut().flat_map(|container| &mut container.volumes);
    let named = volumes.filter(|volume| named_source(volume).is_some());
    let sources = named.filter_map(|volume| volume.source.as_mut()?.docker_volume.as_mut());
    for source in sources {
        if !home.is_root() && !source.name.contains('/') {
            source.name = format!("{}/{}", &home.as_str()[1..], source.name);
        }
    }
}

#[cfg(test)]
mod tests {
    use security::access::PATH_LABEL;

    use super::*;

    #[test]
    fn volume_paths_may_be_relative_to_the_current_directory() {
        let host =
            |text: &str| Some(read(&mut TaskDescription::default(), &[text.to_owned()]).ok()?.remove(0).host);
        let here = std::env::current_dir().unwrap().canonicalize().unwrap();
        assert_eq!(host("/srv/../a:/b"), Some("/srv/../a".to_owned()));
        assert_eq!(host(".:/b"), here.to_str().map(str::to_owned));
        assert_eq!(host("./src/../src:/b:ro"), here.join("src").to_str().map(str::to_owned));
        for wrong in ["~/data:/b", ":/b", "./nothing-is-here:/b", "/a:", "/a"] {
            assert_eq!(host(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn names_of_images_may_have_colons() {
        let read = |text: &str| {
            let mut task = TaskDescription::default();
            read_images(&mut task, &[text.to_owned()], false).ok()?;
            let volume = task.container?.volumes.pop()?;
            Some(format!("{:?} {} {}", volume.mode(), volume.container_path, volume.image?.docker?.name))
        };
        assert_eq!(read("host:5000/model:7:/m").unwrap(), "Ro /m host:5000/model:7");
        assert_eq!(read("oci:/dir:/m:rw").unwrap(), "Rw /m oci:/dir");
        assert_eq!([read("model:7"), read(":/m"), read("model:/m:x")], [None, None, None]);
    }

    #[test]
    fn other_sources_are_named_volumes_under_the_task_path() {
        for (path, text, expected) in [
            ("/", "data:/d", "data"),
            ("/shop/web", "data:/d:ro", "shop/data"),
            ("/shop", "blog/a:/d", "blog/a"),
        ] {
            let labels = vec![(PATH_LABEL.to_owned(), path.to_owned())];
            let mut task = TaskDescription { labels, ..TaskDescription::default() };
            assert_eq!(read(&mut task, &[text.to_owned()]).ok(), Some(Vec::new()));
            qualify(&mut task, "*");
            assert_eq!(named_source(&task.container_mut().volumes[0]).unwrap().name, expected);
        }
    }
}
