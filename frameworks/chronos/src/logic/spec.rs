//! A job's definition, as it is stored.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::JobName;
use api::constraints::Rule;
use model::Milli;
use model::resources::Ranges;
use model::secrets::{FileMode, SecretTarget, SecretUse};
pub use scheduling::container::{Fetch, NetworkMode, Parameter, PortMapping, Volume, VolumeMode};
use scheduling::{Agent, ResourceLimits, milli};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use super::schedule::Schedule;
use super::stored_container;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Trigger {
    Schedule(Schedule),
    /// The job runs once each time that all of these jobs have completed once more.
    Parents(BTreeSet<JobName>),
}

/// A job's definition. It never changes: a changed job gets a new one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    pub trigger: Trigger,
    /// How late a run may start; `None`: until the next run is due.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "millis")]
    pub epsilon: Option<Duration>,
    /// A run is given up if its agent has been unreachable for this long; `None` uses the scheduler's setting.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "millis")]
    pub lost_after: Option<Duration>,
    /// How often a failed run is retried.
    pub retries: u32,
    /// Whether runs may overlap.
    #[serde(default)]
    pub concurrent: bool,
    /// Whether the job gets offers before others.
    #[serde(default)]
    pub high_priority: bool,
    /// Whether a run whose retries have failed counts as completed for dependent jobs.
    #[serde(default)]
    pub soft_error: bool,
    /// The path at which permissions apply, such as `/shop`; empty for the whole cluster.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub group: String,
    /// The role of its team, whose quota covers it; `None` uses the scheduler's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// Whether the job is stored as `TEAM.NAME`, because its name belongs to another team.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_qualified: bool,
    pub task: TaskSpec,
    #[serde(default)]
    pub about: About,
}

impl Spec {
    /// The path of the job with this name, for permissions.
    pub fn path(&self, name: &JobName) -> String {
        let name = match name.as_str().split_once('.') {
            Some((_, plain)) if self.is_qualified => plain,
            _ => name.as_str(),
        };
        format!("{}/{name}", self.group)
    }

    /// Keeps the schedule of the previous definition if this one continues it. The API shows a schedule from the next run
    /// on, and sending that back doesn't change it.
    pub fn continue_schedule(&mut self, previous: &Spec) {
        if let (Trigger::Schedule(stored), Trigger::Schedule(submitted)) = (&previous.trigger, &self.trigger)
            && stored.is_continued_by(submitted)
        {
            self.trigger = previous.trigger.clone();
        }
    }

    /// Leaves a stack's job that bypasses the ENTRYPOINT as it was deployed, until its command changes.
    pub fn keep_deployed_command(&mut self, previous: &Spec) {
        if self.about.labels.contains_key(model::services::STACK_LABEL)
            && previous.task.is_docker_program()
            && previous.task.command == self.task.command
        {
            self.task.uses_entrypoint &=
                previous.task.uses_entrypoint || previous.task.has_entrypoint_option();
        }
    }

    /// Whether it is a stack's one-shot service, which has a schedule without runs, since each `apply` starts it.
    pub fn is_one_shot(&self) -> bool {
        self.about.labels.contains_key(model::services::STACK_LABEL)
            && matches!(&self.trigger, Trigger::Schedule(schedule) if schedule.next(0).is_none())
    }

    pub fn parents(&self) -> impl Iterator<Item = &JobName> {
        let parents = match &self.trigger {
            Trigger::Parents(parents) => Some(parents),
            Trigger::Schedule(_) => None,
        };
        parents.into_iter().flatten()
    }
}

/// Descriptive fields of a job.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct About {
    /// Mail addresses, separated by commas.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub owner: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub owner_name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Labels of the job. Its tasks don't get them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Stored for clients; without effect.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub data_processing: bool,
    /// [`Spec::epsilon`] as the user wrote it, such as `PT30M`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub epsilon: String,
    /// [`Spec::lost_after`] as the user wrote it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub lost_after: String,
}

/// The task of a job's runs.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TaskSpec {
    /// A shell command, or a program.
    pub command: String,
    /// Whether the command is run by a shell.
    pub shell: bool,
    /// Whether a [Docker program](TaskSpec::is_docker_program) is passed to the image's ENTRYPOINT.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub uses_entrypoint: bool,
    /// The arguments of the program, or the text to append to the shell command.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub arguments: Vec<String>,
    #[serde(with = "milli")]
    pub cpus: Milli,
    /// Memory in MB.
    #[serde(with = "milli")]
    pub mem: Milli,
    /// Disk in MB.
    #[serde(with = "milli")]
    pub disk: Milli,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resource_limits: Option<ResourceLimits>,
    /// The user that runs it; `None` uses the scheduler's setting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<JobSecret>,
    /// Files that are downloaded into the sandbox first.
    #[serde(skip_serializing_if = "Vec::is_empty", with = "stored_container")]
    pub fetch: Vec<Fetch>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub constraints: Vec<Constraint>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container: Option<Container>,
    /// The agent kills a task that runs for longer.
    #[serde(skip_serializing_if = "Option::is_none", with = "millis")]
    pub max_completion_time: Option<Duration>,
}

impl TaskSpec {
    /// Whether it has a command that runs without a shell in a container of type DOCKER.
    pub fn is_docker_program(&self) -> bool {
        !self.shell
            && !self.command.trim().is_empty()
            && self.container.as_ref().is_some_and(|container| container.docker)
    }

    /// Whether the container's `docker run` options include `--entrypoint`.
    pub fn has_entrypoint_option(&self) -> bool {
        self.container
            .iter()
            .flat_map(|container| &container.parameters)
            .any(|parameter| parameter.key == "entrypoint")
    }
}

/// A secret of a job, as it is stored and shown: a variable, a file or the credentials for pulling the image.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct JobSecret {
    /// The secret's path.
    pub source: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub variable: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file_mode: Option<FileMode>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub pull_config: bool,
}

impl JobSecret {
    pub fn to_use(&self) -> SecretUse {
        let target = match (&self.variable, &self.file) {
            (Some(name), _) => SecretTarget::Variable(name.clone()),
            (None, Some(path)) => SecretTarget::File(path.clone()),
            (None, None) => SecretTarget::PullConfig,
        };
        SecretUse { source: self.source.clone(), target }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Container {
    /// A Docker container, or else a Mesos container.
    pub docker: bool,
    /// The image; empty if the container uses the host's files.
    pub image: String,
    /// Whether the image is pulled even if the agent has it.
    pub force_pull_image: bool,
    #[serde(with = "stored_container::StoredNetwork")]
    pub network: NetworkMode,
    /// Overlay networks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<OverlayNetwork>,
    #[serde(skip_serializing_if = "Vec::is_empty", with = "stored_container")]
    pub volumes: Vec<Volume>,
    /// Options of `docker run`; see [`model::docker`].
    #[serde(skip_serializing_if = "Vec::is_empty", with = "stored_container")]
    pub parameters: Vec<Parameter>,
}

impl Container {
    /// The port mappings in use. Docker: there are none in the host's network.
    pub fn port_mappings(&self) -> impl Iterator<Item = &PortMapping> {
        let is_in_host_network = self.docker && self.network == NetworkMode::Host;
        let networks: &[OverlayNetwork] = if is_in_host_network { &[] } else { &self.networks };
        networks.iter().flat_map(|network| &network.port_mappings)
    }

    /// Chooses the host port for each mapping from the `free` ones; `None` if one isn't available.
    pub fn host_ports(&self, free: &Ranges) -> Option<Vec<u16>> {
        let fixed_ports: BTreeSet<u16> =
            self.port_mappings().filter_map(|mapping| mapping.host_port).collect();
        let numbers = free.numbers().filter_map(|port| u16::try_from(port).ok());
        let mut dynamic_ports = numbers.filter(|port| *port > 0 && !fixed_ports.contains(port));
        let choose = |mapping: &PortMapping| match mapping.host_port.unwrap_or(0) {
            // Port 0 requests any free port.
            0 => dynamic_ports.next(),
            port => free.contains(&Ranges::one(port.into(), port.into())).then_some(port),
        };
        self.port_mappings().map(choose).collect()
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OverlayNetwork {
    pub name: String,
    /// Labels for the network's plugin.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Vec::is_empty", with = "stored_container")]
    pub port_mappings: Vec<PortMapping>,
}

/// A placement constraint: `["rack", "EQUALS", "r1"]`.
#[derive(Clone, Debug)]
pub struct Constraint {
    field: String,
    rule: Rule,
    value: String,
}

impl Constraint {
    /// Parses a constraint; the operator's letter case doesn't matter.
    pub fn new(field: &str, operator: &str, value: &str) -> Result<Constraint, String> {
        if !Constraint::has_operator(operator) {
            return Err(format!(
                "'{operator}' is not a valid operator; expected one of EQUALS, LIKE and UNLIKE"
            ));
        }
        let rule = Rule::parse(operator, value).map_err(|why| format!("'{value}' can't be used: {why}"))?;
        Ok(Constraint { field: field.trim().to_owned(), rule, value: value.to_owned() })
    }

    /// `IS` is Marathon's name for `EQUALS`.
    pub fn has_operator(name: &str) -> bool {
        ["EQUALS", "IS", "LIKE", "UNLIKE"].contains(&name.trim().to_ascii_uppercase().as_str())
    }

    /// Whether an agent meets the constraint.
    pub(super) fn allows(&self, agent: &Agent) -> bool {
        self.rule.allows(agent.value(&self.field))
    }

    /// Field, operator and value.
    pub fn items(&self) -> [&str; 3] {
        let operator = match self.rule {
            Rule::Is(_) | Rule::Present => "EQUALS",
            Rule::Like(_) => "LIKE",
            Rule::Unlike(_) => "UNLIKE",
        };
        [&self.field, operator, &self.value]
    }
}

impl PartialEq for Constraint {
    fn eq(&self, other: &Constraint) -> bool {
        self.items() == other.items()
    }
}

impl Eq for Constraint {}

impl Serialize for Constraint {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.items())
    }
}

impl<'de> Deserialize<'de> for Constraint {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Constraint, D::Error> {
        let [field, operator, value] = <[String; 3]>::deserialize(from)?;
        Constraint::new(&field, &operator, &value).map_err(D::Error::custom)
    }
}

/// For `#[serde(with = …)]`: a duration in milliseconds.
mod millis {
    use std::time::Duration;

    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(time: &Option<Duration>, to: S) -> Result<S::Ok, S::Error> {
        match time {
            Some(time) => to.serialize_some(&u64::try_from(time.as_millis()).unwrap_or(u64::MAX)),
            None => to.serialize_none(),
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
        Ok(Option::<u64>::deserialize(from)?.map(Duration::from_millis))
    }
}

#[cfg(test)]
mod tests {
    use model::AgentId;

    use super::*;

    #[test]
    fn constraints_are_decided_as_in_marathon_and_the_clients() {
        use testkit::constraints::{ATTRIBUTES, CASES, HOST};
        let attributes = ATTRIBUTES.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let agent = Agent { attributes, ..Agent::new(AgentId::new("S1"), HOST.to_owned()) };
        let extra_cases = [(["level", "equals", "2.50"], true), (["other", "EQUALS", ""], false)];
        for ([field, operator, value], expect) in CASES.into_iter().chain(extra_cases) {
            let constraint = Constraint::new(field, operator, value).unwrap();
            assert_eq!(constraint.allows(&agent), expect, "{constraint:?}");
        }
        assert!(Constraint::new("rack", "NEAR", "r1").unwrap_err().contains("EQUALS"));
        assert!(Constraint::new("rack", "LIKE", "(").is_err());
    }
}
