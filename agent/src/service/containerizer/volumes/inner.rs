//! Gives a VOLUME that lies inside a writable mount of a Compose service the files that the image has there.
//!
//! Docker nests an anonymous volume there, which hides data and is lost with the project. Here the files are copied into
//! the mount, so nothing is hidden and all writes last. They follow the image until a container changes the directory.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use model::services::STACK_LABEL;
use runtime::VolumeSource;
use rustix::fs::{Mode, RenameFlags, XattrFlags, fgetxattr, fsetxattr, openat, renameat_with};

use super::super::docker::label;
use super::super::start::Start;
use super::fill::{DIRECTORY, STAGING, TURN, may_fill_host_paths, open_real, path_of};
use super::{ImageFacts, Mounts, is_empty};
use crate::config::Config;

/// The attribute of the directory with the hashes of the layers that it was last offered, and of their files.
const STAMP: &str = "trusted.tepui.image";
const HASH_BYTES: usize = blake3::OUT_LEN;

/// Offers each inner VOLUME the image's files. The container starts even if that fails. Blocks.
pub(in super::super) fn fill_inner_volumes(
    config: &Config,
    start: &Start,
    mounts: &Mounts,
    image: &ImageFacts,
) {
    if label(&start.task, STACK_LABEL).is_none() {
        return;
    }

    for declared in &image.declared {
        let enclosing = mounts.volumes.iter().filter(|volume| declared.starts_with(&volume.target));
        if let Some(outer) = enclosing.max_by_key(|volume| volume.target.components().count())
            && let VolumeSource::Host(top) = &outer.source
            && let Ok(inner) = declared.strip_prefix(&outer.target)
            && !outer.read_only
            && (mounts.named.contains(&outer.target) || may_fill_host_paths(config, start))
            && let Err(error) = offer(top, inner, &image.layers, declared)
        {
            tracing::warn!(path = %top.join(inner).display(), "a VOLUME doesn't get the image's files: {error}");
        }
    }
}

/// Puts the image's directory `declared` at `inner` below `top`, if that is empty or as an earlier image has left it.
fn offer(top: &Path, inner: &Path, layers: &[PathBuf], declared: &Path) -> io::Result<()> {
    let Some((parent, name)) = inner.parent().zip(inner.file_name()) else { return Ok(()) };
    let Some(layers_hash) = hash_layers(layers, declared)? else { return Ok(()) };

    let _turn = locking::lock(&TURN);
    let parent = open_parent(top, parent)?;
    match DirBuilder::new().mode(0o755).create(path_of(&parent).join(name)) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    let directory = File::from(openat(&parent, name, DIRECTORY, Mode::empty())?);
    let mut stamp = [0; 2 * HASH_BYTES];
    // A directory without a stamp has the files of no image.
    let _ = fgetxattr(&directory, STAMP, &mut stamp[..]);
    let (last_layers, last_files) = stamp.split_at(HASH_BYTES);
    if last_layers == layers_hash && !is_empty(&path_of(&directory))? {
        return Ok(());
    }

    let staging = path_of(&parent).join(STAGING);
    images::remove_tree(&staging)?;
    DirBuilder::new().mode(0o700).create(&staging)?;
    let replace = || -> io::Result<()> {
        images::extract_directory(layers, declared, &staging)
            .map_err(|error| io::Error::other(model::error_chain(&error)))?;
        let staged = File::from(openat(&parent, STAGING, DIRECTORY, Mode::empty())?);
        // A link in the image has only seemed to lead to files.
        if is_empty(&path_of(&staged))? {
            return Ok(());
        }
        let stamp = [layers_hash, hash_files(&path_of(&staged))?].concat();
        rustix::fs::syncfs(&staged)?;

        let is_unchanged = is_empty(&path_of(&directory))? || hash_files(&path_of(&directory))? == last_files;
        if is_unchanged {
            renameat_with(&parent, STAGING, &parent, name, RenameFlags::EXCHANGE)?;
        }
        let current = if is_unchanged { &staged } else { &directory };
        Ok(fsetxattr(current, STAMP, &stamp, XattrFlags::empty())?)
    };
    let replaced = replace();
    replaced.and(images::remove_tree(&staging))
}

/// Opens a directory below a mount's source, and creates it if it is missing. No link leads out of the source.
fn open_parent(top: &Path, parent: &Path) -> io::Result<File> {
    let top = open_real(top)?;
    if parent.as_os_str().is_empty() {
        return Ok(top);
    }
    let opened = images::open_dir_below(&path_of(&top).join("."), parent);
    Ok(opened.map_err(|error| io::Error::other(model::error_chain(&error)))?.into())
}

/// Identifies the layers that have files at a path; `None` if there are none. Layers are named by their content.
fn hash_layers(layers: &[PathBuf], path: &Path) -> io::Result<Option<[u8; HASH_BYTES]>> {
    let relative = path.strip_prefix("/").unwrap_or(path);
    let mut hasher = blake3::Hasher::new();
    for layer in layers.iter().filter(|layer| is_empty(&layer.join(relative)).is_ok_and(|is_empty| !is_empty))
    {
        hasher.update(fs::canonicalize(layer)?.as_os_str().as_bytes());
    }
    Ok((hasher.count() > 0).then(|| hasher.finalize().into()))
}

/// A hash of the names in a tree, and of the sizes and modification times of its files.
fn hash_files(top: &Path) -> io::Result<[u8; HASH_BYTES]> {
    let mut entries = Vec::new();
    let mut pending = vec![PathBuf::new()];
    while let Some(parent) = pending.pop() {
        for entry in fs::read_dir(top.join(&parent))? {
            let entry = entry?;
            let path = parent.join(entry.file_name());
            let about = entry.metadata()?;
            let version = about.is_file().then(|| (about.len(), about.mtime(), about.mtime_nsec()));
            if about.is_dir() {
                pending.push(path.clone());
            }
            entries.push((path, version));
        }
    }

    entries.sort();
    let mut hasher = blake3::Hasher::new();
    for (path, version) in entries {
        hasher.update(path.as_os_str().as_bytes()).update(format!("\0{version:?}\0").as_bytes());
    }
    Ok(hasher.finalize().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn an_inner_volume_follows_its_image_until_a_container_writes_to_it() {
        testkit::require_root();
        let place = tempfile::tempdir().unwrap();
        let place = fs::canonicalize(place.path()).unwrap();
        let top = place.join("mount");
        fs::create_dir(&top).unwrap();
        let launch = |version: &str| {
            let layer = place.join(version);
            fs::create_dir_all(layer.join("app/lib/modules")).unwrap();
            fs::write(layer.join("app/lib/modules/tool"), version).unwrap();
            offer(&top, Path::new("lib/modules"), &[layer], Path::new("/app/lib/modules")).unwrap();
            fs::read_to_string(top.join("lib/modules/tool")).unwrap()
        };

        assert_eq!([launch("v1"), launch("v2")], ["v1", "v2"]);
        fs::write(top.join("lib/modules/data"), "").unwrap();
        assert_eq!([launch("v3"), launch("v4")], ["v2", "v2"]);
        assert!(top.join("lib/modules/data").exists() && !top.join("lib").join(STAGING).exists());
    }
}
