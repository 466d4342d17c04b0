//! A member's data directory: ZooKeeper's data and configuration, which also reveal the member's history.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::EnsembleError;
use crate::logic::configuration::{MemberSettings, value_of};
use crate::logic::{Membership, Ports, Settings};

/// ZooKeeper's directory for snapshots and transaction logs.
pub(crate) const DATA: &str = "version-2";
/// File with this server's id.
const ID: &str = "myid";
/// Marker file that lets ZooKeeper start without data.
const INITIALIZE: &str = "initialize";
/// ZooKeeper's configuration.
const CONFIGURATION: &str = "zoo.cfg";
/// The member list. ZooKeeper writes later ones itself, with the version as an additional extension.
const MEMBERS: &str = "zoo.cfg.dynamic";
/// Data that ZooKeeper couldn't load.
const DAMAGED: &str = "damaged";
/// Timeout for acquiring the lock, which a killed process holds for a moment longer.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// The data directory, locked until this is dropped.
#[derive(Debug)]
pub(crate) struct DataDir {
    path: PathBuf,
    _lock: File,
}

/// A summary of the files in a data directory.
#[derive(Debug)]
pub(crate) struct Contents {
    pub has_data: bool,
    /// Number of the server to which the data belongs.
    pub id: Option<u8>,
    /// The last committed member list.
    pub members: Option<Membership>,
    /// Whether this server may bootstrap a new ensemble.
    pub is_ready: bool,
    /// Whether the server was a member before.
    pub was_member: bool,
}

impl DataDir {
    /// Makes the directory if necessary, and locks it.
    pub(crate) fn open(path: &Path) -> Result<DataDir, EnsembleError> {
        let failed = |source| EnsembleError::Directory { path: path.to_owned(), source };
        DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(failed)?;
        let path = fs::canonicalize(path).map_err(failed)?;
        let lock = File::open(&path).map_err(failed)?;
        let start = Instant::now();
        loop {
            match lock.try_lock() {
                Ok(()) => return Ok(DataDir { path, _lock: lock }),
                Err(TryLockError::WouldBlock) if start.elapsed() < LOCK_TIMEOUT => {
                    std::thread::park_timeout(Duration::from_millis(10));
                }
                Err(TryLockError::WouldBlock) => return Err(EnsembleError::InUse(path)),
                Err(TryLockError::Error(source)) => return Err(failed(source)),
            }
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the files. `ports` are the default ports.
    pub(crate) fn contents(&self, ports: Ports) -> Contents {
        let members = newest_members(&self.path, ports);
        Contents {
            has_data: has_data(&self.path),
            id: read_id(&self.path),
            was_member: members.is_some() || self.path.join(DAMAGED).exists(),
            members,
            is_ready: self.path.join(INITIALIZE).exists(),
        }
    }

    /// Writes the files with which a server starts, and returns the path of its configuration. `client` is the address
    /// for clients.
    pub(crate) fn write_configuration(
        &self,
        id: u8,
        members: &Membership,
        settings: &Settings,
        client: SocketAddr,
    ) -> io::Result<PathBuf> {
        fs::write(self.path.join(ID), format!("{id}\n"))?;
        let members_file = if members.servers.len() > 1 { Some(self.write_members(members)?) } else { None };
        let has_own_address =
            members_file.is_some() && members.server(id).is_some_and(|server| server.client_host.is_some());
        let member = MemberSettings {
            data_dir: text(&self.path)?,
            client: (!has_own_address).then_some(client),
            members: members_file.as_deref().map(text).transpose()?,
        };
        let path = self.path.join(CONFIGURATION);
        fs::write(&path, settings.text(member))?;
        Ok(path)
    }

    /// Writes the list of members, and removes older ones.
    fn write_members(&self, members: &Membership) -> io::Result<PathBuf> {
        let name = match members.version {
            0 => MEMBERS.to_owned(),
            version => format!("{MEMBERS}.{version:x}"),
        };
        let path = self.path.join(&name);
        fs::write(&path, members.lines())?;
        for (version, older) in member_files(&self.path) {
            if version < members.version {
                fs::remove_file(older)?;
            }
        }
        Ok(path)
    }

    /// Creates or removes the marker that lets this server bootstrap a new ensemble. ZooKeeper removes it
    /// once it has started.
    pub(crate) fn mark_ready(&self, is_ready: bool) -> io::Result<()> {
        let path = self.path.join(INITIALIZE);
        if is_ready {
            return fs::write(path, "");
        }
        match fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Moves damaged data out of the way. Only the last damaged data is kept.
    pub(crate) fn move_data_aside(&self) -> io::Result<PathBuf> {
        let aside = self.path.join(DAMAGED);
        if aside.exists() {
            fs::remove_dir_all(&aside)?;
        }
        fs::rename(self.path.join(DATA), &aside)?;
        Ok(aside)
    }

    /// Free space in bytes.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        free_bytes(&self.path)
    }
}

/// Free space of the file system of `path`.
pub(crate) fn free_bytes(path: &Path) -> Option<u64> {
    let disk = rustix::fs::statvfs(path).ok()?;
    Some(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// Converts a path for a Java properties file, which can't hold non-UTF-8 paths.
fn text(path: &Path) -> io::Result<&str> {
    path.to_str().ok_or_else(|| io::Error::other("the path is not valid UTF-8"))
}

/// Whether a data directory has a snapshot or a transaction log.
pub(crate) fn has_data(path: &Path) -> bool {
    fs::read_dir(path.join(DATA)).into_iter().flatten().flatten().any(|entry| {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        name.starts_with("snapshot.") || name.starts_with("log.")
    })
}

fn read_id(path: &Path) -> Option<u8> {
    fs::read_to_string(path.join(ID)).ok()?.trim().parse().ok()
}

/// Lists the files of committed member lists, with their versions.
fn member_files(path: &Path) -> Vec<(u64, PathBuf)> {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let versioned = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        let version = name.strip_prefix(MEMBERS)?.strip_prefix('.')?;
        Some((u64::from_str_radix(version, 16).ok()?, entry.path()))
    };
    entries.filter_map(versioned).collect()
}

fn newest_members(path: &Path, ports: Ports) -> Option<Membership> {
    let (version, file) = member_files(path).into_iter().max()?;
    let members = Membership::parse_configuration(&fs::read_to_string(file).ok()?, ports);
    (!members.servers.is_empty()).then_some(Membership { version, ..members })
}

/// The member on this host, as the subcommands see it.
#[derive(Debug)]
pub(crate) struct LocalMember {
    pub members: Membership,
    /// Its address for clients, as `host:port`.
    pub client: coordination::HostPort,
}

impl LocalMember {
    /// Reads a member's files, whether or not it is running. Returns `None` if this is not a member's
    /// directory.
    pub(crate) fn read(path: &Path, ports: Ports) -> Option<LocalMember> {
        let configuration = fs::read_to_string(path.join(CONFIGURATION)).ok()?;
        let listed = || {
            let text = fs::read_to_string(path.join(MEMBERS)).ok()?;
            Some(Membership::parse_configuration(&text, ports))
        };
        let members = newest_members(path, ports).or_else(listed).unwrap_or_default();
        let listed_address = read_id(path).and_then(|id| members.server(id)).map(super::probe::address_of);
        let port = value_of(&configuration, "clientPort").and_then(|port| port.parse().ok());
        let host = value_of(&configuration, "clientPortAddress").map(str::to_owned);
        let client = match (host, port) {
            (Some(host), Some(port)) => coordination::HostPort { host, port },
            _ => listed_address?,
        };
        Some(LocalMember { members, client })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logic::configuration::parse_others;

    fn settings() -> Settings {
        let others = parse_others("").unwrap();
        Settings { tick: None, snapshots: 5, listens_everywhere: false, is_secure: false, others }
    }

    #[test]
    fn data_directory_records_its_member() {
        let temporary = tempfile::tempdir().unwrap();
        let path = temporary.path().join("a/b");
        let directory = DataDir::open(&path).unwrap();
        assert!(matches!(DataDir::open(&path), Err(EnsembleError::InUse(_))));
        let fresh = directory.contents(Ports::default());
        assert!(!fresh.has_data && !fresh.is_ready && !fresh.was_member && fresh.id.is_none());
        directory.mark_ready(true).unwrap();
        assert!(directory.contents(Ports::default()).is_ready);
        directory.mark_ready(false).unwrap();
        directory.mark_ready(false).unwrap();

        let client: SocketAddr = "10.0.0.2:2181".parse().unwrap();
        let mut members = Membership::parse_list("10.0.0.1,10.0.0.2", Ports::default()).unwrap();
        directory.write_configuration(2, &members, &settings(), client).unwrap();
        // The list from the command line is no sign of an earlier life.
        let listed = directory.contents(Ports::default());
        assert!(!listed.was_member && listed.id == Some(2), "{listed:?}");
        for version in [0x1_0000_0000, 0x2_0000_0003] {
            members.version = version;
            directory.write_configuration(2, &members, &settings(), client).unwrap();
        }
        assert_eq!(member_files(&path).len(), 1);
        let known = directory.contents(Ports::default());
        assert_eq!(known.members.map(|members| members.version), Some(0x2_0000_0003));
        let local = LocalMember::read(&path, Ports::default()).unwrap();
        assert_eq!((local.client.to_string().as_str(), local.members.servers.len()), ("10.0.0.2:2181", 2));
    }

    #[test]
    fn only_the_latest_corrupt_data_is_set_aside() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = DataDir::open(temporary.path()).unwrap();
        for content in ["first", "second"] {
            fs::create_dir(directory.path().join(DATA)).unwrap();
            fs::write(directory.path().join(DATA).join("log.1"), content).unwrap();
            assert!(directory.contents(Ports::default()).has_data);
            let aside = directory.move_data_aside().unwrap();
            assert_eq!(fs::read_to_string(aside.join("log.1")).unwrap(), content);
        }
        let left = directory.contents(Ports::default());
        assert!(!left.has_data && left.was_member);
        assert!(LocalMember::read(directory.path(), Ports::default()).is_none());
    }
}
