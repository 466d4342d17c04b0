//! `--install` of `tepui server` and `tepui agent`: runs the command as a systemd service.
//!
//! The command joins in the foreground first. So a bad token fails in the terminal, and no token is stored. If the
//! service then fails to start, all files are restored.

mod changes;
mod files;
mod proxy;
mod purge;
mod systemd;
pub mod uninstall;

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, anyhow, ensure};
use clap::ArgMatches;
use clap::parser::ValueSource;
use command_line::flags::{CommonFlags, FlagSet, FlagSources, Flags};
use command_line::invocation::{CommandError, failed};
use command_line::logging::Level;
use command_line::print;
use model::flags::{FlagType, FlagValues};

use super::join::JoinFlag;
use changes::Changes;
use files::Installation;
use systemd::systemctl;

pub(super) use files::{Settings, Unit};
pub(super) use systemd::report_started;

const HOST_CHECK_TIMEOUT: Duration = Duration::from_secs(30);
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(30);

model::flags! {
    pub struct InstallFlag {
        /// Install and start a systemd service with the other flags, instead of running in the foreground.
        install: bool,
    }
}

pub(super) struct Installer {
    unit: Unit,
    installation: Installation,
    /// The flags of the service, if it is running. It frees its own ports when it restarts.
    pub(super) running: Option<FlagValues>,
}

/// What a running service needs, besides its files, to return to its present state.
pub(super) struct Former {
    pub(super) address: SocketAddr,
    /// The present values of the changed flags that the cluster stores, which even a failed start may do.
    pub(super) stored_flags: Settings,
}

impl Installer {
    /// Checks that the host can run the service, without changing it, and completes `flags` with the installed ones.
    /// None without `--install`.
    pub(super) fn from_flags(
        unit: Unit,
        table: &FlagSet,
        flags: &mut Flags,
        matches: &ArgMatches,
        work_dir: &Path,
    ) -> Result<Option<Installer>, CommandError> {
        let InstallFlag { install } = flags.typed();
        if !install.get()? {
            return Ok(None);
        }
        if !rustix::process::geteuid().is_root() {
            return Err(install.invalid("needs root; run the command with sudo").into());
        }
        if !systemd::is_running() {
            let why = "systemd is not running on this host; start the command without --install from your supervisor";
            return Err(install.invalid(why).into());
        }

        let plan = || {
            let mut settings = settings(table, flags, matches)?;
            settings.insert(files::WORK_DIR, absolute(work_dir)?);
            if unit == Unit::Server {
                settings.insert("create_cluster", "false".to_owned());
            }
            let mut installation = Installation::default();
            let binary = installation.add_binary()?;
            installation.add_proxy(unit)?;
            installation.add_service(Path::new("/"), unit, &binary, &settings).map(|()| installation)
        };
        let installation = plan().map_err(failed)?;

        let installed = installed_flags(unit, table);
        // The package's `master` is about to be removed.
        for flag in table.rows().filter(|flag| flag.name != "master") {
            if flags.values.given(flag.name).is_none()
                && let Some(value) = installed.given(flag.name)
            {
                flags.values.set(flag.name, value);
            }
        }

        let running = systemctl(&["is-active", &unit.service()]).is_ok().then_some(installed);
        Ok(Some(Installer { unit, installation, running }))
    }

    /// The ports of the running service. After an interrupted installation, its flags name others.
    pub(super) fn listening_ports(&self) -> Vec<u16> {
        if self.running.is_some() { systemd::listening_ports(&self.unit.service()) } else { Vec::new() }
    }

    /// Writes the files, starts or restarts the service, and waits until it serves on `address`. `agent` are the
    /// flags of its agent, whose host check is reported.
    pub(super) async fn start(
        &self,
        address: SocketAddr,
        former: Former,
        agent: Option<&agent::Flags>,
    ) -> anyhow::Result<()> {
        let service = self.unit.service();
        let undo = self.installation.changes.apply()?;
        self.installation.notes.iter().for_each(print::note);

        let started = async {
            systemctl(&["daemon-reload"])?;
            let started = systemd::restart(&service, address).await?;
            match started.flaw {
                Some(flaw) => Err(anyhow!(flaw)),
                None => Ok(started.at),
            }
        };
        let started = started.await;

        if let Err(error) = &started {
            let outcome = match self.roll_back(undo, former).await {
                Ok(()) if self.running.is_some() => "it runs with its former settings again".to_owned(),
                Ok(()) => "the new settings were discarded".to_owned(),
                Err(error) => format!("the return to its former settings failed too ({error:#})"),
            };
            return Err(anyhow!("{service} failed to start, and {outcome}: {error:#}"));
        }

        systemctl(&["enable", &service])?;
        if let Some(flags) = agent {
            report_host_check(flags, started?)?;
        }
        let config = self.unit.config_dir();
        print::note(format_args!("{service} is running and starts at boot; its flags are in /{config}"));
        Ok(())
    }

    /// Undoes a failed installation. A service that ran before is restarted with its former flags; a new one is stopped.
    async fn roll_back(&self, mut undo: Changes, former: Former) -> anyhow::Result<()> {
        let service = self.unit.service();
        if self.running.is_none() {
            let stopped = systemctl(&["stop", &service]);
            undo.apply()?;
            return systemctl(&["daemon-reload"]).and(stopped).map(drop);
        }
        for (name, value) in former.stored_flags {
            undo.write(Path::new("/").join(self.unit.config_dir()).join(name), format!("{value}\n"), 0o600);
        }
        undo.apply()?;
        systemctl(&["daemon-reload"])?;
        systemd::restart(&service, former.address).await.map(drop)
    }
}

/// Prints the result of the host check. Problems don't fail the installation: the service recovers once they are fixed.
fn report_host_check(flags: &agent::Flags, since: SystemTime) -> anyhow::Result<()> {
    if flags.host_check.is_given() && !flags.host_check.get()? {
        return Ok(());
    }
    let dir = flags.runtime_dir.get()?;
    let problems = runtime::wait_until(HOST_CHECK_TIMEOUT, || agent::host_check_result(&dir, since));
    if problems.is_none() {
        print::note("the host check has not finished; `tepui status` will show its result");
    }
    for problem in problems.into_iter().flatten().filter(|problem| !problem.is_advice()) {
        print::note(format_args!("the host check found a problem: {}", problem.details()));
    }
    Ok(())
}

/// Waits for a new agent's first registration, so that the next command finds it in the cluster. The agent listens
/// before that, and on a server it starts before the master.
pub(super) fn await_registration(work_dir: &Path) {
    if runtime::wait_until(REGISTRATION_TIMEOUT, || agent::has_registered(work_dir).then_some(())).is_none() {
        print::note("the agent has not registered with the master yet; see `tepui status`");
    }
}

/// `--install` logs like a command, not like the service.
pub(super) fn log_level(matches: &ArgMatches) -> Level {
    let installs =
        matches.value_source(InstallFlag::default().install.name()) == Some(ValueSource::CommandLine);
    if installs { Level::Command } else { Level::Service }
}

/// Makes a repeated `--install` use the installed work directory.
pub(super) fn keep_work_dir(unit: Unit, flags: &mut Flags) {
    let file = Path::new("/").join(unit.config_dir()).join(files::WORK_DIR);
    if flags.typed::<InstallFlag>().install.get().unwrap_or_default()
        && flags.values.given(files::WORK_DIR).is_none()
        && let Ok(dir) = plain_text::read(file)
    {
        flags.values.set(files::WORK_DIR, dir.trim());
    }
}

/// The flags in the service's configuration directory. Empty if they are unreadable, which the new flags may repair.
fn installed_flags(unit: Unit, table: &FlagSet) -> FlagValues {
    let matches = table.add_to(clap::Command::new("tepui")).get_matches_from(["tepui"]);
    let directories = [Path::new("/").join(unit.config_dir())];
    let sources = FlagSources { variable: &|_| None, directories: &directories, files: &[] };
    // With an empty command line and no variables, only the directory provides values.
    table.resolve(&matches, &sources).unwrap_or_default().values
}

/// The flags that were given, in a form that doesn't depend on the current directory.
fn settings(table: &FlagSet, flags: &Flags, matches: &ArgMatches) -> anyhow::Result<Settings> {
    let omitted = [
        InstallFlag::default().install.name(),
        JoinFlag::default().join.name(),
        CommonFlags::default().config_dir.name(),
    ];

    let mut settings = Settings::new();
    for flag in table.rows().filter(|flag| !omitted.contains(&flag.name)) {
        let Some(value) = flags.values.given(flag.name) else { continue };
        let mut names = flag.aliases.iter().chain([&flag.name]);
        let argument = names.find_map(|name| matches.try_get_one::<String>(name).ok().flatten());
        // A value that was read from a file remains a reference, so that changes to the file take effect.
        let value = match argument.filter(|text| text.starts_with("file:///") || text.starts_with('/')) {
            Some(reference) => reference.clone(),
            None if flag.form == FlagType::Path && !value.is_empty() => absolute(Path::new(value))?,
            None => value.to_owned(),
        };

        // Check now that a CA file is readable: the service reads it only when it needs it.
        if flag.form == FlagType::Path && flag.name.ends_with("ca_file") && !value.is_empty() {
            std::fs::read(value.trim_start_matches("file://"))
                .with_context(|| format!("--{}={value}", flag.name))?;
        }
        if flag.name == "acme_dns_hook" {
            ensure!(
                !is_temporary(Path::new(&value)),
                "--{}={value}: it may be gone after a reboot; move it to a place such as /etc/tepui",
                flag.name
            );
        }
        settings.insert(flag.name, value);
    }
    Ok(settings)
}

/// Whether a path, or the file that it leads to, is in a directory for temporary files.
fn is_temporary(path: &Path) -> bool {
    let real_path = path.canonicalize().unwrap_or_default();
    ["/tmp", "/var/tmp", "/run", "/dev/shm"]
        .iter()
        .any(|dir| path.starts_with(dir) || real_path.starts_with(dir))
}

fn absolute(path: &Path) -> anyhow::Result<String> {
    let absolute_path =
        std::path::absolute(path).with_context(|| format!("failed to resolve {}", path.display()))?;
    Ok(absolute_path.components().collect::<std::path::PathBuf>().display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::agent::AgentFlags;

    #[test]
    fn prefixed_flags_are_stored_under_one_name() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let reference = format!("file://{}", file.path().display());
        let table = crate::commands::server::TABLE;
        let line = format!("x --chronos.slack_url={reference} --chronos.user=jobs");
        let matches = table.add_to(clap::Command::new("x")).get_matches_from(line.split(' '));
        let sources = FlagSources { variable: &|_| None, directories: &[], files: &[] };
        let flags = table.resolve(&matches, &sources).unwrap();
        let expected = Settings::from([("slack_url", reference), ("chronos.mesos_user", "jobs".to_owned())]);
        assert_eq!(settings(&table, &flags, &matches).unwrap(), expected);
    }

    #[test]
    fn dns_hook_in_a_temporary_directory_is_refused() {
        let is_accepted = |hook: &str| {
            let table = crate::commands::server::TABLE;
            let line = format!("x --acme_dns_hook={hook}");
            let matches = table.add_to(clap::Command::new("x")).get_matches_from(line.split(' '));
            let sources = FlagSources { variable: &|_| None, directories: &[], files: &[] };
            let flags = table.resolve(&matches, &sources).unwrap();
            settings(&table, &flags, &matches).is_ok()
        };
        assert_eq!(["/etc/tepui/dns-hook", "/tmp/dns-hook"].map(is_accepted), [true, false]);
    }

    #[test]
    fn given_flags_are_stored_without_the_token() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let reference = format!("file://{}", file.path().display());
        let table = FlagSet::of::<AgentFlags>();
        let line = format!("x --install --join=secret --runtime_dir=run --resources={reference} --no_strict");
        let matches = table.add_to(clap::Command::new("x")).get_matches_from(line.split(' '));
        let variable = |name: &str| (name == "TEPUI_ATTRIBUTES").then(|| "rack:r1".into());
        let sources = FlagSources { variable: &variable, directories: &[], files: &[] };
        let flags = table.resolve(&matches, &sources).unwrap();
        let expected = Settings::from([
            ("attributes", "rack:r1".to_owned()),
            ("resources", reference),
            ("runtime_dir", std::env::current_dir().unwrap().join("run").display().to_string()),
            ("strict", "false".to_owned()),
        ]);
        assert_eq!(settings(&table, &flags, &matches).unwrap(), expected);
    }
}
