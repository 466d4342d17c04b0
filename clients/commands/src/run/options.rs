//! Reads and checks the flags of `tepui run`.

use std::io::IsTerminal as _;
use std::time::Duration;

use clap::ArgMatches;
use command_line::connection::{self, Connection};
use command_line::flags::{Flags, all_values};
use command_line::invocation::{CommandError, failed, usage};
use coordination::MasterLocator;
use model::flags::{Json, invalid_flag};
use model::resources::{Amount, Milli, Resource, Resources};
use model::secrets::SecretUse;
use model::{Role, resources};
use sdk::http::HttpClient;
use sdk::launch::{Command, TaskDescription};
use security::access::PATH_LABEL;
use wire::media::{self, ContentType};
use wire::v1::command_info::Uri;

use super::positionals::Positionals;
use super::publish::{self, PublishedPort};
use super::{container, docker};
use crate::scheduler::definition::{parse_amount, variables};
use crate::secret::uses;

model::shared_flags! {
    /// Image to run in: alpine, host:port/name:tag, name@sha256:…, oci:/dir:tag.
    pub ImageFlag: Option<String>,
    /// Shell command for /bin/sh -c, instead of `-- program arguments`.
    pub CommandFlag: Option<String>,
    /// Pass what follows `--` to the image's entrypoint as arguments, instead of running it as a command.
    pub ArgumentsFlag: bool,
}

model::flags! {
    /// Flags of `tepui run`.
    pub struct RunFlags {
        master: connection::MasterFlag,
        /// Name of the task. Its id begins with it.
        name: Option<String>,
        image | docker_image: ImageFlag,
        /// Ask the registry even if the agent has the image; also --pull always.
        pull: bool,
        command: CommandFlag,
        arguments: ArgumentsFlag,
        /// Pass the standard input on to the task. Without it, the task reads nothing.
        interactive: bool,
        /// Allocate a terminal for the task; with --interactive it is attached to yours, and Ctrl-C goes to the task.
        tty: bool,
        /// Resources to request.
        resources: String = "cpus:0.1;mem:32",
        /// CPUs to request; replaces cpus in --resources.
        cpus: Option<String>,
        /// Memory to request in MB, or as 512M or 2G; replaces mem in --resources.
        mem | memory: Option<String>,
        /// Number of GPUs to request; replaces gpus in --resources.
        gpus: Option<String>,
        /// Hard limits for cpus and mem, not below the request, such as cpus:2;mem:64. 'infinite' means no limit.
        /// Default: the requested memory; for `tepui run IMAGE` without other sizes 1024 MB.
        limits: Option<String>,
        /// User to run the task as. Default: your own account, or if an image can't run as that, the default user of apps.
        user: Option<String>,
        /// Role whose resources the task uses. Default: the team's role, else *.
        role: Option<String>,
        /// Principal of the framework. Default: that of --credential.
        principal: Option<String>,
        /// Size of /dev/shm, such as 1GB. Default: 64MB.
        shm_size: Option<String>,
        /// host, bridge for its own network, none, or names of networks to join, separated by commas; `tepui network
        /// list` shows them. Default: the team's network, else host, or bridge with --publish.
        networks | network | net: Option<String>,
        /// Resource limits as Mesos' RLimitInfo; --ulimit is easier to write.
        rlimits: Option<Json>,
        /// Capabilities to start with, as Mesos' CapabilityInfo: {"capabilities":["NET_RAW"]}.
        effective_capabilities: Option<Json>,
        /// Bounding set of capabilities, as Mesos' CapabilityInfo.
        bounding_capabilities: Option<Json>,
        /// Volumes as a list of Mesos' Volume messages; --volume is easier to write.
        volumes: Option<Json>,
        /// Time between SIGTERM and SIGKILL when the task is killed. Default: 3secs.
        kill_grace: Option<Duration>,
        /// The agent kills the task after this run time, even if `tepui run` is gone.
        max_completion_time: Option<Duration>,
        /// Like --max_completion_time, but `tepui run` kills the task and must still be running.
        kill_after: Option<Duration>,
        /// How long to wait for an agent that is large enough.
        wait: Duration = "15secs",
        /// Print the task's id once it runs, and leave it running. `tepui stop` stops it.
        detach: bool,
        /// If `tepui run` dies or stays disconnected, the master kills the task after this time. Default: 1mins, with
        /// --detach a year.
        failover_timeout: Option<Duration>,
        /// How long to keep trying to reach a lost master. Default: --failover_timeout, after which the master kills
        /// the task; with --detach 1mins.
        reconnect_timeout: Option<Duration>,
        /// Encoding of the messages to the master: protobuf or json.
        content_type: String = "protobuf",
        /// Print only the task's output and the reason if it fails.
        quiet: bool,
        /// With --detach, print where the task runs as JSON.
        json: bool,
        /// No effect: containers are always removed, and only the sandbox is kept. For compatibility with Docker.
        rm: bool,
        docker: docker::DockerFlags,
        connection: connection::ConnectionFlags,
    }
}

/// Flags of `mesos-execute` without effect here.
pub const IGNORED: &[&str] =
    &["containerizer", "checkpoint", "shell", "overwrite", "framework_capabilities", "partition_aware"];

/// Default memory limit of a task that is started as in Docker, since users rarely know how much memory an image needs.
const IMAGE_MEMORY_LIMIT: f64 = 1024.0;
/// Failover timeout: the master keeps the framework this long after `tepui run` has disconnected.
pub(super) const FAILOVER_TIMEOUT: Duration = Duration::from_secs(60);
/// Failover timeout of a task that was left running, whose scheduler never returns.
pub const DETACHED_FAILOVER_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

#[derive(Clone, Debug)]
pub struct RunOptions {
    /// The master, or the ZooKeeper URL.
    pub master: MasterLocator,
    /// HTTP client with TLS and credentials.
    pub http: HttpClient,
    /// Encoding of the messages to the master.
    pub media: ContentType,
    pub task: TaskDescription,
    pub secrets: Vec<SecretUse>,
    /// Connects standard input with the task.
    pub is_interactive: bool,
    /// Gives the task a terminal.
    pub has_terminal: bool,
    /// Role whose resources the task uses.
    pub role: Role,
    /// Whether the user chose the role.
    pub is_role_given: bool,
    /// Whether the task has the default memory limit of an image, which is above its request.
    pub has_image_limits: bool,
    pub principal: Option<String>,
    /// Kill the task after this run time.
    pub kill_after: Option<Duration>,
    /// How long to wait for an agent that is large enough.
    pub wait: Duration,
    /// How long the task may keep running after `tepui run` has disconnected.
    pub failover_timeout: Duration,
    /// How long to try to reconnect to a lost master.
    pub reconnect_timeout: Duration,
    pub ports: Vec<PublishedPort>,
    /// Leave the task running and exit.
    pub detach: bool,
    /// With `detach`, describe the task as JSON.
    pub json: bool,
    /// A hint for the error message if the image doesn't exist.
    pub hint: Option<String>,
    /// Print only the task's output and errors.
    pub quiet: bool,
    /// Whether the task is a run of a Compose service, which has the default user of apps.
    pub is_service: bool,
    /// The only agent that may run the task.
    pub hostname: Option<String>,
    /// Seed for ids and random delays.
    pub seed: u64,
}

/// Whether an image's name may be a mistaken program: it has neither a tag nor a registry.
fn may_be_program(image: &str) -> bool {
    let has_registry = image.split_once('/').is_some_and(|(first, _)| first.trim_matches('.').contains('.'));
    !has_registry && !image.contains(':')
}

/// The hint for a user whose image may have been meant as a program.
fn program_hint(positionals: &Positionals) -> Option<String> {
    let image = positionals.image.as_deref()?;
    if !may_be_program(image) {
        return None;
    }
    let program = format!("{image} {}", positionals.argv.join(" "));
    Some(format!("to run a program without an image: tepui run -- {}", program.trim_end()))
}

impl RunOptions {
    /// Validates the command line, and builds the task and the options of its session.
    pub fn read(flags: &Flags, matches: &ArgMatches, positionals: Positionals) -> Result<Self, CommandError> {
        let run_flags: RunFlags = flags.typed();
        let environment = variables(matches)?;
        let mut task = docker::read(&run_flags.docker, matches)?;
        let seed = getrandom::u64().map_err(|error| failed(anyhow::anyhow!("no random bytes: {error}")))?;

        let image = run_flags.image.text().or(positionals.image.as_deref());
        let image = image.map(|image| image.strip_prefix("docker://").unwrap_or(image).to_owned());
        let hint = program_hint(&positionals);
        // The default memory limit applies only to `tepui run IMAGE` without another size for the memory.
        let has_size =
            run_flags.mem.is_given() || run_flags.resources.text() != run_flags.resources.default_text();
        let mut limits = limits(run_flags.limits.text().unwrap_or_default())?;
        let has_image_limits = positionals.image.is_some() && !has_size && add_memory_limit(&mut limits);

        // `tepui run IMAGE [ARGUMENTS]` behaves like `docker run`.
        let as_docker = positionals.are_arguments;
        let positionals = positionals.with_entrypoint(run_flags.docker.entrypoint.text(), image.is_some())?;
        let command = command(&run_flags, positionals, image.is_some())?;
        // As in Docker, the task is named after the image even if --entrypoint names a program.
        let name_source = if as_docker { &Command::Image } else { &command };
        let name = run_flags.name.text().map_or_else(|| name(name_source, image.as_deref()), str::to_owned);

        if run_flags.pull.given() == Some("never") {
            return Err(usage("--pull=never: agents always pull an image that they lack; leave --pull out"));
        }
        let detach = run_flags.detach.get()?;
        if detach && run_flags.kill_after.is_given() {
            return Err(usage("with --detach give --max_completion_time instead of --kill_after"));
        }
        let default_timeout = if detach { DETACHED_FAILOVER_TIMEOUT } else { FAILOVER_TIMEOUT };
        let failover_timeout = run_flags.failover_timeout.get()?.unwrap_or(default_timeout);
        let reconnect_timeout = if detach { FAILOVER_TIMEOUT } else { failover_timeout };

        let ports = all_values(matches, "publish");
        let ports = ports.iter().map(|text| PublishedPort::read(text)).collect::<Result<Vec<_>, _>>()?;
        let mut resources = requested_resources(&run_flags)?;
        resources.add(&publish::fixed(&ports));
        container::read(&mut task, &run_flags, &all_values(matches, "ulimit"), &all_values(matches, "ip"))?;
        if container::has_no_ports(&task) && !ports.is_empty() {
            return Err(usage("--publish needs a network of its own for the task: leave --network out"));
        }

        let secrets = read_secrets(matches, &mut task, image.as_deref())?;
        let volumes = super::volumes::read(&mut task, &all_values(matches, "volume"))?;
        super::volumes::read_images(&mut task, &all_values(matches, "image_volume"), run_flags.pull.get()?)?;
        if as_docker {
            container::use_docker_type(&mut task);
        }
        if !detach && !std::io::stdout().is_terminal() {
            container::add_label(&mut task, (api::labels::PIPED_OUTPUT_LABEL, "true"));
        }
        task.uris = all_values(matches, "uri").into_iter().map(uri).collect();

        let mut options = RunOptions {
            master: Connection::new(flags).master_locator()?,
            http: Connection::new(flags).http()?,
            media: media(run_flags.content_type.text())?,
            task: TaskDescription {
                id: String::new(),
                name,
                command,
                image,
                pull: run_flags.pull.get()?,
                environment,
                user: run_flags.user.get()?,
                resources,
                limits,
                volumes,
                kill_grace: run_flags.kill_grace.get()?,
                max_completion: run_flags.max_completion_time.get()?,
                ..task
            },
            secrets,
            is_interactive: run_flags.interactive.get()?,
            has_terminal: run_flags.tty.get()?,
            role: role(run_flags.role.text().unwrap_or("*"))?,
            is_role_given: run_flags.role.is_given(),
            has_image_limits,
            principal: principal(&run_flags, flags)?,
            kill_after: run_flags.kill_after.get()?,
            wait: run_flags.wait.get()?,
            failover_timeout,
            reconnect_timeout: run_flags.reconnect_timeout.get()?.unwrap_or(reconnect_timeout),
            ports,
            detach,
            json: run_flags.json.get()?,
            hint,
            is_service: false,
            hostname: None,
            quiet: run_flags.quiet.get()?,
            seed,
        };
        options.set_attempt(0);
        Ok(options)
    }

    /// Gives the task a new id for its n-th attempt, because the id of a lost attempt can't be reused at once.
    pub fn set_attempt(&mut self, n: u32) {
        let base: String = self.task.name.chars().take(100).map(sanitize).collect();
        let seed = self.seed >> 32;
        self.task.id = if n == 0 { format!("{base}-{seed:08x}") } else { format!("{base}-{seed:08x}-{n}") };
    }
}

/// Reads the task's secrets. A task without a path label gets the deepest directory of its secrets as its path.
fn read_secrets(
    matches: &ArgMatches,
    task: &mut TaskDescription,
    image: Option<&str>,
) -> Result<Vec<SecretUse>, CommandError> {
    let secrets = uses::read(matches)?;
    if uses::has_pull_secret(&secrets) && image.is_none() {
        return Err(usage("--pull_secret needs an image"));
    }
    if task.labels.iter().all(|(key, _)| key != PATH_LABEL) {
        task.labels.extend(uses::deepest_dir(&secrets).map(|directory| (PATH_LABEL.to_owned(), directory)));
    }
    Ok(secrets)
}

/// `--principal`, or else that of the credentials. Mesos: the principal of a framework is that of its scheduler's credentials.
fn principal(run_flags: &RunFlags, flags: &Flags) -> Result<Option<String>, CommandError> {
    let from_flag = run_flags.principal.get()?;
    Ok(from_flag.or(Connection::new(flags).credential()?.map(|credential| credential.principal().to_owned())))
}

fn sanitize(c: char) -> char {
    if c.is_ascii_alphanumeric() || "._-".contains(c) { c } else { '_' }
}

/// Decides what the task runs: `--command`, the positional arguments, or else the image's default command.
fn command(run_flags: &RunFlags, positionals: Positionals, has_image: bool) -> Result<Command, CommandError> {
    let Positionals { argv, are_arguments, .. } = positionals;
    match (run_flags.command.text(), argv.is_empty()) {
        (Some(_), false) => Err(usage("give --command or `-- program arguments`, not both")),
        (Some(line), true) => Ok(Command::Shell(line.to_owned())),
        (None, false) if are_arguments || run_flags.arguments.get()? => Ok(Command::Arguments(argv)),
        (None, false) => Ok(Command::Program(argv)),
        (None, true) if has_image => Ok(Command::Image),
        (None, true) => Err(usage(
            "nothing to run: give an image, as in `tepui run alpine echo hello`, or `-- program arguments`",
        )),
    }
}

/// The default task name: the last path component of the program or the image, without a tag or digest.
fn name(command: &Command, image: Option<&str>) -> String {
    let path = match (command, image) {
        (Command::Program(argv), _) => argv.first().map_or("task", String::as_str),
        (Command::Shell(_), None) => "sh",
        (_, Some(image)) => image.split('@').next().unwrap_or(image),
        (_, None) => "task",
    };
    let last = path.rsplit('/').next().unwrap_or(path).split(':').next().unwrap_or("task");
    if last.is_empty() { "task".to_owned() } else { last.to_owned() }
}

fn media(text: &str) -> Result<ContentType, CommandError> {
    match text {
        "json" | media::JSON => Ok(ContentType::Json),
        "protobuf" | media::PROTOBUF => Ok(ContentType::Protobuf),
        other => Err(invalid_flag("content_type", other, "expected protobuf or json").into()),
    }
}

fn role(text: &str) -> Result<Role, CommandError> {
    Role::new(text).map_err(|error| invalid_flag("role", text, &error.to_string()).into())
}

/// `--resources`, in which `--cpus`, `--mem` and `--gpus` replace the amounts of those names.
fn requested_resources(run_flags: &RunFlags) -> Result<Resources, CommandError> {
    let text = run_flags.resources.text();
    let parsed = resources::parse(text, &Role::star());
    let mut requested = parsed.map_err(|error| invalid_flag("resources", text, &error.to_string()))?;

    for flag in [&run_flags.cpus, &run_flags.mem] {
        let Some(text) = flag.text() else { continue };
        let name = flag.name();
        let amount = Milli::from_f64(parse_amount(name, text)?).filter(|amount| *amount > Milli::ZERO);
        let amount = amount.ok_or_else(|| flag.invalid("expected a number above zero"))?;
        requested = requested.filter(|r| &*r.name != name);
        requested.add_one(&Resource::scalar(name, amount));
    }

    if let Some(text) = run_flags.gpus.text() {
        let why = "expected a number such as 1; the agent chooses the devices";
        let count: u16 = text.trim().parse().map_err(|_| run_flags.gpus.invalid(why))?;
        requested = requested.filter(|r| &*r.name != "gpus");
        requested.add_one(&Resource::scalar("gpus", Milli::from_millis(i64::from(count) * 1000)));
    }

    if requested.iter().any(|r| !r.kind.reservations.is_empty() || matches!(r.amount, Amount::Set(_))) {
        let why =
            "expected amounts only, such as cpus:1;mem:64;ports:[80-80]; for reserved resources use --role";
        return Err(invalid_flag("resources", text, why).into());
    }
    if requested.is_empty() {
        return Err(invalid_flag("resources", text, "a task needs cpus or mem").into());
    }
    Ok(requested)
}

fn limits(text: &str) -> Result<Vec<(String, f64)>, CommandError> {
    let parse_part = |part: &str| {
        let (name, limit) = part.split_once(':')?;
        let limit = match limit.trim() {
            "infinite" | "infinity" | "Infinity" => f64::INFINITY,
            amount => parse_amount(name.trim(), amount).ok().filter(|amount| *amount > 0.0)?,
        };
        Some((name.trim().to_owned(), limit))
    };
    let parts = text.split(';').map(str::trim).filter(|part| !part.is_empty());
    let invalid = || {
        invalid_flag("limits", text, "expected name:amount;name:amount, such as cpus:2;mem:infinite").into()
    };
    parts.map(|part| parse_part(part).ok_or_else(invalid)).collect()
}

/// Adds the default memory limit of an image, and returns whether `limits` had none.
fn add_memory_limit(limits: &mut Vec<(String, f64)>) -> bool {
    let is_missing = limits.iter().all(|(name, _)| name != "mem");
    if is_missing {
        limits.push(("mem".to_owned(), IMAGE_MEMORY_LIMIT));
    }
    is_missing
}

/// Parses variables: `NAME=value`, or one JSON object as `mesos-execute` takes it.
pub fn environment(texts: &[String]) -> Result<Vec<(String, String)>, CommandError> {
    let mut variables = Vec::new();
    for text in texts {
        let file_content = text.strip_prefix("file://").map(plain_text::read).transpose();
        let file_content =
            file_content.map_err(|error| invalid_flag("env", text, &format!("can't be read: {error}")))?;
        let text = file_content.as_deref().map_or(text.as_str(), str::trim);

        if let Ok(serde_json::Value::Object(object)) = serde_json::from_str(text) {
            // Mesos: --env='{"NAME":"value"}'.
            for (name, value) in object {
                let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                variables.push((name, value));
            }
            continue;
        }

        match text.split_once('=') {
            Some((name, value)) if !name.is_empty() => variables.push((name.to_owned(), value.to_owned())),
            // Docker: a name alone copies the caller's own variable, if it is set.
            None if !text.is_empty() => {
                variables.extend(std::env::var(text).ok().map(|value| (text.to_owned(), value)));
            }
            _ => {
                return Err(
                    invalid_flag("env", text, "expected NAME=value, or NAME to inherit the value").into()
                );
            }
        }
    }
    Ok(variables)
}

fn uri(value: String) -> Uri {
    Uri { value, ..Uri::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn env_file_may_have_a_bom_and_trailing_newline() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = || environment(&[format!("file://{}", file.path().display())]).unwrap();
        for text in ["\u{feff}A=1\r\n", "\u{feff}{\"A\": \"1\"}\r\n"] {
            std::fs::write(file.path(), text).unwrap();
            assert_eq!(read(), [("A".to_owned(), "1".to_owned())]);
        }
    }

    #[test]
    fn limits_use_the_same_syntax_as_requests() {
        let read = |text: &str| limits(text).ok();
        let all = vec![("cpus".to_owned(), 2.0), ("mem".to_owned(), 1024.0)];
        assert_eq!((read("cpus:2; mem:1G"), read("")), (Some(all), Some(Vec::new())));
        assert_eq!(read("mem:infinite").unwrap()[0].1, f64::INFINITY);
        assert_eq!([read("mem:0"), read("cpus:1G"), read("mem")], [None, None, None]);
    }

    #[test]
    fn a_limit_that_is_not_named_keeps_its_default() {
        for (flag, expected, is_default) in
            [("", "mem:1024", true), ("cpus:2", "cpus:2;mem:1024", true), ("mem:64", "mem:64", false)]
        {
            let mut completed = limits(flag).unwrap();
            assert_eq!(add_memory_limit(&mut completed), is_default, "{flag}");
            assert_eq!(completed, limits(expected).unwrap());
        }
    }

    #[test]
    fn variable_without_a_value_is_inherited_from_the_caller() {
        let read = |text: &str| environment(&[text.to_owned()]).unwrap();
        let inherited = std::env::var("PATH").unwrap();
        assert_eq!(read("PATH"), [("PATH".to_owned(), inherited)]);
        assert_eq!(read("PATH=/a=b"), [("PATH".to_owned(), "/a=b".to_owned())]);
        assert!(read("TEPUI_NOBODY_SETS_THIS").is_empty());
    }
}
