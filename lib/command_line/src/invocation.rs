//! Reads how the program was called: its name, its arguments, and the other sources of flags.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::future::Future;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::task::{self, Poll};

use anyhow::Context as _;
use clap::{ArgMatches, Command};
use security::tls::flags::TlsFlags;

use crate::connection::Connection;
use crate::flags::{BadUsage, CommonFlags, FlagSet, FlagSources, Flags, normalise};
use crate::local_server::LocalServer;
use crate::logging::{self, Level};
use crate::{legacy_arguments, names};

/// Why a command failed.
#[derive(Debug)]
pub enum CommandError {
    Usage(BadUsage),
    Failed(anyhow::Error),
}

impl<E: Into<BadUsage>> From<E> for CommandError {
    fn from(bad: E) -> CommandError {
        CommandError::Usage(bad.into())
    }
}

pub type CommandResult = Result<ExitCode, CommandError>;

/// An error that isn't about the arguments.
pub fn failed(error: impl Into<anyhow::Error>) -> CommandError {
    CommandError::Failed(error.into())
}

/// An error about unusable arguments.
pub fn usage(text: impl Into<String>) -> CommandError {
    CommandError::Usage(BadUsage::Other(text.into()))
}

/// Mesos: the default resources of a task of `mesos-execute`.
const EXECUTE_RESOURCES: &str = "--resources=cpus:1;mem:128";

/// One call of the program.
#[derive(Clone, Debug)]
pub struct Invocation {
    /// The normalised arguments; the second is the command's name.
    pub arguments: Vec<OsString>,
    /// The arguments as the user typed them.
    typed: Vec<OsString>,
    /// Set if the program was called by a name of Mesos or its schedulers.
    pub legacy: Option<Legacy>,
    /// Arguments for Java or for the start script of another program, which are ignored.
    not_flags: Vec<String>,
    /// Unknown flags that were taken out of the arguments. [`Invocation::flags`] fails, and names them with all others.
    pub unknown_flags: Vec<String>,
    /// Builds all commands of the program, whose variables a daemon tolerates.
    pub program: fn() -> Command,
}

/// The name of Mesos or its schedulers by which the program was called. It decides which of their files in /etc are
/// read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Legacy {
    Master,
    /// `mesos-agent`, `mesos-slave`.
    Agent,
    Marathon,
    Chronos,
}

impl Invocation {
    /// Reads the program's name and arguments.
    pub fn read(typed: Vec<OsString>) -> Invocation {
        let mut arguments = normalise(typed.iter().cloned());
        let name = arguments.first().map(Path::new).and_then(Path::file_name).and_then(OsStr::to_str);
        let (command, legacy) = match name.unwrap_or_default() {
            "mesos-master" => (Some("master"), Some(Legacy::Master)),
            "mesos-agent" | "mesos-slave" => (Some("agent"), Some(Legacy::Agent)),
            "master" => (Some("master"), None),
            "agent" | "slave" => (Some("agent"), None),
            "marathon" => (Some("marathon"), Some(Legacy::Marathon)),
            "chronos" => (Some("chronos"), Some(Legacy::Chronos)),
            "mesos-execute" => (Some("run"), None),
            "mesos-dns" => (Some("dns"), None),
            _ => (None, None),
        };
        let is_mesos_dns = name == Some("mesos-dns");
        let needs_execute_resources = name == Some("mesos-execute") && !names_resources(&arguments);

        if let Some(command) = command {
            arguments[0] = "tepui".into();
            arguments.insert(1, command.into());
        }

        // From here on, index 0 is the program and index 1 the command, so flags begin at 2.
        if needs_execute_resources {
            arguments.insert(2, EXECUTE_RESOURCES.into());
        }
        if is_mesos_dns {
            let flags = legacy_arguments::of_mesos_dns(&arguments.split_off(2));
            arguments.extend(flags);
        }

        if arguments.is_empty() {
            arguments.push("tepui".into());
        }
        if command.is_none() {
            names::resolve(&mut arguments);
        }

        let mut not_flags = Vec::new();
        if arguments.get(1).is_some_and(|command| command == "marathon" || command == "chronos") {
            let (flags, others) = legacy_arguments::of_scheduler(arguments.split_off(2));
            arguments.extend(flags);
            not_flags = others;
        }
        Invocation {
            arguments,
            typed,
            legacy,
            not_flags,
            unknown_flags: Vec::new(),
            program: Command::default,
        }
    }

    /// The same call without the files of Mesos' packages.
    pub fn by_own_name(&self) -> Invocation {
        Invocation { legacy: None, ..self.clone() }
    }

    /// Restores the last `count` arguments as they were typed, with their dashes, because they are a command to run.
    /// None if they were unchanged.
    #[must_use]
    pub fn with_last_as_typed(&self, count: usize) -> Option<Invocation> {
        let mut invocation = self.clone();
        let last_pairs = invocation.arguments.iter_mut().rev().zip(self.typed.iter().rev()).take(count);
        last_pairs.for_each(|(argument, typed)| argument.clone_from(typed));
        (invocation.arguments != self.arguments).then_some(invocation)
    }

    /// Whether a lone `--` stands before the last `count` arguments.
    pub fn escapes_last(&self, count: usize) -> bool {
        self.arguments.iter().rev().nth(count).is_some_and(|word| word == "--")
    }

    /// Reads the flags of a command from all sources, and starts logging.
    pub fn flags(&self, table: &FlagSet, matches: &ArgMatches, level: Level) -> Result<Flags, CommandError> {
        let (directories, files) = legacy_places(self.legacy);
        let command = self.arguments.get(1).and_then(|command| command.to_str()).unwrap_or_default();
        let environment = Environment::read(command, self.legacy)?;
        let variable = |name: &str| environment.variable(name);
        let mut flags = table.resolve_with(
            matches,
            &FlagSources { variable: &variable, directories: &directories, files: &files },
            &self.unknown_flags,
        )?;

        logging::start(flags.typed::<CommonFlags>().log_format.text(), level).map_err(usage)?;
        flags.log();
        check_dropped_variables(table, &flags, &environment.package_variables, self.legacy)?;
        // `dev` on a terminal and `--install` log like commands.
        if level == Level::Service || ["agent", "dev", "server"].contains(&command) {
            let replaces_mesos = ["agent", "master"].contains(&command);
            table.check_variables(
                &flags,
                &environment.names(),
                &environment.other_prefixes(),
                replaces_mesos,
                self.program,
            )?;
            check_unit_file(table, &flags, command)?;
        }
        if !self.not_flags.is_empty() {
            let ignored = self.not_flags.join(" ");
            tracing::warn!(
                "ignoring {ignored}: arguments for Java or a start script have no effect in tepui"
            );
        }

        if table.speaks_tls() {
            keep_certificate_renewed(&flags, level)?;
        }
        // `login` creates its context.
        if table.takes_context() && command != "login" {
            add_context(&mut flags, command)?;
        }
        Ok(flags)
    }
}

/// The variables that set flags.
struct Environment {
    /// `MARATHON` or `CHRONOS`, if the command is that scheduler.
    scheduler_prefix: Option<String>,
    /// The variables in `/etc/default` of a scheduler's package.
    package_variables: Vec<legacy_arguments::Variable>,
}

impl Environment {
    fn read(command: &str, legacy: Option<Legacy>) -> Result<Environment, BadUsage> {
        let scheduler_prefix = ["marathon", "chronos"].contains(&command).then(|| command.to_uppercase());
        let package_variables = match legacy {
            Some(Legacy::Marathon) => legacy_arguments::read_variables("/etc/default/marathon")?,
            Some(Legacy::Chronos) => legacy_arguments::read_variables("/etc/default/chronos")?,
            _ => Vec::new(),
        };
        Ok(Environment { scheduler_prefix, package_variables })
    }

    fn names(&self) -> Vec<String> {
        let inherited = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
        let names: BTreeSet<_> =
            inherited.chain(self.package_variables.iter().map(|(name, _)| name.clone())).collect();
        names.into_iter().collect()
    }

    /// The prefixes that are read besides `TEPUI_`.
    fn other_prefixes(&self) -> Vec<String> {
        let tls_prefix = security::tls::flags::PREFIX.to_owned();
        match &self.scheduler_prefix {
            Some(prefix) => vec![format!("{prefix}_CMD_"), format!("{prefix}_"), tls_prefix],
            None => vec!["MESOS_".to_owned(), tls_prefix],
        }
    }

    /// For a scheduler, a lookup of `MESOS_X` reads `MARATHON_X` or `CHRONOS_X` instead.
    fn variable(&self, name: &str) -> Option<OsString> {
        let (Some(flag), Some(prefix)) = (name.strip_prefix("MESOS_"), &self.scheduler_prefix) else {
            return variable_in_any_case(name);
        };
        // Names with CMD come from the start scripts of the packages.
        let mut candidates = vec![format!("{prefix}_{flag}"), format!("{prefix}_CMD_{flag}")];
        if flag == "HTTP_CREDENTIALS" {
            candidates.push("MESOSPHERE_HTTP_CREDENTIALS".to_owned());
        }
        candidates.iter().find_map(|name| variable_in_any_case(name).or_else(|| self.package_variable(name)))
    }

    fn package_variable(&self, name: &str) -> Option<OsString> {
        let (_, value) =
            self.package_variables.iter().rfind(|(assigned, _)| assigned.eq_ignore_ascii_case(name))?;
        value.as_ref().map(OsString::from)
    }
}

/// Selects the context of a client command, and looks for a server on this host.
fn add_context(flags: &mut Flags, command: &str) -> Result<(), CommandError> {
    let mut context = crate::context::select(flags)?;
    // Completion and `context` must not wait for the network.
    if !["complete", "context"].contains(&command)
        && let Some(context) = &mut context
    {
        let credentials = Connection::new(flags).given_credentials()?;
        block_on(async { context.refresh(credentials).await.map_err(failed) })?;
    }
    flags.context = context;
    flags.local_server = LocalServer::find(flags);
    if command != "complete" {
        crate::context::warn_of_expiry(flags);
    }
    Ok(())
}

/// Warns about the variables in `/etc/default` whose flags stay unset, or fails if one of them is a protection.
fn check_dropped_variables(
    table: &FlagSet,
    flags: &Flags,
    scheduler_variables: &[legacy_arguments::Variable],
    legacy: Option<Legacy>,
) -> Result<(), BadUsage> {
    let check = |variable: &str, cause: String| {
        legacy_arguments::flag_of(variable).map_or(Ok(()), |name| table.report_dropped(flags, &name, &cause))
    };

    for (name, _) in scheduler_variables.iter().filter(|(_, value)| value.is_none()) {
        check(name, format!("{name} in /etc/default: its value needs a shell; write the value itself"))?;
    }

    // Mesos: the start script of its packages exports the variables in these files, and the daemons don't read them.
    let files: &[&str] = match legacy {
        Some(Legacy::Master) => &["mesos", "mesos-master"],
        Some(Legacy::Agent) => &["mesos", "mesos-slave", "mesos-agent"],
        _ => &[],
    };
    for path in files.iter().map(|name| format!("/etc/default/{name}")) {
        let mut variables = legacy_arguments::read_variables(&path).unwrap_or_default();
        variables.retain(|(_, value)| !matches!(value.as_deref(), Some("" | "false")));
        for (name, _) in variables {
            check(
                &name,
                format!("{name} in {path}: only Mesos' start script reads it; set it in the environment"),
            )?;
        }
    }
    Ok(())
}

/// Checks the environment file of the packaged unit, if that has started the daemon. systemd skips a line such as
/// `export TEPUI_ACLS=…`.
fn check_unit_file(table: &FlagSet, flags: &Flags, command: &str) -> Result<(), BadUsage> {
    let config_dir = flags.typed::<CommonFlags>().config_dir.path();
    if std::env::var_os("INVOCATION_ID").is_none()
        || config_dir != Some(Path::new("/etc/tepui").join(command))
    {
        return Ok(());
    }

    let path = format!("/etc/default/tepui-{command}");
    for (variable, _) in legacy_arguments::read_variables(&path)? {
        if let Some(name) = variable.strip_prefix("TEPUI_").map(str::to_ascii_lowercase) {
            table.report_dropped(
                flags,
                &name,
                &format!("{variable} in {path}: systemd doesn't pass it on; write the line as NAME=VALUE"),
            )?;
        }
    }
    Ok(())
}

/// Renews a certificate from `tepui ca` whenever it is due. Commands wait for the first attempt, as they may exit before
/// they would load a new file.
fn keep_certificate_renewed(flags: &Flags, level: Level) -> Result<(), CommandError> {
    let TlsFlags { ssl_dir, .. } = flags.typed();
    let Some(dir) = ssl_dir.non_empty().map(Path::new) else { return Ok(()) };
    if level == Level::Command {
        authority::renew_if_due(dir);
    }
    authority::keep_renewed(dir).map_err(failed)
}

/// Mesos: after the prefix, the case of a variable's name doesn't matter, as in `MESOS_work_dir`.
fn variable_in_any_case(name: &str) -> Option<OsString> {
    std::env::var_os(name).or_else(|| {
        let prefix = name.split_inclusive('_').next()?;
        let is_same_name = |candidate: &OsString| {
            candidate.to_str().is_some_and(|candidate| {
                candidate.starts_with(prefix) && candidate.eq_ignore_ascii_case(name)
            })
        };
        std::env::vars_os().find(|(candidate, _)| is_same_name(candidate)).map(|(_, value)| value)
    })
}

/// Whether `--resources` is among the arguments before a lone `--`.
fn names_resources(arguments: &[OsString]) -> bool {
    let mut words = arguments.iter().filter_map(|word| word.to_str()).take_while(|word| *word != "--");
    words.any(|word| word.split('=').next() == Some("--resources"))
}

/// The configuration directories of a legacy name, and its single files with the flag that each one sets.
fn legacy_places(legacy: Option<Legacy>) -> (Vec<PathBuf>, Vec<(PathBuf, &'static str)>) {
    let zk = PathBuf::from("/etc/mesos/zk");
    match legacy {
        None => (Vec::new(), Vec::new()),
        Some(Legacy::Master) => (vec!["/etc/mesos-master".into()], vec![(zk, "zk")]),
        Some(Legacy::Agent) => {
            (vec!["/etc/mesos-agent".into(), "/etc/mesos-slave".into()], vec![(zk, "master")])
        }
        Some(Legacy::Marathon) => (vec!["/etc/marathon/conf".into()], vec![(zk, "master")]),
        Some(Legacy::Chronos) => (vec!["/etc/chronos/conf".into()], vec![(zk, "master")]),
    }
}

/// Runs a future on a new tokio runtime.
pub fn block_on<T>(work: impl Future<Output = Result<T, CommandError>>) -> Result<T, CommandError> {
    let mut work = Box::pin(work);
    let mut outcome = None;
    poll_on_new_runtime(&mut |context| work.as_mut().poll(context).map(|done| outcome = Some(done)))?;
    outcome.expect("the future has completed")
}

/// Not generic, so that tokio's `block_on` isn't compiled for each command.
fn poll_on_new_runtime(poll: &mut dyn FnMut(&mut task::Context<'_>) -> Poll<()>) -> Result<(), CommandError> {
    let nice = rustix::process::getpriority_process(None).unwrap_or(0);
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    // A thread inherits the priority of the one that starts it, and the master's main loop has a higher one.
    builder.on_thread_start(move || {
        // This only lowers an inherited priority. If it isn't allowed, little is lost.
        let _ = rustix::process::setpriority_process(None, nice);
    });
    let runtime = background::build_runtime(&mut builder);
    let runtime = runtime.context("cannot start worker threads").map_err(failed)?;

    runtime.block_on(std::future::poll_fn(poll));
    // A thread that hangs on an unreachable file system must not keep the process alive.
    runtime.shutdown_timeout(std::time::Duration::from_secs(2));
    Ok(())
}

/// Runs the work of a command on a new tokio runtime. Its errors aren't about the arguments.
pub fn run_async(work: impl Future<Output = anyhow::Result<()>>) -> CommandResult {
    block_on(async { work.await.map_err(failed) })?;
    Ok(ExitCode::SUCCESS)
}

/// The result of a command whose last step is to print.
pub fn finish(printed: std::io::Result<()>) -> CommandResult {
    printed.map(|()| ExitCode::SUCCESS).map_err(failed)
}

/// Selects the TLS implementation for connections to registries and other web servers.
pub fn provide_tls() {
    // An error only means that it was selected before.
    let _ = x509::crypto_provider().install_default();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mesos_binary_names_select_subcommands() {
        let read = |words: &[&str]| {
            let call = Invocation::read(words.iter().map(OsString::from).collect());
            let words: Vec<_> =
                call.arguments.iter().map(|word| word.to_string_lossy().into_owned()).collect();
            format!("{} {:?}", words.join(" "), call.legacy)
        };
        assert_eq!(
            read(&["/usr/sbin/mesos-master", "--work-dir=/w"]),
            "tepui master --work_dir=/w Some(Master)"
        );
        assert_eq!(read(&["mesos-slave"]), "tepui agent Some(Agent)");
        assert_eq!(read(&["mesos-agent"]), "tepui agent Some(Agent)");
        assert_eq!(read(&["./slave", "--port=1"]), "tepui agent --port=1 None");
        assert_eq!(
            read(&["/usr/bin/marathon", "--http_port=1"]),
            "tepui marathon --http_port=1 Some(Marathon)"
        );
        assert_eq!(read(&["/usr/bin/chronos"]), "tepui chronos Some(Chronos)");
        assert_eq!(read(&["chronos", "run_jar", "--user=a"]), "tepui chronos --user=a Some(Chronos)");
        assert_eq!(read(&["tepui", "marathon", "-J-server", "--no-logger"]), "tepui marathon None");
        assert_eq!(
            read(&["mesos-execute", "--name=x"]),
            "tepui run --resources=cpus:1;mem:128 --name=x None"
        );
        assert_eq!(read(&["mesos-execute", "--resources", "mem:1"]), "tepui run --resources mem:1 None");
        for (words, expected) in [
            (
                &["/usr/local/bin/mesos-dns", "-config=/etc/dns.json", "-v=1"][..],
                "--config=/etc/dns.json --v=1",
            ),
            (&["mesos-dns", "-v", "2", "-config", "dns.json"], "--v 2 --config dns.json"),
            (&["mesos-dns", "--config=dns.json", "--http-port=1"], "--config=dns.json --http_port=1"),
            (&["mesos-dns", "-version"], "--config=config.json --version"),
            (&["mesos-dns"], "--config=config.json"),
        ] {
            assert_eq!(read(words), format!("tepui dns {expected} None"));
        }
        assert_eq!(read(&["tepui", "agents", "list"]), "tepui agents list None");
        assert_eq!(read(&["tepui", "ps"]), "tepui task list None");
        assert_eq!(read(&[]), "tepui None");
    }

    #[test]
    fn task_command_keeps_its_dashes() {
        let words = ["tepui", "exec", "--no-tty", "web", "ls", "--full-time"];
        let invocation = Invocation::read(words.iter().map(OsString::from).collect());
        let restored = invocation.with_last_as_typed(2).unwrap();
        assert_eq!(restored.arguments, ["tepui", "task", "exec", "--no_tty", "web", "ls", "--full-time"]);
        assert!(restored.with_last_as_typed(2).is_none() && !restored.escapes_last(2));
        let invocation = Invocation::read(["tepui", "run", "--", "ls"].iter().map(OsString::from).collect());
        assert!(invocation.escapes_last(1) && !invocation.escapes_last(0) && !invocation.escapes_last(9));
    }

    model::flags! {
        struct SchedulerFlags {
            /// Password.
            http_credentials: Option<String>,
            /// Name.
            hostname: Option<String>,
        }
    }

    #[test]
    fn a_password_that_needs_a_shell_prevents_startup_unless_the_start_script_has_passed_it() {
        let check = |flags: &Flags, name: &str| {
            let variables = [(name.to_owned(), None)];
            check_dropped_variables(
                &FlagSet::of::<SchedulerFlags>(),
                flags,
                &variables,
                Some(Legacy::Marathon),
            )
        };
        let mut flags = Flags::default();
        for name in
            ["MARATHON_HTTP_CREDENTIALS", "MARATHON_CMD_http_credentials", "MESOSPHERE_HTTP_CREDENTIALS"]
        {
            assert!(check(&flags, name).is_err(), "{name}");
        }
        for name in ["MARATHON_HOSTNAME", "JAVA_OPTS", "HTTP_CREDENTIALS"] {
            assert!(check(&flags, name).is_ok(), "{name}");
        }

        flags.values.set("http_credentials", "a:b");
        assert!(check(&flags, "MARATHON_HTTP_CREDENTIALS").is_ok());
    }
}
