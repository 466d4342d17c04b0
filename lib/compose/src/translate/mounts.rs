//! Translates `volumes`, `tmpfs`, `configs` and `secrets` into named volumes, host paths and secret files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use api::definition::{self, External, SecretFile};
use model::project_files::{CopiedDirectories, CopiedDirectory, Owners, SINGLE_FILE, SOURCE_PREFIX};
use model::replicas::mount_point;

use super::behaviours::Behaviour;
use super::deploy::Replicas;
use super::files::{FileError, Reader};
use super::large_directory;
use super::secret_files::Access;
use super::service::{Service, Services, quoted, texts};
use crate::Node;
use crate::build::{LargeDirectory, packed_repository};
use crate::stack::{Reference, SecretEntry, Volume};

const TIME_ZONE_FILES: [&str; 2] = ["/etc/localtime", "/etc/timezone"];
/// Maximum length of the name of a volume.
const MAX_VOLUME_NAME: usize = 128;
/// An agent's limit for the image volumes of a task.
const MAX_IMAGES: usize = 16;

/// The volumes and secret entries of all services.
#[derive(Default)]
pub(super) struct Storage {
    /// The sources of all writable bind mounts. Services that only read one need the same data.
    written: BTreeSet<PathBuf>,
    /// The sources that several services mount.
    shared: BTreeSet<PathBuf>,
    /// What each volume's path stands for under Docker, to detect collisions.
    origins: BTreeMap<String, String>,
    entries: Vec<SecretEntry>,
    entries_by_prefix: BTreeMap<String, Vec<usize>>,
    pub external: BTreeMap<String, Reference>,
}

impl Storage {
    pub fn new(services: &Services<'_>) -> Storage {
        let mounts = services.values().flat_map(|service| service.node.list("volumes"));
        let binds = mounts.filter(|mount| mount.text("type") == Some("bind") && !mount.flag("read_only"));
        let written = binds.filter_map(|mount| mount.text("source")).map(PathBuf::from).collect();
        let sources = |service: &Service<'_>| -> BTreeSet<PathBuf> {
            service
                .node
                .list("volumes")
                .iter()
                .filter_map(|mount| mount.text("source"))
                .map(PathBuf::from)
                .collect()
        };
        // Each service lists a source once, so a source that is seen again belongs to several services.
        let mut seen = BTreeSet::new();
        let shared =
            services.values().flat_map(sources).filter(|source| !seen.insert(source.clone())).collect();
        Storage { written, shared, ..Storage::default() }
    }

    pub fn into_secrets(self) -> (Vec<SecretEntry>, Vec<Reference>) {
        (self.entries, self.external.into_values().collect())
    }

    /// Adds an entry unless there is an equal one. Returns its placeholder.
    pub fn add_entry(&mut self, entry: SecretEntry) -> String {
        let same_prefix = self.entries_by_prefix.entry(entry.prefix.clone()).or_default();
        if let Some(index) =
            same_prefix.iter().copied().find(|index| self.entries[*index].content == entry.content)
        {
            self.entries[index].users.extend(entry.users);
            return self.entries[index].placeholder(index);
        }
        same_prefix.push(self.entries.len());
        let placeholder = entry.placeholder(self.entries.len());
        self.entries.push(entry);
        placeholder
    }
}

/// The mounts of a service.
#[derive(Default)]
pub(super) struct Mounts {
    /// Host paths and named volumes, in the form of both apps and jobs.
    pub volumes: Vec<definition::Volume>,
    /// By path in the container.
    pub files: BTreeMap<String, SecretFile>,
    /// The owners of the `files` that keep their owner, and of writable directories.
    pub owners: Owners,
    /// Values of the Docker parameter `tmpfs`.
    pub tmpfs: Vec<String>,
    pub named: Vec<Volume>,
    /// The mount points of anonymous volumes and VOLUMEs, each with whether it starts with the image's files.
    pub anonymous: BTreeMap<String, bool>,
    /// The volumes into which some of `files` are copied.
    pub copied: CopiedDirectories,
    /// The directories that travel as images.
    pub large: Vec<LargeDirectory>,
    /// The host paths to which this or another service writes.
    pub shared_host_paths: Vec<String>,
    /// Whether it mounts a path that hosts may differ in.
    pub has_host_path: bool,
}

/// Collects the mounts of one service.
pub(super) struct Builder<'a> {
    pub service: &'a Service<'a>,
    /// The index of the service's object.
    pub index: usize,
    pub storage: &'a mut Storage,
    pub reader: Reader,
    pub mounts: Mounts,
    replicas: Replicas,
    /// The mount points of the service.
    targets: BTreeSet<String>,
}

/// An item of `volumes`.
#[derive(Clone, Copy)]
pub(super) struct Mount<'a> {
    pub node: &'a Node,
    pub target: &'a str,
    pub is_writable: bool,
}

impl Mount<'_> {
    fn volume(self) -> definition::Volume {
        definition::Volume::at(self.target, self.is_writable)
    }
}

/// Translates all mounts of a service: `tmpfs`, `volumes`, `configs`, `secrets`, and last the image's VOLUMEs.
pub(super) fn read(service: &Service<'_>, index: usize, replicas: Replicas, storage: &mut Storage) -> Mounts {
    let node = service.node;
    let tmpfs =
        || texts(node, "tmpfs").map(|(text, item)| (text.split_once(':').unwrap_or((text, "")), item));
    let targets = node.list("volumes").iter().filter_map(|mount| mount.text("target"));
    let targets = targets.chain(tmpfs().map(|((target, _), _)| target));
    let targets: BTreeSet<String> = targets.map(|target| target.trim_end_matches('/').to_owned()).collect();
    let reader = Reader::new(targets.clone(), &service.context.project.directory);
    let mut builder =
        Builder { service, index, storage, reader, replicas, targets, mounts: Mounts::default() };
    tmpfs().for_each(|((target, options), item)| builder.add_tmpfs(item, target, options));
    node.list("volumes").iter().for_each(|mount| builder.add_mount(mount));
    let project = service.context.project;
    for (key, directory, definitions) in
        [("configs", "", &project.configs), ("secrets", "/run/secrets", &project.secrets)]
    {
        for item in node.list(key) {
            let source = item.text("source").unwrap_or_default();
            let target = item.text("target").filter(|target| !target.is_empty()).unwrap_or(source);
            let target =
                if target.starts_with('/') { target.to_owned() } else { format!("{directory}/{target}") };
            if let Some(definition) = definitions.get(source) {
                builder.add_secret(item, definition, &target);
                builder.targets.insert(target);
            }
        }
    }
    builder.describe_copies();
    let declared = super::anonymous::of_image(service, &builder.mounts);
    builder.mounts.anonymous.extend(declared.into_iter().map(|target| (target, true)));
    builder.mounts
}

impl Builder<'_> {
    /// Translates one item of `volumes` by its type.
    fn add_mount(&mut self, node: &Node) {
        let service = self.service;
        let target = node.text("target").unwrap_or_default();
        if !target.starts_with('/') {
            return service
                .refuse(node, &format!("the mount point {} is not an absolute path", quoted(target)));
        }
        let mount = Mount { node, target, is_writable: !node.flag("read_only") };
        if let Some(subpath) = node.find(&["volume", "subpath"]) {
            return service.refuse(subpath, "subpath is not supported; use a separate volume");
        }
        match (node.text("type").unwrap_or_default(), node.text("source").filter(|source| !source.is_empty()))
        {
            ("bind", Some(source)) => self.add_bind(mount, Path::new(source)),
            ("volume", Some(key)) => self.add_named(mount, key),
            ("volume", None) if service.has(Behaviour::AnonymousVolumes) => {
                let copies_image_files = node.get("volume").is_none_or(|options| !options.flag("nocopy"));
                self.mounts.anonymous.extend(mount_point(target).map(|target| (target, copies_image_files)));
            }
            ("volume", None) if service.node.flag("read_only") => {
                service.warn(node, "with read_only, an anonymous volume is an empty tmpfs");
                self.add_tmpfs(node, target, "exec");
            }
            ("volume", None) => {}
            ("tmpfs", _) => {
                let size = node.find(&["tmpfs", "size"]).and_then(Node::bytes).filter(|size| *size > 0);
                let mode = node.find(&["tmpfs", "mode"]).and_then(Node::as_i64);
                let options =
                    [size.map(|size| format!("size={size}")), mode.map(|mode| format!("mode={mode:o}"))];
                let mut options: Vec<String> = options.into_iter().flatten().collect();
                if !mount.is_writable && service.has(Behaviour::ReadOnlyTmpfs) {
                    options.push("ro".to_owned());
                } else if !mount.is_writable {
                    service.note(node, "the tmpfs stays writable until the service's next update");
                }
                self.add_tmpfs(node, target, &options.join(","));
            }
            ("image", Some(image)) if !service.is_job => {
                let volume = definition::Volume::at(target, false);
                self.mounts.volumes.push(definition::Volume { image: image.into(), ..volume });
            }
            (other, _) => {
                service.refuse(
                    node,
                    &format!("a mount of type {} is not supported; use a volume", quoted(other)),
                );
            }
        }
    }

    /// Adds a tmpfs with the supported ones of its comma-separated options, and warns about the others.
    fn add_tmpfs(&mut self, node: &Node, target: &str, options: &str) {
        let options = if self.service.has(Behaviour::ReadOnlyTmpfs) {
            super::tmpfs::apply_read_only(options)
        } else {
            options.to_owned()
        };
        let is_supported = |option: &&str| {
            let name = option.split('=').next().unwrap_or_default();
            matches!(name, "" | "size" | "mode" | "exec" | "noexec" | "rw" | "nosuid" | "nodev")
        };
        let (mut supported, unsupported): (Vec<&str>, Vec<&str>) =
            options.split(',').map(str::trim).partition(is_supported);
        if !unsupported.is_empty() {
            self.service
                .warn(node, &format!("the tmpfs options {} have no effect", quoted(&unsupported.join(","))));
        }
        // `uid` and `gid` have no effect, so root owns the tmpfs. Drop `mode`: the intended owner needs the default to write.
        if unsupported.iter().any(|option| option.starts_with("uid=") || option.starts_with("gid=")) {
            supported.retain(|option| !option.starts_with("mode="));
        }
        self.mounts.tmpfs.push(format!("{target}:{}", supported.join(",")).trim_end_matches(':').to_owned());
    }

    /// Mounts the project's volume `key`. One whose `driver_opts` describe a bind mount becomes a host path.
    fn add_named(&mut self, mount: Mount<'_>, key: &str) {
        let context = self.service.context;
        let Some(volume) = context.project.volumes.get(key) else { return };
        let option = |name| volume.find(&["driver_opts", name]).and_then(Node::as_str).unwrap_or_default();
        if let Some(driver) =
            volume.get("driver").filter(|driver| !matches!(driver.as_str(), Some("" | "local")))
        {
            let advice = "mount the storage on the agents, and use its absolute path";
            return context.refuse(driver, &format!("volume {key}: the only driver is local; {advice}"));
        }
        if option("o").split(',').any(|word| word.trim() == "bind") && option("device").starts_with('/') {
            self.storage.written.insert(option("device").into());
            return self.add_host_path(mount, Path::new(option("device")));
        }
        if let Some(options) = volume.get("driver_opts").filter(|options| options.entries().next().is_some())
        {
            let advice = "mount the storage on the agents and use its absolute path, or use tmpfs";
            return context.refuse(options, &format!("volume {key}: driver_opts is not supported; {advice}"));
        }
        // Docker prefixes a volume's name with the project's. Here the stack's directory in the path does that instead.
        let origin = volume.text("name").unwrap_or(key);
        let name = if origin == format!("{}_{key}", context.project.name) { key } else { origin };
        let copies_image_files = mount.node.get("volume").is_none_or(|options| !options.flag("nocopy"));
        let path = format!("/{}/{name}", context.stack);
        let backup = super::backup::schedule_of(context, volume);
        let volume =
            Volume { path, backup, external: volume.flag("external"), location: mount.node.at.clone() };
        self.add_volume(mount, volume, origin, copies_image_files);
    }

    /// Mounts a named volume, after checking that its name is valid and that no other `origin` maps to the same path.
    fn add_volume(&mut self, mount: Mount<'_>, volume: Volume, origin: &str, copies_image_files: bool) {
        // The path is `/STACK/NAME`.
        let name = &volume.path[self.service.context.stack.len() + 2..];
        let is_valid = name.len() <= MAX_VOLUME_NAME
            && name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(is_name_char);
        let first_origin =
            self.storage.origins.entry(volume.path.clone()).or_insert_with(|| origin.to_owned());
        if !is_valid {
            let rule = format!(
                "up to {MAX_VOLUME_NAME} letters, digits, '_', '.' and '-', starting with a letter or \
                     digit"
            );
            self.service
                .refuse(mount.node, &format!("{} is not a valid volume name: use {rule}", quoted(name)));
        } else if first_origin != origin {
            let message = format!(
                "{} and {} would both be the volume {}; rename one",
                quoted(first_origin),
                quoted(origin),
                volume.path
            );
            self.service.refuse(mount.node, &message);
        }
        let mut external = External::new(&volume.path[1..]);
        external.set_option("create", false);
        if !copies_image_files {
            external.set_option("copy", false);
        }
        self.mounts.volumes.push(definition::Volume { external: external.into(), ..mount.volume() });
        self.mounts.named.push(volume);
    }

    /// Translates a bind mount. An absolute source is usually a host path. The project's files travel as secret files or as an
    /// image, and a source that is written to, or missing, also gets a volume.
    fn add_bind(&mut self, mount: Mount<'_>, source: &Path) {
        let service = self.service;
        let directory = &service.context.project.directory;
        let is_written = self.storage.written.contains(source);
        // An absolute path can name a project file too, such as ${PWD}/nginx.conf.
        // A project in `/` is excluded, since every absolute path would be inside it.
        let is_project_config = directory.parent().is_some()
            && source.starts_with(directory)
            && (source.is_file() || (source.is_dir() && !is_written));
        if !mount.node.flag("relative") && !is_project_config {
            return self.add_host_path(mount, source);
        }
        let relative = relative_path(source, directory);
        let shown = quoted(&relative);
        let exists = source.exists();
        if !exists && !self.check_missing_source(mount, source, &shown) {
            return;
        }
        if is_written && source.is_file() && service.has(Behaviour::WritableFiles) {
            return self.add_writable_file(mount, source, &relative);
        }
        let file_count_before = self.mounts.files.len();
        self.reader.directories.clear();
        let is_large = exists && self.add_content(mount, source, &shown, Access::default());
        if exists && !source.is_dir() {
            if mount.is_writable && is_made_for_writing(source) {
                service.warn_until_update(mount.node, &format!("writing to {shown}"));
            }
            return;
        }
        let is_below_writable_mount = source
            .ancestors()
            .skip(1)
            .any(|parent| self.storage.written.contains(parent) && parent.starts_with(directory));
        if is_below_writable_mount {
            service.warn(
                mount.node,
                &format!("{shown} doesn't share new files with the mount of its parent directory"),
            );
        }
        if is_written || !exists {
            self.add_project_volume(mount, &relative);
            if service.has(Behaviour::FileOwners) {
                self.mounts.owners.append(&mut self.reader.directories);
            }
            if service.has(Behaviour::ProjectDirectories) && !is_large {
                self.mounts.copied.insert(mount.target.to_owned(), CopiedDirectory::default());
                if self.mounts.files.len() == file_count_before {
                    self.keep_files_of_empty_directory(mount, &shown);
                }
            }
        } else if !is_large {
            // The tmpfs hides the image's files, as a bind mount would. Agents mount it read-only if its mode is read-only.
            let mode = if service.has(Behaviour::ProjectDirectories) { "mode=555" } else { "mode=755" };
            self.add_tmpfs(mount.node, mount.target, mode);
        }
    }

    /// Reports a bind mount whose source doesn't exist. Returns whether an empty directory can take its place.
    fn check_missing_source(&self, mount: Mount<'_>, source: &Path, shown: &str) -> bool {
        let service = self.service;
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
        if !self.storage.written.contains(source) || source.extension().is_some() {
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

    /// Mounts the volume that stands for a path of the project: `./a/b` becomes `/STACK/bind.a.b`.
    fn add_project_volume(&mut self, mount: Mount<'_>, relative: &str) {
        let name = relative.trim_start_matches("./").replace('/', ".").replace(|c| !is_name_char(c), "_");
        let path = format!("/{}/bind.{name}", self.service.context.stack).trim_end_matches('.').to_owned();
        let volume = Volume { path, backup: None, external: false, location: mount.node.at.clone() };
        self.add_volume(mount, volume, relative, false);
    }

    /// A single file is copied into a volume like a directory. Most are never written, so the volume is provisional. A
    /// database that several services share gets a regular volume, which pins them to one agent from the start.
    fn add_writable_file(&mut self, mount: Mount<'_>, source: &Path, relative: &str) {
        let shown = quoted(relative);
        match self.reader.read(source, &format!("{}/{SINGLE_FILE}", mount.target)) {
            Ok(files) => {
                self.add_files(mount.node, &shown, Ok(files), Access::default());
                self.mounts.copied.insert(mount.target.to_owned(), CopiedDirectory::default());
            }
            Err(_) => drop(self.add_content(mount, source, &shown, Access::default())),
        }
        self.add_project_volume(mount, relative);
        let is_shared_database = is_made_for_writing(source)
            && self.storage.shared.contains(source)
            && self.replicas != Replicas::Global;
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
    pub fn add_content(&mut self, mount: Mount<'_>, source: &Path, shown: &str, access: Access) -> bool {
        let service = self.service;
        let files = self.reader.read(source, mount.target);
        let is_large =
            matches!(files, Err(FileError::TooLarge { .. })) && large_directory::is_possible(service, source);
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
        let covered = below(&self.targets, mount.target);
        for file in large_directory::secrets_in(service, source) {
            if !covered.iter().any(|mount_point| file.starts_with(mount_point)) {
                let content = self.reader.read_entry(source, mount.target, &file);
                self.add_files(mount.node, shown, content, Access::default());
            }
        }
        let is_copied = mount.node.text("type") == Some("bind")
            && (source.is_dir() || service.has(Behaviour::WritableFiles))
            && self.storage.written.contains(source);
        let directory = large_directory::describe(service, self.index, mount, source, &covered, is_copied);
        if directory.deployed.is_none() {
            let readers =
                "everyone with `view` on the stack can download; only secrets and env files are left out";
            service
                .note(mount.node, &format!("{shown} is large, so it is stored as an image, which {readers}"));
        }
        let prefix = if is_copied { SOURCE_PREFIX } else { "" };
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
        // `add_bind` mounts a read-only directory as a tmpfs with a mode, which holds the secret files.
        let tmpfs_prefix = format!("{target}:mode=");
        let is_directory = deployed.parameters().iter().any(|parameter| {
            parameter.key.as_str() == "tmpfs" && parameter.value.as_str().starts_with(&tmpfs_prefix)
        });
        deployed
            .secret_files()
            .keys()
            .any(|path| path == target || (is_directory && Path::new(path).starts_with(target)))
    }

    /// Takes the files of a directory from the deployed service. Other checkouts lack a directory that git ignores.
    fn keep_deployed_files(&mut self, target: &str) {
        let Some(deployed) = self.service.deployed() else { return };
        // The last volume is the one that the caller has just added for this directory.
        let is_same = |volume: &definition::Volume| {
            self.mounts.volumes.last().is_some_and(|last| {
                last.external_name() == volume.external_name() && last.container_path == volume.container_path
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
    fn describe_copies(&mut self) {
        self.mounts.copied.retain(|target, copy| {
            copy.except = below(&self.targets, target);
            copy.empty =
                below(&self.reader.empty, target).into_iter().filter(|path| !copy.is_covered(path)).collect();
            !copy.empty.is_empty()
                || self.mounts.files.keys().any(|file| copy.path_of(target, Path::new(file)).is_some())
        });
    }

    /// Mounts a path of the agent. Docker's socket is refused; time zone files are read-only, and left out unless allowed.
    fn add_host_path(&mut self, mut mount: Mount<'_>, source: &Path) {
        let text = source.to_string_lossy();
        if source.ends_with("docker.sock") || source.ends_with("podman.sock") {
            let message = "agents have no Docker socket; remove the mount, or the service if it manages containers. The \
                           gateway replaces Traefik and reads its labels";
            return self.service.refuse(mount.node, message);
        }
        if TIME_ZONE_FILES.contains(&&*text) {
            // Only some users can see whether agents allow this mount, so an apply by another user keeps a deployed one.
            let is_mounted =
                self.service.deployed_volumes().iter().any(|volume| volume.host_path.as_str() == text);
            if !self.service.context.options.time_zone_files && !is_mounted {
                return;
            }
            mount.is_writable = false;
        } else {
            let outermost_written =
                source.ancestors().filter(|path| self.storage.written.contains(*path)).last();
            self.mounts
                .shared_host_paths
                .extend(outermost_written.map(|path| path.to_string_lossy().into_owned()));
            self.mounts.has_host_path = true;
        }
        self.mounts.volumes.push(definition::Volume { host_path: text[..].into(), ..mount.volume() });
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

/// Whether names of volumes and secrets may have this character.
pub(super) fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || "_.-".contains(c)
}

/// A path as seen from the project's directory, so that it is the same in every checkout: `./data` or `../data`.
pub(super) fn relative_path(path: &Path, directory: &Path) -> String {
    let common = path.components().zip(directory.components()).take_while(|(a, b)| a == b).count();
    let up = directory.components().skip(common).map(|_| Component::ParentDir);
    let relative: PathBuf = up.chain(path.components().skip(common)).collect();
    let prefix = if path.starts_with(directory) { "./" } else { "" };
    format!("{prefix}{}", relative.display())
}
