//! Validates calls of the operator API, with Mesos' messages and in Mesos' order.

use model::Resources;
use wire::v1;
use wire::v1::agent::Call;
use wire::v1::agent::call::{LaunchContainer, Type};
use wire::v1::container_info::Type as ContainerType;

use super::{ErrorResponse, bad_request};

/// Longest part of a container's id.
const MAX_ID: usize = 242;

/// Validates a call and returns its type.
pub(super) fn validate(call: &Call) -> Result<Type, ErrorResponse> {
    check(call).map_err(|why| bad_request(format!("Failed to validate agent::Call: {why}")))
}

/// Returns the type of a valid call, or else its first problem.
fn check(call: &Call) -> Result<Type, String> {
    // An unknown number counts as a missing type.
    let kind = call.r#type.and_then(|kind| Type::try_from(kind).ok());
    let kind = kind.ok_or("Expecting 'type' to be present")?;
    let name = kind.as_str_name().to_ascii_lowercase();
    if !has_content(call, kind) {
        return Err(format!("Expecting '{name}' to be present"));
    }
    if kind == Type::AttachContainerInput
        && call.attach_container_input.as_ref().is_some_and(|input| input.r#type.is_none())
    {
        return Err("Expecting 'attach_container_input.type' to be present".to_owned());
    }
    if let Some(id) = container_of(call, kind) {
        check_id(id).map_err(|why| format!("'{name}.container_id' is invalid: {why}"))?;
        // Calls with NESTED in their name are older, and need a parent.
        if name.contains("nested") && id.parent.is_none() {
            return Err(format!("Expecting '{name}.container_id.parent' to be present"));
        }
        check_container(call, kind, id)?;
    }
    Ok(kind)
}

/// Whether the message of the call's type is there, if it needs one.
fn has_content(call: &Call, kind: Type) -> bool {
    match kind {
        Type::GetMetrics => call.get_metrics.is_some(),
        Type::SetLoggingLevel => call.set_logging_level.is_some(),
        Type::ListFiles => call.list_files.is_some(),
        Type::ReadFile => call.read_file.is_some(),
        Type::AttachContainerInput => call.attach_container_input.is_some(),
        Type::AddResourceProviderConfig => call.add_resource_provider_config.is_some(),
        Type::UpdateResourceProviderConfig => call.update_resource_provider_config.is_some(),
        Type::RemoveResourceProviderConfig => call.remove_resource_provider_config.is_some(),
        Type::MarkResourceProviderGone => call.mark_resource_provider_gone.is_some(),
        Type::LaunchNestedContainer
        | Type::WaitNestedContainer
        | Type::KillNestedContainer
        | Type::RemoveNestedContainer
        | Type::LaunchNestedContainerSession
        | Type::AttachContainerOutput
        | Type::LaunchContainer
        | Type::WaitContainer
        | Type::KillContainer
        | Type::RemoveContainer => container_of(call, kind).is_some(),
        _ => true,
    }
}

/// The container id in a call.
pub(super) fn container_of(call: &Call, kind: Type) -> Option<&v1::ContainerId> {
    match kind {
        Type::LaunchNestedContainer => call.launch_nested_container.as_ref().map(|call| &call.container_id),
        Type::WaitNestedContainer => call.wait_nested_container.as_ref().map(|call| &call.container_id),
        Type::KillNestedContainer => call.kill_nested_container.as_ref().map(|call| &call.container_id),
        Type::RemoveNestedContainer => call.remove_nested_container.as_ref().map(|call| &call.container_id),
        Type::LaunchNestedContainerSession => {
            call.launch_nested_container_session.as_ref().map(|call| &call.container_id)
        }
        Type::AttachContainerInput => call.attach_container_input.as_ref()?.container_id.as_ref(),
        Type::AttachContainerOutput => call.attach_container_output.as_ref().map(|call| &call.container_id),
        Type::LaunchContainer => call.launch_container.as_ref().map(|call| &call.container_id),
        Type::WaitContainer => call.wait_container.as_ref().map(|call| &call.container_id),
        Type::KillContainer => call.kill_container.as_ref().map(|call| &call.container_id),
        Type::RemoveContainer => call.remove_container.as_ref().map(|call| &call.container_id),
        _ => None,
    }
}

/// Checks a container id and the ids of all its ancestors.
fn check_id(id: &v1::ContainerId) -> Result<(), String> {
    let value = &id.value;
    model::ids::check(value).map_err(|error| error.to_string())?;
    // Dots separate the parts of a flattened id.
    if value.contains(['.', ' ']) {
        return Err(format!("'ContainerID.value' '{value}' contains invalid characters"));
    }
    if value.len() > MAX_ID {
        return Err(format!("'ContainerID.value' '{value}' exceeds the maximum length ({MAX_ID})"));
    }
    let parent = id.parent.as_deref().map_or(Ok(()), check_id);
    parent.map_err(|why| format!("'ContainerID.parent' is invalid: {why}"))
}

/// Checks the container and the resources in a launch.
fn check_container(call: &Call, kind: Type, id: &v1::ContainerId) -> Result<(), String> {
    let container = match kind {
        Type::LaunchNestedContainer => call.launch_nested_container.as_ref().map(|launch| &launch.container),
        Type::LaunchNestedContainerSession => {
            call.launch_nested_container_session.as_ref().map(|launch| &launch.container)
        }
        Type::LaunchContainer => call.launch_container.as_ref().map(|launch| &launch.container),
        _ => None,
    };
    // Only launches have more to check. Their `ContainerInfo` is optional, so `container` stays an `Option`.
    let Some(container) = container.map(Option::as_ref) else { return Ok(()) };

    let name = kind.as_str_name().to_ascii_lowercase();
    if container
        .is_some_and(|container| container.r#type() == ContainerType::Docker && container.docker.is_none())
    {
        let why = "DockerInfo 'docker' is not set for DOCKER typed ContainerInfo";
        return Err(format!("'{name}.container' is invalid: {why}"));
    }

    let is_deep = id.parent.as_ref().is_some_and(|parent| parent.parent.is_some());
    let shares_cgroups = container.and_then(|container| container.linux_info.as_ref()?.share_cgroups);
    let deep_prefix = "containers nested at the second level or greater cannot";
    let why = match (kind, &call.launch_container) {
        (Type::LaunchNestedContainerSession, _) if shares_cgroups == Some(false) => {
            let why = "'share_cgroups' cannot be set to 'false' for nested container sessions";
            return Err(format!("'{name}.container.linux_info' is invalid: {why}"));
        }
        (Type::LaunchNestedContainer, _) if is_deep && shares_cgroups == Some(false) => {
            format!("{deep_prefix} set 'share_cgroups' to 'false'")
        }
        (Type::LaunchContainer, Some(launch)) => {
            check_resources(launch)?;
            match shares_cgroups {
                Some(false) if is_deep => format!("{deep_prefix} set 'share_cgroups' to 'false'"),
                _ if is_deep && !launch.resources.is_empty() => format!("{deep_prefix} specify resources"),
                _ if is_deep && !launch.limits.is_empty() => format!("{deep_prefix} specify resource limits"),
                Some(true) if id.parent.is_none() => {
                    "containers without a parent cannot set 'share_cgroups' to 'true'".to_owned()
                }
                _ => return Ok(()),
            }
        }
        _ => return Ok(()),
    };
    Err(format!("'{name}' is invalid: {why}"))
}

/// Checks that a launch's resources are valid. A standalone container may use only plain, unreserved ones.
fn check_resources(launch: &LaunchContainer) -> Result<(), String> {
    let resources =
        Resources::from_wire(&launch.resources).map_err(|why| format!("Invalid resources: {why}"))?;
    if launch.container_id.parent.is_some() {
        return Ok(());
    }
    let is_persistent = |resource: &model::resources::Resource| {
        resource.kind.disk.as_ref().is_some_and(|disk| disk.persistence.is_some())
    };
    let rules = [
        (resources.iter().any(|resource| !resource.kind.reservations.is_empty()), "must be unreserved"),
        (resources.iter().any(is_persistent), "may not use persistent volumes"),
        (resources.iter().any(|resource| resource.kind.revocable), "must be non-revocable"),
    ];
    match rules.into_iter().find(|(is_broken, _)| *is_broken) {
        Some((_, rule)) => Err(format!("'launch_container.resources' {rule}")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use wire::media::{self, ContentType};

    use super::*;

    fn text(call: &str) -> String {
        let call: Call = media::decode_body(ContentType::Json, call.as_bytes()).unwrap();
        check(&call).map_or_else(|why| why, |kind| format!("{kind:?}"))
    }

    #[test]
    fn container_ids_are_validated_as_in_mesos() {
        let long = format!(r#"{{"value":"{}"}}"#, "a".repeat(243));
        let mut all = Vec::new();
        for id in [
            r#"{"value":"a"}"#,
            r#"{"value":"c","parent":{"value":"b","parent":{"value":"a"}}}"#,
            r#"{"value":""}"#,
            r#"{"value":".."}"#,
            r#"{"value":"a/b"}"#,
            r#"{"value":"a.b"}"#,
            r#"{"value":"a b"}"#,
            r#"{"value":"c","parent":{"value":"a.b"}}"#,
            &long,
        ] {
            let call = format!(r#"{{"type":"WAIT_CONTAINER","wait_container":{{"container_id":{id}}}}}"#);
            all.push(text(&call).replace(&"a".repeat(243), "<long>"));
        }
        expect![[r#"
            WaitContainer
            WaitContainer
            'wait_container.container_id' is invalid: ID must not be empty
            'wait_container.container_id' is invalid: '..' is disallowed
            'wait_container.container_id' is invalid: 'a/b' contains invalid characters
            'wait_container.container_id' is invalid: 'ContainerID.value' 'a.b' contains invalid characters
            'wait_container.container_id' is invalid: 'ContainerID.value' 'a b' contains invalid characters
            'wait_container.container_id' is invalid: 'ContainerID.parent' is invalid: 'ContainerID.value' 'a.b' contains invalid characters
            'wait_container.container_id' is invalid: 'ContainerID.value' '<long>' exceeds the maximum length (242)"#]]
        .assert_eq(&all.join("\n"));
    }

    #[test]
    fn calls_without_their_payload_are_rejected() {
        let all = [
            r#"{}"#,
            r#"{"type":"GET_HEALTH"}"#,
            r#"{"type":"PRUNE_IMAGES"}"#,
            r#"{"type":"GET_METRICS"}"#,
            r#"{"type":"KILL_NESTED_CONTAINER"}"#,
            r#"{"type":"KILL_NESTED_CONTAINER","kill_nested_container":{"container_id":{"value":"a"}}}"#,
        ];
        expect![[r#"
            Expecting 'type' to be present
            GetHealth
            PruneImages
            Expecting 'get_metrics' to be present
            Expecting 'kill_nested_container' to be present
            Expecting 'kill_nested_container.container_id.parent' to be present"#]]
        .assert_eq(&all.map(text).join("\n"));
    }

    #[test]
    fn allowed_limits_and_resources_depend_on_the_nesting_level() {
        let ids = [
            r#"{"value":"a"}"#,
            r#"{"value":"b","parent":{"value":"a"}}"#,
            r#"{"value":"c","parent":{"value":"b","parent":{"value":"a"}}}"#,
        ];
        let shares =
            |shares| format!(r#""container":{{"type":"MESOS","linux_info":{{"share_cgroups":{shares}}}}}"#);
        let cpus =
            |more| format!(r#""resources":[{{"name":"cpus","type":"SCALAR","scalar":{{"value":1}}{more}}}]"#);
        let mut all = Vec::new();
        for (content, levels) in [
            (shares(true), &ids[..]),
            (shares(false), &ids[..]),
            (cpus(""), &ids[..]),
            (cpus(r#","revocable":{}"#), &ids[..1]),
            (cpus(r#","reservations":[{"type":"STATIC","role":"web"}]"#), &ids[..1]),
            (r#""limits":{"cpus":{"value":1}}"#.to_owned(), &ids[1..]),
        ] {
            for id in levels {
                let launch = format!(r#"{{"container_id":{id},{content}}}"#);
                all.push(text(&format!(r#"{{"type":"LAUNCH_CONTAINER","launch_container":{launch}}}"#)));
            }
        }
        expect![[r#"
            'launch_container' is invalid: containers without a parent cannot set 'share_cgroups' to 'true'
            LaunchContainer
            LaunchContainer
            LaunchContainer
            LaunchContainer
            'launch_container' is invalid: containers nested at the second level or greater cannot set 'share_cgroups' to 'false'
            LaunchContainer
            LaunchContainer
            'launch_container' is invalid: containers nested at the second level or greater cannot specify resources
            'launch_container.resources' must be non-revocable
            'launch_container.resources' must be unreserved
            LaunchContainer
            'launch_container' is invalid: containers nested at the second level or greater cannot specify resource limits"#]]
        .assert_eq(&all.join("\n"));
    }
}
