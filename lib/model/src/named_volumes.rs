//! Named volumes: directories on an agent that tasks find by name, like those of Docker's driver `local`.
//!
//! Mesos' `DOCKER_VOLUME` carries them. Like a secret, a volume has a path, and is for its directory and all below it.

use std::fmt;
use std::str::FromStr;

use plain_text::escaped;
use wire::v1;
use wire::v1::volume::source::{DockerVolume, Type};
use wire::v1::volume::{Mode, Source};

use crate::docker::{RunOptions, Tmpfs};
use crate::file_names;

/// The only volume driver.
pub const DRIVER: &str = "local";
/// Maximum number of volumes of one top-level path on an agent.
pub const MAX_VOLUMES_PER_AGENT: usize = 1000;
/// Maximum length of a name without its directory, in bytes.
const MAX_NAME_LENGTH: usize = 128;
const CREATE_OPTION: &str = "create";
const COPY_OPTION: &str = "copy";
const FILE_OPTION: &str = "file";
/// The driver option with [`NamedVolume::subpath`].
pub const SUBPATH_OPTION: &str = "subpath";
/// The driver option that makes a volume a [tmpfs](NamedVolume::tmpfs).
pub const TMPFS_OPTION: &str = "tmpfs";
/// Maximum length of a subpath, in bytes.
const MAX_SUBPATH_LENGTH: usize = 1024;
/// Maximum length of a file's name on Linux, in bytes.
const MAX_FILE_NAME_LENGTH: usize = 255;

/// Why a task can't have a named volume.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum VolumeError {
    /// The name is invalid.
    #[error(
        "'{0}' is not a valid volume name: use at most {MAX_NAME_LENGTH} letters, digits, '_', '.' and '-', beginning \
         with a letter or digit, as in data or shop/data"
    )]
    Name(String),
    /// The name is too long together with its directory.
    #[error("the volume path '{0}' is too long for a file name; use a shorter name")]
    TooLong(String),
    /// The driver is a plugin.
    #[error(
        "the volume driver '{0}' is not supported: agents run no volume plugins; use the driver {DRIVER}"
    )]
    Driver(String),
    /// A driver option is unknown or has an invalid value.
    #[error(
        "the volume option '{0}' is not supported: the driver {DRIVER} has only {CREATE_OPTION} and {COPY_OPTION}, \
         each true or false, and {SUBPATH_OPTION}"
    )]
    Option(String),
    /// The option `subpath` is not a path inside the volume.
    #[error(
        "'{0}' is not a valid subpath: use a relative path of at most {MAX_SUBPATH_LENGTH} bytes without '..', as in \
         media/films"
    )]
    Subpath(String),
    /// The option `tmpfs` is invalid.
    #[error(
        "'{0}' are not valid options of a tmpfs: use size, mode, uid, gid and exec, as in size=64m,mode=700"
    )]
    Tmpfs(String),
    /// A workload of a team or group names a volume outside of all of them.
    #[error("the volume {0} is only for workloads outside of teams and groups")]
    AtRoot(String),
    /// The volume belongs to another path.
    #[error("the volume {volume} is for {} and all below it, not for {workload}", .volume.directory())]
    Foreign {
        /// The volume's path.
        volume: VolumePath,
        /// The path of the app, job or task.
        workload: String,
    },
}

/// Requires the built-in driver. Docker: it is the default.
pub fn check_driver(driver: &str) -> Result<(), VolumeError> {
    if matches!(driver.trim(), "" | DRIVER) { Ok(()) } else { Err(VolumeError::Driver(escaped(driver))) }
}

/// Normalizes a path inside a volume. `None` stands for the whole volume.
pub fn parse_subpath(text: &str) -> Result<Option<String>, VolumeError> {
    let names: Vec<&str> = text.split('/').filter(|name| !matches!(*name, "" | ".")).collect();
    let is_valid = text.len() <= MAX_SUBPATH_LENGTH
        && !text.starts_with('/')
        && !text.contains(char::is_control)
        && names.iter().all(|name| *name != ".." && name.len() <= MAX_FILE_NAME_LENGTH);
    if !is_valid {
        return Err(VolumeError::Subpath(escaped(text)));
    }
    Ok((!names.is_empty()).then(|| names.join("/")))
}

/// Parses the comma-separated options of a tmpfs. The result's path has no meaning.
fn parse_tmpfs(options: &str) -> Result<Tmpfs, VolumeError> {
    let parsed = RunOptions::read([("tmpfs", format!("/:{options}").as_str())]);
    parsed.ok().and_then(|mut run| run.tmpfs.pop()).ok_or_else(|| VolumeError::Tmpfs(escaped(options)))
}

/// The source of a volume if it is a named one. Docker: an absolute path in place of a name is a bind mount.
pub fn named_source(volume: &v1::Volume) -> Option<&DockerVolume> {
    let source = volume.source.as_ref().filter(|source| source.r#type() == Type::DockerVolume)?;
    source.docker_volume.as_ref().filter(|docker| !docker.name.starts_with('/'))
}

/// Whether a text can be the id of a volume.
pub fn is_volume_id(text: &str) -> bool {
    text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The default directory of a workload's volumes: its team, top-level group or role, such as `/shop` for `/shop/web`.
/// Apps and jobs outside of groups use `/`. So do tasks of the role `*`, whose path is only their principal.
pub fn home<'a>(workload: &'a str, role: &str, is_restricted: bool) -> &'a str {
    match workload.match_indices('/').nth(1) {
        Some((end, _)) => &workload[..end],
        None if is_restricted || workload.strip_prefix('/') == Some(role) => workload,
        None => "/",
    }
}

/// A directory and a name, such as `/shop/data`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct VolumePath(String);

impl FromStr for VolumePath {
    type Err = VolumeError;

    /// Parses a path with or without its first slash.
    fn from_str(text: &str) -> Result<VolumePath, VolumeError> {
        let relative = text.strip_prefix('/').unwrap_or(text);
        let name = relative.rsplit('/').next().unwrap_or_default();
        let is_valid = name.len() <= MAX_NAME_LENGTH
            && name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte))
            && relative.split('/').all(|segment| !matches!(segment, "" | "." | ".." | "*" | "%"))
            && !relative.contains(char::is_control);
        if !is_valid {
            return Err(VolumeError::Name(escaped(text)));
        }
        if !file_names::fits(relative) {
            return Err(VolumeError::TooLong(escaped(text)));
        }
        Ok(VolumePath(format!("/{relative}")))
    }
}

impl VolumePath {
    /// The path without its first slash, as tasks write it.
    pub fn relative(&self) -> &str {
        &self.0[1..]
    }

    /// The path without the name: `/shop` for `/shop/data`, `/` for `/data`.
    pub fn directory(&self) -> &str {
        &self.0[..self.0.rfind('/').unwrap_or_default().max(1)]
    }

    /// The directory as one of Mesos' roles, by which ACL files and grants decide about volumes.
    pub fn role(&self) -> &str {
        self.relative().rsplit_once('/').map_or("*", |(role, _)| role)
    }

    /// Requires that an app, job or task with this path may use the volume.
    pub fn check_use(&self, workload: &str) -> Result<(), VolumeError> {
        let rest = workload.strip_prefix(self.directory().trim_end_matches('/'));
        if rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/')) {
            return Ok(());
        }
        Err(VolumeError::Foreign { volume: self.clone(), workload: escaped(workload) })
    }
}

impl fmt::Display for VolumePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A named volume as a task asks for it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NamedVolume {
    /// `data`, or with a directory `shop/data`.
    name: String,
    /// Whether the agent creates the volume if it is missing. Otherwise the task fails.
    pub creates: bool,
    /// Whether the image's files at the mount point are copied into it while it is empty.
    pub copies: bool,
    /// Whether it is the copy of a [single file](crate::project_files::SINGLE_FILE) of a project, which is mounted alone.
    pub is_file: bool,
    /// The directory or file in it that is mounted in place of the whole volume, as [`parse_subpath`] returns it.
    pub subpath: Option<String>,
    /// The valid options of its [tmpfs](NamedVolume::tmpfs).
    tmpfs: Option<String>,
}

impl NamedVolume {
    /// A volume with the default options.
    pub fn new(name: &str) -> Result<NamedVolume, VolumeError> {
        let name = name.trim();
        if name.starts_with('/') {
            return Err(VolumeError::Name(escaped(name)));
        }
        name.parse::<VolumePath>()?;
        let name = name.to_owned();
        Ok(NamedVolume { name, creates: true, copies: true, is_file: false, subpath: None, tmpfs: None })
    }

    /// The tmpfs that its containers share in place of its data, until the last of them ends.
    pub fn tmpfs(&self) -> Option<Tmpfs> {
        parse_tmpfs(self.tmpfs.as_ref()?).ok()
    }

    /// Whether the agent doesn't report the volume until a container has changed its file. Until then the volume pins no
    /// workload to an agent.
    pub fn is_provisional(&self) -> bool {
        self.is_file && self.creates
    }

    /// Like [`NamedVolume::new`], but also accepts an absolute path, as `tepui volume list` prints it. A path directly below
    /// `/` is refused unless `home`, the workload's default directory, is `/`.
    pub fn at(text: &str, home: &str) -> Result<NamedVolume, VolumeError> {
        let Some(name) = text.trim().strip_prefix('/') else { return NamedVolume::new(text) };
        if home != "/" && !name.contains('/') {
            return Err(VolumeError::AtRoot(escaped(text)));
        }
        NamedVolume::new(name)
    }

    /// Reads Mesos' message.
    pub fn from_wire(volume: &DockerVolume) -> Result<NamedVolume, VolumeError> {
        check_driver(volume.driver())?;
        let mut named = NamedVolume::new(&volume.name)?;
        for option in volume.driver_options.iter().flat_map(|options| &options.parameter) {
            named.set_option(&option.key, &option.value)?;
        }
        Ok(named)
    }

    /// Applies a driver option.
    pub fn set_option(&mut self, key: &str, value: &str) -> Result<(), VolumeError> {
        match (key.trim(), value.trim().to_ascii_lowercase().parse()) {
            (CREATE_OPTION, Ok(value)) => self.creates = value,
            (COPY_OPTION, Ok(value)) => self.copies = value,
            (FILE_OPTION, Ok(value)) => self.is_file = value,
            (SUBPATH_OPTION, _) => self.subpath = parse_subpath(value)?,
            (TMPFS_OPTION, _) => self.tmpfs = Some(parse_tmpfs(value).map(|_| value.to_owned())?),
            // The error quotes only the key, since the value may hold credentials of a file server.
            _ => return Err(VolumeError::Option(escaped(key))),
        }
        Ok(())
    }

    /// The volume's path for a workload. A name without a directory is in `home`.
    pub fn path(&self, workload: &str, home: &str) -> Result<VolumePath, VolumeError> {
        let directory = if self.name.contains('/') { "" } else { home.trim_end_matches('/') };
        let path: VolumePath = format!("{directory}/{}", self.name).parse()?;
        path.check_use(workload).map(|()| path)
    }

    /// Mesos' message for a mount of the volume.
    pub fn to_wire(&self, container_path: &str, mode: Mode) -> v1::Volume {
        let options = [
            (CREATE_OPTION, self.creates, true),
            (COPY_OPTION, self.copies, true),
            (FILE_OPTION, self.is_file, false),
        ];
        let non_default = options.into_iter().filter(|(_, value, default)| value != default);
        let mut parameter: Vec<_> = non_default
            .map(|(key, value, _)| v1::Parameter { key: key.to_owned(), value: value.to_string() })
            .collect();
        for (key, value) in [(SUBPATH_OPTION, &self.subpath), (TMPFS_OPTION, &self.tmpfs)] {
            if let Some(value) = value {
                parameter.push(v1::Parameter { key: key.to_owned(), value: value.clone() });
            }
        }

        let docker = DockerVolume {
            driver: Some(DRIVER.to_owned()),
            name: self.name.clone(),
            driver_options: (!parameter.is_empty()).then_some(v1::Parameters { parameter }),
        };
        let source = Source {
            r#type: Some(Type::DockerVolume.into()),
            docker_volume: Some(docker),
            ..Source::default()
        };

        v1::Volume {
            mode: mode.into(),
            container_path: container_path.to_owned(),
            source: Some(source),
            ..v1::Volume::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volume_names_resolve_within_the_workloads_path() {
        let path = |name, workload, home| NamedVolume::new(name)?.path(workload, home);
        for (name, workload, home, expected, role) in [
            (" data ", "/", "/", "/data", "*"),
            ("data", "/web", "/", "/data", "*"),
            ("data", "/shop/eu/web", "/shop", "/shop/data", "shop"),
            ("shop/eu/DB_1.x", "/shop/eu/web", "/shop", "/shop/eu/DB_1.x", "shop/eu"),
        ] {
            let path = path(name, workload, home).unwrap();
            assert_eq!((path.to_string().as_str(), path.role()), (expected, role));
        }
        for workload in ["/", "/blog/web", "/shopping"] {
            let expected = format!("the volume /shop/data is for /shop and all below it, not for {workload}");
            assert_eq!(path("shop/data", workload, "/").unwrap_err().to_string(), expected);
        }
        let long = "a".repeat(MAX_NAME_LENGTH + 1);
        for name in
            ["", "/data", "..", "./a", "shop/../a", "shop//a", "a/", "-a", "a b", "a\n/b", "*/a", &long]
        {
            assert!(matches!(NamedVolume::new(name), Err(VolumeError::Name(_))), "{name}");
        }
        assert!(matches!(NamedVolume::new(&format!("{long}/{long}/a")), Err(VolumeError::TooLong(_))));
    }

    #[test]
    fn unqualified_volume_names_are_scoped_to_team_group_or_role() {
        for (workload, role, is_restricted, expected) in [
            ("/", "*", false, "/"),
            ("/web", "marathon", false, "/"),
            ("/alice", "*", false, "/"),
            ("/shop/eu/web", "*", false, "/shop"),
            ("/airflow", "airflow", false, "/airflow"),
            ("/shop", "*", true, "/shop"),
        ] {
            assert_eq!(home(workload, role, is_restricted), expected, "{workload}");
        }
    }

    #[test]
    fn subpaths_stay_inside_their_volume() {
        let mut volume = NamedVolume::new("data").unwrap();
        for (text, expected) in [("./Media//a b/", Some("Media/a b")), ("true", Some("true")), (".", None)] {
            volume.set_option("subpath", text).unwrap();
            assert_eq!(volume.subpath.as_deref(), expected);
            let message = volume.to_wire("/data", Mode::Rw);
            assert_eq!(NamedVolume::from_wire(named_source(&message).unwrap()).as_ref(), Ok(&volume));
        }
        let long_name = "a".repeat(MAX_FILE_NAME_LENGTH + 1);
        let long_path = "a/".repeat(MAX_SUBPATH_LENGTH);
        for text in ["/etc", "..", "a/../b", "a\0", "a\r\n", &long_name, &long_path] {
            assert!(matches!(volume.set_option("subpath", text), Err(VolumeError::Subpath(_))), "{text}");
        }
    }

    #[test]
    fn the_options_of_a_tmpfs_reach_the_agent() {
        let mut volume = NamedVolume::new("run").unwrap();
        assert!(matches!(volume.set_option("tmpfs", "size=large"), Err(VolumeError::Tmpfs(_))));
        assert_eq!(volume.tmpfs(), None);

        volume.set_option("tmpfs", "size=1m,uid=7").unwrap();
        let message = volume.to_wire("/run", Mode::Rw);
        let tmpfs = NamedVolume::from_wire(named_source(&message).unwrap()).unwrap().tmpfs().unwrap();
        assert_eq!((tmpfs.max_bytes, tmpfs.uid), (Some(1 << 20), 7));
    }

    #[test]
    fn only_the_local_driver_and_its_own_options_are_accepted() {
        let mut volume = NamedVolume::new("data").unwrap();
        volume.set_option("create", " False").unwrap();
        let mut message = named_source(&volume.to_wire("/data", Mode::Rw)).unwrap().clone();
        assert_eq!(NamedVolume::from_wire(&message), Ok(NamedVolume { creates: false, ..volume.clone() }));
        assert_eq!(volume.set_option("device", "/etc"), Err(VolumeError::Option("device".to_owned())));
        assert!(volume.set_option("copy", "no").is_err());
        message.driver = Some("rexray".to_owned());
        assert_eq!(NamedVolume::from_wire(&message), Err(VolumeError::Driver("rexray".to_owned())));
    }
}
