//! Describes tasks, and builds the scheduler calls about them.

use std::time::Duration;

use model::Resources;
use model::docker::RunOptions;
use wire::v1::command_info::Uri;
use wire::v1::container_info::{MesosInfo, Type, docker_info};
use wire::v1::offer::{Operation, operation};
use wire::v1::scheduler::{Call, call};
use wire::v1::{self, AgentId, ContainerInfo, TaskInfo, TaskStatus, network_info};

/// A command task that has no agent yet.
#[derive(Clone, Debug, Default)]
pub struct TaskDescription {
    /// Id, unique in its framework.
    pub id: String,
    /// Display name.
    pub name: String,
    /// The command to run.
    pub command: Command,
    /// Docker image reference, or `oci:/dir[:tag]`; none to use the agent's own root file system.
    pub image: Option<String>,
    /// Pulls the image even if the agent has it already.
    pub pull: bool,
    /// Environment variables, in order.
    pub environment: Vec<(String, String)>,
    /// User that runs the command; none for the framework's user.
    pub user: Option<String>,
    /// Resources that the task requests.
    pub resources: Resources,
    /// Upper limits of resources by name (`cpus`, `mem`); infinity removes a limit.
    pub limits: Vec<(String, f64)>,
    /// Host files and directories that are mounted in the container.
    pub volumes: Vec<HostVolume>,
    /// Time between SIGTERM and SIGKILL.
    pub kill_grace: Option<Duration>,
    /// The task is killed after this time.
    pub max_completion: Option<Duration>,
    /// Files that are fetched into the sandbox first.
    pub uris: Vec<Uri>,
    /// Options of `docker run`. All other settings take precedence over them.
    pub options: RunOptions,
    /// Settings of the container besides image and options. With the type `DOCKER`, the image runs as in Docker. `None`
    /// adds a Mesos container if image, volumes or options need one.
    pub container: Option<ContainerInfo>,
    /// Labels, in order.
    pub labels: Vec<(String, String)>,
    /// The health check that the agent runs.
    pub health_check: Option<v1::HealthCheck>,
    /// Name and ports for service discovery.
    pub discovery: Option<v1::DiscoveryInfo>,
}

/// Command of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Command {
    /// The image's own entrypoint and command.
    #[default]
    Image,
    /// The image's entrypoint with these arguments.
    Arguments(Vec<String>),
    /// A program and its arguments, without a shell.
    Program(Vec<String>),
    /// A line for `/bin/sh -c`.
    Shell(String),
}

/// A directory of the host inside the container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostVolume {
    /// Absolute path on the host.
    pub host: String,
    /// Path in the container.
    pub container: String,
    /// Whether the task may write to it.
    pub writable: bool,
}

impl TaskDescription {
    /// The container's settings. Adds a Mesos container if there is none.
    pub fn container_mut(&mut self) -> &mut ContainerInfo {
        self.container.get_or_insert_with(mesos_container)
    }

    /// Builds the `TaskInfo` for `agent`, with the resources that were picked from its offer (see
    /// [`crate::fit::pick`]).
    pub fn into_task_info(mut self, agent: &AgentId, resources: &Resources) -> TaskInfo {
        self.complete_container();

        // Mesos: without a shell `value` is the program and `arguments[0]` its argv[0]; without a value the image's
        // entrypoint runs, and arguments take the place of the image's command.
        let (shell, value, arguments) = match self.command {
            Command::Image => (false, None, Vec::new()),
            Command::Arguments(arguments) => (false, None, arguments),
            Command::Program(argv) => (false, argv.first().cloned(), argv),
            Command::Shell(line) => (true, Some(line), Vec::new()),
        };
        let variables: Vec<_> = self.options.env.into_iter().chain(self.environment).map(variable).collect();

        TaskInfo {
            name: self.name,
            task_id: v1::TaskId { value: self.id },
            agent_id: agent.clone(),
            resources: resources.to_wire(),
            limits: self
                .limits
                .into_iter()
                .map(|(name, value)| (name, v1::value::Scalar { value }))
                .collect(),
            command: Some(v1::CommandInfo {
                shell: Some(shell),
                value,
                arguments,
                user: self.user.or(self.options.user),
                environment: (!variables.is_empty()).then_some(v1::Environment { variables }),
                uris: self.uris,
            }),
            container: self.container,
            health_check: self.health_check,
            kill_policy: self.kill_grace.map(kill_policy),
            max_completion_time: self.max_completion.map(nanoseconds),
            discovery: self.discovery,
            labels: labels(self.labels),
            ..TaskInfo::default()
        }
    }

    /// Adds image, volumes and options to the container.
    fn complete_container(&mut self) {
        let TaskDescription { image, pull, volumes, options, container, .. } = self;
        if image.is_none() && volumes.is_empty() && *options == RunOptions::default() {
            return;
        }
        let container = container.get_or_insert_with(mesos_container);
        let host_volumes =
            volumes.iter().map(|mount| volume(&mount.container, Some(mount.host.clone()), mount.writable));
        // Inserted before the container's own volumes.
        container.volumes.splice(..0, host_volumes);
        options.apply(container);
        // Other options have fields of their own in `ContainerInfo`.
        let parameters = options.parameters();
        if !parameters.is_empty() {
            container.docker.get_or_insert_default().parameters.extend(parameters);
        }
        let Some(name) = image.take() else { return };
        if container.r#type() == Type::Docker {
            let docker = container.docker.get_or_insert_default();
            (docker.image, docker.force_pull_image) = (name, Some(*pull));
        } else {
            container.mesos = Some(MesosInfo { image: Some(docker_image(name, *pull)) });
        }
    }
}

fn mesos_container() -> ContainerInfo {
    ContainerInfo { r#type: Type::Mesos.into(), ..ContainerInfo::default() }
}

fn variable((name, value): (String, String)) -> v1::environment::Variable {
    let kind = v1::environment::variable::Type::Value;
    v1::environment::Variable { name, r#type: Some(kind.into()), value: Some(value), secret: None }
}

/// A volume of a container. Without `host_path` the agent creates a directory in the sandbox.
pub fn volume(container_path: &str, host_path: Option<String>, writable: bool) -> v1::Volume {
    let mode = if writable { v1::volume::Mode::Rw } else { v1::volume::Mode::Ro };
    v1::Volume {
        mode: mode.into(),
        container_path: container_path.to_owned(),
        host_path,
        ..Default::default()
    }
}

/// A volume with the files of an image. With `pull` the agent pulls it even if it has it already.
pub fn image_volume(container_path: &str, image: &str, pull: bool, writable: bool) -> v1::Volume {
    v1::Volume { image: Some(docker_image(image.to_owned(), pull)), ..volume(container_path, None, writable) }
}

fn docker_image(name: String, pull: bool) -> v1::Image {
    v1::Image {
        r#type: v1::image::Type::Docker.into(),
        docker: Some(v1::image::Docker { name, ..Default::default() }),
        cached: Some(!pull),
        ..Default::default()
    }
}

/// A port mapping of a network, as Docker containers have it.
pub fn docker_port(port: network_info::PortMapping) -> docker_info::PortMapping {
    let network_info::PortMapping { host_port, container_port, protocol } = port;
    docker_info::PortMapping { host_port, container_port, protocol }
}

/// Labels as a message; `None` if there are none.
pub fn labels<K: Into<String>, V: Into<String>>(
    pairs: impl IntoIterator<Item = (K, V)>,
) -> Option<v1::Labels> {
    let label = |(key, value): (K, V)| v1::Label { key: key.into(), value: Some(value.into()) };
    let labels: Vec<v1::Label> = pairs.into_iter().map(label).collect();
    (!labels.is_empty()).then_some(v1::Labels { labels })
}

fn kill_policy(grace: Duration) -> v1::KillPolicy {
    v1::KillPolicy { grace_period: Some(nanoseconds(grace)) }
}

fn nanoseconds(duration: Duration) -> v1::DurationInfo {
    v1::DurationInfo { nanoseconds: i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX) }
}

/// ACCEPT of one offer with one LAUNCH. The master gets the remaining resources back at once.
pub fn accept(offer: &v1::Offer, tasks: Vec<TaskInfo>) -> Call {
    accept_with(offer, vec![launch_tasks(tasks)])
}

/// ACCEPT of one offer with these operations. The master gets the remaining resources back at once.
pub fn accept_with(offer: &v1::Offer, operations: Vec<Operation>) -> Call {
    Call {
        r#type: Some(call::Type::Accept.into()),
        accept: Some(call::Accept {
            offer_ids: vec![offer.id.clone()],
            operations,
            filters: Some(refuse_for(Duration::ZERO)),
        }),
        ..Call::default()
    }
}

/// LAUNCH of tasks that are independent of each other.
pub fn launch_tasks(tasks: Vec<TaskInfo>) -> Operation {
    Operation {
        r#type: Some(operation::Type::Launch.into()),
        launch: Some(operation::Launch { task_infos: tasks }),
        ..Operation::default()
    }
}

/// LAUNCH_GROUP of tasks that start together in one executor. If one fails or is killed, all are killed. The session
/// adds the framework's id to the executor.
pub fn launch_group(executor: v1::ExecutorInfo, tasks: Vec<TaskInfo>) -> Operation {
    Operation {
        r#type: Some(operation::Type::LaunchGroup.into()),
        launch_group: Some(operation::LaunchGroup { executor, task_group: v1::TaskGroupInfo { tasks } }),
        ..Operation::default()
    }
}

/// ACKNOWLEDGE for a status update; none if the update came from the master itself (Mesos: no uuid, no
/// acknowledgement).
pub fn acknowledge(status: &TaskStatus) -> Option<Call> {
    let uuid = status.uuid.clone().filter(|uuid| !uuid.is_empty())?;
    Some(Call {
        r#type: Some(call::Type::Acknowledge.into()),
        acknowledge: Some(call::Acknowledge {
            agent_id: status.agent_id.clone()?,
            task_id: status.task_id.clone(),
            uuid,
        }),
        ..Call::default()
    })
}

/// DECLINE of offers. The same resources aren't offered again for `pause`.
pub fn decline(offers: Vec<v1::OfferId>, pause: Duration) -> Call {
    Call {
        r#type: Some(call::Type::Decline.into()),
        decline: Some(call::Decline { offer_ids: offers, filters: Some(refuse_for(pause)) }),
        ..Call::default()
    }
}

/// KILL of a task.
pub fn kill(task: v1::TaskId, agent: Option<AgentId>, grace: Option<Duration>) -> Call {
    Call {
        r#type: Some(call::Type::Kill.into()),
        kill: Some(call::Kill { task_id: task, agent_id: agent, kill_policy: grace.map(kill_policy) }),
        ..Call::default()
    }
}

/// RECONCILE of some tasks, or of all if the list is empty.
pub fn reconcile(tasks: Vec<(v1::TaskId, Option<AgentId>)>) -> Call {
    let tasks = tasks.into_iter().map(|(task_id, agent_id)| call::reconcile::Task { task_id, agent_id });
    Call {
        r#type: Some(call::Type::Reconcile.into()),
        reconcile: Some(call::Reconcile { tasks: tasks.collect() }),
        ..Call::default()
    }
}

/// A call without a body: TEARDOWN, or SUPPRESS or REVIVE for all roles.
pub fn call_of_type(kind: call::Type) -> Call {
    Call { r#type: Some(kind.into()), ..Call::default() }
}

fn refuse_for(pause: Duration) -> v1::Filters {
    v1::Filters { refuse_seconds: Some(pause.as_secs_f64()) }
}

#[cfg(test)]
mod tests {
    use model::Role;

    use super::*;

    fn task() -> TaskDescription {
        TaskDescription {
            id: "t1".to_owned(),
            name: "one".to_owned(),
            resources: model::resources::parse("cpus:0.5;mem:32", &Role::star()).unwrap(),
            ..TaskDescription::default()
        }
    }

    fn info(task: &TaskDescription) -> TaskInfo {
        let given = task.resources.allocated_to(Some(&Role::star()));
        task.clone().into_task_info(&AgentId { value: "S0".to_owned() }, &given)
    }

    #[test]
    fn commands_are_encoded_as_mesos_expects() {
        let command = |command| info(&TaskDescription { command, ..task() }).command.unwrap();
        let argv = || vec!["sh".to_owned(), "-c".to_owned(), "exit 7".to_owned()];
        let program = command(Command::Program(argv()));
        assert_eq!((program.shell(), program.value()), (false, "sh"));
        assert_eq!(program.arguments, argv());
        let shell = command(Command::Shell("exit 7".to_owned()));
        assert_eq!((shell.shell(), shell.value(), shell.arguments.len()), (true, "exit 7", 0));
        let image = command(Command::Image);
        assert_eq!((image.shell(), image.value, image.arguments.len()), (false, None, 0));
        let arguments = command(Command::Arguments(argv()));
        assert_eq!((arguments.shell(), arguments.value, arguments.arguments), (false, None, argv()));
    }

    #[test]
    fn resources_carry_the_role_of_the_offer() {
        let info = info(&task());
        let roles: Vec<_> =
            info.resources.iter().map(|r| r.allocation_info.as_ref().unwrap().role()).collect();
        assert_eq!(roles, ["*", "*"]);
        assert!(info.container.is_none());
    }

    #[test]
    fn task_description_round_trips() {
        let full = TaskDescription {
            image: Some("127.0.0.1:5000/busybox".to_owned()),
            environment: vec![("A".to_owned(), "1=2".to_owned())],
            user: Some("nobody".to_owned()),
            limits: vec![("mem".to_owned(), f64::INFINITY)],
            volumes: vec![HostVolume {
                host: "/srv".to_owned(),
                container: "data".to_owned(),
                writable: false,
            }],
            kill_grace: Some(Duration::from_secs(3)),
            max_completion: Some(Duration::from_millis(1500)),
            ..task()
        };
        let call = accept(&v1::Offer::default(), vec![info(&full)]);
        let read: Call = wire::json::from_slice(&wire::json::to_vec(&call)).unwrap();
        let infos = &read.accept.unwrap().operations[0].launch.as_ref().unwrap().task_infos.clone();
        assert_eq!(
            infos[0].kill_policy.as_ref().unwrap().grace_period.as_ref().unwrap().nanoseconds,
            3_000_000_000
        );
        assert_eq!(infos[0].limits["mem"].value, f64::INFINITY);
        assert_eq!(infos[0], info(&full));
    }

    #[test]
    fn docker_container_runs_its_image_with_docker_semantics() {
        let container = ContainerInfo { r#type: Type::Docker.into(), ..ContainerInfo::default() };
        let described = TaskDescription {
            image: Some("alpine".to_owned()),
            pull: true,
            uris: vec![Uri { value: "http://a/b.tgz".to_owned(), ..Uri::default() }],
            options: RunOptions::read([("user", "nobody"), ("env", "A=1"), ("workdir", "/app")]).unwrap(),
            container: Some(container),
            ..task()
        };
        let info = described.into_task_info(&AgentId::default(), &Resources::none());
        let container = info.container.unwrap();
        let docker = container.docker.as_ref().unwrap();
        assert_eq!((docker.image.as_str(), docker.force_pull_image()), ("alpine", true));
        assert_eq!(docker.parameters[0].key, "workdir");
        assert_eq!((container.r#type(), container.mesos), (Type::Docker, None));
        let command = info.command.unwrap();
        assert_eq!((command.user(), command.environment.as_ref().unwrap().variables.len()), ("nobody", 1));
        assert_eq!((command.uris[0].value.as_str(), command.uris[0].extract()), ("http://a/b.tgz", true));
    }

    #[test]
    fn only_statuses_with_a_uuid_are_acknowledged() {
        let mut status = TaskStatus { task_id: v1::TaskId { value: "t".to_owned() }, ..Default::default() };
        status.agent_id = Some(AgentId { value: "S".to_owned() });
        assert_eq!(acknowledge(&status), None);
        status.uuid = Some(Vec::new().into());
        assert_eq!(acknowledge(&status), None);
        status.uuid = Some(vec![1; 16].into());
        let call = acknowledge(&status).unwrap();
        assert_eq!(call.acknowledge.unwrap().uuid, vec![1; 16]);
    }
}
