//! What is particular to containers of type DOCKER, which Mesos passes to `docker run`. Here they take the same steps
//! as all others, and those steps ask this module.
//!
//! The master has already resolved their network and volume driver, with [`model::docker`]. Their grace period is in
//! `logic/kills.rs`.

pub(super) mod declared;
pub(super) mod init;
mod isolation;

use std::borrow::Cow;
use std::path::{Path, PathBuf};

use ::api::labels::{DOCKERENV_LABEL, IMAGE_USER_LABEL, ROOT_WORKDIR_LABEL};
use images::ImageConfig;
use model::services::STACK_LABEL;
use runtime::Isolation;
use wire::v1;
use wire::v1::container_info::Type;

use super::start::Start;
use crate::config::{Config, HostVolumes};
use crate::logic::{Launch, Program};

/// Whether a container has the type DOCKER.
pub(super) fn is_docker(container: Option<&v1::ContainerInfo>) -> bool {
    container.is_some_and(|container| container.r#type() == Type::Docker)
}

/// Whether the container belongs to a Compose stack, and so gets Docker's behaviour instead of Mesos'.
pub(super) fn is_compose_service(start: &Start) -> bool {
    is_docker(start.task.container.as_ref()) && label(&start.task, STACK_LABEL).is_some()
}

/// The agent's configuration as it applies to a container of this type. `available` is what the host can isolate.
pub(super) fn config_for<'a>(
    config: &'a Config,
    launch: &Launch,
    image: Option<&ImageConfig>,
    available: &Isolation,
) -> Cow<'a, Config> {
    let task = launch.task();
    if !is_docker(task.container.as_ref()) || launch.program.is_nested() {
        return Cow::Borrowed(config);
    }

    let mut config = config.clone();
    config.add_docker_isolation(available);

    // Mesos: `--executor_environment_variables` replaces an image's variables only for a custom executor.
    if let (Program::Task(_), Some(image)) = (&launch.program, image)
        && declared::is_honoured(&config, &task)
    {
        for (name, _) in &image.env {
            config.environment.remove(name);
        }
    }
    Cow::Owned(config)
}

/// The variable with the name that Mesos gives a Docker container. Programs detect Mesos by it.
pub(super) fn name_variable(launch: &Launch) -> Option<(&'static str, String)> {
    is_docker(launch.task().container.as_ref())
        .then(|| ("MESOS_CONTAINER_NAME", format!("mesos-{}", launch.run.container)))
}

/// Whether only the parameter `user` and the image decide the user. Mesos passes no other user to Docker.
pub(super) fn ignores_mesos_user(task: &v1::TaskInfo) -> bool {
    is_docker(task.container.as_ref()) && label(task, IMAGE_USER_LABEL) == Some("true")
}

/// Whether a task of either type asks for Docker's default working directory.
pub(super) fn asks_for_root_workdir(task: &v1::TaskInfo) -> bool {
    label(task, ROOT_WORKDIR_LABEL).is_some_and(|value| value != "false")
}

/// Whether a task of either type asks for `/.dockerenv`.
pub(super) fn asks_for_dockerenv(task: &v1::TaskInfo) -> bool {
    label(task, DOCKERENV_LABEL) == Some("true")
}

/// The directories in which missing host paths are created. `docker run -v` creates them anywhere.
pub(super) fn created_in<'a>(allowed: &'a HostVolumes, task: &v1::TaskInfo) -> &'a [PathBuf] {
    if is_docker(task.container.as_ref()) { &allowed.dirs } else { &allowed.created_in }
}

/// Whether a path is a time zone file that the host lacks. Many Compose files mount these, and creating a directory in
/// their place would break programs of the host.
pub(super) fn is_skipped(path: &Path, task: &v1::TaskInfo) -> bool {
    matches!(path.to_str(), Some("/etc/localtime" | "/etc/timezone"))
        && is_docker(task.container.as_ref())
        && !path.exists()
}

pub(super) fn label<'a>(task: &'a v1::TaskInfo, key: &str) -> Option<&'a str> {
    task.labels.as_ref()?.labels.iter().find(|label| label.key == key).map(v1::Label::value)
}
