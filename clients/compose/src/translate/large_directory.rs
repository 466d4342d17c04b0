//! Describes a project directory or file that travels as an image, because it exceeds the limits of the secret store.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use model::cluster_images::HOST;

use super::mounts::Mount;
use super::project_mounts::Payload;
use super::service::{Service, app_segment};
use crate::build::{LargeDirectory, UNKNOWN_DIGEST, is_in};

/// The number in the name of a mount's image. It depends on no other mount, and must never change.
fn mount_number(target: &str) -> u32 {
    const_fnv1a_hash::fnv1a_hash_str_32(target.trim_end_matches('/'))
}

/// Names the image for a mount and lists the paths to leave out of it. `covered` has the other mounts in the directory.
pub(super) fn describe(
    service: &Service<'_>,
    object: usize,
    mount: Mount<'_>,
    payload: Payload<'_>,
    covered: &BTreeSet<String>,
    secrets: BTreeSet<PathBuf>,
) -> LargeDirectory {
    let number = mount_number(mount.target);
    // This can't collide with a service's repository, because ids of services have no underscores.
    let repository = format!("{HOST}/{}/{}_files{number}", service.context.stack, app_segment(service.name));
    let mut images = service.deployed_volumes().iter().filter_map(|volume| volume.image.get());
    let deployed = images.find(|image| is_in(image, &repository)).cloned();
    let known_image = service.context.options.build.made.get(&repository).or(deployed.as_ref());
    let image = known_image.cloned().unwrap_or_else(|| format!("{repository}@{UNKNOWN_DIGEST}"));

    let mut except = secrets;
    except.extend(covered.iter().map(PathBuf::from));
    // `.git` may contain credentials, and changes with each fetch.
    except.insert(".git".into());
    let only = payload.subpath.map(PathBuf::from);
    if let Some(only) = &only {
        except = except.iter().map(|path| only.join(path)).collect();
    }

    LargeDirectory {
        object,
        service: service.name.to_owned(),
        repository,
        image,
        deployed,
        source: top_of(payload).unwrap_or_default(),
        target: mount.target.to_owned(),
        except,
        only,
        is_copied: payload.volume.is_some(),
        project_uid: super::files::uid_of(&service.context.project.directory),
        location: mount.node.at.clone(),
    }
}

/// The path on this machine that corresponds to the top of the image. `None` if a symlink on the way to a subpath has
/// changed since that was chosen.
fn top_of(payload: Payload<'_>) -> Option<PathBuf> {
    let Some(subpath) = payload.subpath.map(Path::new) else { return Some(payload.path.to_owned()) };
    let real = payload.path.canonicalize().ok().filter(|real| real.ends_with(subpath))?;
    real.ancestors().nth(subpath.components().count()).map(Path::to_owned)
}

/// Whether a file or directory may travel as an image.
pub(super) fn is_possible(service: &Service<'_>, payload: Payload<'_>) -> bool {
    let context = service.context;
    let is_secret = context.project.secret_files.iter().any(|secret| payload.path.starts_with(secret));
    context.options.build.has_cluster_registry && !is_secret && top_of(payload).is_some()
}

/// The relative paths of the files that stay in the secret store, since images are not encrypted.
pub(super) fn secrets_in(service: &Service<'_>, source: &Path) -> BTreeSet<PathBuf> {
    let project = service.context.project;
    let mut env_files = env_paths_in(source);
    env_files.push(project.directory.join(".env"));
    let files = project.secret_files.iter().filter(|file| file.exists());
    // A directory named `.env` is a Python virtual environment, not a secret.
    let files = files.chain(env_files.iter().filter(|file| file.is_file()));
    files.filter_map(|file| file.strip_prefix(source).ok()).map(Path::to_owned).collect()
}

/// The paths named `.env` or `.env.*` in the top two levels of a directory.
fn env_paths_in(source: &Path) -> Vec<PathBuf> {
    let list = |directory: &Path| fs::read_dir(directory).into_iter().flatten().flatten();
    let is_env = |entry: &fs::DirEntry| {
        let name = entry.file_name();
        name.to_str().is_some_and(|name| name == ".env" || name.starts_with(".env."))
    };

    let mut paths = Vec::new();
    for entry in list(source) {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            paths.extend(list(&entry.path()).filter(is_env).map(|entry| entry.path()));
        }
        if is_env(&entry) {
            paths.push(entry.path());
        }
    }
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_mounts_never_change() {
        assert_eq!(mount_number("/www/assets/"), 953_833_391);
    }
}
