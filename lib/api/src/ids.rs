//! Ids of apps and groups, instances, deployments and versions.

use std::cmp::Ordering;
use std::fmt;
use std::ops::Bound;
use std::str::FromStr;
use std::sync::Arc;

use model::{TaskId, Timestamp, time};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

/// Absolute path of an app or a group, such as `/prod/web`. The root group is `/`.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct PathId(Arc<str>);

impl PathId {
    pub fn root() -> PathId {
        PathId("/".into())
    }

    /// Parses a path. Removes needless slashes, and resolves `.` and `..`.
    pub fn new(text: &str) -> PathId {
        PathId::root().resolve(text)
    }

    /// Parses a path that may be relative to this group.
    #[must_use]
    pub fn resolve(&self, text: &str) -> PathId {
        let mut parts: Vec<&str> = if text.starts_with('/') { Vec::new() } else { self.segments().collect() };
        for part in text.split('/') {
            match part {
                "" | "." => {}
                ".." => drop(parts.pop()),
                name => parts.push(name),
            }
        }
        PathId(format!("/{}", parts.join("/")).into())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The names in the path, outermost first.
    pub fn segments(&self) -> impl DoubleEndedIterator<Item = &str> {
        self.0.split('/').filter(|part| !part.is_empty())
    }

    pub fn is_root(&self) -> bool {
        &*self.0 == "/"
    }

    /// The group that contains it; `None` for the root.
    pub fn parent(&self) -> Option<PathId> {
        if self.is_root() {
            return None;
        }
        let (parent, _) = self.0.rsplit_once('/')?;
        Some(if parent.is_empty() { PathId::root() } else { PathId(parent.into()) })
    }

    /// The top-level group that contains it; `None` for apps directly in the root.
    pub fn top(&self) -> Option<PathId> {
        let (name, _) = self.0[1..].split_once('/')?;
        Some(PathId(format!("/{name}").into()))
    }

    /// All groups that contain it, the innermost first.
    pub fn ancestors(&self) -> impl Iterator<Item = PathId> + use<> {
        std::iter::successors(self.parent(), PathId::parent)
    }

    /// Whether `other` is this path or below it.
    pub fn contains(&self, other: &PathId) -> bool {
        self.is_root()
            || other.0.strip_prefix(&*self.0).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Bounds of all paths below this one.
    pub fn below(&self) -> (Bound<PathId>, Bound<PathId>) {
        if self.is_root() {
            return (Bound::Excluded(self.clone()), Bound::Unbounded);
        }
        // `0` is the character after `/`.
        let bound = |end: char| PathId(format!("{}{end}", self.0).into());
        (Bound::Included(bound('/')), Bound::Excluded(bound('0')))
    }

    /// The path with underscores for slashes: `/prod/db/pg` is `prod_db_pg`. Names in paths have no underscores.
    pub fn flat(&self) -> String {
        self.0[1..].replace('/', "_")
    }

    /// The name of its tasks, which Mesos-DNS publishes: `/prod/db/pg` is `pg.db.prod`.
    pub fn task_name(&self) -> String {
        self.segments().rev().collect::<Vec<_>>().join(".")
    }
}

impl Ord for PathId {
    fn cmp(&self, other: &Self) -> Ordering {
        if Arc::ptr_eq(&self.0, &other.0) { Ordering::Equal } else { self.0.cmp(&other.0) }
    }
}

impl PartialOrd for PathId {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for PathId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for PathId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Uuid(u128);

impl Uuid {
    pub const MIN: Uuid = Uuid(0);
    pub const MAX: Uuid = Uuid(u128::MAX);

    pub fn from_bytes(bytes: [u8; 16]) -> Uuid {
        Uuid(u128::from_be_bytes(bytes))
    }

    /// The epoch of the leader that created an instance with this id.
    pub fn epoch(self) -> u64 {
        // The epoch is in the lowest 32 bits.
        u64::try_from(self.0 & u128::from(u32::MAX)).unwrap_or_default()
    }
}

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&model::random::uuid_text(&self.0.to_be_bytes()))
    }
}

impl fmt::Debug for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("'{0}' is not a valid {1}")]
pub struct BadId(String, &'static str);

impl FromStr for Uuid {
    type Err = BadId;

    fn from_str(text: &str) -> Result<Uuid, BadId> {
        let bad = || BadId(text.to_owned(), "UUID such as 2c2ab1f6-5d4e-4f6b-9a3c-0d9f1e6b7a58");
        model::random::parse_uuid(text).map(Uuid::from_bytes).ok_or_else(bad)
    }
}

pub type DeploymentId = Uuid;

/// An instance of an app or a pod. Ids are never reused.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InstanceId {
    pub app: PathId,
    pub uuid: Uuid,
}

impl InstanceId {
    /// The id of an app's task in Marathon's oldest format: newer ones confuse clients that cut the id at its last dot.
    pub fn task_id(&self) -> TaskId {
        TaskId::new(self.to_string())
    }

    /// The id of one of its tasks. That of a pod's container is `prod_web.instance-<uuid>.<container>`. Marathon
    /// appends a number that counts launches, but here each launch is another instance.
    pub fn task_id_of(&self, container: Option<&str>) -> TaskId {
        container.map_or_else(|| self.task_id(), |name| TaskId::new(format!("{}.{name}", self.name())))
    }

    /// The instance of a task; `None` if the task id has another format.
    pub fn of_task(task: &str) -> Option<InstanceId> {
        InstanceId::read_task_id(task).map(|(instance, _)| instance)
    }

    /// The instance of a task, and the container if the instance is a pod's.
    pub fn read_task_id(task: &str) -> Option<(InstanceId, Option<&str>)> {
        let (head, suffix) = task.rsplit_once('.')?;
        // No container has a UUID as its name.
        if let Ok(uuid) = suffix.parse() {
            return Some((InstanceId::new(head, uuid)?, None));
        }
        let (app, uuid) = head.rsplit_once(INSTANCE_PREFIX)?;
        Some((InstanceId::new(app, uuid.parse().ok()?)?, Some(suffix)))
    }

    /// `app` is the path with underscores for slashes.
    fn new(app: &str, uuid: Uuid) -> Option<InstanceId> {
        let is_path = !app.is_empty() && !app.contains('/');
        is_path.then(|| InstanceId { app: PathId(format!("/{}", app.replace('_', "/")).into()), uuid })
    }

    /// The instance's id in the API: `prod_web.instance-<uuid>`.
    pub fn name(&self) -> String {
        format!("{}{INSTANCE_PREFIX}{}", self.app.flat(), self.uuid)
    }

    /// Reads an instance's id in the API.
    pub fn of_name(name: &str) -> Option<InstanceId> {
        let (app, uuid) = name.rsplit_once(INSTANCE_PREFIX)?;
        InstanceId::new(app, uuid.parse().ok()?)
    }

    /// The id of the executor that runs the containers of a pod's instance.
    pub fn executor_id(&self) -> String {
        format!("instance-{self}")
    }
}

/// Marathon: a reservation has the id of an instance. Here it has that form, but never equals an instance's id.
pub type ReservationId = InstanceId;

impl ReservationId {
    /// The persistence id of one of its volumes, in Marathon's format.
    pub fn volume_id(&self, name: &str) -> String {
        format!("{}#{name}#{}", self.app.flat(), self.uuid)
    }
}

/// The separator between the app's path and the UUID in instance ids.
const INSTANCE_PREFIX: &str = ".instance-";

impl fmt::Display for InstanceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.app.flat(), self.uuid)
    }
}

impl fmt::Debug for InstanceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Time of a change in milliseconds, by which Marathon identifies versions. No two changes have the same one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Version(i64);

impl Version {
    pub const fn from_millis(millis: i64) -> Version {
        Version(millis)
    }

    pub const fn millis(self) -> i64 {
        self.0
    }

    pub const fn time(self) -> Timestamp {
        Timestamp::from_micros(self.0 * 1000)
    }

    /// The first version at `now` or later that comes after this one.
    #[must_use]
    pub fn next(self, now: Timestamp) -> Version {
        Version((now.micros() / 1000).max(self.0 + 1))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&time::format_millis(self.0))
    }
}

impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "v{}", self.0)
    }
}

impl FromStr for Version {
    type Err = BadId;

    fn from_str(text: &str) -> Result<Version, BadId> {
        let bad = || BadId(text.to_owned(), "version such as 2017-06-23T16:39:35.297Z");
        time::parse_millis(text).map(Version).ok_or_else(bad)
    }
}

macro_rules! as_text {
    ($($name:ty => $read:expr),+ $(,)?) => {$(
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                to.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                let read: fn(&str) -> Result<$name, BadId> = $read;
                read(&String::deserialize(from)?).map_err(D::Error::custom)
            }
        }
    )+};
}

as_text! {
    PathId => |text| Ok(PathId::new(text)),
    Uuid => str::parse,
    Version => str::parse,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relative_ids_resolve_against_their_group() {
        let check = |group: &str, text: &str, expect: &str| {
            assert_eq!(PathId::new(group).resolve(text).as_str(), expect, "{text} in {group}");
        };
        check("/", "web", "/web");
        check("/", "//docks/west/", "/docks/west");
        check("/mill/wheel", "../water/flows", "/mill/water/flows");
        check("/mill", "/other", "/other");
        check("/mill", "../../..", "/");
    }

    #[test]
    fn group_contains_its_descendants() {
        let all = ["/a", "/a-b", "/a.b", "/a/b", "/a/b/c", "/a0", "/b"].map(PathId::new);
        let below: Vec<&PathId> = all
            .iter()
            .filter(|path| std::ops::RangeBounds::contains(&PathId::new("/a").below(), path))
            .collect();
        assert_eq!(format!("{below:?}"), "[/a/b, /a/b/c]");
        assert!(all.iter().all(|path| PathId::root().contains(path) && path.contains(path)));
        assert!(!all[0].contains(&all[1]) && !all[0].contains(&all[5]) && all[0].contains(&all[4]));
        let above: Vec<PathId> = all[4].ancestors().collect();
        assert_eq!(format!("{above:?}"), "[/a/b, /a, /]");
    }

    #[test]
    fn task_ids_contain_their_app_id() {
        let uuid = Uuid::from_bytes(*b"0123456789abcdef");
        for app in ["/web", "/prod/db.x/pg-1"] {
            let id = InstanceId { app: PathId::new(app), uuid };
            assert_eq!(InstanceId::of_task(id.task_id().as_str()), Some(id));
        }
        assert_eq!(PathId::new("/prod/db/pg").task_name(), "pg.db.prod");
        for other in ["", "web", "web.1", "web.instance-2c2ab1f6-5d4e-4f6b-9a3c-0d9f1e6b7a58._app.1"] {
            assert_eq!(InstanceId::of_task(other), None, "{other}");
        }
    }

    #[test]
    fn pod_task_ids_contain_their_container_name() {
        let id = InstanceId { app: PathId::new("/prod/db.x"), uuid: Uuid::from_bytes(*b"0123456789abcdef") };
        let task = id.task_id_of(Some("web-1"));
        let text = "prod_db.x.instance-30313233-3435-3637-3839-616263646566.web-1";
        assert_eq!(task.as_str(), text);
        assert_eq!(InstanceId::read_task_id(text), Some((id.clone(), Some("web-1"))));
        assert_eq!(InstanceId::read_task_id(&id.to_string()), Some((id.clone(), None)));
        assert_eq!((InstanceId::of_name(&id.name()), InstanceId::of_name(text)), (Some(id.clone()), None));
        assert_eq!(id.executor_id(), "instance-prod_db.x.30313233-3435-3637-3839-616263646566");
    }

    #[test]
    fn versions_are_unique_timestamps() {
        let version: Version = "2017-06-23T16:39:35.297Z".parse().unwrap();
        assert_eq!(version.to_string(), "2017-06-23T16:39:35.297Z");
        assert!(version.next(Timestamp::ZERO) > version);
        assert_eq!(Version::default().next(Timestamp::from_micros(5_000_999)), Version::from_millis(5_000));
    }
}
