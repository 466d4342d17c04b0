//! Converts launches to Mesos' `TaskInfo`.

use api::labels::{
    DOCKERENV_LABEL, EXISTING_PATHS_LABEL, IMAGE_USER_LABEL, IN_PLACE_LABEL, PROJECT_PATHS_LABEL,
    PROPAGATION_LABEL, ROOT_WORKDIR_LABEL,
};
use model::project_files::{COPIED_LABEL, OWNERS_LABEL};
use model::services::{EXTERNAL_NETWORK_LABEL, STACK_LABEL};
use model::stack_networks::NETWORKS_LABEL;
use scheduling::container::split_parameters;
use scheduling::milli::decimal;
use scheduling::{has_port_variables, task_labels};
use sdk::launch::{Command, TaskDescription};
use wire::v1;
use wire::v1::command_info::Uri;

use super::container::container;
use crate::logic::Launch;
use crate::logic::spec::{Fetch, Parameter, TaskSpec};

/// Chronos: a command that begins like this is downloaded and run.
const DOWNLOAD_SCHEMES: [&str; 3] = ["http://", "https://", "ftp://"];

pub fn task_info(launch: &Launch) -> v1::TaskInfo {
    let task = &launch.spec.task;
    let job_container = task.container.as_ref();
    let parameters = job_container.into_iter().flat_map(|container| &container.parameters);
    let (options, agent_parameters) =
        split_parameters(parameters.map(Parameter::as_pair), &launch.spec.about.labels);

    let line = task.command.trim();
    let is_downloaded = DOWNLOAD_SCHEMES.iter().any(|scheme| line.starts_with(scheme)) && !line.contains(' ');
    let download = is_downloaded.then(|| Uri {
        value: line.to_owned(),
        executable: Some(true),
        extract: Some(false),
        ..Uri::default()
    });

    let file_mode_labels =
        task.secrets.iter().filter_map(|secret| Some(secret.file_mode?.label(secret.file.as_ref()?)));
    // `compose logs` shows the runs of one definition, as Docker does those of one container.
    let definition = launch
        .spec
        .is_one_shot()
        .then(|| (api::labels::DEFINITION_LABEL.to_owned(), launch.config.to_string()));
    let labels = file_mode_labels.chain(launch.volume_label.clone()).chain(definition);
    let labels = labels.chain(service_labels(launch)).collect();

    let description = TaskDescription {
        id: launch.task.to_string(),
        name: format!("ChronosTask:{}", launch.job),
        command: command(launch, is_downloaded),
        image: job_container.map(|container| container.image.clone()).filter(|image| !image.is_empty()),
        pull: job_container.is_some_and(|container| container.force_pull_image),
        environment: variables(launch, task),
        user: task.user.clone(),
        limits: task.resource_limits.unwrap_or_default().to_wire(),
        max_completion: task.max_completion_time,
        uris: download.into_iter().chain(task.fetch.iter().map(Fetch::to_wire)).collect(),
        options,
        container: job_container.map(|spec| container(spec, &launch.resources.ports(), agent_parameters)),
        labels: task_labels(&labels, &launch.spec.path(&launch.job)),
        ..TaskDescription::default()
    };

    let mut info = description.into_task_info(&(&launch.agent.id).into(), &launch.resources);
    task.secrets.iter().for_each(|secret| secret.to_use().add_to(&mut info));
    info
}

/// The labels of a job that affect its container.
fn service_labels(launch: &Launch) -> impl Iterator<Item = (String, String)> {
    let copy = |key: &str| Some((key.to_owned(), launch.spec.about.labels.get(key)?.clone()));
    [
        model::task_input::LABEL.0,
        ROOT_WORKDIR_LABEL,
        DOCKERENV_LABEL,
        IMAGE_USER_LABEL,
        IN_PLACE_LABEL,
        PROJECT_PATHS_LABEL,
        EXISTING_PATHS_LABEL,
        api::labels::FILLED_PATHS_LABEL,
        api::labels::FILL_TIME_LABEL,
        PROPAGATION_LABEL,
        STACK_LABEL,
        COPIED_LABEL,
        OWNERS_LABEL,
        EXTERNAL_NETWORK_LABEL,
        NETWORKS_LABEL,
    ]
    .map(copy)
    .into_iter()
    .flatten()
}

/// The task's command with its arguments. If `is_downloaded`, the job's command is a URL, and the fetched file is run.
fn command(launch: &Launch, is_downloaded: bool) -> Command {
    let task = &launch.spec.task;
    let arguments = launch.arguments.as_ref().unwrap_or(&task.arguments);
    let line = task.command.trim();
    if line.is_empty() {
        return Command::Arguments(arguments.clone());
    }

    let file = line.rsplit('/').next().and_then(|name| name.split(['?', '#']).next()).unwrap_or_default();
    let program = if is_downloaded { format!("./{file}") } else { task.command.clone() };
    if !task.shell {
        let words = std::iter::once(&program).chain(arguments).cloned().collect();
        // Mesos: `docker run IMAGE command arguments`.
        return if task.uses_entrypoint && !is_downloaded {
            Command::Arguments(words)
        } else {
            Command::Program(words)
        };
    }

    if arguments.is_empty() {
        return Command::Shell(program);
    }
    let mut argument_text = arguments.join(" ");
    if launch.arguments.is_none() {
        // Chronos: a semicolon would end the command.
        argument_text = argument_text.replace(';', "");
    }
    Command::Shell(format!("{} {argument_text}", program.trim_end()))
}

/// Variables of the job and of Chronos; the latter take precedence.
fn variables(launch: &Launch, task: &TaskSpec) -> Vec<(String, String)> {
    let id = launch.task.as_str();
    let mut built_in = vec![
        ("mesos_task_id", id.to_owned()),
        ("MESOS_TASK_ID", id.to_owned()),
        ("CHRONOS_JOB_OWNER", launch.spec.about.owner.clone()),
        ("CHRONOS_JOB_NAME", launch.job.to_string()),
        ("HOST", launch.agent.host.clone()),
        ("CHRONOS_RESOURCE_MEM", decimal(task.mem)),
        ("CHRONOS_RESOURCE_CPU", decimal(task.cpus)),
        ("CHRONOS_RESOURCE_DISK", decimal(task.disk)),
        ("CHRONOS_JOB_RUN_TIME", launch.due.millis().to_string()),
        ("CHRONOS_JOB_RUN_ATTEMPT", launch.attempt.to_string()),
    ];
    built_in.retain(|(name, _)| *name != "HOST" || has_port_variables(&launch.spec.about.labels));
    let is_unreserved = |name: &&String| built_in.iter().all(|(reserved, _)| reserved != name);
    let job_variables = task.env.iter().filter(|(name, _)| is_unreserved(name));
    let job_variables = job_variables.map(|(name, value)| (name.clone(), value.clone()));
    job_variables.chain(built_in.iter().map(|(name, value)| ((*name).to_owned(), value.clone()))).collect()
}
