//! Which host paths have data, and when two stacks must not write the same one.

use std::path::Path;

/// Directories and files that have no data of workloads, with all below them.
const SYSTEM_PATHS: &str = "/bin /boot /dev /lib /lib32 /lib64 /proc /run /sbin /sys \
    /usr/bin /usr/include /usr/lib /usr/lib64 /usr/local/bin /usr/sbin /usr/share/zoneinfo /usr/src \
    /var/lock /var/log /var/run /var/lib/containerd /var/lib/dbus /var/lib/tepui \
    /etc/group /etc/hostname /etc/hosts /etc/localtime /etc/machine-id /etc/os-release /etc/passwd /etc/resolv.conf \
    /etc/shadow /etc/ssl/certs /etc/timezone";
/// Directories that are mounted to inspect the host. Some below them do have data, such as `/etc/letsencrypt`.
const SYSTEM_PARENTS: [&str; 7] =
    ["/", "/etc", "/usr", "/var", "/var/lib", "/var/lib/docker", "/var/lib/docker/containers"];
/// Directories whose content isn't meant to last.
const TEMPORARY_DIRECTORIES: [&str; 3] = ["/tmp", "/var/cache", "/var/tmp"];
/// The names and extensions of sockets, logs and the like.
const TRANSIENT_NAMES: [&str; 7] = ["lock", "log", "logs", "pid", "sock", "socket", "tmp"];

/// Whether a host path may have data. A relative one is in the sandbox.
fn is_data(path: &Path) -> bool {
    let name = path.extension().or(path.file_name()).unwrap_or_default();
    path.has_root()
        && !SYSTEM_PATHS.split_whitespace().any(|system| path.starts_with(system))
        && !SYSTEM_PARENTS.iter().any(|parent| path == Path::new(parent))
        && !TRANSIENT_NAMES.iter().any(|transient| name == *transient)
}

/// Whether a host path may have data that is worth a backup.
pub fn is_lasting_data(path: &Path) -> bool {
    is_data(path) && !TEMPORARY_DIRECTORIES.iter().any(|directory| path.starts_with(directory))
}

/// A service of a stack that writes to host paths.
#[derive(Debug)]
pub struct PathWriter<'a> {
    /// The name of its stack.
    pub stack: &'a str,
    /// Its path, or the name of its job.
    pub id: &'a str,
    /// Empty if it has none.
    pub image: &'a str,
    /// The host to which it is pinned.
    pub host: Option<&'a str>,
    /// What it writes.
    pub paths: Vec<String>,
    /// The value of [`crate::labels::SHARED_PATHS_LABEL`].
    pub shared: Option<&'a str>,
}

impl PathWriter<'_> {
    /// Whether both have the same name or image. Different programs often share a directory on purpose.
    pub fn is_same_program(&self, other: &PathWriter<'_>) -> bool {
        let [image, other_image] = [self.image, other.image].map(model::image_pull::unpinned);
        self.id.rsplit('/').next() == other.id.rsplit('/').next()
            || (!image.is_empty() && image == other_image)
    }

    /// Its paths with data that the same program writes for another stack, unless either has accepted that.
    pub fn clashes(&self, other: &PathWriter<'_>) -> Vec<&str> {
        let is_apart = self.host.zip(other.host).is_some_and(|(host, other_host)| host != other_host);
        if self.stack == other.stack || is_apart || !self.is_same_program(other) {
            return Vec::new();
        }

        let other_paths = other.exclusive_paths();
        let overlaps = |path: &&str| {
            other_paths
                .iter()
                .any(|other| Path::new(path).starts_with(other) || Path::new(other).starts_with(path))
        };
        self.exclusive_paths().into_iter().filter(overlaps).collect()
    }

    /// The refusal of a second writer beside this one.
    pub fn describe_clash(&self, id: &str, path: &str) -> String {
        let PathWriter { stack, id: running, .. } = self;
        format!(
            "the stack {stack} still writes {path}, and {id} beside its {running} can corrupt that data; mount another \
             path, or to replace {stack}, first run `tepui compose -p {stack} stop`"
        )
    }

    fn exclusive_paths(&self) -> Vec<&str> {
        let shared: Vec<String> =
            self.shared.and_then(|list| serde_json::from_str(list).ok()).unwrap_or_default();
        let paths = self.paths.iter().filter(|path| is_data(Path::new(path)) && !shared.contains(path));
        paths.map(String::as_str).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writer<'a>(id: &'a str, image: &'a str, path: &str) -> PathWriter<'a> {
        let stack = id.split('/').nth(1).unwrap();
        PathWriter { stack, id, image, host: Some("a1"), paths: vec![path.to_owned()], shared: None }
    }

    #[test]
    fn same_name_or_image_clashes_on_the_same_or_a_nested_path() {
        let running = writer("/blog/db", "postgres:16", "/srv/data");

        for (id, image, path) in [
            ("/test/db", "postgres:17", "/srv/data"),
            ("/test/pg", "postgres:16@sha256:1", "/srv/data/"),
            ("/test/db", "postgres:16", "/srv/data/pg"),
            ("/test/db", "postgres:16", "/srv"),
        ] {
            assert_eq!(writer(id, image, path).clashes(&running), [path]);
        }
    }

    #[test]
    fn other_programs_hosts_and_paths_do_not_clash() {
        let running = writer("/blog/db", "postgres:16", "/srv/data");

        for other in [
            writer("/test/backup", "restic", "/srv/data"),
            writer("/blog/replica", "postgres:16", "/srv/data"),
            writer("/test/db", "postgres:16", "/srv/data2"),
            PathWriter { host: Some("a2"), ..writer("/test/db", "postgres:16", "/srv/data") },
        ] {
            assert!(other.clashes(&running).is_empty(), "{other:?}");
        }
    }

    #[test]
    fn sockets_logs_and_files_of_the_system_are_shared_freely() {
        for path in ["/etc/localtime", "/var/run/docker.sock", "/srv/logs", "/tmp", "/"] {
            assert!(
                writer("/a/web", "web", path).clashes(&writer("/b/web", "web", path)).is_empty(),
                "{path}"
            );
        }
    }

    #[test]
    fn either_side_may_have_accepted_the_path() {
        let first = writer("/blog/web", "web", "/srv/uploads");
        let second =
            PathWriter { shared: Some(r#"["/srv/uploads"]"#), ..writer("/test/web", "web", "/srv/uploads") };

        assert!(first.clashes(&second).is_empty() && second.clashes(&first).is_empty());
    }
}
