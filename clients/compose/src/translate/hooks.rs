//! Translates `post_start` and `pre_stop` to Docker parameters, and their environments to variables of the service.

use model::docker::{Hook, HookKind};
use serde_json::Value;

use super::parameters::Parameters;
use super::service::{Service, scalar, texts};
use crate::Node;

pub(super) fn add_parameters(service: &Service<'_>, parameters: &mut Parameters) {
    for kind in HookKind::ALL {
        for node in service.node.list(kind.key()) {
            let hook = Hook {
                command: texts(node, "command").map(|(word, _)| word.to_owned()).collect(),
                user: node.text("user").map(str::to_owned),
                privileged: node.flag("privileged"),
                working_dir: node.text("working_dir").map(str::to_owned),
            };

            if hook.command.is_empty() {
                service.refuse(node, &format!("a hook of {} needs a command", kind.key()));
            } else if hook.working_dir.as_ref().is_some_and(|path| !path.starts_with('/')) {
                service.refuse(node, &format!("working_dir of {} must be an absolute path", kind.key()));
            }
            parameters.add(kind.parameter(), &hook.to_parameter());
        }
    }
}

/// The variables of all hooks. The agent gives each only to its hook.
pub(super) fn variables(service: &Node) -> Vec<(String, Value)> {
    let mut variables = Vec::new();
    for kind in HookKind::ALL {
        for (index, hook) in service.list(kind.key()).iter().enumerate() {
            for (name, value) in hook.map("environment").filter(|(_, value)| !value.is_null()) {
                variables.push((format!("{}{name}", kind.variable_prefix(index)), scalar(value).into()));
            }
        }
    }
    variables
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::translate::tests::{stack, web};

    fn definition(keys: &str) -> serde_json::Value {
        stack(&web(keys)).objects.remove(0).definition.to_json()
    }

    #[test]
    fn hooks_become_parameters_and_prefixed_variables() {
        let app = definition(
            "environment: {A: main}, pre_stop: [{command: [sync], environment: [A=last]}], \
             post_start: [{command: 'touch \"a b\"'}, \
             {command: id, user: 0, privileged: true, working_dir: /tmp, environment: {A: 2}}]",
        );

        let hooks = json!([
            {"key": "post-start", "value": r#"{"command":["touch","a b"]}"#},
            {"key": "post-start", "value": r#"{"command":["id"],"user":"0","privileged":true,"working_dir":"/tmp"}"#},
            {"key": "pre-stop", "value": r#"{"command":["sync"]}"#},
        ]);
        assert_eq!(json!(app["container"]["docker"]["parameters"].as_array().unwrap()[..3]), hooks);
        assert_eq!(
            app["env"],
            json!({"A": "main", "TEPUI_POST_START_1_A": "2", "TEPUI_PRE_STOP_0_A": "last"})
        );
    }

    #[test]
    fn pre_stop_also_runs_without_a_grace_period() {
        let app = definition("stop_grace_period: 0s, pre_stop: [{command: sync}]");
        assert_eq!(app["taskKillGracePeriodSeconds"], 1);
    }
}
