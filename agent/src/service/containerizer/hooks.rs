//! Adds a task's `post_start` and `pre_stop` hooks to its container's spec, as far as the agent allows them. Does no I/O.

use model::docker::{Hook, HookKind, Parameters};
use runtime::ContainerSpec;
use runtime::protocol::JoinRequest;

use super::process;
use crate::config::Config;
use crate::service::Confinement;

/// Adds the hooks, and moves their variables out of the container's environment.
pub(super) fn add_to_spec(config: &Config, options: &Parameters, spec: &mut ContainerSpec) {
    let requests = |kind: HookKind| -> Vec<JoinRequest> {
        let hooks = options.hooks_of(kind).enumerate();
        let requests = hooks.map(|(index, hook)| request(hook, &kind.variable_prefix(index), &mut spec.env));
        requests.map(|request| process::permitted(config, request)).collect()
    };
    let [post_start, pre_stop] = HookKind::ALL.map(requests);
    spec.post_start = post_start;
    spec.pre_stop = pre_stop;
}

/// The request for a hook, with the variables that it takes out of `environment` by their prefix.
fn request(hook: &Hook, prefix: &str, environment: &mut Vec<(String, String)>) -> JoinRequest {
    let variables = environment.extract_if(.., |(name, _)| name.starts_with(prefix));
    JoinRequest {
        argv: hook.command.clone(),
        env: variables.map(|(name, value)| (name[prefix.len()..].to_owned(), value)).collect(),
        cwd: hook.working_dir.as_ref().map(Into::into),
        user: hook.user.as_deref().map(process::user_name),
        privileged: hook.privileged,
        ..JoinRequest::default()
    }
}

/// Holds each hook to the rules for the container's own user, which the spec must have already.
pub(super) fn confine(spec: &mut ContainerSpec, confinement: &Confinement) -> Result<(), String> {
    for hook in spec.post_start.iter_mut().chain(&mut spec.pre_stop) {
        if let Some(user) = &hook.user {
            confinement.check_user(if user == "0" { "root" } else { user })?;
        }
        if hook.privileged && !spec.forbidden_users.is_empty() {
            return Err(
                "The task asks for a privileged hook, which is equivalent to root, and run_tasks in the ACL \
                        file forbids root; leave it out"
                    .to_owned(),
            );
        }

        hook.may_change_user = true;
        hook.forbidden_users.clone_from(&spec.forbidden_users);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use runtime::ContainerId;
    use security::access::Acls;

    use super::super::policy;
    use super::super::spec::tests::defaults;
    use super::*;

    #[test]
    fn a_hook_gets_no_user_or_privilege_that_the_workload_may_not_have() {
        let json = r#"{"permissive": false, "run_tasks": [{"principals": {"type": "ANY"}, "users": {"values": ["web"]}}]}"#;
        let acls = Arc::new(Acls::parse(json).unwrap().0);
        let confinement = Confinement::new(Arc::default(), [acls], &[], None);
        let confined = |user: &str, privileged| {
            let mut spec = ContainerSpec::new(ContainerId::new("c").unwrap(), Vec::new());
            spec.user = Some("web".into());
            spec.pre_stop =
                vec![JoinRequest { user: Some(user.into()), privileged, ..JoinRequest::default() }];
            policy::confine(&mut spec, &confinement).map(|()| spec.pre_stop.remove(0).forbidden_users)
        };

        assert_eq!(confined("web", false), Ok(vec![0]), "the image may give that name to root");
        assert!(confined("0", false).unwrap_err().contains("as user 'root'"));
        assert!(confined("db", false).unwrap_err().contains("as user 'db'"));
        assert!(confined("web", true).unwrap_err().contains("a privileged hook"));
    }

    #[test]
    fn each_hook_gets_its_variables_and_the_command_none() {
        let mut options = Parameters::default();
        options.add("post-start", r#"{"command": ["a"]}"#).unwrap();
        options.add("post-start", r#"{"command": ["b"], "user": "root", "working_dir": "/tmp"}"#).unwrap();
        options.add("pre-stop", r#"{"command": ["c"], "privileged": true}"#).unwrap();
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let mut spec = ContainerSpec::new(ContainerId::new("c").unwrap(), Vec::new());
        spec.env =
            vec![pair("A", "main"), pair("TEPUI_POST_START_1_A", "b"), pair("TEPUI_PRE_STOP_0_A", "c")];

        add_to_spec(&Config { switch_user: true, ..defaults() }, &options, &mut spec);

        let hook =
            |program: &str, env| JoinRequest { argv: vec![program.into()], env, ..JoinRequest::default() };
        let second = JoinRequest {
            user: Some("0".into()),
            cwd: Some("/tmp".into()),
            ..hook("b", vec![pair("A", "b")])
        };
        assert_eq!(spec.env, [pair("A", "main")]);
        assert_eq!(spec.post_start, [hook("a", Vec::new()), second]);
        assert_eq!(spec.pre_stop, [JoinRequest { privileged: true, ..hook("c", vec![pair("A", "c")]) }]);
    }
}
