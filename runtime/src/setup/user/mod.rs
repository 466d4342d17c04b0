//! Looks up the user that a command runs as, in the container's own files, which are as untrusted as their image. Never
//! uses the C library, whose lookups load modules.
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::BorrowedFd;

use rustix::fs::{FileType, OFlags, fstat};

use crate::kernel::{O_PATH, find};
use crate::outcome::{Failure, FailureKind, Stage};
use crate::plan::ExecUser;

/// Longest `passwd` or `group` file that is read, in bytes.
const MAX_FILE: u64 = 1 << 20;

/// Most supplementary groups; Linux allows 65536, far more than needed.
const MAX_GROUPS: usize = 1024;

/// The id that means "leave unchanged" to the kernel.
const UNCHANGED_ID: u32 = u32::MAX;

/// Resolves `name`, `uid`, `name:group` or `uid:gid` below the root filesystem `root`. Names that are missing there are
/// looked up below `host`, the host's root, if given (Mesos looks all names up on the host).
pub(crate) fn resolve(
    root: BorrowedFd<'_>,
    host: Option<BorrowedFd<'_>>,
    user_spec: Option<&str>,
) -> Result<ExecUser, Failure> {
    // Without a user the command runs as root.
    let Some(user_spec) = user_spec else {
        return Ok(ExecUser { groups: vec![0], home: "/root".to_owned(), ..ExecUser::default() });
    };
    let mut passwd =
        read(root, "etc/passwd").map_err(|error| unreadable(user_spec, "/etc/passwd", &error))?;
    let mut group = read(root, "etc/group").map_err(|error| unreadable(user_spec, "/etc/group", &error))?;
    if let Some(host) = host {
        // Unreadable files of the host count as empty.
        let read_host_file = |path: &str| read(host, path).unwrap_or_default();
        let (user_name, group_name) = user_spec.split_once(':').unwrap_or((user_spec, ""));
        add_host_entry(&mut passwd, user_name, || read_host_file("etc/passwd"));
        add_host_entry(&mut group, group_name, || read_host_file("etc/group"));
    }
    look_up(user_spec, &passwd, &group).map_err(|why| refused(user_spec, why))
}

/// Resolves ids and names of groups, like [`resolve`].
pub(super) fn resolve_groups(
    root: BorrowedFd<'_>,
    host: Option<BorrowedFd<'_>>,
    names: &[String],
) -> Result<Vec<u32>, Failure> {
    let resolve = |name: &String| {
        let group = NameOrId::parse(name)?;
        let mut file =
            read(root, "etc/group").map_err(|error| format!("/etc/group can't be used: {error}"))?;
        if let Some(host) = host {
            add_host_entry(&mut file, name, || read(host, "etc/group").unwrap_or_default());
        }
        find_group(&file, &group)
    };
    let failure = |why| Failure::new(Stage::User, FailureKind::User, format!("can't add a group: {why}"));
    names.iter().map(|name| resolve(name).map_err(failure)).collect()
}

/// Adds supplementary groups to a user, unless [`permit`] refuses them.
pub(super) fn add_groups(
    mut user: ExecUser,
    groups: Vec<u32>,
    forbidden: &[u32],
) -> Result<ExecUser, Failure> {
    for group in groups {
        if !user.groups.contains(&group) {
            user.groups.push(group);
        }
    }
    let uid = user.uid.to_string();
    permit(user, Some(&uid), forbidden)
}

/// Refuses a user with a forbidden uid, and the group 0 if root is forbidden. `wanted` is the name that was resolved.
pub(crate) fn permit(
    mut user: ExecUser,
    wanted: Option<&str>,
    forbidden: &[u32],
) -> Result<ExecUser, Failure> {
    let forbids_root = forbidden.contains(&0);
    let is_bare_uid = wanted == Some(&user.uid.to_string());
    if forbids_root && is_bare_uid && user.groups == [0] {
        // A bare uid has the group 0 only by default, so give it a group of its own number instead of refusing it.
        user.gid = user.uid;
        user.groups = vec![user.uid];
    }
    let violation = if forbidden.contains(&user.uid) {
        format!("has the uid {}", user.uid)
    } else if forbids_root && user.groups.contains(&0) {
        "is in the group 0".to_owned()
    } else {
        return Ok(user);
    };
    let why = format!("it {violation}, which run_tasks in the ACL file forbids; choose another user");
    Err(refused(&wanted.map_or_else(|| user.uid.to_string(), str::to_owned), why))
}

/// Appends the host's entry of a name if the container has none. Only its name and ids are used, as the other fields
/// don't apply inside.
fn add_host_entry(entries: &mut String, name: &str, read_host_file: impl FnOnce() -> String) {
    let entry =
        |text: &str| text.lines().find(|line| line.split(':').next() == Some(name)).map(str::to_owned);
    if matches!(NameOrId::parse(name), Ok(NameOrId::Name(_))) && entry(entries).is_none() {
        let ids = entry(&read_host_file()).map(|line| line.split(':').take(4).collect::<Vec<_>>().join(":"));
        entries.extend(ids.into_iter().flat_map(|ids| ["\n".to_owned(), ids]));
    }
}

/// Looks up a user in the content of the two files.
pub(crate) fn look_up(wanted: &str, passwd: &str, group_file: &str) -> Result<ExecUser, String> {
    let spec = UserSpec::parse(wanted)?;
    let user = find_user(passwd, &spec.user)?;
    let gid = match &spec.group {
        Some(wanted) => find_group(group_file, wanted)?,
        None => user.gid,
    };
    // The primary group is among the supplementary ones, so that these are never empty. Otherwise the caller's would be
    // kept, and a file that denies access to the group would allow it to a user after a change of the primary group.
    let mut groups = vec![gid];
    // An explicit group replaces the user's memberships.
    if let (None, Some(name)) = (&spec.group, &user.name) {
        groups.extend(memberships(group_file, name).into_iter().filter(|other| *other != gid));
    }
    Ok(ExecUser { uid: user.uid, gid, groups, home: user.home })
}

fn refused(wanted: &str, why: String) -> Failure {
    let wanted: String = wanted.chars().take(80).collect();
    Failure::new(Stage::User, FailureKind::User, format!("can't run as user {wanted:?}: {why}"))
}

fn unreadable(wanted: &str, path: &str, error: &io::Error) -> Failure {
    refused(wanted, format!("the container's {path} can't be used: {error}"))
}

#[derive(Debug, PartialEq, Eq)]
enum NameOrId {
    Number(u32),
    Name(String),
}

impl NameOrId {
    fn parse(text: &str) -> Result<Self, String> {
        if text.is_empty() {
            return Err("a name or number is missing; write NAME, UID, NAME:GROUP or UID:GID".to_owned());
        }
        if !text.bytes().all(|b| b.is_ascii_digit()) {
            return Ok(Self::Name(text.to_owned()));
        }
        let canonical = text == "0" || !text.starts_with('0');
        match text.parse() {
            Ok(number) if canonical && number != UNCHANGED_ID => Ok(Self::Number(number)),
            _ => Err(format!("a numeric id must be from 0 to {}", UNCHANGED_ID - 1)),
        }
    }
}

struct UserSpec {
    user: NameOrId,
    group: Option<NameOrId>,
}

impl UserSpec {
    fn parse(text: &str) -> Result<Self, String> {
        let (user, group) = text.split_once(':').map_or((text, None), |(user, group)| (user, Some(group)));
        if group.is_some_and(|group| group.contains(':')) {
            return Err("there is more than one colon; write NAME:GROUP or UID:GID".to_owned());
        }
        Ok(Self { user: NameOrId::parse(user)?, group: group.map(NameOrId::parse).transpose()? })
    }
}

struct User {
    name: Option<String>,
    uid: u32,
    gid: u32,
    home: String,
}

/// Looks a user up in the text of `/etc/passwd`. A uid without an entry is accepted, with the group 0 and the home `/`.
fn find_user(passwd: &str, wanted: &NameOrId) -> Result<User, String> {
    let found = passwd.lines().map(|line| line.split(':').collect::<Vec<_>>()).find_map(|fields| {
        // Handmade images may omit the fields after the ids.
        let &[name, _, uid, gid, ..] = fields.as_slice() else { return None };
        let home = fields.get(5).copied().unwrap_or_default();
        let matches = match wanted {
            NameOrId::Number(number) => uid.parse() == Ok(*number),
            NameOrId::Name(wanted) => wanted == name,
        };
        matches.then(|| (name.to_owned(), NameOrId::parse(uid), NameOrId::parse(gid), home.to_owned()))
    });
    match (found, wanted) {
        (Some((name, Ok(NameOrId::Number(uid)), Ok(NameOrId::Number(gid)), home)), _) => {
            let home = if home.starts_with('/') { home } else { "/".to_owned() };
            Ok(User { name: Some(name), uid, gid, home })
        }
        (Some((name, ..)), _) => Err(format!("the entry of {name:?} in /etc/passwd is malformed")),
        (None, NameOrId::Number(uid)) => Ok(User { name: None, uid: *uid, gid: 0, home: "/".to_owned() }),
        (None, NameOrId::Name(_)) => Err("it is not in the container's /etc/passwd".to_owned()),
    }
}

/// The gid of a group in the text of `/etc/group`. A number needs no entry.
fn find_group(group_file: &str, wanted: &NameOrId) -> Result<u32, String> {
    let wanted = match wanted {
        NameOrId::Number(number) => return Ok(*number),
        NameOrId::Name(name) => name,
    };
    let gid = |line: &str| {
        let (name, fields) = line.split_once(':')?;
        if name == wanted { fields.split(':').nth(1).map(NameOrId::parse) } else { None }
    };
    match group_file.lines().find_map(gid) {
        Some(Ok(NameOrId::Number(gid))) => Ok(gid),
        Some(_) => Err(format!("the entry of {wanted:?} in /etc/group is malformed")),
        None => Err(format!("the group {wanted:?} is not in the container's /etc/group")),
    }
}

/// The gids of the groups that list `user` as a member in the text of `/etc/group`.
fn memberships(group_file: &str, user: &str) -> Vec<u32> {
    let member = |line: &str| {
        let fields: Vec<&str> = line.split(':').collect();
        let &[_, _, gid, members] = fields.as_slice() else { return None };
        let Ok(NameOrId::Number(gid)) = NameOrId::parse(gid) else { return None };
        members.split(',').any(|member| member == user).then_some(gid)
    };
    group_file.lines().filter_map(member).take(MAX_GROUPS).collect()
}

/// Reads a file of the container as text; a missing one is empty. Only regular files are opened, so a FIFO or a device
/// can't block the caller.
fn read(root: BorrowedFd<'_>, path: &str) -> io::Result<String> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let found = match find(root, path, O_PATH) {
        Err(rustix::io::Errno::NOENT) => return Ok(String::new()),
        other => other?,
    };
    let stat = fstat(&found)?;
    if FileType::from_raw_mode(stat.st_mode) != FileType::RegularFile {
        return Err(io::Error::other("it is not a regular file"));
    }
    if u64::try_from(stat.st_size).is_ok_and(|size| size > MAX_FILE) {
        return Err(io::Error::other(format!("it is longer than {MAX_FILE} bytes")));
    }
    // Open it again for reading, and make sure that it is the file that was checked.
    let file = find(root, path, flags)?;
    let reopened = fstat(&file)?;
    if (reopened.st_dev, reopened.st_ino) != (stat.st_dev, stat.st_ino) {
        return Err(io::Error::other("it was replaced while being read"));
    }
    let mut bytes = Vec::new();
    File::from(file).take(MAX_FILE).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests;
