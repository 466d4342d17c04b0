//! Decides which user a container runs as. The workload's policy checks the result.

use images::ImageConfig;
use model::user::of_task;

use super::docker::{self, is_docker};
use super::parameters;
use super::start::Start;
use crate::config::Config;
use crate::logic::Launch;

/// The user of a container's first process; none for the agent's own user.
///
/// Mesos: the command's user, else the framework's; the image's is ignored. Containers of type DOCKER prefer the image's
/// to the framework's, as Docker does. An empty name means no user, never root.
pub(super) fn first_user(
    config: &Config,
    launch: &Launch,
    image: Option<&ImageConfig>,
) -> Result<Option<String>, String> {
    if !config.switch_user {
        return Ok(None);
    }

    let task = parameters::apply(&launch.task())?;
    if let Some(image) = image
        && docker::ignores_mesos_user(&task)
    {
        let parameter = parameters::options(&task)?.run.user;
        return Ok(unless_root(of_task(parameter.as_deref(), of_task(image.user.as_deref(), "root"))));
    }

    let task_user = task.command.as_ref().and_then(|command| command.user.as_deref());
    let as_docker = config.images.use_user || is_docker(task.container.as_ref());
    let image_user = match image {
        Some(image) if as_docker && !config.images.ignore_runtime => image.user.as_deref(),
        _ => None,
    };
    // The first non-empty name wins: the task's, the image's, the framework's.
    let user = of_task(task_user, of_task(image_user, &launch.framework.user));
    if user.is_empty() {
        return Err("No user to run the task as: set user in its CommandInfo or in FrameworkInfo".to_owned());
    }
    Ok(unless_root(user))
}

/// Root needs no name: an image may have no user named root.
fn unless_root(user: &str) -> Option<String> {
    (user != "root").then(|| user.to_owned())
}

/// The user whose permissions apply to fetching, which precedes the policy's check: the container's user (`None` for
/// root) if the workload may run as it, otherwise `nobody`. There is no `image` before the pull.
pub(super) fn fetch_user(config: &Config, start: &Start, image: Option<&ImageConfig>) -> Option<String> {
    let is_allowed = |user: &Option<String>| {
        !config.switch_user || start.confinement.check_user(user.as_deref().unwrap_or("root")).is_ok()
    };
    first_user(config, &start.launch, image)
        .ok()
        .filter(is_allowed)
        .unwrap_or_else(|| Some("nobody".to_owned()))
}
