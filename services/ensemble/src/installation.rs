//! Finds Java and ZooKeeper on this host.

use std::fs;
use std::path::{Path, PathBuf};

/// The jars of the Debian and Ubuntu packages: ZooKeeper, and those that its manifest lacks for logging and TLS.
const DEBIAN: [&str; 3] =
    ["/usr/share/java/zookeeper.jar", "/usr/share/java/slf4j-simple.jar", "/usr/share/java/netty-codec.jar"];
/// Locations of other packages and unpacked releases.
const DIRECTORIES: [&str; 5] =
    ["/usr/share/zookeeper", "/usr/lib/zookeeper", "/opt/zookeeper", "/usr/local/zookeeper", "/zookeeper"];
/// The oldest version whose servers don't vote after they have lost their data.
const OLDEST: (u32, u32) = (3, 6);

/// Java, and ZooKeeper's class path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Installation {
    pub(crate) java: PathBuf,
    pub(crate) class_path: String,
}

/// Java or ZooKeeper is missing or too old. The message says how to install it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NotInstalled {
    #[error("Java is not installed; install it with `{0}`, or give --java=PATH")]
    Java(&'static str),
    #[error("ZooKeeper is not installed; {0}")]
    ZooKeeper(&'static str),
    #[error("there is no ZooKeeper in {}; --zookeeper is the directory of an unpacked release", .0.display())]
    Directory(PathBuf),
    #[error(
        "{} is too old: version 3.6 or newer is needed to recover safely from data loss on one server; \
         unpack a newer release and give its directory as --zookeeper",
        .0.display()
    )]
    Version(PathBuf),
}

/// Whether Java and ZooKeeper are installed in a standard location.
pub fn is_installed() -> bool {
    Installation::find(None, None).is_ok()
}

impl Installation {
    /// Searches the usual places, or only the given ones.
    pub fn find(java: Option<&Path>, zookeeper: Option<&Path>) -> Result<Installation, NotInstalled> {
        let (jar, class_path) = match zookeeper {
            Some(directory) => {
                in_dir(directory).ok_or_else(|| NotInstalled::Directory(directory.to_owned()))?
            }
            None => usual().ok_or(NotInstalled::ZooKeeper(remedy()))?,
        };
        if version(&jar).is_some_and(|version| version < OLDEST) {
            return Err(NotInstalled::Version(jar));
        }
        let java = match java {
            Some(java) => Some(java.to_owned()).filter(|java| java.is_file()),
            None => find_java(),
        };
        Ok(Installation { java: java.ok_or(NotInstalled::Java(java_package()))?, class_path })
    }
}

fn has_apt() -> bool {
    Path::new("/usr/bin/apt-get").exists()
}

fn remedy() -> &'static str {
    if has_apt() {
        "install it with `apt-get install zookeeper`"
    } else {
        "unpack a release of Apache ZooKeeper, and give its directory as --zookeeper"
    }
}

fn java_package() -> &'static str {
    if has_apt() { "apt-get install default-jre-headless" } else { "dnf install java-headless" }
}

fn find_java() -> Option<PathBuf> {
    let home = std::env::var_os("JAVA_HOME").map(|home| Path::new(&home).join("bin"));
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = home.into_iter().chain(std::env::split_paths(&path)).chain([PathBuf::from("/usr/bin")]);
    directories.map(|directory| directory.join("java")).find(|java| java.is_file())
}

/// Finds the ZooKeeper jar and class path in a standard location.
fn usual() -> Option<(PathBuf, String)> {
    // The first of Debian's jars is ZooKeeper itself.
    let jar = Path::new(DEBIAN[0]);
    if jar.is_file() {
        return Some((jar.to_owned(), DEBIAN.join(":")));
    }
    DIRECTORIES.iter().find_map(|directory| in_dir(Path::new(directory)))
}

/// Finds the jar and class path of a release. The class path includes `conf`, which sets the log format.
fn in_dir(directory: &Path) -> Option<(PathBuf, String)> {
    let jar = [directory.join("lib"), directory.to_owned()].iter().find_map(|libraries| {
        let files = fs::read_dir(libraries).ok()?.flatten().map(|entry| entry.path());
        files.filter(|file| is_program(file)).max()
    })?;
    let libraries = jar.parent()?.display();
    Some((jar.clone(), format!("{}:{libraries}/*", directory.join("conf").display())))
}

/// Whether a file is `zookeeper.jar` or `zookeeper-3.9.3.jar`, but not `zookeeper-jute-3.9.3.jar`.
fn is_program(file: &Path) -> bool {
    let name = file.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let rest = name.strip_prefix("zookeeper").and_then(|rest| rest.strip_suffix(".jar"));
    let is_version = |rest: &str| {
        rest.strip_prefix('-').is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
    };
    rest.is_some_and(|rest| rest.is_empty() || is_version(rest))
}

/// Parses the major and minor version from the jar's name, following symlinks.
fn version(jar: &Path) -> Option<(u32, u32)> {
    let file = fs::canonicalize(jar).ok()?;
    let name = file.file_name()?.to_str()?.strip_prefix("zookeeper-")?;
    let mut parts = name.split('.').map(|part| part.parse().ok());
    Some((parts.next()??, parts.next()??))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zookeeper_release_is_found_in_its_directory() {
        let directory = tempfile::tempdir().unwrap();
        let release = |name: &str| {
            let libraries = directory.path().join(name).join("lib");
            fs::create_dir_all(&libraries).unwrap();
            for file in [format!("zookeeper-{name}.jar"), format!("zookeeper-jute-{name}.jar")] {
                fs::write(libraries.join(file), "").unwrap();
            }
            Installation::find(Some(Path::new("/proc/self/exe")), Some(&directory.path().join(name)))
        };
        let found = release("3.9.3").unwrap();
        assert!(
            found.class_path.ends_with("/3.9.3/lib/*") && found.class_path.contains("/3.9.3/conf:"),
            "{found:?}"
        );
        let old = release("3.4.14").unwrap_err().to_string();
        assert!(old.contains("zookeeper-3.4.14.jar is too old"), "{old}");
        let none = Installation::find(None, Some(directory.path())).unwrap_err().to_string();
        assert!(none.contains("there is no ZooKeeper in"), "{none}");
        let java = Installation::find(Some(Path::new("/no/java")), Some(&directory.path().join("3.9.3")));
        assert!(java.unwrap_err().to_string().contains("install it with"));
    }
}
