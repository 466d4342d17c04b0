//! Container specs of DOCKER tasks.

use ::api::labels::{DOCKERENV_LABEL, IMAGE_USER_LABEL};
use serde_json::json;

use super::tests::{defaults, launch, overlay};
use super::*;

/// A task of the user `me` that sets one label to `true`.
fn labelled(kind: &str, label: &str) -> v1::TaskInfo {
    let task = json!({
        "name": "t", "task_id": {"value": "t"}, "agent_id": {"value": "a"},
        "command": {"value": "true", "user": "me"},
        "container": {"type": kind, "docker": {"image": "a"}},
        "labels": {"labels": [{"key": label, "value": "true"}]},
    });
    wire::json::from_slice(task.to_string().as_bytes()).unwrap()
}

fn spec_of(task: v1::TaskInfo, image: ImageConfig) -> ContainerSpec {
    let launch = launch(task);
    let config = defaults();
    let config = docker::config_for(&config, &launch, Some(&image), &Isolation::default());
    tests::spec(&config, &launch, Path::new("/s"), Some(&(image, overlay())), Network::Host).unwrap()
}

#[test]
fn a_docker_task_has_its_name_and_the_variables_of_its_image() {
    for (kind, expected) in [("DOCKER", ["mesos-c1", "i", "o"]), ("MESOS", ["", "o", "o"])] {
        let image = ImageConfig { env: vec![("BOTH".to_owned(), "i".to_owned())], ..Default::default() };
        let env = spec_of(labelled(kind, "other"), image).env;

        let found = ["MESOS_CONTAINER_NAME", "BOTH", "OPERATOR"].map(|wanted| {
            env.iter().find(|(name, _)| name == wanted).map_or("", |(_, value)| value.as_str())
        });
        assert_eq!(found, expected, "{kind}");
    }
}

#[test]
fn a_label_leaves_the_user_to_the_parameter_and_the_image() {
    for (kind, label, parameter, image_user, expected) in [
        ("DOCKER", IMAGE_USER_LABEL, None, "1234", Some("1234")),
        ("DOCKER", IMAGE_USER_LABEL, Some("7"), "1234", Some("7")),
        ("DOCKER", IMAGE_USER_LABEL, None, "", None),
        ("DOCKER", "other", Some("7"), "1234", Some("me")),
        ("MESOS", IMAGE_USER_LABEL, None, "1234", Some("me")),
    ] {
        let mut task = labelled(kind, label);
        if let Some(user) = parameter {
            let docker = task.container.as_mut().unwrap().docker.as_mut().unwrap();
            docker.parameters.push(v1::Parameter { key: "user".to_owned(), value: user.to_owned() });
        }
        let image = ImageConfig { user: Some(image_user.to_owned()), ..Default::default() };

        assert_eq!(spec_of(task, image).user.as_deref(), expected, "{kind} {label} {parameter:?}");
    }
}

#[test]
fn only_a_label_adds_dockerenv() {
    assert!(spec_of(labelled("DOCKER", DOCKERENV_LABEL), ImageConfig::default()).has_dockerenv);
    assert!(!spec_of(labelled("DOCKER", "other"), ImageConfig::default()).has_dockerenv);
}
