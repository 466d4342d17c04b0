//! Warns if a container has other copies of mounted files than the project. On Docker it would see an edit at once, so
//! a reload would succeed here and change nothing.
//!
//! The comparison is with the task, not with its definition. Only a writable directory can have got new files since the
//! launch, which the last release tells. It costs two or three requests, and never fails a command.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use api::definition::Definition;
use client::{Master, Task, decoration};
use compose::build::{BuildOptions, LargeDirectory, packed_repository};
use compose::stack::Stack;
use compose::translate::{self, MountFacts, ids, stack_name};
use compose::{Node, Project};
use model::named_volumes::SUBPATH_OPTION;
use model::project_files::{SINGLE_FILE, SOURCE_PREFIX};
use model::secrets::copies::without_digest;
use model::stacks::StackRecord;
use stack::logic::release::Release;
use stack::progress::warn;
use stack::read::secrets;
use stack::with_timeout;

use super::build::pack;

/// Maximum number of files that a warning names.
const MAX_NAMED: usize = 3;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The secrets that carry the project's files, by their paths in the container.
type Copies = BTreeMap<String, String>;

/// The subpaths of the volumes that a container mounts, by their mount points.
type Subpaths<'a> = BTreeMap<&'a str, &'a str>;

/// Where a container sees a secret file. That of a subpath is listed as if the volume's top were at the mount point.
fn visible_path(listed: &str, subpaths: &Subpaths<'_>) -> String {
    let listed = Path::new(listed.trim_end_matches(SINGLE_FILE));
    // In reverse order, inner mount points come before those around them.
    let moved = subpaths.iter().rev().find_map(|(target, subpath)| {
        let target = Path::new(target);
        Some(target.join(listed.strip_prefix(target.join(subpath)).ok()?))
    });
    moved.as_deref().unwrap_or(listed).to_string_lossy().trim_end_matches('/').to_owned()
}

/// Takes the paths of mounts, each with the name of its secret.
fn copies(mounts: impl Iterator<Item = (String, String)>, subpaths: &Subpaths<'_>) -> Copies {
    let mut copies = Copies::new();
    for (path, secret) in mounts {
        if without_digest(&secret).is_some() {
            copies.insert(visible_path(&path, subpaths), secret);
        }
    }
    copies
}

fn copies_in(task: &Task) -> Copies {
    let volumes = task.container.volumes.iter();
    let mounts =
        volumes.map(|volume| (volume.container_path.clone(), volume.source.secret.reference.name.clone()));
    copies(mounts, &subpaths_in(task))
}

fn subpaths_in(task: &Task) -> Subpaths<'_> {
    let mut subpaths = Subpaths::new();
    for volume in &task.container.volumes {
        let options = &volume.source.docker_volume.driver_options.parameter;
        if let Some(option) = options.iter().find(|option| option.key == SUBPATH_OPTION) {
            subpaths.insert(volume.container_path.as_str(), option.value.as_str());
        }
    }
    subpaths
}

fn subpaths_of(definition: &Definition) -> Subpaths<'_> {
    let volumes = definition.volumes().iter();
    volumes
        .filter_map(|volume| Some((volume.container_path.as_str(), volume.external.get()?.subpath()?)))
        .collect()
}

/// Whether a path is that of a secret or config without a file. Its text may depend on the variables of this shell, and
/// Docker doesn't update it either.
fn is_generated(project: &Project, service: &Node, path: &str) -> bool {
    [("configs", &project.configs), ("secrets", &project.secrets)].into_iter().any(|(key, definitions)| {
        service.list(key).iter().any(|item| {
            let source = item.text("source").unwrap_or_default();
            let target = item.text("target").filter(|target| !target.is_empty()).unwrap_or(source);
            Path::new(path).ends_with(target)
                && definitions.get(source).is_some_and(|definition| definition.text("file").is_none())
        })
    })
}

/// The paths whose content differs, and those that only one side has in one of the `directories`. A directory counts only
/// if both sides have files in it: another checkout may lack it, and an earlier release may have mounted it differently.
fn differences(running: &Copies, local: &Copies, directories: &[&str]) -> BTreeSet<String> {
    let has_files =
        |copies: &Copies, directory: &str| copies.keys().any(|path| Path::new(path).starts_with(directory));
    let is_compared = |path: &str| {
        let enclosing =
            directories.iter().copied().filter(|directory| Path::new(path).starts_with(directory));
        let innermost = enclosing.max_by_key(|directory| directory.len());
        innermost.is_some_and(|directory| has_files(running, directory) && has_files(local, directory))
    };
    let differs = |path: &&String| match (running.get(*path), local.get(*path)) {
        (Some(old), Some(new)) => old != new,
        _ => is_compared(path),
    };
    running.keys().chain(local.keys()).filter(differs).cloned().collect()
}

/// A version of a service's project files.
struct Version<'a> {
    copies: Copies,
    subpaths: Subpaths<'a>,
    /// The images of large directories, by their mount points.
    images: BTreeMap<&'a str, &'a str>,
    /// When it was deployed, in seconds of Unix time.
    since: f64,
}

/// Takes the mount points and images of volumes.
fn packed_images<'a>(volumes: impl Iterator<Item = (&'a str, &'a str)>) -> BTreeMap<&'a str, &'a str> {
    let packed = volumes.filter(|(_, image)| packed_repository(image).is_some());
    packed.map(|(path, image)| (path.trim_start_matches(SOURCE_PREFIX), image)).collect()
}

impl<'a> Version<'a> {
    fn in_task(task: &'a Task) -> Version<'a> {
        let volumes = task.container.volumes.iter();
        let images =
            volumes.map(|volume| (volume.container_path.as_str(), volume.image.docker.name.as_str()));
        let since = task.statuses.first().and_then(|status| status.timestamp).unwrap_or(f64::INFINITY);
        Version { copies: copies_in(task), subpaths: subpaths_in(task), images: packed_images(images), since }
    }

    fn in_definition(definition: &'a Definition, since: f64) -> Version<'a> {
        let subpaths = subpaths_of(definition);
        let files = definition.secret_files().into_iter().map(|(path, file)| (path, file.source));
        let volumes = definition.volumes().iter();
        let images = volumes.map(|volume| (volume.container_path.as_str(), volume.image.as_str()));
        Version { copies: copies(files, &subpaths), subpaths, images: packed_images(images), since }
    }

    fn is_empty(&self) -> bool {
        self.copies.is_empty() && self.images.is_empty()
    }

    /// Whether it has another image of a large directory than its files would give. Blocks.
    fn is_outdated(&self, directory: &LargeDirectory) -> bool {
        let image = self.images.get(directory.target.as_str());
        image.is_some_and(|image| pack::has_changed(directory, image, self.since).unwrap_or(false))
    }
}

/// The paths in a version of a service that differ from the project.
fn outdated_paths(
    project: &Project,
    stack: &Stack,
    service: &str,
    version: &Version<'_>,
) -> BTreeSet<String> {
    let service_ids = ids(&stack.name, service);
    let object = stack.objects.iter().find(|object| service_ids.contains(&object.id));
    let (Some(object), Some(node)) = (object, project.services.get(service)) else { return BTreeSet::new() };
    let local = Version::in_definition(&object.definition, 0.0);
    let directories: Vec<&str> =
        node.list("volumes").iter().filter_map(|mount| mount.text("target")).collect();
    let mut paths = differences(&version.copies, &local.copies, &directories);
    paths.retain(|path| !is_generated(project, node, path));
    // A deployed mount may keep another place than a new one would get, and then the same files give another image.
    if local.subpaths != version.subpaths {
        return paths;
    }
    for directory in &stack.large_directories {
        if directory.service == service && version.is_outdated(directory) {
            paths.insert(directory.target.clone());
        }
    }
    paths
}

/// The definition of a service's app in the stack's last release, with its time; nothing if that can't be read.
async fn fetch_released(master: &Master, record: &StackRecord, service: &str) -> Option<(Definition, f64)> {
    let last = record.releases.first()?;
    let request = with_timeout(Some(REQUEST_TIMEOUT), async {
        master.release(&record.name, last.number).await?.as_ref().map(Release::parse).transpose()
    });
    let [app, _] = ids(&record.name, service);
    let release = decoration(request.await)??;
    Some((release.objects.iter().find(|object| object.id == app)?.typed(), last.time))
}

/// Whether a path is in a mount of a volume.
fn is_in_volume(definition: &Definition, path: &str) -> bool {
    let mut mounts = definition.volumes().iter().filter(|volume| volume.external_name().is_some());
    mounts.any(|volume| Path::new(path).starts_with(volume.container_path.as_str()))
}

/// The stack's record; an empty one if it can't be read.
async fn fetch_record(master: &Master, stack: &str) -> StackRecord {
    let request = with_timeout(Some(REQUEST_TIMEOUT), async { Ok(master.find_stacks(stack).await?) });
    decoration(request.await).unwrap_or_default().pop().unwrap_or_default()
}

/// Warns about each service whose task has outdated files. `tasks` has one for each service, by its name.
pub(crate) async fn warn_about(master: &Master, project: &Project, mut tasks: BTreeMap<String, &Task>) {
    tasks.retain(|_, task| !Version::in_task(task).is_empty());
    if tasks.is_empty() {
        return;
    }

    let build = BuildOptions { has_cluster_registry: true, ..BuildOptions::default() };
    let record = fetch_record(master, &stack_name(&project.name)).await;
    let settings = record.settings.clone();
    let mounts = MountFacts { recorded: settings.mounts, volumes: settings.volumes, ..MountFacts::default() };
    let options = translate::Options { build, mounts, ..translate::Options::default() };
    let mut stack = translate::draft(project, &options);
    // Without digests, as for a user who may not change secrets, only large directories are compared.
    if let Some(digests) =
        decoration(with_timeout(Some(REQUEST_TIMEOUT), secrets::digests(master, &stack)).await)
    {
        for (entry, digest) in digests.iter().enumerate() {
            stack.name_secret(entry, digest);
        }
    }

    for (service, task) in tasks {
        let mut paths = outdated_paths(project, &stack, &service, &Version::in_task(task));
        if !paths.is_empty()
            && let Some((released, time)) = fetch_released(master, &record, &service).await
        {
            let unreleased =
                outdated_paths(project, &stack, &service, &Version::in_definition(&released, time));
            paths.retain(|path| unreleased.contains(path) || !is_in_volume(&released, path));
        }
        if paths.is_empty() {
            continue;
        }

        let names = compose::first_few(paths.iter(), MAX_NAMED);
        warn(format_args!(
            "{service}: the container's copy of {names} is older than the project's, or from another checkout; \
             `tepui compose -p {} up -d {service}` sends your files",
            project.name
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(versions: &[(&str, char)]) -> Copies {
        let mount = |(path, digit): &(&str, char)| {
            ((*path).to_owned(), format!("/shop/stack-file-{}", digit.to_string().repeat(16)))
        };
        copies(versions.iter().map(mount), &Subpaths::new())
    }

    #[test]
    fn files_of_subpaths_are_compared_where_the_container_sees_them() {
        let subpaths = Subpaths::from([("/films", "media/films"), ("/app.ini", "conf/app.ini")]);
        for (listed, expected) in [
            ("/films/media/films/a", "/films/a"),
            ("/app.ini/conf/app.ini", "/app.ini"),
            ("/data/a", "/data/a"),
        ] {
            assert_eq!(visible_path(listed, &subpaths), expected);
        }
    }

    #[test]
    fn edited_added_and_removed_files_differ_but_absent_directories_do_not() {
        let single = format!("/single/{SINGLE_FILE}");
        let running =
            files(&[("/conf/same", '1'), ("/conf/gone", '1'), ("/single", '1'), ("/conf/keys/a", '1')]);
        let local =
            files(&[("/conf/same", '1'), ("/conf/added", '1'), (single.as_str(), '2'), ("/host/a", '1')]);
        let directories = ["/conf/", "/conf/keys", "/single", "/host"];
        let paths = differences(&running, &local, &directories);
        assert_eq!(Vec::from_iter(paths), ["/conf/added", "/conf/gone", "/single"]);
        assert!(differences(&running, &running, &directories).is_empty());
    }
}
