//! Definitions of apps, from files and from flags for the common fields.

use api::Count;
use api::definition::{AppDefinition, Network};
use api::labels::DEPLOYMENT_FAILURES_LABEL;
use clap::{ArgMatches, Command};
use command_line::flags::{Flags, all_values, repeatable};
use command_line::invocation::{CommandError, usage};
use model::flags::{BadFlag, invalid_flag};
use model::secrets::SecretUse;
use model::text::shell_word;

use super::expose::{self, HostNames};
use super::health::{HealthChange, HealthFlags};
use super::ports::{self, ImpliedNetwork, Ports};
use super::volumes::{self, Volume};
use crate::run::options::{ArgumentsFlag, CommandFlag, ImageFlag};
use crate::scheduler::definition::{amount, program_arguments, variables};
use crate::scheduler::mounts::Mount;
use crate::secret::uses;

model::flags! {
    /// Flags that set fields of an app.
    pub struct DefinitionFlags {
        image: ImageFlag,
        command: CommandFlag,
        arguments: ArgumentsFlag,
        /// Number of instances; 'all' means one on each agent.
        instances: Option<String>,
        /// CPUs to request for each instance.
        cpus: Option<String>,
        /// Memory to request for each instance in MB, or as 512M or 2G.
        mem | memory: Option<String>,
        /// Comma-separated ports of the host that each instance needs, such as 8080; 0 means any. The command finds
        /// them in $PORT0, $PORT1 and so on. HOST:CONTAINER maps a port of the host to one of a container with a
        /// network of its own.
        ports: Option<String>,
        /// Names of the networks that each instance joins, separated by commas; `tepui network list` shows them. Also
        /// host, or bridge for a network of its own.
        network | networks: Option<String>,
        /// Let Marathon roll back this and each later change of the app by itself, once three launches have failed.
        auto_rollback: bool,
        health: HealthFlags,
    }
}

/// Label that `--auto_rollback` sets: Marathon rolls a change back after more failed launches than this.
const FAILURES_LABEL: (&str, &str) = (DEPLOYMENT_FAILURES_LABEL, "2");

const CONSTRAINT_HELP: &str = "Placement constraint, such as hostname:UNIQUE or rack:IS:r2; repeatable. Replaces the app's constraints; an empty value removes them.";

/// Adds the arguments that aren't flags with one value.
pub fn describe(command: Command) -> Command {
    program_arguments(command, "Environment variable of the instances; repeatable.")
        .mut_arg("mem", |mem| mem.short('m'))
        .arg(repeatable("constraint", "FIELD:OPERATOR[:VALUE]", CONSTRAINT_HELP).alias("constraints"))
        .arg(repeatable("expose", "HOST", expose::HELP))
        .arg(repeatable("volume", volumes::FORM, volumes::HELP).short('v'))
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Program {
    /// A command line for the shell.
    Line(String),
    /// Arguments of the image's entrypoint.
    Arguments(Vec<String>),
}

/// Fields of an app that flags set. All other fields keep their values.
#[derive(Clone, PartialEq, Default, Debug)]
pub struct Changes {
    image: Option<String>,
    program: Option<Program>,
    env: Vec<(String, String)>,
    secrets: Vec<SecretUse>,
    instances: Option<Count>,
    cpus: Option<f64>,
    mem: Option<f64>,
    networks: Option<Vec<Network>>,
    ports: Option<Ports>,
    host_names: Option<HostNames>,
    constraints: Option<Vec<Vec<String>>>,
    volumes: Vec<Volume>,
    mounts: Vec<Mount>,
    health: HealthChange,
    auto_rollback: bool,
}

impl Changes {
    pub fn read(flags: &Flags, matches: &ArgMatches) -> Result<Changes, CommandError> {
        let definition_flags: DefinitionFlags = flags.typed();
        let networks = definition_flags.network.non_empty().map(ports::networks);
        let ports = definition_flags.ports.text().map(Ports::parse).transpose()?;
        if networks.as_deref().is_some_and(ports::are_own) && matches!(ports, Some(Ports::Host(_))) {
            return Err(usage("--ports: with --network=NAME give pairs such as 8080:80 or 0:80"));
        }

        // A value is a mount if it has a `:` and no `,`. Any other value is a persistent volume.
        let volumes = all_values(matches, "volume").into_iter();
        let (persistent, mounts): (Vec<_>, Vec<_>) =
            volumes.partition(|text| text.contains(',') || !text.contains(':'));
        let named_paths = crate::volume::sources::named_paths(&mounts, async || {
            let marathon = command_line::connection::Connection::new(flags).marathon().ok()?;
            crate::volume::sources::master_in(marathon.registration(None).await)
        })?;

        Ok(Changes {
            image: definition_flags.image.text().map(|image| image.trim().to_owned()),
            program: program(
                definition_flags.command.text(),
                all_values(matches, "argv"),
                definition_flags.arguments.get()?,
            )?,
            env: variables(matches)?,
            secrets: uses::read(matches)?,
            instances: definition_flags.instances.text().map(|text| count("instances", text)).transpose()?,
            cpus: amount(&definition_flags.cpus)?,
            mem: amount(&definition_flags.mem)?,
            networks,
            ports,
            host_names: HostNames::read(&all_values(matches, "expose"))?,
            constraints: constraints(&all_values(matches, "constraint"))?,
            volumes: persistent.iter().map(|text| Volume::parse(text)).collect::<Result<_, _>>()?,
            mounts: Mount::parse_all(&mounts, &named_paths)?,
            health: HealthChange::read(&definition_flags.health)?,
            auto_rollback: definition_flags.auto_rollback.get()?,
        })
    }

    pub fn is_empty(&self) -> bool {
        *self == Changes::default()
    }

    pub fn has_program(&self) -> bool {
        self.image.is_some() || self.program.is_some()
    }

    /// Writes the fields into a definition. If a flag sets only a part of a field that the definition lacks, the rest
    /// of the field comes from `current`, the app as it is. Fails if the app lacks the port to expose.
    /// Returns `Some` if the definition's networks changed as a side effect, without `--network` asking for it.
    pub fn apply(
        &self,
        definition: &mut AppDefinition,
        current: &AppDefinition,
    ) -> Result<Option<ImpliedNetwork>, BadFlag> {
        definition.overwrite(&AppDefinition {
            instances: self.instances.into(),
            cpus: self.cpus.into(),
            mem: self.mem.into(),
            constraints: self.constraints.clone().into(),
            ..AppDefinition::default()
        });

        match self.program.clone() {
            None => {}
            Some(Program::Line(line)) => {
                definition.args.clear();
                definition.cmd = line.into();
            }
            Some(Program::Arguments(arguments)) => {
                definition.cmd.clear();
                definition.args = arguments.into();
            }
        }

        for (name, value) in &self.env {
            definition.env.edit_from(&current.env).insert(name.clone(), value.as_str().into());
        }
        if let Some(image) = &self.image {
            let container = definition.container.edit_from(&current.container);
            // The oldest format has the image in this field.
            container.image.clear();
            container.docker.edit().image = image.as_str().into();
        }

        self.volumes.iter().for_each(|volume| volume.apply(definition, current));
        self.mounts
            .iter()
            .try_for_each(|mount| mount.apply(definition.container.edit_from(&current.container)))?;
        self.secrets.iter().for_each(|secret| super::secrets::apply(secret, definition, current));

        if let Some(networks) = &self.networks {
            definition.set_networks(networks.clone());
        }
        let named = definition.networks.clone();
        if let Some(ports) = &self.ports {
            ports.apply(definition, current);
        }

        if self.auto_rollback {
            let (label, max_failures) = FAILURES_LABEL;
            definition.labels.edit_from(&current.labels).insert(label.to_owned(), max_failures.into());
        }
        self.health.apply(definition, current)?;
        self.host_names.iter().try_for_each(|names| names.apply(definition, current))?;

        Ok((definition.networks != named).then_some(ImpliedNetwork { named }))
    }
}

/// Parses the `--constraint` values: `None` without the flag, an empty list if all are blank.
/// Marathon checks operators and values.
fn constraints(texts: &[String]) -> Result<Option<Vec<Vec<String>>>, CommandError> {
    let mut parsed = Vec::new();
    for text in texts.iter().filter(|text| !text.trim().is_empty()) {
        let mut parts: Vec<String> = text.splitn(3, ':').map(|part| part.trim().to_owned()).collect();
        let Some(operator) = parts.get_mut(1) else {
            return Err(usage(format!(
                "--constraint={text}: expected FIELD:OPERATOR[:VALUE], such as rack:IS:r2"
            )));
        };
        operator.make_ascii_uppercase();
        parsed.push(parts);
    }
    Ok((!texts.is_empty()).then_some(parsed))
}

/// Combines `--command` (`line`) and the words after `--` (`argv`). `are_arguments` passes `argv` to the image's entrypoint.
fn program(
    line: Option<&str>,
    argv: Vec<String>,
    are_arguments: bool,
) -> Result<Option<Program>, CommandError> {
    match (line, argv.is_empty()) {
        (Some(_), false) => Err(usage("give --command or `-- program arguments`, not both")),
        (Some(line), true) => Ok(Some(Program::Line(line.to_owned()))),
        (None, true) => Ok(None),
        (None, false) if are_arguments => Ok(Some(Program::Arguments(argv))),
        // Marathon has no other way to replace the entrypoint of an image.
        (None, false) => {
            let words: Vec<String> = argv.iter().map(|word| shell_word(word)).collect();
            Ok(Some(Program::Line(format!("exec {}", words.join(" ")))))
        }
    }
}

/// Parses a number of instances, as definitions have it. `flag` is the name for errors.
pub fn count(flag: &str, text: &str) -> Result<Count, BadFlag> {
    text.parse().map_err(|_| invalid_flag(flag, text, "expected a number, or 'all' for one on each agent"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn applied(changes: &Changes, definition: Value, current: Value) -> Value {
        let mut definition = AppDefinition::from_json(&definition);
        changes.apply(&mut definition, &AppDefinition::from_json(&current)).unwrap();
        definition.to_json()
    }

    #[test]
    fn flags_change_only_their_own_fields() {
        let changes = Changes {
            image: Some("web:2".to_owned()),
            env: vec![("B".to_owned(), "2".to_owned())],
            cpus: Some(0.5),
            ..Changes::default()
        };
        let volumes = json!([{"hostPath": "/srv"}]);
        let docker = json!({"image": "web:1", "forcePullImage": true});
        let current =
            json!({"env": {"A": "1"}, "container": {"volumes": volumes, "docker": docker}, "mem": 64});
        let docker = json!({"image": "web:2", "forcePullImage": true});
        assert_eq!(
            applied(&changes, json!({}), current),
            json!({
                "cpus": 0.5,
                "env": {"A": "1", "B": "2"},
                "container": {"volumes": volumes, "docker": docker},
            })
        );
        let oldest = json!({"container": {"image": "docker:///web"}, "env": null});
        let now = json!({"cpus": 0.5, "env": {"B": "2"}, "container": {"docker": {"image": "web:2"}}});
        assert_eq!(applied(&changes, oldest, Value::Null), now);
    }

    #[test]
    fn constraints_replace_those_of_the_definition() {
        let set = |text: &str| {
            let changes =
                Changes { constraints: constraints(&[text.to_owned()]).ok()?, ..Changes::default() };
            Some(
                applied(&changes, json!({"constraints": [["a", "UNIQUE"]]}), Value::Null)["constraints"]
                    .take(),
            )
        };
        assert_eq!(set("rack: is:a:b"), Some(json!([["rack", "IS", "a:b"]])));
        assert_eq!((set(""), set("rack==r2")), (Some(json!([])), None));
    }

    #[test]
    fn instances_are_a_number_or_all() {
        assert_eq!((count("n", " 3"), count("n", "All")), (Ok(Count::Number(3)), Ok(Count::All)));
        assert!(count("n", "-1").is_err() && count("n", "").is_err());
    }

    #[test]
    fn program_arguments_are_shell_quoted() {
        let argv = ["sh", "-c", "echo $PORT 'x'", ""].map(str::to_owned).to_vec();
        let line = "exec sh -c 'echo $PORT '\\''x'\\''' ''".to_owned();
        assert_eq!(program(None, argv.clone(), false).unwrap(), Some(Program::Line(line)));
        let changes = Changes { program: program(None, argv.clone(), true).unwrap(), ..Changes::default() };
        assert_eq!(applied(&changes, json!({"cmd": "a"}), Value::Null), json!({"args": argv}));
        assert_eq!(program(None, Vec::new(), false).unwrap(), None);
        assert!(program(Some("a"), argv, false).is_err());
    }
}
