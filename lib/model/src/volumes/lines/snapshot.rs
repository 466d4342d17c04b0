//! The tags of restic's snapshots, which are the only catalogue of a target. They are written and parsed here.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::releases::ReleaseTag;
use crate::volumes::transfers::{Backup, StackMoment, VolumeRef};

/// restic's host name in the repositories of volumes. In the others it is the cluster's id.
pub const VOLUME_HOST: &str = "tepui";

/// A volume's place among those that were frozen together. They are uploaded in this order, so the last one completes the set.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetPart {
    /// From 1.
    pub number: usize,
    /// The number of volumes in the set.
    pub size: usize,
}

/// A backup of a volume, of the cluster's state or of its images; or an empty snapshot that only carries a note.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Snapshot {
    /// What clients learn of it. Its standing and its companions follow from a [`Listing`](super::Listing).
    pub backup: Backup,
    /// Set in the repositories of volumes, except for notes.
    pub volume: Option<VolumeRef>,
    /// Whether it is of a persistent volume that no task had.
    pub is_idle: bool,
    /// See [`Member::former_names`](crate::volumes::transfers::Member::former_names).
    pub former_names: Vec<VolumeRef>,
    /// `None` for a backup that is a complete set by itself.
    pub part: Option<SetPart>,
    /// The cluster's id, outside of the repositories of volumes.
    pub cluster: String,
    /// The host that has made it.
    pub host: String,
    /// When its line began, in seconds since the epoch.
    pub line_began: u64,
    /// How far the ancestors of its line had come in this repository, by their ids; `None` if that wasn't known yet.
    pub ancestors: BTreeMap<String, Option<u64>>,
    /// A note: these sets were complete, although their last part has been deleted.
    pub completed_sets: Vec<String>,
    /// A note in the root repository: the target has a repository of this name.
    pub repository: Option<String>,
}

/// An entry in the output of `restic snapshots --json`.
#[derive(Deserialize)]
struct Entry {
    id: String,
    #[serde(default)]
    hostname: String,
    /// RFC 3339.
    #[serde(default)]
    time: String,
    tags: Option<Vec<String>>,
}

/// Formats a tag as `key=value`. The value is percent-encoded except for `/`: restic splits tags at commas, and trims them.
fn tag(key: &str, value: impl ToString) -> String {
    let parts: Vec<String> = value.to_string().split('/').map(wire::query::encode).collect();
    format!("{key}={}", parts.join("/").replace(',', "%2C"))
}

impl Entry {
    fn values(&self, key: &str) -> impl Iterator<Item = String> {
        let encoded =
            self.tags.iter().flatten().filter_map(move |tag| tag.strip_prefix(key)?.strip_prefix('='));
        encoded.filter_map(|value| wire::query::decode(value, false))
    }

    fn value(&self, key: &str) -> Option<String> {
        self.values(key).next()
    }

    fn text(&self, key: &str) -> String {
        self.value(key).unwrap_or_default()
    }

    fn number(&self, key: &str) -> Option<u64> {
        self.value(key)?.parse().ok()
    }

    fn part(&self) -> Option<SetPart> {
        let text = self.value("part")?;
        let (number, size) = text.split_once('/')?;
        Some(SetPart { number: number.parse().ok()?, size: size.parse().ok()? })
    }

    fn moment(&self) -> Option<StackMoment> {
        let text = self.value("moment")?;
        let (id, size) = text.split_once('/')?;
        Some(StackMoment { stack: self.text("stack"), id: id.to_owned(), size: size.parse().ok()? })
    }

    fn release(&self) -> Option<ReleaseTag> {
        let text = self.value("release")?;
        let (number, digest) = text.split_once('/')?;
        Some(ReleaseTag { number: number.parse().ok()?, digest: digest.to_owned() })
    }

    fn restic_time_ms(&self) -> Option<u64> {
        self.time.parse::<jiff::Timestamp>().ok()?.as_millisecond().try_into().ok()
    }

    fn into_snapshot(self) -> Snapshot {
        let cluster = if self.hostname == VOLUME_HOST { String::new() } else { self.hostname.clone() };
        let ancestor = |text: String| {
            let (id, reach) = text.rsplit_once('/')?;
            Some((id.to_owned(), reach.parse().ok()))
        };
        // Roles have no spaces.
        let former_name = |text: String| {
            let (role, name) = text.split_once(' ')?;
            Some(VolumeRef { role: role.to_owned(), name: name.to_owned() })
        };

        let backup = Backup {
            id: self.id.clone(),
            time_ms: self.number("time").or_else(|| self.restic_time_ms()).unwrap_or_default(),
            bytes: self.number("bytes").unwrap_or_default(),
            copy: self.text("copy"),
            job: self.text("job"),
            // Earlier versions have saved the state and the images of what is now the cluster's first line.
            line: self.value("line").unwrap_or_else(|| cluster.clone()),
            order: self.number("order"),
            set: self.text("set"),
            replaces: self.values("replaces").collect(),
            moment: self.moment(),
            release: self.release(),
            ..Backup::default()
        };

        Snapshot {
            backup,
            volume: self.value("role").zip(self.value("volume")).map(|(role, name)| VolumeRef { role, name }),
            is_idle: self.text("idle") == "true",
            former_names: self.values("former").filter_map(former_name).collect(),
            part: self.part(),
            cluster,
            host: self.text("host"),
            line_began: self.number("began").unwrap_or_default(),
            ancestors: self.values("ancestor").filter_map(ancestor).collect(),
            completed_sets: self.values("completed").collect(),
            repository: self.value("repository"),
        }
    }
}

impl Snapshot {
    /// Parses the output of `restic snapshots --json`.
    pub fn parse_list(json: &str) -> serde_json::Result<Vec<Snapshot>> {
        let entries: Option<Vec<Entry>> = serde_json::from_str(json)?;
        Ok(entries.into_iter().flatten().map(Entry::into_snapshot).collect())
    }

    /// Whether it has data, unlike a note.
    pub fn is_backup(&self) -> bool {
        self.volume.is_some() || !self.cluster.is_empty()
    }

    /// The flag with which `restic backup` saves it.
    pub fn tag_flag(&self) -> String {
        let backup = &self.backup;
        let mut tags = Vec::new();
        if let Some(volume) = &self.volume {
            tags.extend([
                tag("volume", &volume.name),
                tag("role", &volume.role),
                tag("copy", &backup.copy),
                tag("bytes", backup.bytes),
                tag("idle", self.is_idle),
                tag("job", &backup.job),
            ]);
            tags.extend(backup.replaces.iter().map(|copy| tag("replaces", copy)));
            tags.extend(
                self.former_names
                    .iter()
                    .map(|former| tag("former", format!("{} {}", former.role, former.name))),
            );
        }

        if let Some(SetPart { number, size }) = &self.part {
            tags.extend([tag("set", &backup.set), tag("part", format!("{number}/{size}"))]);
        }
        if let Some(StackMoment { stack, id, size }) = &backup.moment {
            tags.extend([tag("stack", stack), tag("moment", format!("{id}/{size}"))]);
        }
        if let Some(ReleaseTag { number, digest }) = &backup.release {
            tags.push(tag("release", format!("{number}/{digest}")));
        }
        if let Some(order) = backup.order {
            tags.extend([tag("order", order), tag("time", backup.time_ms)]);
        }

        if !backup.line.is_empty() {
            tags.extend([tag("line", &backup.line), tag("began", self.line_began), tag("host", &self.host)]);
        }
        for (id, reach) in &self.ancestors {
            let reach = reach.map(|order| order.to_string()).unwrap_or_default();
            tags.push(tag("ancestor", format!("{id}/{reach}")));
        }
        tags.extend(self.completed_sets.iter().map(|set| tag("completed", set)));
        tags.extend(self.repository.iter().map(|name| tag("repository", name)));

        format!("--tag={}", tags.join(","))
    }
}
