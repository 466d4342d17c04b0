//! Describes a project directory or file that travels as an image, because it exceeds the limits of the secret store.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use model::cluster_images::HOST;

use super::mounts::Mount;
use super::service::{Service, app_segment};
use crate::build::{LargeDirectory, UNKNOWN_DIGEST, is_in};

/// The number in the name of a mount's image. It depends on no other mount, and must never change.
fn mount_number(target: &str) -> u32 {
    const_fnv1a_hash::fnv1a_hash_str_32(target.trim_end_matches('/'))
}

/// `covered` has the other mounts in the directory.
pub(super) fn describe(
    service: &Service<'_>,
    object: usize,
    mount: Mount<'_>,
    source: &Path,
    covered: &BTreeSet<String>,
    is_copied: bool,
) -> LargeDirectory {
    let number = mount_number(mount.target);
    // No service has an underscore in its id.
    let repository = format!("{HOST}/{}/{}_files{number}", service.context.stack, app_segment(service.name));
    let mut images = service.deployed_volumes().iter().filter_map(|volume| volume.image.get());
    let deployed = images.find(|image| is_in(image, &repository)).cloned();
    let known = service.context.options.build.made.get(&repository).or(deployed.as_ref());
    let image = known.cloned().unwrap_or_else(|| format!("{repository}@{UNKNOWN_DIGEST}"));
    let mut except = secrets_in(service, source);
    except.extend(covered.iter().map(PathBuf::from));
    // It may have credentials, and changes with each fetch.
    except.insert(".git".into());
    LargeDirectory {
        object,
        service: service.name.to_owned(),
        repository,
        image,
        deployed,
        source: source.to_owned(),
        target: mount.target.to_owned(),
        except,
        is_copied,
        project_uid: super::files::uid_of(&service.context.project.directory),
        is_of_earlier_release: !service.is_current(),
        location: mount.node.at.clone(),
    }
}

/// Whether a file or directory may travel as an image.
pub(super) fn is_possible(service: &Service<'_>, source: &Path) -> bool {
    let context = service.context;
    let is_secret = context.project.secret_files.iter().any(|secret| source.starts_with(secret));
    context.options.build.has_cluster_registry && !service.is_legacy() && !is_secret
}

/// The relative paths of the files that stay in the secret store, since viewers may download an image.
pub(super) fn secrets_in(service: &Service<'_>, source: &Path) -> BTreeSet<PathBuf> {
    let project = service.context.project;
    let list = |directory: &Path| fs::read_dir(directory).into_iter().flatten().flatten().collect::<Vec<_>>();
    let top = list(source);
    let directories = top.iter().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    let inner: Vec<_> = directories.flat_map(|entry| list(&entry.path())).collect();
    let is_env = |name: &str| name == ".env" || name.starts_with(".env.");
    let found = top.iter().chain(&inner).filter(|entry| entry.file_name().to_str().is_some_and(is_env));
    let variables: Vec<PathBuf> =
        found.map(fs::DirEntry::path).chain([project.directory.join(".env")]).collect();
    let files = project.secret_files.iter().filter(|file| file.exists());
    // A directory of that name is a virtual environment of Python.
    let files = files.chain(variables.iter().filter(|file| file.is_file()));
    files.filter_map(|file| file.strip_prefix(source).ok()).map(Path::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_mounts_never_change() {
        assert_eq!(mount_number("/www/assets/"), 953_833_391);
    }
}
