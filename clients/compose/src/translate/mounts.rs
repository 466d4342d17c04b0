//! Translates `volumes`, `tmpfs`, `configs` and `secrets` into named volumes, host paths and secret files.
//!
//! [`Sources`] tells what each mount shows, and `project_mounts.rs` translates the paths of the project.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use api::definition::{self, External, SecretFile};
use model::named_volumes::{TMPFS_OPTION, parse_subpath};
use model::project_files::{CopiedDirectories, Owners};
use model::replicas::mount_point;

use super::deploy::Replicas;
use super::files::Reader;
use super::mount_sources::{Source, Sources};
use super::service::{Service, quoted, texts};
use super::tmpfs::{self, apply_read_only, is_owner_option};
use crate::build::LargeDirectory;
use crate::node::{Map, Node};
use crate::stack::{Reference, SecretEntry, Volume};

pub(super) const TIME_ZONE_FILES: [&str; 2] = ["/etc/localtime", "/etc/timezone"];
/// Maximum length of the name of a volume.
const MAX_VOLUME_NAME: usize = 128;

/// The volumes and secret entries of all services.
#[derive(Default)]
pub(super) struct Storage {
    pub sources: Sources,
    /// What each volume's path stands for under Docker, to detect collisions.
    origins: BTreeMap<String, String>,
    entries: Vec<SecretEntry>,
    entries_by_prefix: BTreeMap<String, Vec<usize>>,
    pub external: BTreeMap<String, Reference>,
}

impl Storage {
    pub fn new(sources: Sources) -> Storage {
        Storage { sources, ..Storage::default() }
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
    /// The paths of stored secrets, by the variables that get their values.
    pub variables: BTreeMap<String, String>,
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
    /// The value of [`api::labels::PROJECT_PATHS_LABEL`].
    pub in_place: BTreeSet<String>,
    /// The value of [`api::labels::EXISTING_PATHS_LABEL`].
    pub existing: BTreeSet<String>,
    /// The value of [`api::labels::FILLED_PATHS_LABEL`].
    pub filled: BTreeSet<String>,
    /// The value of [`api::labels::PROPAGATION_LABEL`].
    pub propagated: Option<BTreeSet<String>>,
}

/// Collects the mounts of one service.
pub(super) struct Builder<'a> {
    pub service: &'a Service<'a>,
    /// The index of the service's object.
    pub index: usize,
    pub storage: &'a mut Storage,
    pub reader: Reader,
    pub mounts: Mounts,
    pub replicas: Replicas,
    /// The mount points of the service.
    pub targets: BTreeSet<String>,
}

/// An item of `volumes`.
#[derive(Clone, Copy)]
pub(super) struct Mount<'a> {
    pub node: &'a Node,
    pub target: &'a str,
    pub is_writable: bool,
}

impl Mount<'_> {
    pub fn volume(self) -> definition::Volume {
        definition::Volume::at(self.target, self.is_writable)
    }
}

/// An item of `tmpfs`.
struct TmpfsMount<'a> {
    node: &'a Node,
    target: &'a str,
    options: &'a str,
}

/// Translates all mounts of a service: `tmpfs`, `volumes`, `configs`, `secrets`, and last the image's VOLUMEs.
pub(super) fn read(service: &Service<'_>, index: usize, replicas: Replicas, storage: &mut Storage) -> Mounts {
    let node = service.node;
    let targets = mount_targets(node);
    let reader = Reader::new(targets.clone(), &service.context.project.directory);
    let mut builder =
        Builder { service, index, storage, reader, replicas, targets, mounts: Mounts::default() };

    for tmpfs in tmpfs_mounts(node) {
        builder.add_tmpfs(tmpfs.node, tmpfs.target, tmpfs.options);
    }
    for mount in node.list("volumes") {
        builder.add_mount(mount);
    }

    let project = service.context.project;
    for item in node.list("configs") {
        builder.add_config_or_secret(item, &project.configs, "");
    }
    for item in node.list("secrets") {
        builder.add_config_or_secret(item, &project.secrets, "/run/secrets");
    }

    builder.describe_copies();
    let declared = super::anonymous::of_image(service, &builder.mounts);
    builder.mounts.anonymous.extend(declared.into_iter().map(|target| (target, true)));
    builder.mounts
}

fn tmpfs_mounts(service: &Node) -> Vec<TmpfsMount<'_>> {
    let mut mounts = Vec::new();
    for (text, node) in texts(service, "tmpfs") {
        let (target, options) = text.split_once(':').unwrap_or((text, ""));
        mounts.push(TmpfsMount { node, target, options });
    }
    mounts
}

/// The mount points of a service's `volumes` and `tmpfs`, without trailing slashes.
fn mount_targets(service: &Node) -> BTreeSet<String> {
    let volumes = service.list("volumes").iter().filter_map(|mount| mount.text("target"));
    let tmpfs = tmpfs_mounts(service).into_iter().map(|mount| mount.target);
    volumes.chain(tmpfs).map(|target| target.trim_end_matches('/').to_owned()).collect()
}

impl Builder<'_> {
    /// Translates one item of `configs` or `secrets`. A relative target is below `directory`.
    fn add_config_or_secret(&mut self, item: &Node, definitions: &Map, directory: &str) {
        let source = item.text("source").unwrap_or_default();
        let Some(definition) = definitions.get(source) else { return };

        let target = item.text("target").filter(|target| !target.is_empty()).unwrap_or(source);
        let target =
            if target.starts_with('/') { target.to_owned() } else { format!("{directory}/{target}") };
        self.add_secret(item, definition, &target);
        self.targets.insert(target);
    }

    /// Translates one item of `volumes` by its type.
    fn add_mount(&mut self, node: &Node) {
        let service = self.service;
        let target = node.text("target").unwrap_or_default();
        if !target.starts_with('/') {
            return service
                .refuse(node, &format!("the mount point {} is not an absolute path", quoted(target)));
        }
        let mount = Mount { node, target, is_writable: !node.flag("read_only") };
        let subpath = match subpath_of(node) {
            Ok(subpath) => subpath,
            Err(why) => return service.refuse(node, &why),
        };
        match self.storage.sources.of(service.name, node) {
            Some(Source::Project(path)) => {
                self.ignore_propagation(mount);
                self.add_project_path(mount, &path);
            }
            Some(Source::Host(path)) => self.add_host_path(mount, &path),
            Some(Source::InPlace(path)) => {
                self.mounts.in_place.insert(target.to_owned());
                self.add_host_path(mount, &path);
            }
            Some(Source::Volume(key)) => self.add_named(mount, &key, subpath.as_deref()),
            None => self.add_other(mount),
        }
    }

    /// Translates an anonymous volume, a tmpfs or an image.
    fn add_other(&mut self, mount: Mount<'_>) {
        let service = self.service;
        let Mount { node, target, .. } = mount;
        match (node.text("type").unwrap_or_default(), node.text("source").filter(|source| !source.is_empty()))
        {
            ("volume", None) => {
                let copies_image_files = node.get("volume").is_none_or(|options| !options.flag("nocopy"));
                self.mounts.anonymous.extend(mount_point(target).map(|target| (target, copies_image_files)));
            }
            ("tmpfs", _) => {
                let size = node.find(&["tmpfs", "size"]).and_then(Node::bytes).filter(|size| *size > 0);
                let mode = node.find(&["tmpfs", "mode"]).and_then(Node::as_i64);
                let options =
                    [size.map(|size| format!("size={size}")), mode.map(|mode| format!("mode={mode:o}"))];
                let mut options: Vec<String> = options.into_iter().flatten().collect();
                if !mount.is_writable {
                    options.push("ro".to_owned());
                }
                self.add_tmpfs(node, target, &options.join(","));
            }
            ("image", Some(image)) => {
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

    /// Adds a tmpfs with comma-separated options.
    pub fn add_tmpfs(&mut self, node: &Node, target: &str, options: &str) {
        let options = self.supported_tmpfs_options(node, options);
        self.mounts.tmpfs.push(format!("{target}:{options}").trim_end_matches(':').to_owned());
    }

    /// The supported ones of a tmpfs's options. Warns about the others.
    fn supported_tmpfs_options(&self, node: &Node, options: &str) -> String {
        let options = apply_read_only(options);
        let is_supported = |option: &&str| {
            let name = option.split('=').next().unwrap_or_default();
            matches!(name, "" | "size" | "mode" | "exec" | "noexec" | "rw" | "nosuid" | "nodev")
                || is_owner_option(option)
        };
        let (supported, unsupported): (Vec<&str>, Vec<&str>) =
            options.split(',').map(str::trim).partition(is_supported);
        if !unsupported.is_empty() {
            self.service
                .warn(node, &format!("the tmpfs options {} have no effect", quoted(&unsupported.join(","))));
        }
        supported.join(",")
    }

    /// Mounts the project's volume `key`, or its `subpath`.
    fn add_named(&mut self, mount: Mount<'_>, key: &str, subpath: Option<&str>) {
        let context = self.service.context;
        let Some(volume) = context.project.volumes.get(key) else { return };
        if let Some(driver) =
            volume.get("driver").filter(|driver| !matches!(driver.as_str(), Some("" | "local")))
        {
            let advice = "mount the storage on the agents, and use its absolute path";
            return context.refuse(driver, &format!("volume {key}: the only driver is local; {advice}"));
        }
        let tmpfs = tmpfs::options_of_volume(volume);
        if let Some(options) = &tmpfs {
            if subpath.is_some() {
                return self.service.refuse(mount.node, "a tmpfs starts empty, so it has no subpath");
            }
            if let Some(backup) = volume.get("x-tepui-backup") {
                return context.refuse(backup, &format!("volume {key}: a tmpfs can't be backed up"));
            }
            if !self.is_shared(key) {
                let access = if mount.is_writable { "" } else { ",ro" };
                return self.add_tmpfs(mount.node, mount.target, &format!("{options}{access}"));
            }
        } else if let Some(options) =
            volume.get("driver_opts").filter(|options| options.entries().next().is_some())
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
        self.check_volume_name(mount, &volume.path, origin);

        let mut external = external_of(&volume, subpath);
        if !copies_image_files || tmpfs.is_some() {
            external.set_option("copy", false);
        }
        if let Some(options) = tmpfs {
            let options = self.supported_tmpfs_options(mount.node, &options);
            external.options.edit().insert(format!("dvdi/{TMPFS_OPTION}"), options.into());
        }

        self.mounts.volumes.push(definition::Volume { external: external.into(), ..mount.volume() });
        self.mounts.named.push(volume);
    }

    /// Whether more than one container or mount point has the project's volume `key`.
    fn is_shared(&self, key: &str) -> bool {
        let services = self.service.context.project.services.values();
        let mounts = services.flat_map(|service| service.list("volumes"));
        let is_of_volume =
            |mount: &&Node| mount.text("type") == Some("volume") && mount.text("source") == Some(key);
        mounts.filter(is_of_volume).count() > 1 || self.replicas.count() > 1
    }

    /// Checks that a volume's name is valid, and that no other `origin` maps to the same path.
    pub fn check_volume_name(&mut self, mount: Mount<'_>, path: &str, origin: &str) {
        // The path is `/STACK/NAME`.
        let name = &path[self.service.context.stack.len() + 2..];
        let is_valid = name.len() <= MAX_VOLUME_NAME
            && name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(is_name_char);
        let first_origin = self.storage.origins.entry(path.to_owned()).or_insert_with(|| origin.to_owned());
        if !is_valid {
            let rule = format!(
                "up to {MAX_VOLUME_NAME} letters, digits, '_', '.' and '-', starting with a letter or \
                     digit"
            );
            self.service
                .refuse(mount.node, &format!("{} is not a valid volume name: use {rule}", quoted(name)));
        } else if first_origin != origin {
            let message = format!(
                "{} and {} would both be the volume {path}; rename one",
                quoted(first_origin),
                quoted(origin)
            );
            self.service.refuse(mount.node, &message);
        }
    }

    /// Mounts a path of the agent. Docker's socket is refused; time zone files are read-only, and left out unless allowed.
    fn add_host_path(&mut self, mut mount: Mount<'_>, source: &Path) {
        let text = source.to_string_lossy();
        // A volume's device counts as written even where it is mounted read-only.
        if mount.node.text("type") == Some("volume") {
            self.storage.sources.written.insert(source.to_owned());
        }

        if crate::traefik::is_engine_socket(source) {
            let message =
                "agents have no Docker socket; remove the mount, or the service if it manages containers";
            return self.service.refuse(mount.node, message);
        }

        if TIME_ZONE_FILES.contains(&&*text) {
            // Only some users can see whether agents allow this mount, so an apply by another user keeps a deployed one.
            let is_mounted =
                self.service.deployed_volumes().iter().any(|volume| volume.host_path.as_str() == text);
            let options = self.service.context.options;
            if options.are_host_paths_forbidden || (!options.time_zone_files && !is_mounted) {
                return;
            }
            mount.is_writable = false;
        } else {
            let outermost_written =
                source.ancestors().filter(|path| self.storage.sources.written.contains(*path)).last();
            self.mounts
                .shared_host_paths
                .extend(outermost_written.map(|path| path.to_string_lossy().into_owned()));
            self.mounts.has_host_path = true;
            self.add_propagation(mount);
            self.add_source_rules(mount);
        }

        self.mounts.volumes.push(definition::Volume { host_path: text[..].into(), ..mount.volume() });
    }
}

/// The `volume.subpath` of a mount, or why it is invalid.
fn subpath_of(mount: &Node) -> Result<Option<String>, String> {
    let Some(text) = mount.find(&["volume", "subpath"]).and_then(Node::as_str) else { return Ok(None) };
    let subpath = parse_subpath(text).map_err(|error| error.to_string())?;
    let is_named =
        mount.text("type") == Some("volume") && mount.text("source").is_some_and(|key| !key.is_empty());
    if subpath.is_some() && !is_named {
        return Err("subpath needs a named volume as the mount's source".to_owned());
    }
    Ok(subpath)
}

/// The reference to a volume that `up` creates, or to a directory or file in it.
pub(super) fn external_of(volume: &Volume, subpath: Option<&str>) -> External {
    let mut external = External::new(&volume.path[1..]);
    external.set_option("create", false);
    if let Some(subpath) = subpath {
        external.set_subpath(subpath);
    }
    external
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
