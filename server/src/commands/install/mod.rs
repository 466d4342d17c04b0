//! `--install` of `tepui server` and `tepui agent`: runs the command as a systemd service.
//!
//! The command joins in the foreground first. So a bad token fails in the terminal, and no token is stored.

mod files;

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::ArgMatches;
use command_line::flags::{CommonFlags, FlagSet, Flags};
use command_line::invocation::{CommandError, failed};
use command_line::print;
use model::flags::FlagType;
use tokio::net::TcpStream;

use super::join::JoinFlag;
use files::{Installation, Settings};

pub(super) use files::Unit;

/// Time for the service to open its port.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

model::flags! {
    pub struct InstallFlag {
        /// Install and start a systemd service with the other flags, instead of running in the foreground.
        install: bool,
    }
}

pub(super) struct Installer {
    unit: Unit,
    installation: Installation,
}

impl Installer {
    /// Checks that the host can run the service, without changing it. None without `--install`.
    pub(super) fn from_flags(
        unit: Unit,
        table: &FlagSet,
        flags: &Flags,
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
        if !Path::new("/run/systemd/system").is_dir() {
            let why = "systemd is not running on this host; start the command without --install from your supervisor";
            return Err(install.invalid(why).into());
        }
        let plan = || {
            let mut settings = settings(table, flags, matches)?;
            settings.insert(files::WORK_DIR, absolute(work_dir)?);
            let binary = std::env::current_exe().context("failed to find the path of this program")?;
            Installation::plan(Path::new("/"), unit, &binary, &settings)
        };
        Ok(Some(Installer { unit, installation: plan().map_err(failed)? }))
    }

    /// Unless the service is running, its ports must be free: [`Installer::start`] can't tell who listens on them.
    pub(super) fn is_running(&self) -> bool {
        systemctl(&["is-active", &self.unit.service()]).is_ok()
    }

    /// Writes the files, starts or restarts the service, and waits until it listens on `address`.
    pub(super) async fn start(&self, address: SocketAddr) -> anyhow::Result<()> {
        let service = self.unit.service();
        self.installation.apply()?;
        systemctl(&["daemon-reload"])?;
        systemctl(&["enable", &service])?;
        systemctl(&["restart", &service])?;
        let listening = async {
            while TcpStream::connect(address).await.is_err() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        ensure!(
            tokio::time::timeout(START_TIMEOUT, listening).await.is_ok(),
            "{service} is installed, but doesn't listen on {address}; `journalctl -u {service}` has the cause"
        );
        let config = self.unit.config_dir();
        print::note(format_args!("{service} is running and starts at boot; its flags are in /{config}"));
        Ok(())
    }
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
        let typed = names.find_map(|name| matches.try_get_one::<String>(name).ok().flatten());
        // A value that was read from a file remains a reference, so that changes to the file take effect.
        let value = match typed.filter(|text| text.starts_with("file:///") || text.starts_with('/')) {
            Some(reference) => reference.clone(),
            None if flag.form == FlagType::Path && !value.is_empty() => absolute(Path::new(value))?,
            None => value.to_owned(),
        };
        settings.insert(flag.name, value);
    }
    Ok(settings)
}

fn absolute(path: &Path) -> anyhow::Result<String> {
    let whole = std::path::absolute(path).with_context(|| format!("failed to resolve {}", path.display()))?;
    Ok(whole.components().collect::<std::path::PathBuf>().display().to_string())
}

fn systemctl(arguments: &[&str]) -> anyhow::Result<()> {
    let line = format!("`systemctl {}`", arguments.join(" "));
    let output = Command::new("systemctl").args(arguments).stdin(Stdio::null()).output();
    let output = output.with_context(|| format!("failed to run {line}"))?;
    let why = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{line} failed: {}; fix that and repeat the command", why.trim());
    Ok(())
}

#[cfg(test)]
mod tests {
    use command_line::flags::FlagSources;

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
