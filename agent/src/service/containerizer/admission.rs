//! Applies the checks of a launch to a workload that doesn't run yet. It reads the host's files, and changes nothing.

use ::api::admission::{Needs, Refusal};
use runtime::{ContainerId, ContainerSpec, HostUser};
use wire::v1;
use wire::v1::container_info::{DockerInfo, MesosInfo, Type};

use super::{devices, fetch, limits, parameters, policy, privileges, spec, volumes};
use crate::config::{Config, HostAccess};
use crate::service::Confinement;

/// Why a launch of the workload would fail. Blocks.
pub(crate) fn refusals(config: &Config, confinement: &Confinement, needs: &Needs) -> Vec<Refusal> {
    // An empty `flag` means that no agent flag would lift the refusal.
    let final_refusal = |text: String| Refusal { text, flag: String::new() };
    let task = task_of(needs);

    // The request names no networks, which would imply the host's. The scheduler's dry run checks the real ones.
    let mut offline = task.container.clone().unwrap_or_default();
    let docker =
        offline.docker.get_or_insert_with(|| DockerInfo { image: needs.image.clone(), ..Default::default() });
    docker.set_network(v1::container_info::docker_info::Network::None);
    if let Some(policy) = confinement.restrictions()
        && let Err(why) = policy.check_container(Some(&offline), task.command.as_ref())
    {
        return vec![final_refusal(policy::refusal(&why))];
    }

    let config = policy::config_for(config, confinement);
    let mut found_refusals = refused_privileges(&config, &task);
    let rlimits = parameters::apply(&task).and_then(|task| limits::rlimits(&task)).unwrap_or_default();
    found_refusals
        .extend(runtime::check_rlimits(&rlimits).err().map(|failure| final_refusal(failure.message)));
    if let Some(name) = &needs.seccomp_profile
        && let Err(error) = config.seccomp_profiles.filter_of(name, &config.privileges.default)
    {
        found_refusals.push(Refusal { text: error.to_string(), flag: "seccomp_config_dir".to_owned() });
    }
    found_refusals.extend(volumes::refused_host_paths(&config, &task));
    found_refusals.extend(fetch::refused_uris(&config, &task));
    found_refusals.extend(
        needs
            .system_mounts
            .iter()
            .find_map(|target| policy::check_system_mount(&config, confinement, target).err()),
    );

    if config.switch_user
        && needs.image.is_empty()
        && !needs.user.is_empty()
        && HostUser::find(&needs.user).is_none()
    {
        found_refusals
            .push(final_refusal(format!("The host has no user '{}'; create it", needs.user.escape_debug())));
    }
    found_refusals
}

/// All privileges of a task that the agent would refuse. A launch stops at the first refusal, so the check is repeated
/// with each refused privilege allowed in turn.
fn refused_privileges(config: &Config, task: &v1::TaskInfo) -> Vec<Refusal> {
    let mut config = config.clone();
    let mut refusals = Vec::new();
    while let Err(text) = check_privileges(&config, task) {
        // An access lifts this refusal if the error changes or disappears once it is allowed.
        let lift = |access: HostAccess| {
            let mut wider_config = config.clone();
            access.allow(&mut wider_config);
            (check_privileges(&wider_config, task).err().as_ref() != Some(&text))
                .then_some((access, wider_config))
        };
        let Some((access, wider_config)) = HostAccess::ALL.into_iter().find_map(lift) else {
            refusals.push(Refusal { text, flag: String::new() });
            break;
        };
        refusals.push(Refusal { text, flag: access.flag().to_owned() });
        config = wider_config;
    }
    refusals
}

/// Runs a launch's checks of devices, namespaces and capabilities on a throwaway spec, and returns the first refusal.
fn check_privileges(config: &Config, task: &v1::TaskInfo) -> Result<(), String> {
    let task = &parameters::apply(task)?;
    devices::check_named(&config.devices, task)?;
    let id = ContainerId::new("admission").map_err(|error| error.to_string())?;
    let mut container = ContainerSpec::new(id, Vec::new());
    container.isolation = spec::isolation(config, task)?;
    privileges::grant(config, task, &mut container)
}

/// A task as the schedulers would launch it, as far as the checks read it.
fn task_of(needs: &Needs) -> v1::TaskInfo {
    let parameter =
        |(key, value): &(String, String)| v1::Parameter { key: key.clone(), value: value.clone() };
    let volume = |path: &String| v1::Volume {
        host_path: Some(path.clone()),
        // The request has no targets, and the path itself might be a system path.
        container_path: format!("/host{path}"),
        mode: v1::volume::Mode::Ro.into(),
        ..Default::default()
    };

    let mut container =
        v1::ContainerInfo { volumes: needs.host_paths.iter().map(volume).collect(), ..Default::default() };
    if needs.is_docker {
        container.set_type(Type::Docker);
        container.docker = Some(DockerInfo {
            image: needs.image.clone(),
            privileged: Some(needs.privileged),
            parameters: needs.parameters.iter().map(parameter).collect(),
            ..Default::default()
        });
    } else {
        let image = (!needs.image.is_empty()).then(|| v1::Image {
            r#type: v1::image::Type::Docker.into(),
            docker: Some(v1::image::Docker { name: needs.image.clone(), ..Default::default() }),
            ..Default::default()
        });
        container.set_type(Type::Mesos);
        container.mesos = Some(MesosInfo { image });
    }

    if needs.is_unconfined || needs.seccomp_profile.is_some() {
        let seccomp = v1::SeccompInfo {
            profile_name: needs.seccomp_profile.clone(),
            unconfined: Some(needs.is_unconfined),
        };
        container.linux_info.get_or_insert_default().seccomp = Some(seccomp);
    }

    let uri = |value: &String| v1::command_info::Uri { value: value.clone(), ..Default::default() };
    let command = v1::CommandInfo { uris: needs.uris.iter().map(uri).collect(), ..Default::default() };
    v1::TaskInfo { container: Some(container), command: Some(command), ..Default::default() }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::spec::tests::defaults;
    use super::*;

    fn flags(config: &Config, needs: &Needs) -> Vec<String> {
        let confinement = Confinement::new(Arc::default(), [], &[], None);
        refusals(config, &confinement, needs).into_iter().map(|refusal| refusal.flag).collect()
    }

    #[test]
    fn every_refusal_is_named_with_the_flag_that_lifts_it() {
        let mut config = defaults();
        config.shares_pid = false;
        let pairs = [("cap-add", "SYS_ADMIN"), ("device", "/dev/fuse"), ("pid", "host")];
        let needs = Needs {
            image: "busybox".to_owned(),
            is_docker: true,
            parameters: pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            host_paths: vec!["/etc".to_owned()],
            uris: ["s3://bucket/a.tgz", "file:///etc/passwd", "http://files/a.tgz"].map(str::to_owned).into(),
            ..Needs::default()
        };
        let fetch = ["", "fetcher_local_dirs"];
        let privileges = ["task_devices", "no-disallow_sharing_agent_pid_namespace", "bounding_capabilities"];
        assert_eq!(flags(&config, &needs), [&privileges[..], &["host_path_volume_dirs"], &fetch].concat());
        config.host_access = HostAccess::ALL.into();
        assert_eq!(flags(&config, &needs), fetch);
    }

    #[test]
    fn a_system_mount_is_refused_where_root_on_the_host_is() {
        let needs = Needs { system_mounts: vec!["/sys".into()], ..Needs::default() };
        let mut config = defaults();
        assert!(flags(&config, &needs).is_empty());

        let acls = Arc::new(security::access::Acls::parse(r#"{"permissive": false}"#).unwrap().0);
        assert!(acls.forbids_root_to_all());
        let confinement = Confinement::new(Arc::default(), [acls], &[], None);
        assert_eq!(refusals(&config, &confinement, &needs)[0].flag, "acls");

        config.user_namespace = Some(config.user_ids);
        assert_eq!(flags(&config, &needs), ["isolation"]);
    }

    #[test]
    fn a_limit_beyond_the_kernels_is_refused() {
        let needs = |value: &str| Needs {
            image: "busybox".to_owned(),
            is_docker: true,
            parameters: vec![("ulimit".to_owned(), value.to_owned())],
            ..Needs::default()
        };
        assert_eq!(flags(&defaults(), &needs("nofile=4000000000")), [""]);
        assert!(flags(&defaults(), &needs("nofile=64")).is_empty());
    }

    #[test]
    fn missing_paths_and_users_matter_only_without_docker() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = defaults();
        config.host_volumes.dirs = vec![dir.path().canonicalize().unwrap()];
        let missing = config.host_volumes.dirs[0].join("data");
        let needs = Needs {
            host_paths: vec![missing.display().to_string()],
            user: "no-such-user".to_owned(),
            ..Needs::default()
        };
        assert_eq!(flags(&config, &needs), ["host_path_volume_force_creation", ""]);
        let docker = Needs { image: "busybox".to_owned(), is_docker: true, ..needs };
        assert!(flags(&config, &docker).is_empty());
        assert!(!missing.exists());
    }

    #[test]
    fn a_seccomp_profile_needs_the_permission_and_the_file() {
        let needs = Needs { seccomp_profile: Some("strict.json".to_owned()), ..Needs::default() };
        let confinement = Confinement::new(std::sync::Arc::default(), None, &[], None);

        let refusals = refusals(&spec::tests::defaults(), &confinement, &needs);

        assert_eq!(
            Vec::from_iter(refusals.iter().map(|refusal| &*refusal.flag)),
            ["allow_privileged", "seccomp_config_dir"]
        );
        assert!(
            refusals[1].text.contains("'strict.json': this agent has no --seccomp_config_dir"),
            "{refusals:?}"
        );
    }
}
