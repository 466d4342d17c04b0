//! Converts `docker.parameters` of a task to the corresponding fields of Mesos.

use model::docker::RunOptions;
use wire::v1;
use wire::v1::environment::variable;

pub(super) fn options(task: &v1::TaskInfo) -> Result<RunOptions, String> {
    let docker = task.container.as_ref().and_then(|container| container.docker.as_ref());
    let parameters = docker.iter().flat_map(|docker| &docker.parameters);
    let pairs = parameters.map(|parameter| (parameter.key.as_str(), parameter.value.as_str()));
    RunOptions::read(pairs).map_err(|why| format!("The task's docker.parameters can't be used: {why}"))
}

/// Returns the task with its parameters converted, except for capabilities, which are added to the agent's defaults.
pub(super) fn apply(task: &v1::TaskInfo) -> Result<v1::TaskInfo, String> {
    let options = options(task)?;
    let mut task = task.clone();
    if let Some(container) = &mut task.container {
        options.apply(container);
    }
    let command = task.command.get_or_insert_default();
    if command.user().is_empty() {
        command.user = options.user.or(command.user.take());
    }
    let parameters = options.env.into_iter().map(|(name, value)| v1::environment::Variable {
        name,
        r#type: Some(variable::Type::Value.into()),
        value: Some(value),
        secret: None,
    });
    let parameters: Vec<_> = parameters.collect();
    if !parameters.is_empty() {
        // Variables that the task sets itself come later and override these.
        drop(command.environment.get_or_insert_default().variables.splice(0..0, parameters));
    }
    Ok(task)
}

#[cfg(test)]
mod tests {
    use wire::v1::container_info::DockerInfo;

    use super::*;

    fn with(parameters: &[(&str, &str)]) -> v1::TaskInfo {
        let parameter = |(key, value): &(&str, &str)| v1::Parameter {
            key: (*key).to_owned(),
            value: (*value).to_owned(),
        };
        let docker =
            DockerInfo { parameters: parameters.iter().map(parameter).collect(), ..DockerInfo::default() };
        let container = v1::ContainerInfo { docker: Some(docker), ..Default::default() };
        v1::TaskInfo { container: Some(container), ..Default::default() }
    }

    #[test]
    fn parameters_stand_behind_what_the_task_says() {
        let mut task = with(&[("env", "A=1"), ("env", "B=1"), ("user", "web"), ("hostname", "h")]);
        let applied = apply(&task).unwrap();
        let command = applied.command.unwrap();
        assert_eq!((command.user(), applied.container.unwrap().hostname()), ("web", "h"));
        let own = v1::environment::Variable {
            name: "B".to_owned(),
            value: Some("2".to_owned()),
            ..Default::default()
        };
        task.command = Some(v1::CommandInfo {
            user: Some("me".to_owned()),
            environment: Some(v1::Environment { variables: vec![own] }),
            ..Default::default()
        });
        let command = apply(&task).unwrap().command.unwrap();
        assert_eq!(command.user(), "me");
        let environment = super::super::command::environment(&command).unwrap();
        let last = |name: &str| environment.iter().rev().find(|(n, _)| n == name).unwrap().1.clone();
        assert_eq!([last("A"), last("B")], ["1", "2"]);
    }

    #[test]
    fn a_task_without_parameters_stays_as_it_is() {
        let mut task = with(&[]);
        task.command = Some(v1::CommandInfo::default());
        assert_eq!(apply(&task), Ok(task));
    }

    #[test]
    fn what_has_no_counterpart_is_refused_by_name() {
        let why = apply(&with(&[("device", "/dev/fuse")])).unwrap_err();
        assert!(why.contains("docker.parameters") && why.contains("'device' is not supported"), "{why}");
    }
}
