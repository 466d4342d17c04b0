//! Decides where the data of each mount of a project's path is: in a volume, in a read-only copy, or on the host. No I/O.
//!
//! A mount that has a place keeps it, since its data is there. Any other joins the nearest mount around it, so that both
//! see the same files. Outer paths are decided first.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use model::named_volumes::parse_subpath;
use model::stacks::{HostPath, MountPlace};

use super::mount_spelling::Local;
use super::mounts::is_name_char;

/// What is known about one mount.
#[derive(Clone, Debug, Default)]
pub(super) struct Candidate {
    /// The source as seen from the project's directory, such as `./data`.
    pub name: String,
    /// The source without symlinks, by which mounts are compared.
    pub real: PathBuf,
    pub local: Local,
    pub is_absolute: bool,
    pub is_writable: bool,
    /// Whether a writable mount spells its source in the same way.
    pub is_written: bool,
    /// Whether its spelling alone makes it a host path.
    pub looks_like_host_path: bool,
    /// The place that it has had so far.
    pub kept: Option<MountPlace>,
    /// Whether only its spelling decides, because another place wouldn't work.
    pub is_literal: bool,
    /// The most that an agent has at its path; `None` if that is unknown.
    pub on_agents: Option<HostPath>,
}

/// The mounts of a stack, and what the cluster has.
pub(super) struct Layout<'a> {
    pub stack: &'a str,
    pub mounts: &'a [Candidate],
    /// The paths of the volumes that exist, also on unreachable agents.
    pub volumes: &'a BTreeSet<String>,
}

/// A mount whose place has been decided.
struct Placed<'a> {
    index: usize,
    mount: &'a Candidate,
    place: MountPlace,
}

/// The volume that stands for a path of the project: `./a/b` becomes `/STACK/bind.a.b`.
pub(super) fn volume_path(stack: &str, name: &str) -> String {
    let name = name.trim_start_matches("./").replace('/', ".").replace(|c| !is_name_char(c), "_");
    format!("/{stack}/bind.{name}").trim_end_matches('.').to_owned()
}

/// The place of a path below a mount that has the place `outer`. `None` if a subpath can't express it.
pub(super) fn below(outer: &MountPlace, rest: &Path) -> Option<MountPlace> {
    let MountPlace::Volume { volume, subpath } = outer else { return Some(outer.clone()) };
    let subpath = parse_subpath(Path::new(subpath).join(rest).to_str()?).ok()?.unwrap_or_default();
    Some(MountPlace::Volume { volume: volume.clone(), subpath })
}

fn is_subpath(place: &MountPlace) -> bool {
    matches!(place, MountPlace::Volume { subpath, .. } if !subpath.is_empty())
}

impl Layout<'_> {
    /// The place of each mount.
    pub fn decide(&self) -> Vec<MountPlace> {
        let mut order: Vec<(usize, &Candidate)> = self.mounts.iter().enumerate().collect();
        // Among the mounts of one path, the first decides for those that have no place yet.
        order.sort_by_key(|&(_, mount)| {
            let rank = match mount.kept {
                Some(MountPlace::Copy) => 3,
                Some(_) => 0,
                None if self.has_volume(mount) => 1,
                None => 2,
            };
            (mount.real.components().count(), rank, mount.is_absolute, !mount.is_writable, &mount.name)
        });

        let mut placed = Vec::new();
        for (index, mount) in order {
            let place = match &mount.kept {
                Some(MountPlace::Copy) => self.follow_writer(mount, &placed),
                Some(place) => place.clone(),
                None if mount.is_literal => self.by_spelling(mount),
                None => self.choose(mount, &placed),
            };
            placed.push(Placed { index, mount, place });
        }

        placed.sort_by_key(|placed| placed.index);
        placed.into_iter().map(|placed| placed.place).collect()
    }

    /// The place of a mount without regard to nested mounts and to agents.
    pub fn by_spelling(&self, mount: &Candidate) -> MountPlace {
        if mount.looks_like_host_path { MountPlace::Host } else { self.apart(mount) }
    }

    fn apart(&self, mount: &Candidate) -> MountPlace {
        if mount.is_written || mount.local == Local::Missing {
            self.whole_volume(mount)
        } else {
            MountPlace::Copy
        }
    }

    fn whole_volume(&self, mount: &Candidate) -> MountPlace {
        MountPlace::Volume { volume: volume_path(self.stack, &mount.name), subpath: String::new() }
    }

    fn has_volume(&self, mount: &Candidate) -> bool {
        self.volumes.contains(&volume_path(self.stack, &mount.name))
    }

    /// A read-only copy stays one, until a service writes to the very same source.
    fn follow_writer(&self, mount: &Candidate, placed: &[Placed<'_>]) -> MountPlace {
        let writer = placed.iter().find(|other| other.mount.is_writable && other.mount.real == mount.real);
        match writer {
            Some(writer) if mount.is_written && (mount.is_absolute || writer.place != MountPlace::Host) => {
                writer.place.clone()
            }
            _ => self.apart(mount),
        }
    }

    /// Whether a container writes to files that the mount has to show.
    fn sees_writes(&self, mount: &Candidate) -> bool {
        let joins = |inner: &Candidate| match &inner.kept {
            Some(place) => is_subpath(place),
            None => !inner.is_literal && !self.has_volume(inner),
        };
        self.mounts.iter().filter(|other| other.is_writable).any(|writer| {
            mount.real.starts_with(&writer.real) || (writer.real.starts_with(&mount.real) && joins(writer))
        })
    }

    /// Chooses the place of a mount that has none.
    fn choose(&self, mount: &Candidate, placed: &[Placed<'_>]) -> MountPlace {
        let has_writer = self.mounts.iter().any(|other| other.is_writable && other.real == mount.real);
        if (has_writer || mount.local == Local::Missing) && self.has_volume(mount) {
            return self.whole_volume(mount);
        }

        let sees_writes = self.sees_writes(mount);
        if sees_writes && let Some(place) = self.join_mount(mount, placed) {
            return place;
        }

        if mount.looks_like_host_path || (mount.is_absolute && sees_writes && mount.local != Local::File) {
            match mount.on_agents {
                Some(HostPath::Present) => return MountPlace::Host,
                Some(HostPath::Empty) if !mount.local.has_files() => return MountPlace::Host,
                // The agent that didn't answer may have the data.
                None => return self.by_spelling(mount),
                Some(_) => {}
            }
        }

        if sees_writes
            && !self.has_volume(mount)
            && let Some(place) = self.join_former_mount(mount)
        {
            return place;
        }

        let is_written_below = sees_writes && !self.is_below_writer(mount);
        if has_writer || is_written_below { self.whole_volume(mount) } else { self.apart(mount) }
    }

    fn is_below_writer(&self, mount: &Candidate) -> bool {
        self.mounts.iter().any(|other| other.is_writable && mount.real.starts_with(&other.real))
    }

    /// The mount's place in the nearest mount around it.
    fn join_mount(&self, mount: &Candidate, placed: &[Placed<'_>]) -> Option<MountPlace> {
        let holds = |outer: &&Placed<'_>| {
            outer.place != MountPlace::Copy && mount.real.starts_with(&outer.mount.real)
        };
        // Of equal elements `max_by_key` takes the last.
        let outer =
            placed.iter().rev().filter(holds).max_by_key(|outer| outer.mount.real.components().count())?;
        let place = below(&outer.place, mount.real.strip_prefix(&outer.mount.real).ok()?)?;
        let is_possible = place != MountPlace::Host
            || !mount.local.has_files()
            || mount.on_agents == Some(HostPath::Present);
        is_possible.then_some(place)
    }

    /// The mount's place in the volume of a parent directory that is no longer mounted, and has its data.
    fn join_former_mount(&self, mount: &Candidate) -> Option<MountPlace> {
        let name = Path::new(&mount.name);
        // The volume of `..` can't be told from that of `.`, nor that of `./a/b` from that of `./a.b`.
        let parents = name
            .ancestors()
            .skip(1)
            .filter(|parent| parent.file_name().is_some() || *parent == Path::new("."));
        for parent in parents {
            let volume = volume_path(self.stack, parent.to_str()?);
            let is_taken = |other: &Candidate| {
                volume_path(self.stack, &other.name) == volume && Path::new(&other.name) != parent
            };
            if self.volumes.contains(&volume) && !self.mounts.iter().any(is_taken) {
                let whole = MountPlace::Volume { volume, subpath: String::new() };
                return below(&whole, name.strip_prefix(parent).ok()?);
            }
        }
        None
    }
}
