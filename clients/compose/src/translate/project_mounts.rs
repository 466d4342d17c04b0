//! Translates the mounts of a project's files and directories.
//!
//! Their content travels as secret files or as an image. It is mounted as it is, or copied into a volume. A mount of a
//! volume's subpath brings only its own part of that volume, so an edit elsewhere doesn't restart its service.

use std::collections::BTreeSet;
use std::path::Path;

use api::definition::{self, External};
use model::project_files::{CopiedDirectory, SINGLE_FILE, SOURCE_PREFIX};

use super::deploy::Replicas;
use super::files::FileError;
use super::large_directory;
use super::mount_places::volume_path;
use super::mount_sources::ProjectPath;
use super::mounts::{Builder, Mount, external_of};
use super::secret_files::Access;
use super::service::quoted;
use crate::Node;
use crate::build::packed_repository;
use crate::stack::Volume;

/// An agent's limit for the image volumes of a task.
const MAX_IMAGES: usize = 16;

/// A file or directory on this machine, and how it gets into the container.
#[derive(Clone, Copy)]
pub(super) struct Payload<'a> {
    pub path: &'a Path,
    /// Its name in messages.
    pub shown: &'a str,
    /// The volume that it is copied into, instead of being mounted.
    pub volume: Option<&'a str>,
    /// Its path in that volume, unless it is the top.
    pub subpath: Option<&'a str>,
}

impl Builder<'_> {
    /// Translates the mount of a path of the project.
    pub fn add_project_path(&mut self, mount: Mount<'_>, source: &ProjectPath) {
        if source.is_as_spelled {
            return self.add_copy(mount, source);
        }
        if !source.path.exists() && self.has_deployed_content(mount.target) {
            return self.keep_deployed_copy(mount, source);
        }
        // `--strict` accepts this mount as it is spelled, so its warnings become notes.
        let context = self.service.context;
        let others = context.warnings.take();
        self.add_copy(mount, source);
        context.notes.borrow_mut().extend(context.warnings.replace(others));
    }

    fn add_copy(&mut self, mount: Mount<'_>, source: &ProjectPath) {
        let path = source.path.as_path();
        let shown = quoted(&source.name);
        let exists = path.exists();
        if !exists && !self.check_missing_source(mount, source, &shown) {
            return;
        }

        let subpath = source.subpath.as_deref();
        let payload = Payload { path, shown: &shown, volume: source.volume.as_deref(), subpath };
        if path.is_file() && subpath.is_none() && payload.volume.is_some() {
            return self.add_writable_file(mount, source, payload);
        }

        let file_count_before = self.mounts.files.len();
        self.reader.directories.clear();
        let is_large = exists && self.add_content(mount, payload, Access::default());

        if payload.volume.is_some() {
            self.add_project_volume(mount, source);
            self.mounts.owners.append(&mut self.reader.directories);
            if !is_large {
                let mut copy = CopiedDirectory { only: source.subpath.clone(), ..CopiedDirectory::default() };
                if self.mounts.files.len() == file_count_before {
                    self.keep_files_of_empty_directory(mount, &shown);
                } else {
                    copy.except.clone_from(&source.kept_subpaths);
                }
                self.mounts.copied.insert(mount.target.to_owned(), copy);
            }
        } else if path.is_dir() && !is_large {
            // The tmpfs hides the image's files, as a bind mount would. Agents mount it read-only if its mode is read-only.
            self.add_tmpfs(mount.node, mount.target, "mode=555");
        }
    }

    /// Reports a bind mount whose source doesn't exist. Returns whether an empty directory can take its place.
    fn check_missing_source(&self, mount: Mount<'_>, source: &ProjectPath, shown: &str) -> bool {
        let service = self.service;
        if service.context.options.is_for_removal {
            return true;
        }
        if mount.node.find(&["bind", "create_host_path"]).and_then(Node::as_bool) == Some(false) {
            service.refuse(mount.node, &format!("{shown} doesn't exist"));
            return false;
        }
        if self.has_deployed_content(mount.target) {
            let message = format!(
                "{shown} doesn't exist here, but the deployed service has it; bring it back, or remove the mount"
            );
            service.refuse(mount.node, &message);
            return false;
        }
        if !source.is_written || source.path.extension().is_some() {
            service.warn(mount.node, &format!("{shown} doesn't exist, so an empty directory is mounted"));
        }
        true
    }

    /// Keeps the deployed files of a directory that has none here, and notes that if there are any.
    fn keep_files_of_empty_directory(&mut self, mount: Mount<'_>, shown: &str) {
        let file_count_before = self.mounts.files.len();
        self.keep_deployed_files(mount.target);
        if self.mounts.files.len() > file_count_before {
            let advice = "to remove them, put a file .keep into it and give --overwrite_files";
            let message = format!("{shown} has no files here, so the deployed ones stay; {advice}");
            self.service.note(mount.node, &message);
        }
    }

    /// Mounts the volume that has a path of the project.
    fn add_project_volume(&mut self, mount: Mount<'_>, source: &ProjectPath) {
        let Some(path) = source.volume.clone() else { return };
        if source.subpath.is_none() && path == volume_path(&self.service.context.stack, &source.name) {
            self.check_volume_name(mount, &path, &source.name);
        }
        let volume = Volume { path, backup: None, external: false, location: mount.node.at.clone() };
        let mut external = external_of(&volume, source.subpath.as_deref());
        external.set_option("copy", false);
        self.mounts.volumes.push(definition::Volume { external: external.into(), ..mount.volume() });
        self.mounts.named.push(volume);
    }

    /// A single file is copied into a volume like a directory. Most are never written, so the volume is provisional. A
    /// database that several services share gets a regular volume, which pins them to one agent from the start.
    fn add_writable_file(&mut self, mount: Mount<'_>, source: &ProjectPath, payload: Payload<'_>) {
        match self.reader.read(payload.path, &format!("{}/{SINGLE_FILE}", mount.target)) {
            Ok(files) => {
                self.add_files(mount.node, payload.shown, Ok(files), Access::default());
                self.mounts.copied.insert(mount.target.to_owned(), CopiedDirectory::default());
            }
            Err(_) => drop(self.add_content(mount, payload, Access::default())),
        }
        self.add_project_volume(mount, source);
        let is_shared_database =
            is_made_for_writing(payload.path) && source.is_shared && self.replicas != Replicas::Global;
        if let Some(external) = self.mounts.volumes.last_mut().and_then(|volume| volume.external.get_mut()) {
            external.set_option("file", true);
            external.set_option("create", !is_shared_database);
        }
        // Takes the provisional volume out of `named` again, so that it doesn't pin the service to an agent.
        if !is_shared_database {
            self.mounts.named.pop();
        }
    }

    /// Adds a file or a directory as secret files, or else as an image. Returns whether it is an image.
    pub fn add_content(&mut self, mount: Mount<'_>, payload: Payload<'_>, access: Access) -> bool {
        let service = self.service;
        if service.context.options.is_for_removal {
            return false;
        }

        let Payload { path: source, shown, .. } = payload;
        // The files of a volume are listed below the mount point as if its top were mounted there.
        let files = match payload.subpath {
            Some(subpath) => self.reader.read(source, &format!("{}/{subpath}", mount.target)),
            None => self.reader.read(source, mount.target),
        };
        let is_large = matches!(files, Err(FileError::TooLarge { .. }))
            && large_directory::is_possible(service, payload);
        if !is_large {
            self.add_files(mount.node, shown, files, access);
            return false;
        }

        if self.mounts.large.len() == MAX_IMAGES {
            let limit = format!("a service can mount {MAX_IMAGES} large files and directories");
            service.refuse(
                mount.node,
                &format!("failed to mount {shown}: {limit}; mount their parent directory"),
            );
        }

        // Agents copy the files below another mount of the same volume too.
        let parts = self.storage.sources.subpath_targets(service.name, payload.volume);
        let covered = below(&(&self.targets - &parts), mount.target);
        let secrets = large_directory::secrets_in(service, source);
        for file in &secrets {
            if !covered.iter().any(|mount_point| file.starts_with(mount_point)) {
                let content = self.reader.read_entry(source, mount.target, file);
                self.add_files(mount.node, shown, content, Access::default());
            }
        }

        let directory = large_directory::describe(service, self.index, mount, payload, &covered, secrets);

        let prefix = if directory.is_copied { SOURCE_PREFIX } else { "" };
        let volume = definition::Volume::at(&format!("{prefix}{}", mount.target), false);
        let image = directory.image.as_str();
        self.mounts.volumes.push(definition::Volume { image: image.into(), ..volume });
        self.mounts.large.push(directory);
        true
    }

    /// Whether the deployed service has a file or a read-only directory of the project here, which an empty directory would
    /// replace. Other checkouts lack the keys that git ignores.
    fn has_deployed_content(&self, target: &str) -> bool {
        let Some(deployed) = self.service.deployed() else { return false };
        let mut volumes = deployed.volumes().iter().filter(|volume| !volume.secret.is_set());
        if let Some(volume) = volumes.find(|volume| volume.container_path.as_str() == target) {
            return volume.external.get().is_some_and(External::is_file)
                || packed_repository(volume.image.as_str()).is_some();
        }
        // `add_copy` mounts a read-only directory as a tmpfs with a mode, which holds the secret files.
        let tmpfs_prefix = format!("{target}:mode=");
        let is_directory = deployed.parameters().iter().any(|parameter| {
            parameter.key.as_str() == "tmpfs" && parameter.value.as_str().starts_with(&tmpfs_prefix)
        });
        deployed
            .secret_files()
            .keys()
            .any(|path| path == target || (is_directory && Path::new(path).starts_with(target)))
    }

    /// Keeps the deployed file or read-only directory for a source that is missing here, and notes that.
    fn keep_deployed_copy(&mut self, mount: Mount<'_>, source: &ProjectPath) {
        let service = self.service;
        let Some(deployed) = service.deployed() else { return };

        let target = mount.target;
        let staged = format!("{SOURCE_PREFIX}{target}");
        for volume in deployed.volumes() {
            let mount_point = volume.container_path.as_str();
            if mount_point != target && mount_point != staged {
                continue;
            }

            if let Some(external) = volume.external.get() {
                self.mounts
                    .volumes
                    .push(definition::Volume { external: external.clone().into(), ..mount.volume() });
                if !external.is_provisional() {
                    let path = format!("/{}", external.name.as_str());
                    let location = mount.node.at.clone();
                    self.mounts.named.push(Volume { path, backup: None, external: false, location });
                }
            } else if volume.image.is_set() {
                let image = volume.image.clone();
                self.mounts
                    .volumes
                    .push(definition::Volume { image, ..definition::Volume::at(mount_point, false) });
            }
        }

        let tmpfs_prefix = format!("{target}:mode=");
        let tmpfs = deployed.parameters().iter().filter(|parameter| {
            parameter.key.as_str() == "tmpfs" && parameter.value.as_str().starts_with(&tmpfs_prefix)
        });
        self.mounts.tmpfs.extend(tmpfs.map(|parameter| parameter.value.as_str().to_owned()));

        let copy = CopiedDirectory { except: below(&self.targets, target), ..CopiedDirectory::default() };
        let is_inside = |path: &str| path == target || copy.path_of(target, Path::new(path)).is_some();
        self.mounts.owners.extend(deployed.file_owners().into_iter().filter(|(path, _)| is_inside(path)));
        self.mounts.files.extend(deployed.secret_files().into_iter().filter(|(path, _)| is_inside(path)));
        self.mounts.copied.extend(deployed.copied_directories().remove_entry(target));

        service.note(
            mount.node,
            &format!("{} doesn't exist here, so the deployed copy stays", quoted(&source.name)),
        );
    }

    /// Takes the files of a directory from the deployed service. Other checkouts lack a directory that git ignores.
    fn keep_deployed_files(&mut self, target: &str) {
        let Some(deployed) = self.service.deployed() else { return };
        // The last volume is the one that the caller has just added for this directory.
        let is_same = |volume: &definition::Volume| {
            self.mounts.volumes.last().is_some_and(|last| {
                last.external_name() == volume.external_name()
                    && last.external.get().and_then(External::subpath)
                        == volume.external.get().and_then(External::subpath)
                    && last.container_path == volume.container_path
            })
        };
        if !deployed.volumes().iter().any(is_same) {
            return;
        }
        let Some(deployed_copy) = deployed.copied_directories().remove(target) else { return };
        let kept_copy = CopiedDirectory {
            except: &deployed_copy.except | &below(&self.targets, target),
            ..deployed_copy
        };
        let is_inside = |path: &str| path == target || kept_copy.path_of(target, Path::new(path)).is_some();
        self.mounts.owners.extend(deployed.file_owners().into_iter().filter(|(path, _)| is_inside(path)));
        self.mounts.files.extend(deployed.secret_files().into_iter().filter(|(path, _)| is_inside(path)));
        self.reader.empty.extend(kept_copy.empty.iter().map(|path| format!("{target}/{path}")));
    }

    /// Completes `copied` once all mounts are known, and drops the directories that have nothing to copy.
    pub fn describe_copies(&mut self) {
        self.mounts.copied.retain(|target, copy| {
            copy.except.append(&mut below(&self.targets, target));
            copy.empty =
                below(&self.reader.empty, target).into_iter().filter(|path| !copy.is_covered(path)).collect();
            !copy.empty.is_empty()
                || self.mounts.files.keys().any(|file| copy.path_of(target, Path::new(file)).is_some())
        });
    }
}

/// Most configuration files lack `:ro`, but an empty file or a database is there to be written.
fn is_made_for_writing(file: &Path) -> bool {
    let is_database =
        file.extension().is_some_and(|kind| kind == "db" || kind == "sqlite" || kind == "sqlite3");
    file.metadata().is_ok_and(|metadata| metadata.is_file() && (is_database || metadata.len() == 0))
}

/// The paths in a directory, relative to it.
fn below(paths: &BTreeSet<String>, directory: &str) -> BTreeSet<String> {
    let relative = paths.iter().filter_map(|path| Path::new(path).strip_prefix(directory).ok()?.to_str());
    relative.filter(|path| !path.is_empty()).map(str::to_owned).collect()
}
