//! `tepui compose run`: runs a command once in a new container of a service, as a task of `tepui run`.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;

use anyhow::bail;
use api::definition::{Definition, JobDefinition, Parameter, Port};
use api::published::{self, PUBLISH_LABEL, Publication};
use clap::{Arg, ArgMatches, Command};
use client::Master;
use command_line::flags::{FlagSet, Flags, all_values, repeatable};
use command_line::invocation::{CommandError, CommandResult, block_on, failed, usage};
use command_line::print;
use compose::stack::LABEL;
use compose::translate::ids;
use compose::{Location, OneOff, Options};
use model::services::ALIASES_LABEL;
use model::volumes::ONE_OFF_SUFFIX;
use security::access::PATH_LABEL;
use stack::logic::planner::findings::error_of;

use super::exec::{describe_process, service_and_command, streams};
use super::one_off::{self, set_parameter};
use super::up::with_pull_policy;
use super::{redundant, switch, with_clients};
use crate::run::options::{RunOptions, environment};
use crate::run::{publish, session};
use crate::stack::one_off::{ONE_OFF_LABEL, Prepared, Request, prepare};
use crate::stack::{PlanFlags, ServerFlags};

model::flags! {
    pub struct RunFlags {
        plan: PlanFlags,
        servers: ServerFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<RunFlags>();

pub(super) fn describe(command: Command) -> Command {
    let entrypoint = Arg::new("entrypoint").long("entrypoint").value_name("COMMAND");
    describe_process(with_pull_policy(command))
        .about("Run a command once in a new container of a service, and exit with its code")
        .after_help(
            "The container has the service's image, environment, mounts and network, by default no ports, and is always \
             removed. Dependencies that don't run are started first.",
        )
        .mut_arg("prune", |prune| prune.hide(true))
        .args([
            switch("detach", "Print the task's id once it runs, and leave it running").short('d'),
            switch("no_deps", "Don't start the service's dependencies"),
            entrypoint.help("Replaces the service's entrypoint"),
            Arg::new("name").long("name").value_name("NAME").help("Name of the task"),
            repeatable("volume", "SOURCE:TARGET[:ro]", "One more mount, as in `volumes`; repeatable").short('v'),
            repeatable("publish", "[HOST:]PORT", "Publish a port, as in `ports`; repeatable").short('p'),
            switch("service_ports", "Publish the service's ports").short('P').conflicts_with("publish"),
            switch("use_aliases", "Let the service's names also resolve to this container"),
            switch("remove_orphans", "Remove the services that are no longer in the files"),
            repeatable("env_from_file", "PATH", "Read additional environment variables from this file; repeatable"),
            repeatable("label", "KEY=VALUE", "Label of the task; repeatable").short('l'),
            repeatable("cap_add", "CAPABILITY", "Add a Linux capability; repeatable"),
            repeatable("cap_drop", "CAPABILITY", "Drop a Linux capability; repeatable"),
        ])
        .args(redundant(["rm", "quiet_build", "quiet_pull"]))
        .args(redundant(["quiet"]).map(|quiet| quiet.short('q')))
}

/// The words of `--entrypoint`.
fn read_entrypoint(matches: &ArgMatches) -> Result<Option<Vec<String>>, CommandError> {
    let split = |text: &String| {
        compose::split_command(text, &Location::file("--entrypoint"), |warning| {
            print::note(format_args!("tepui: warning: --entrypoint: {warning}"));
        })
    };
    matches.get_one::<String>("entrypoint").map(split).transpose().map_err(|why| usage(why.to_string()))
}

/// The variables of `--env_from_file` and `--env`. The latter win.
fn read_variables(matches: &ArgMatches, options: &Options) -> Result<Vec<(String, String)>, CommandError> {
    let mut variables = BTreeMap::new();
    for path in all_values(matches, "env_from_file") {
        let file = options.read_env_file(Path::new(&path));
        variables.extend(file.map_err(error_of).map_err(failed)?);
    }
    variables.extend(environment(&all_values(matches, "env"))?);
    Ok(variables.into_iter().collect())
}

/// Applies the flags that set parameters of the container. Compose: those for capabilities override the service's keys.
fn set_parameters(job: &mut JobDefinition, matches: &ArgMatches) {
    for key in ["user", "workdir"] {
        if let Some(value) = matches.get_one::<String>(key) {
            set_parameter(job, key, value);
        }
    }

    let parameters = job.container.edit().parameters.edit();
    for (flag, key, opposite) in [("cap_add", "cap-add", "cap-drop"), ("cap_drop", "cap-drop", "cap-add")] {
        for name in all_values(matches, flag) {
            parameters.retain(|other| other.key.as_str() != opposite || other.value.as_str() != name);
            parameters.push(Parameter { key: key.into(), value: name.into(), unknown: None });
        }
    }
}

/// The labels that `--label` and `--use_aliases` ask for. `path` is the service's id as an app.
fn read_labels(matches: &ArgMatches, path: &str, service: &Definition) -> Vec<(String, String)> {
    let mut labels = Vec::new();
    for label in all_values(matches, "label") {
        let (key, value) = label.split_once('=').unwrap_or((&label, ""));
        labels.push((key.to_owned(), value.to_owned()));
    }

    if matches.get_flag("use_aliases") {
        let name = path.rsplit('/').next().unwrap_or_default().replace('.', "-");
        let aliases = Vec::from_iter(std::iter::once(name.as_str()).chain(service.label(ALIASES_LABEL)));
        labels.push((ALIASES_LABEL.to_owned(), aliases.join(",")));
    }
    labels
}

/// Replaces the service's command, the last `old_command_len` arguments. Compose: another entrypoint also drops it.
fn set_command(
    job: &mut JobDefinition,
    old_command_len: usize,
    entrypoint: Option<Vec<String>>,
    command: Vec<String>,
) {
    if let Some(words) = entrypoint {
        set_parameter(job, "entrypoint", words.first().map_or("", String::as_str));
        job.arguments = words.into_iter().skip(1).chain(command).collect();
    } else if !command.is_empty() {
        let arguments = job.arguments.edit();
        arguments.truncate(arguments.len().saturating_sub(old_command_len));
        arguments.extend(command);
    }
}

/// Docker refuses a port that another container has. The master would let the tasks of a stack share its traffic.
async fn require_free(master: &Master, mappings: &[Port]) -> anyhow::Result<()> {
    let wanted = published::of_mappings(mappings);
    for task in master.tasks().await?.iter().filter(|task| !task.is_terminal()) {
        for port in &task.discovery.ports.ports {
            let label = port.labels.labels.iter().find(|label| label.key == PUBLISH_LABEL);
            if let Some(taken) = label.and_then(|label| Publication::parse(&label.value))
                && wanted.iter().any(|other| other.publication().overlaps(taken))
            {
                bail!(
                    "port {taken} is published by {}; stop that first, or choose another with -p",
                    print::visible(&task.name)
                );
            }
        }
    }
    Ok(())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let (service, command) = service_and_command(matches);
    let entrypoint = read_entrypoint(matches)?;
    let variables = read_variables(matches, options)?;

    let additions = OneOff {
        service: service.clone(),
        volumes: all_values(matches, "volume"),
        ports: all_values(matches, "publish"),
    };
    let publishes = matches.get_flag("service_ports") || !additions.ports.is_empty();
    let project = Options { one_off: Some(additions), ..options.clone() };

    let request = Request {
        service: &service,
        no_deps: matches.get_flag("no_deps"),
        has_command: entrypoint.is_some() || !command.is_empty(),
        prune: matches.get_flag("remove_orphans"),
    };

    // The standard output belongs to the command.
    let prepared = print::as_notes(|| prepare(flags, project, request))?;
    let Prepared { object, node } = match prepared {
        Ok(prepared) => prepared,
        Err(interrupted) => return Ok(interrupted),
    };

    let [path, name] = ids(object.definition.label(LABEL).unwrap_or_default(), &service);
    let mut job = one_off::as_job(&object);
    one_off::renew_anonymous_volumes(&mut job, &path);
    job.secrets.edit().retain(|secret| variables.iter().all(|(name, _)| secret.variable.get() != Some(name)));
    set_command(&mut job, node.list("command").len(), entrypoint, command);
    if node.get("hostname").is_none() {
        // The default host name is the service's name, which must resolve to the service, not to this container.
        job.container.edit().parameters.edit().retain(|parameter| parameter.key.as_str() != "hostname");
    }
    set_parameters(&mut job, matches);

    let mut task = one_off::task(&job, &object.definition).map_err(failed)?;
    task.name = matches.get_one::<String>("name").cloned().unwrap_or_else(|| format!("{name}-run"));
    task.environment.retain(|(name, _)| variables.iter().all(|(override_name, _)| override_name != name));
    task.environment.extend(variables);
    task.labels.push((PATH_LABEL.to_owned(), format!("{path}{ONE_OFF_SUFFIX}")));
    task.labels.push((ONE_OFF_LABEL.0.to_owned(), ONE_OFF_LABEL.1.to_owned()));
    task.labels.extend(read_labels(matches, &path, &object.definition));

    let mut ports = Vec::new();
    if publishes {
        let mappings = object.definition.port_mappings();
        with_clients(flags, async |clients| require_free(&clients.master, mappings).await)?;
        ports = publish::of_service(mappings);
        task.resources.add(&publish::fixed(&ports));
    }

    let options = RunOptions {
        ports,
        secrets: one_off::secrets(&job),
        hostname: object.definition.pinned_host().map(str::to_owned),
        ..RunOptions::of_service(flags, task, streams(matches), matches.get_flag("detach"))?
    };
    block_on(session::run(options)).map(ExitCode::from)
}
