//! Resolves the source of each mount once, to a project path, a host path or a volume.
//!
//! [`mount_spelling`] reads the sources, this module adds what the cluster knows about them, and [`Layout`] decides.
//! Where the result differs from Docker, a note says so. It is a hazard if a new mount lacks the files that are meant.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use api::definition::Definition;
use model::project_files::{SINGLE_FILE, is_project_volume};
use model::stack_networks::NETWORKS_LABEL;
use model::stacks::{HostPath, MountPlace, RecordedMount};

use super::deploy::Replicas;
use super::in_place::{self, InPlace};
use super::mount_places::{Candidate, Layout, below, volume_path};
use super::mount_spelling::{self, Bind, Local, can_be_copied};
use super::mounts::TIME_ZONE_FILES;
use super::service::{Context, Service, Services, quoted};
use crate::build::packed_repository;
use crate::stack::Hazard;
use crate::{Node, Project};

/// Maximum number of mounts in a stack's record, whose size is limited. The others are recognized by their volumes.
const MAX_RECORDED: usize = 100;

/// What the cluster knows about the sources of a stack's mounts.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct MountFacts {
    /// See [`model::stacks::StackSettings::mounts`].
    pub recorded: Vec<RecordedMount>,
    /// The paths of the named volumes that exist, also on unreachable agents.
    pub volumes: BTreeSet<String>,
    /// The host paths to which the stack has ever written.
    pub written_host_paths: BTreeSet<String>,
    /// The most that an agent has at each of the [`paths_to_locate`]. A path is left out if that is unknown.
    pub on_agents: BTreeMap<String, HostPath>,
    /// Those left out of `on_agents` only because of unreachable agents that have no data of the stack's host paths.
    pub not_on_reachable_agents: BTreeSet<String>,
    /// Whether only its spelling decides about a new mount, because the services couldn't be placed otherwise.
    pub is_literal: bool,
    /// Whether this machine is none of the agents' hosts, so that a host path never has this machine's files.
    pub is_remote_client: bool,
    /// Set if the paths of the project are mounted, instead of copies.
    pub in_place: Option<InPlace>,
}

/// What a mount shows.
#[derive(Clone)]
pub(super) enum Source {
    Project(ProjectPath),
    Host(PathBuf),
    /// A host path that belongs to the project.
    InPlace(PathBuf),
    /// The key of a named volume.
    Volume(String),
}

/// A file or directory that is copied from this machine.
#[derive(Clone)]
pub(super) struct ProjectPath {
    pub path: PathBuf,
    /// As seen from the project's directory, such as `./data`.
    pub name: String,
    /// The path of the volume that it is copied into; `None` for a read-only copy.
    pub volume: Option<String>,
    /// Where it is in that volume, unless it is the top.
    pub subpath: Option<String>,
    /// Whether a container writes to it.
    pub is_written: bool,
    /// Whether another service mounts that volume too.
    pub is_shared: bool,
    /// Whether its spelling alone gives it this place.
    pub is_as_spelled: bool,
    /// The subpaths inside it whose mounts keep their deployed files, because they have none here.
    pub kept_subpaths: BTreeSet<String>,
}

/// The resolved sources of a project.
#[derive(Default)]
pub(super) struct Sources {
    /// Those of bind mounts, by service and mount point.
    binds: BTreeMap<String, BTreeMap<String, Source>>,
    /// The sources of all writable bind mounts.
    pub written: BTreeSet<PathBuf>,
    /// See [`model::stacks::StackSettings::mounts`].
    pub record: Vec<RecordedMount>,
}

/// A mount of a path in the project, with its place.
struct Decided<'a> {
    bind: &'a Bind<'a>,
    mount: &'a Candidate,
    place: MountPlace,
}

/// The paths about which the agents must be asked for [`MountFacts::on_agents`].
pub fn paths_to_locate(project: &Project) -> BTreeSet<String> {
    let binds = mount_spelling::read(project);
    let has_absolute = binds.iter().any(|bind| bind.name.is_some() && !bind.is_relative);
    let is_open = |bind: &&Bind<'_>| if bind.name.is_some() { has_absolute } else { may_arrive_empty(bind) };
    binds.iter().filter(is_open).map(Bind::host_path).collect()
}

fn may_arrive_empty(bind: &Bind<'_>) -> bool {
    bind.local.has_files() && !TIME_ZONE_FILES.contains(&bind.host_path().as_str())
}

impl Sources {
    /// Resolves all sources. With `is_literal`, only its spelling decides about a mount that has no place yet.
    pub fn resolve(context: &Context<'_>, services: &Services<'_>, is_literal: bool) -> Sources {
        let facts = &context.options.mounts;
        let mut binds = mount_spelling::read(context.project);
        binds.retain(|bind| services.contains_key(bind.service));

        let mut sources = Sources::default();
        let mut inside = Vec::new();
        let mut candidates = Vec::new();
        for bind in &binds {
            let service = &services[bind.service];
            if let Some(path) = in_place::host_path(service, bind) {
                sources.add(bind, Source::InPlace(path));
                // With this record, a client that doesn't know `--in_place` makes no copy either.
                let recorded = bind.name.as_ref().map(|name| recorded_mount(bind, name, MountPlace::Host));
                sources.record.extend(recorded);
            } else if let Some(candidate) = candidate(service, bind, &binds, is_literal) {
                inside.push(bind);
                candidates.push(candidate);
            } else {
                sources.add_host_path(service, bind);
                note_other_spelling(service, bind, &binds);
            }
        }

        let layout = Layout { stack: &context.stack, mounts: &candidates, volumes: &facts.volumes };
        let places = inside.into_iter().zip(&candidates).zip(layout.decide());
        let all: Vec<Decided<'_>> =
            places.map(|((bind, mount), place)| Decided { bind, mount, place }).collect();

        for decided in &all {
            let service = &services[decided.bind.service];
            if decided.place == MountPlace::Host {
                sources.add_host_path(service, decided.bind);
                note_unanswered_host_path(service, decided);
            } else {
                let is_as_spelled = layout.by_spelling(decided.mount) == decided.place;
                let path = project_path(decided, &all, services, is_as_spelled);
                sources.add(decided.bind, Source::Project(path));
                note_unreachable_agents(service, decided);
            }
            note_left_host_path(service, decided);
            note_separation(service, decided, &all);
        }

        sources.record.extend(record(context, &all));
        sources.record.truncate(MAX_RECORDED);
        sources
    }

    /// The source of an item of `volumes`; `None` if it is neither a bind mount nor a named volume.
    pub fn of(&self, service: &str, mount: &Node) -> Option<Source> {
        if let Some(source) = self.binds.get(service).and_then(|binds| binds.get(mount.text("target")?)) {
            return Some(source.clone());
        }
        let key = mount.text("source").filter(|key| !key.is_empty())?;
        (mount.text("type") == Some("volume")).then(|| Source::Volume(key.to_owned()))
    }

    /// The mount points at which a service has subpaths of a volume.
    pub fn subpath_targets(&self, service: &str, volume: Option<&str>) -> BTreeSet<String> {
        let is_part = |source: &Source| matches!(source, Source::Project(path) if path.subpath.is_some() && path.volume.as_deref() == volume);
        let binds = self.binds.get(service).into_iter().flatten();
        binds.filter(|(_, source)| is_part(source)).map(|(target, _)| target.clone()).collect()
    }

    fn add(&mut self, bind: &Bind<'_>, source: Source) {
        if bind.is_writable && !bind.is_device {
            self.written.insert(if let Source::Host(path) | Source::InPlace(path) = &source {
                path.clone()
            } else {
                bind.spelled.clone()
            });
        }
        self.binds.entry(bind.service.to_owned()).or_default().insert(bind.target.to_owned(), source);
    }

    fn add_host_path(&mut self, service: &Service<'_>, bind: &Bind<'_>) {
        let is_deployed = deployed_host_path(service, bind) == Some(bind.spelled.as_path());
        self.add(bind, Source::Host(if is_deployed { bind.spelled.clone() } else { bind.path.clone() }));
        let facts = &service.context.options.mounts;
        let on_agents = facts.on_agents.get(&bind.host_path());
        let finding = match on_agents {
            _ if !may_arrive_empty(bind) => return,
            // The agent's files may be only those that the service has written into an empty directory.
            Some(HostPath::Present) if facts.is_remote_client && bind.name.is_some() => {
                "but the service gets its agent's files at that path instead"
            }
            Some(HostPath::Present) => return,
            Some(_) => "but on no agent, so the service starts without them",
            None if is_deployed => return,
            None => {
                "but not every agent has answered whether it has them, so the service may start without them"
            }
        };
        let advice = match &bind.name {
            Some(name) if !bind.is_relative => format!("to copy them, write the source as {}", quoted(name)),
            _ => "copy them to the agent, or write the source as a relative path".to_owned(),
        };
        let path = quoted(&bind.host_path());
        let message = format!("the host path {path} has files here, {finding}; {advice}");
        service.note(bind.node, &message);
        if !is_deployed && matches!(on_agents, Some(HostPath::Missing | HostPath::Empty)) {
            service.mark(bind.node, &message, Hazard::data(&bind.host_path()));
        }
    }
}

/// The facts about a mount; `None` if its source is outside of the project.
fn candidate(
    service: &Service<'_>,
    bind: &Bind<'_>,
    binds: &[Bind<'_>],
    is_literal: bool,
) -> Option<Candidate> {
    let context = service.context;
    let facts = &context.options.mounts;
    let recorded =
        facts.recorded.iter().filter(|recorded| recorded.service == bind.service).find(|recorded| {
            let is_same_name =
                Some(&recorded.name) == bind.name.as_ref() && recorded.path.is_empty() == bind.is_relative;
            // In another checkout, a path that is written out is outside of the project.
            let is_same_path = !bind.is_relative && Path::new(&recorded.path) == bind.path;
            is_same_name || (is_same_path && matches!(recorded.place, MountPlace::Volume { .. }))
        });
    let name = bind.name.clone().or_else(|| Some(recorded?.name.clone()))?;

    let kept = deployed_place(service, bind, &name, binds)
        .or_else(|| recorded_place(context, recorded?, bind))
        .or_else(|| unrecorded_place(context, bind));
    if bind.name.is_none() && kept.is_none() {
        return None;
    }

    let mut on_agents = facts.on_agents.get(&bind.host_path()).copied();
    if ignores_unreachable_agents(facts, bind) {
        on_agents = Some(HostPath::Missing);
    }
    let would_be_copied =
        bind.looks_like_host_path && on_agents.is_some_and(|found| found != HostPath::Present);

    Some(Candidate {
        is_literal: is_literal
            || is_global(service)
            || is_left_out_of_images(context.project, bind, &name)
            || (kept.is_none() && would_be_copied && !can_be_copied(&bind.path)),
        name,
        real: bind.real.clone(),
        local: bind.local,
        is_absolute: !bind.is_relative,
        is_writable: bind.is_writable,
        is_written: bind.is_written,
        looks_like_host_path: bind.looks_like_host_path,
        kept,
        on_agents,
    })
}

/// As a host path, it would be an empty directory on a reachable agent, in place of the files here.
fn ignores_unreachable_agents(facts: &MountFacts, bind: &Bind<'_>) -> bool {
    bind.local.has_files() && facts.not_on_reachable_agents.contains(&bind.host_path())
}

fn is_global(service: &Service<'_>) -> bool {
    Replicas::read(service) == Replicas::Global
}

/// Whether the copy of a large parent directory would lack the source.
fn is_left_out_of_images(project: &Project, bind: &Bind<'_>, name: &str) -> bool {
    let is_env_file = |part: &str| bind.local == Local::File && (part == ".env" || part.starts_with(".env."));
    let is_left_out = name.split('/').any(|part| part == ".git" || is_env_file(part))
        || project.secret_files.contains(&bind.path);
    is_left_out && !bind.looks_like_host_path
}

fn deployed_host_path<'a>(service: &'a Service<'_>, bind: &Bind<'_>) -> Option<&'a Path> {
    let volume =
        service.deployed_volumes().iter().find(|volume| volume.container_path.as_str() == bind.target)?;
    volume.host_path.get().filter(|path| !path.is_empty()).map(Path::new)
}

/// The place that the deployed service has at the mount point, unless that stands for another source.
fn deployed_place(
    service: &Service<'_>,
    bind: &Bind<'_>,
    name: &str,
    binds: &[Bind<'_>],
) -> Option<MountPlace> {
    let deployed = service.deployed()?;
    if let Some(path) = deployed_host_path(service, bind) {
        // The project may have been deployed from another directory. Since the networks label, the record tells that.
        let may_be_unrecorded = deployed.label(NETWORKS_LABEL).is_none();
        let is_same =
            path == bind.spelled || (may_be_unrecorded && path.ends_with(name.trim_start_matches("./")));
        return (is_same && !bind.is_relative).then_some(MountPlace::Host);
    }

    let mut volumes =
        deployed.volumes().iter().filter(|volume| volume.container_path.as_str() == bind.target);
    let Some(external) = volumes.find_map(|volume| volume.external.get()) else {
        if !has_copy(deployed, bind.target) || bind.name.is_none() {
            return None;
        }
        if !bind.is_writable {
            return Some(MountPlace::Copy);
        }
        // The deployed service may have a read-only copy of a writable file.
        let volume = volume_path(&service.context.stack, name);
        return (bind.local == Local::File).then_some(MountPlace::Volume { volume, subpath: String::new() });
    };

    let subpath = external.subpath().unwrap_or_default();
    let volume = format!("/{}", external.name.as_str());
    let top = if subpath.is_empty() { name } else { name.strip_suffix(subpath)?.strip_suffix('/')? };
    let has_writer =
        binds.iter().any(|other| (other.is_writable || other.is_device) && other.real == bind.real);
    // A missing source gets a volume only until it exists.
    let needs_volume = has_writer || !subpath.is_empty() || bind.local == Local::Missing;
    (needs_volume && volume == volume_path(&service.context.stack, top))
        .then(|| MountPlace::Volume { volume, subpath: subpath.to_owned() })
}

/// Whether a definition has a read-only copy of a file or directory at a mount point.
fn has_copy(deployed: &Definition, target: &str) -> bool {
    let tmpfs_prefix = format!("{target}:mode=");
    let mut volumes = deployed.volumes().iter().filter(|volume| volume.container_path.as_str() == target);
    let mut tmpfs = deployed.parameters().iter().filter(|parameter| parameter.key.as_str() == "tmpfs");
    volumes.any(|volume| packed_repository(volume.image.as_str()).is_some())
        || tmpfs.any(|parameter| parameter.value.as_str().starts_with(&tmpfs_prefix))
        || deployed.secret_files().contains_key(target)
}

/// The place in the stack's record, unless its volume is gone or the mount has been edited to need another one.
fn recorded_place(context: &Context<'_>, recorded: &RecordedMount, bind: &Bind<'_>) -> Option<MountPlace> {
    let facts = &context.options.mounts;
    let is_valid = match &recorded.place {
        MountPlace::Host => true,
        MountPlace::Copy => !bind.is_writable && has_project_volume(context),
        MountPlace::Volume { volume, subpath } => {
            facts.volumes.contains(volume)
                && (bind.is_writable || !recorded.is_writable || !subpath.is_empty())
        }
    };
    is_valid.then(|| recorded.place.clone())
}

fn has_project_volume(context: &Context<'_>) -> bool {
    let prefix = format!("/{}/bind", context.stack);
    context
        .options
        .mounts
        .volumes
        .iter()
        .any(|volume| volume.starts_with(&prefix) && is_project_volume(volume))
}

/// The place that an earlier release, which recorded no mounts, has left data or settings for.
fn unrecorded_place(context: &Context<'_>, bind: &Bind<'_>) -> Option<MountPlace> {
    let facts = &context.options.mounts;
    if bind.looks_like_host_path {
        let is_written = facts.written_host_paths.iter().any(|path| Path::new(path) == bind.spelled);
        return is_written.then_some(MountPlace::Host);
    }
    let was_taken_down =
        facts.recorded.is_empty() && context.options.deployed.is_empty() && has_project_volume(context);
    (was_taken_down && !bind.is_written && bind.local != Local::Missing).then_some(MountPlace::Copy)
}

impl Decided<'_> {
    fn volume(&self) -> Option<&str> {
        if let MountPlace::Volume { volume, .. } = &self.place { Some(volume) } else { None }
    }

    /// Whether a writable mount is at, above or below its source.
    fn overlaps_writer(&self, all: &[Decided<'_>]) -> bool {
        let real = &self.mount.real;
        let mut writers = all.iter().filter(|other| other.mount.is_writable);
        writers.any(|writer| real.starts_with(&writer.mount.real) || writer.mount.real.starts_with(real))
    }

    /// Whether it has a volume only because its source is missing.
    fn is_placeholder(&self, all: &[Decided<'_>]) -> bool {
        let has_writer = all.iter().any(|other| other.mount.is_writable && other.volume() == self.volume());
        matches!(&self.place, MountPlace::Volume { subpath, .. } if subpath.is_empty())
            && self.mount.local == Local::Missing
            && !self.mount.is_written
            && !has_writer
    }
}

/// The subpath of a mount inside `outer` that has no files here, while its deployed service has some.
fn kept_subpath(inner: &Decided<'_>, outer: &Decided<'_>, services: &Services<'_>) -> Option<String> {
    let MountPlace::Volume { volume, subpath } = &inner.place else { return None };
    let is_inside = outer.volume() == Some(volume.as_str())
        && inner.mount.real != outer.mount.real
        && inner.mount.real.starts_with(&outer.mount.real);
    if !is_inside || inner.mount.local.has_files() {
        return None;
    }
    let deployed = services[inner.bind.service].deployed()?;
    deployed.copied_directories().contains_key(inner.bind.target).then(|| subpath.clone())
}

fn project_path(
    decided: &Decided<'_>,
    all: &[Decided<'_>],
    services: &Services<'_>,
    is_as_spelled: bool,
) -> ProjectPath {
    let Decided { bind, mount, place } = decided;
    let volume = decided.volume();
    let subpath = match place {
        MountPlace::Volume { subpath, .. } if !subpath.is_empty() => Some(subpath.clone()),
        _ => None,
    };
    ProjectPath {
        path: bind.path.clone(),
        name: mount.name.clone(),
        volume: volume.map(str::to_owned),
        subpath,
        is_written: volume.is_some() && !decided.is_placeholder(all),
        is_shared: all.iter().any(|other| other.bind.service != bind.service && other.volume() == volume),
        is_as_spelled,
        kept_subpaths: all.iter().filter_map(|inner| kept_subpath(inner, decided, services)).collect(),
    }
}

/// The places that the next `up` couldn't tell from the files alone, including those of services in inactive profiles.
fn record(context: &Context<'_>, all: &[Decided<'_>]) -> Vec<RecordedMount> {
    let is_needed = |decided: &&Decided<'_>| match decided.place {
        MountPlace::Copy => decided.overlaps_writer(all),
        _ => !decided.is_placeholder(all),
    };
    let current = all
        .iter()
        .filter(is_needed)
        .map(|Decided { bind, mount, place }| recorded_mount(bind, &mount.name, place.clone()));
    let recorded = context.options.mounts.recorded.iter();
    let disabled = recorded.filter(|recorded| context.project.disabled.contains(&recorded.service)).cloned();
    let mut record: Vec<RecordedMount> = current.chain(disabled).collect();
    // A relative path with a whole volume is recognized by that volume, so those are the first to be left out.
    record.sort_by_key(|mount| {
        mount.path.is_empty()
            && matches!(&mount.place, MountPlace::Volume { subpath, .. } if subpath.is_empty())
    });
    record
}

fn recorded_mount(bind: &Bind<'_>, name: &str, place: MountPlace) -> RecordedMount {
    RecordedMount {
        service: bind.service.to_owned(),
        name: name.to_owned(),
        path: if bind.is_relative { String::new() } else { bind.host_path() },
        is_writable: bind.is_writable,
        place,
    }
}

/// Notes a host path outside of the project that another mount copies by a relative path.
fn note_other_spelling(service: &Service<'_>, bind: &Bind<'_>, binds: &[Bind<'_>]) {
    let is_same = |other: &&Bind<'_>| other.real == bind.real && (other.is_writable || bind.is_writable);
    if let Some(name) = binds.iter().filter(is_same).find_map(|other| other.name.as_ref()) {
        let message = format!(
            "the host path {} shares no files with {}, which is a copy; spell both in the same way",
            quoted(&bind.host_path()),
            quoted(name)
        );
        service.note(bind.node, &message);
        if deployed_host_path(service, bind).is_none() {
            service.mark(bind.node, &message, Hazard::data(&bind.host_path()));
        }
    }
}

/// Notes that a mount no longer shows its host path, because it was respelled or the project has moved.
fn note_left_host_path(service: &Service<'_>, decided: &Decided<'_>) {
    let bind = decided.bind;
    let Some(old_path) = deployed_host_path(service, bind) else { return };
    let is_kept = decided.place == MountPlace::Host && (old_path == bind.spelled || old_path == bind.path);
    if bind.is_writable && !is_kept {
        let message = format!(
            "{} no longer shows the host path {}; what the service has written there stays on its agent",
            quoted(bind.target),
            quoted(&old_path.to_string_lossy())
        );
        service.note(bind.node, &message);

        let is_same_source = old_path.ends_with(decided.mount.name.trim_start_matches("./"));
        let has_files = bind.local.has_files() || decided.mount.on_agents == Some(HostPath::Present);
        if is_same_source && !has_files {
            let advice = Some("it would start on an empty directory; write the source as that host path");
            service.mark(bind.node, &message, Hazard { advice, ..Hazard::data(&old_path.to_string_lossy()) });
        }
    }
}

/// Notes a new mount without files here that becomes a host path only because an agent hasn't answered.
fn note_unanswered_host_path(service: &Service<'_>, decided: &Decided<'_>) {
    let Decided { bind, mount, .. } = decided;
    if mount.kept.is_none() && mount.on_agents.is_none() && !bind.is_relative && !may_arrive_empty(bind) {
        let message = format!(
            "{} becomes a host path, because not every agent has answered whether it has it; for a volume, write the \
             source as {}",
            quoted(&bind.host_path()),
            quoted(&mount.name)
        );
        service.note(bind.node, &message);
    }
}

/// Notes a new copy of an absolute path that an unreachable agent may have.
fn note_unreachable_agents(service: &Service<'_>, decided: &Decided<'_>) {
    let Decided { bind, mount, .. } = decided;
    let facts = &service.context.options.mounts;
    if mount.kept.is_none() && bind.looks_like_host_path && ignores_unreachable_agents(facts, bind) {
        let path = quoted(&bind.host_path());
        service.note(
            bind.node,
            &format!("{path} is copied from here, although an unreachable agent may have it"),
        );
    }
}

/// Notes a mount that doesn't share its files with one around it, although it would on Docker.
fn note_separation(service: &Service<'_>, inner: &Decided<'_>, all: &[Decided<'_>]) {
    // The nearest such mount, with the path from there.
    let written = all.iter().filter(|outer| outer.mount.is_writable || inner.mount.is_writable);
    let separate = written.filter_map(|outer| {
        let rest = inner.mount.real.strip_prefix(&outer.mount.real).ok()?;
        let is_nested_alike = outer.bind.service == inner.bind.service
            && Path::new(outer.bind.target).join(rest) == Path::new(inner.bind.target);
        let is_shared = below(&outer.place, rest).as_ref() == Some(&inner.place);
        (!is_shared && !is_nested_alike).then_some((outer, rest))
    });
    let Some((outer, rest)) = separate.min_by_key(|(_, rest)| rest.components().count()) else { return };

    let context = service.context;
    if is_left_out_of_images(context.project, inner.bind, &inner.mount.name) {
        return;
    }

    let advice = sharing_advice(service, inner, outer, rest);
    let message = format!(
        "unlike on Docker, {} shares no new files with the mount of {} in {}; {advice}",
        quoted(&inner.mount.name),
        quoted(&outer.mount.name),
        outer.bind.service
    );
    service.note(inner.bind.node, &message);

    let holds_data = inner.mount.is_writable && inner.mount.local != Local::File;
    let is_new = inner.mount.kept.is_none() || outer.mount.kept.is_none();
    // A mount of `run -v`, such as `.:/backup`, has no line. It is there for its own files.
    if holds_data && is_new && outer.bind.node.at.line > 0 {
        service.mark(inner.bind.node, &message, Hazard::data(&inner.mount.name));
    }
}

/// How to make two separate mounts share their files. `rest` is the path from `outer` to `inner`.
fn sharing_advice(service: &Service<'_>, inner: &Decided<'_>, outer: &Decided<'_>, rest: &Path) -> String {
    let add_again = |decided: &Decided<'_>| {
        format!(
            "remove the mount of {} from {}, run `up`, and add it again",
            quoted(&decided.mount.name),
            decided.bind.service
        )
    };

    let on_host = [inner, outer].into_iter().find(|decided| decided.place == MountPlace::Host);
    match (&inner.place, below(&outer.place, rest), on_host) {
        _ if is_global(service) => "with mode: global, use absolute host paths for both".to_owned(),
        (_, _, Some(host)) if host.mount.is_absolute => format!(
            "the data of {} is on its agent. Write it as that relative path to start from this machine's files instead",
            quoted(&host.mount.name)
        ),
        (_, _, Some(host)) => format!("to start from this machine's files, {}", add_again(host)),
        (
            MountPlace::Volume { volume: old, subpath: from },
            Some(MountPlace::Volume { volume, subpath }),
            _,
        ) => {
            let is_file = inner.mount.local == Local::File;
            let entry = if is_file && from.is_empty() { SINGLE_FILE } else { "." };
            format!(
                "to merge them, run `tepui compose -p {} down`, \
                 `tepui run --user=root -v {old}:/old:ro -v {volume}:/new busybox cp -a {} {} && tepui volume delete {old}`, \
                 which replaces files of the same name, and `up`. If the volumes are on different agents, first bring them \
                 together with `tepui volume move`",
                service.context.stack,
                quoted(&Path::new("/old").join(from).join(entry).to_string_lossy()),
                quoted(&Path::new("/new").join(subpath).to_string_lossy()),
            )
        }
        (MountPlace::Copy, ..) => format!("to share them, {}", add_again(inner)),
        _ => format!(
            "that one is a read-only copy. To see the files, mount {} there too",
            quoted(&inner.mount.name)
        ),
    }
}
