//! The files of an installed service: its units, its configuration directory and its rule for needrestart.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};

use super::changes::Changes;
use super::proxy;

const SERVER_UNIT: &str = include_str!("../../../../packaging/systemd/tepui-server.service");
const AGENT_UNIT: &str = include_str!("../../../../packaging/systemd/tepui-agent.service");
const TASKS_UNIT: &str = include_str!("../../../../packaging/systemd/tepui-tasks.service");
const NEEDRESTART_RULE: &str = include_str!("../../../../packaging/needrestart.conf");
/// The Debian package's default for the agent's `--master`, which would keep a joined agent from starting.
const PACKAGED_MASTER: &str = include_str!("../../../../packaging/etc/agent/master");

/// The first line of a unit that may be replaced.
pub(super) const MARKER: &str =
    "# Written by `tepui --install`, which replaces it. Use `systemctl edit` for changes.\n";
pub(super) const UNIT_DIR: &str = "etc/systemd/system";
/// The package has the same rule under another name. If its file already existed, dpkg might stop to ask about it.
pub(super) const NEEDRESTART_FILE: &str = "etc/needrestart/conf.d/tepui-install.conf";
/// The directories of packaged units, in systemd's order of precedence.
const PACKAGED_UNIT_DIRS: [&str; 3] =
    ["usr/local/lib/systemd/system", "usr/lib/systemd/system", "lib/systemd/system"];

/// The place for a binary that a service must not run where it is.
const BINARY_COPY: &str = "/usr/local/bin/tepui";

/// The flag that every installation has.
pub(super) const WORK_DIR: &str = "work_dir";

/// Values by the name of their flag.
pub type Settings = BTreeMap<&'static str, String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Server,
    Agent,
}

impl Unit {
    fn name(self) -> &'static str {
        match self {
            Unit::Server => "server",
            Unit::Agent => "agent",
        }
    }

    pub(super) fn service(self) -> String {
        format!("tepui-{}.service", self.name())
    }

    /// Relative to the root directory.
    pub(super) fn config_dir(self) -> String {
        format!("etc/tepui/{}", self.name())
    }
}

/// The changes to a host. Flags and proxy variables that were installed earlier and are not given again are kept.
#[derive(Default)]
pub(super) struct Installation {
    pub(super) changes: Changes,
    /// What the user should know once the changes are made.
    pub(super) notes: Vec<String>,
}

/// Whether a unit can name this file, only root can replace it, and it will be there after a reboot.
fn is_fit_for_service(binary: &Path) -> bool {
    let is_root_only = |path: &Path| {
        path.metadata().is_ok_and(|metadata| metadata.uid() == 0 && metadata.mode() & 0o022 == 0)
    };
    binary.to_string_lossy().chars().all(|c| c.is_alphanumeric() || "/._-+".contains(c))
        // SELinux lets no service run from a home directory.
        && !["/home", "/root", "/run"].iter().any(|dir| binary.starts_with(dir))
        && binary.ancestors().all(is_root_only)
}

impl Installation {
    /// Returns the path at which the service finds this program. Plans a copy if the current path is unfit for a service.
    pub(super) fn add_binary(&mut self) -> anyhow::Result<PathBuf> {
        let current_exe = std::env::current_exe().context("failed to find the path of this program")?;
        if is_fit_for_service(&current_exe) {
            return Ok(current_exe);
        }
        for dir in Path::new(BINARY_COPY).ancestors().skip(1) {
            ensure!(
                !dir.metadata().is_ok_and(|metadata| metadata.uid() != 0),
                "the owner of {} could replace the service's program; copy it to a directory of root, such as /opt, and run it there",
                dir.display()
            );
        }
        let program = fs::read("/proc/self/exe").context("failed to read this program")?;
        self.changes.write(BINARY_COPY.into(), program, 0o755);
        self.notes.push(format!(
            "copied {} to {BINARY_COPY} for the service; repeat --install to upgrade it",
            current_exe.display()
        ));
        Ok(BINARY_COPY.into())
    }

    /// Merges this process' proxy variables into the service's environment file. Adds a note if sudo has dropped them.
    pub(super) fn add_proxy(&mut self, unit: Unit) -> anyhow::Result<()> {
        let path = PathBuf::from(format!("/{}.env", unit.config_dir()));
        let variables = proxy::given();
        if !variables.is_empty() {
            let text = proxy::merge(&fs::read_to_string(&path).unwrap_or_default(), &variables)?;
            self.notes.push(format!("the service's proxy settings are in {}", path.display()));
            // A proxy's URL may have a password.
            self.changes.write(path, text, 0o600);
        } else if !path.exists() && std::env::var_os("SUDO_USER").is_some() && proxy::is_set_in_parent() {
            self.notes.push(
                "sudo has dropped your proxy settings; to keep them, repeat this with `sudo -E`".to_owned(),
            );
        }
        Ok(())
    }

    /// Adds the units and flags. Fails if the service would conflict with what is below `root`.
    pub(super) fn add_service(
        &mut self,
        root: &Path,
        unit: Unit,
        binary: &Path,
        settings: &Settings,
    ) -> anyhow::Result<()> {
        let binary = binary.to_string_lossy();
        let config = root.join(unit.config_dir());
        let work_dir = settings.get(WORK_DIR).map_or("", String::as_str);

        if let Ok(installed) = plain_text::read(config.join(WORK_DIR)) {
            let installed = installed.trim();
            ensure!(
                Path::new(installed) == Path::new(work_dir),
                "{} is installed with another work directory; give --work_dir={installed}, or stop it, move the directory and edit {}",
                unit.service(),
                config.join(WORK_DIR).display()
            );
        }
        if unit == Unit::Agent
            && let Ok(master) = plain_text::read(config.join("master"))
        {
            ensure!(
                master == PACKAGED_MASTER,
                "{} names a master, but a joined agent gets its masters from the cluster; remove that file",
                config.join("master").display()
            );
            self.changes.remove(config.join("master"));
        }

        let text = match unit {
            Unit::Server => SERVER_UNIT.to_owned(),
            Unit::Agent if work_dir == cluster::AGENT_DIR => AGENT_UNIT.to_owned(),
            // The variable would take precedence over the configuration directory.
            Unit::Agent => AGENT_UNIT.replace(&format!("TEPUI_WORK_DIR={} ", cluster::AGENT_DIR), ""),
        };
        for (name, text) in [(unit.service().as_str(), text.as_str()), ("tepui-tasks.service", TASKS_UNIT)] {
            self.add_unit(root, name, &text.replace("/usr/bin/tepui", &binary))?;
        }

        // needrestart may be installed later, so the rule doesn't depend on it.
        self.changes.write(root.join(NEEDRESTART_FILE), NEEDRESTART_RULE, 0o644);
        for (name, value) in settings {
            self.changes.write(config.join(name), format!("{value}\n"), 0o600);
        }
        Ok(())
    }

    /// Adds a unit, unless a package has the same one. A copy would hide the package's updates.
    fn add_unit(&mut self, root: &Path, name: &str, text: &str) -> anyhow::Result<()> {
        let path = root.join(UNIT_DIR).join(name);
        let read_packaged = |dir: &&str| fs::read_to_string(root.join(dir).join(name)).ok();
        if let Ok(existing) = fs::read_to_string(&path) {
            ensure!(
                existing.starts_with(MARKER),
                "{} is masked or was not written by --install; remove it, or start the service with systemctl",
                path.display()
            );
        }
        if PACKAGED_UNIT_DIRS.iter().find_map(read_packaged).is_some_and(|packaged| packaged == text) {
            self.changes.remove(path);
        } else {
            self.changes.write(path, format!("{MARKER}{text}"), 0o644);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn install(root: &Path, unit: Unit, binary: &str, work_dir: &str) -> anyhow::Result<()> {
        let settings = Settings::from([(WORK_DIR, work_dir.to_owned())]);
        let mut installation = Installation::default();
        installation.add_service(root, unit, Path::new(binary), &settings)?;
        installation.changes.apply().map(drop)
    }

    fn write(path: &Path, content: &str) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    #[test]
    fn installing_again_keeps_flags_and_the_work_directory() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        let config = root.join("etc/tepui/server");
        write(&config.join("agent"), "true");
        for binary in ["/usr/bin/tepui", "/opt/tepui"] {
            install(root, Unit::Server, binary, "/srv/tepui").unwrap();
            let unit = fs::read_to_string(root.join(UNIT_DIR).join("tepui-server.service")).unwrap();
            assert!(unit.contains(&format!("\nExecStart={binary} server ")), "{unit}");
        }
        assert!(config.join("agent").exists());
        assert_eq!(fs::metadata(config.join(WORK_DIR)).unwrap().permissions().mode() & 0o777, 0o600);
        let error = install(root, Unit::Server, "/opt/tepui", cluster::SERVER_DIR).unwrap_err();
        assert!(error.to_string().contains("give --work_dir=/srv/tepui,"), "{error}");
    }

    #[test]
    fn installing_over_an_earlier_release_protects_the_containers() {
        for unit in [Unit::Server, Unit::Agent] {
            let root = tempfile::tempdir().unwrap();
            let root = root.path();
            let tasks_unit = root.join(UNIT_DIR).join("tepui-tasks.service");
            write(&tasks_unit, &format!("{MARKER}[Unit]\nPropagatesStopTo={}\n", unit.service()));
            install(root, unit, "/usr/local/bin/tepui", "/srv/tepui").unwrap();
            assert!(!fs::read_to_string(tasks_unit).unwrap().contains("PropagatesStopTo"));
            let service = fs::read_to_string(root.join(UNIT_DIR).join(unit.service())).unwrap();
            assert!(service.contains("\nPartOf=tepui-tasks.service\n"), "{service}");
            assert_eq!(fs::read_to_string(root.join(NEEDRESTART_FILE)).unwrap(), NEEDRESTART_RULE);
        }
    }

    #[test]
    fn a_binary_that_others_can_replace_is_not_run() {
        assert!(is_fit_for_service(Path::new("/usr/bin/env")));
        assert!(!is_fit_for_service(tempfile::NamedTempFile::new_in("/tmp").unwrap().path()));
    }

    #[test]
    fn packaged_units_are_used_if_compatible() {
        for (work_dir, is_copied) in [(cluster::AGENT_DIR, false), ("/srv/agent", true)] {
            let root = tempfile::tempdir().unwrap();
            let root = root.path();
            write(&root.join("usr/lib/systemd/system/tepui-agent.service"), AGENT_UNIT);
            write(&root.join("etc/tepui/agent/master"), PACKAGED_MASTER);
            install(root, Unit::Agent, "/usr/bin/tepui", work_dir).unwrap();
            let copy = fs::read_to_string(root.join(UNIT_DIR).join("tepui-agent.service"));
            assert_eq!(copy.is_ok(), is_copied);
            assert!(!copy.unwrap_or_default().contains("TEPUI_WORK_DIR"));
            assert!(!root.join("etc/tepui/agent/master").exists());
        }
    }

    #[test]
    fn files_of_the_operator_are_never_replaced() {
        for path in ["etc/systemd/system/tepui-agent.service", "etc/tepui/agent/master"] {
            let root = tempfile::tempdir().unwrap();
            write(&root.path().join(path), "mine");
            let error = install(root.path(), Unit::Agent, "/usr/bin/tepui", cluster::AGENT_DIR).unwrap_err();
            assert!(error.to_string().contains(path), "{error}");
        }
    }
}
