//! Chooses the seccomp filters of a container: the built-in one, a profile, or both.
//!
//! [`privileges`](super::privileges) has checked that the task may choose, and has removed the built-in filter from the spec of
//! a task that wants none.

use runtime::{Capability, ContainerSpec};
use wire::v1;

use super::docker::is_docker;
use super::outcome::failed;
use super::start::Start;
use crate::config::SeccompProfiles;
use crate::logic::LaunchFailure;

/// What a task asks for in `linux_info.seccomp`.
pub(super) fn request_of(task: &v1::TaskInfo) -> Option<&v1::SeccompInfo> {
    task.container.as_ref()?.linux_info.as_ref()?.seccomp.as_ref()
}

/// Refuses a request that is empty or contradicts itself. Same messages as in Mesos.
pub(super) fn check(task: &v1::TaskInfo) -> Result<(), LaunchFailure> {
    let Some(request) = request_of(task) else { return Ok(()) };
    match (&request.profile_name, request.unconfined()) {
        (Some(_), true) => Err(failed(
            "Invalid Seccomp configuration: 'profile_name' given even though 'unconfined' Seccomp setting is enabled",
        )),
        (None, false) => Err(failed("Missing Seccomp profile name")),
        _ => Ok(()),
    }
}

/// The inputs of [`ProfileChoice::apply`] that depend on the launch.
pub(super) struct ProfileChoice {
    /// The profile that the task names.
    name: Option<String>,
    /// Whether the agent's profile only adds to the built-in filter. Restricted teams must gain nothing by it. Containers of
    /// the type DOCKER must lose nothing: under Mesos they keep Docker's filter.
    keeps_built_in: bool,
}

impl ProfileChoice {
    pub(super) fn of(start: &Start) -> ProfileChoice {
        ProfileChoice {
            name: request_of(&start.task).and_then(|request| request.profile_name.clone()),
            keeps_built_in: start.confinement.restrictions().is_some()
                || is_docker(start.task.container.as_ref()),
        }
    }

    /// Adds the profile to a spec that has its final capabilities. Blocks.
    pub(super) fn apply(
        &self,
        profiles: &SeccompProfiles,
        spec: &mut ContainerSpec,
    ) -> Result<(), LaunchFailure> {
        let bounding =
            if spec.isolation.capabilities { spec.capabilities.clone() } else { Capability::all() };
        let filter = match &self.name {
            Some(name) => profiles.filter_of(name, &bounding).map(Some),
            None if spec.isolation.seccomp => profiles.default_filter(&bounding),
            None => Ok(None),
        };
        spec.seccomp_profile = filter.map_err(|error| failed(error.to_string()))?;

        let is_addition = self.name.is_none() && self.keeps_built_in;
        if spec.seccomp_profile.is_some() && !is_addition {
            spec.isolation.seccomp = false;
        }
        Ok(())
    }
}
