//! Compose's `post_start` and `pre_stop`: commands that run in a container after its start and before its stop.
//!
//! Each hook is a Docker parameter, so schedulers and agents that can't run it refuse it. Its variables travel among those
//! of the task, under a prefix, so whatever hides the task's variables hides these too.

use serde::{Deserialize, Serialize};

/// The label of a task's last status that says why one of its `pre_stop` hooks has failed.
pub const PRE_STOP_FAILURE_LABEL: &str = "tepui.pre_stop_failure";

/// When a hook runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HookKind {
    /// Once the container's command runs.
    PostStart,
    /// Before the stop signal.
    PreStop,
}

impl HookKind {
    /// Both kinds, in the order in which they run.
    pub const ALL: [HookKind; 2] = [HookKind::PostStart, HookKind::PreStop];

    /// The kind that a Docker parameter stands for, if any.
    pub fn of_parameter(key: &str) -> Option<HookKind> {
        let name = super::option_name(key);
        HookKind::ALL.into_iter().find(|kind| kind.parameter() == name)
    }

    /// The key of the Docker parameter.
    pub fn parameter(self) -> &'static str {
        match self {
            HookKind::PostStart => "post-start",
            HookKind::PreStop => "pre-stop",
        }
    }

    /// The key in a Compose file.
    pub fn key(self) -> &'static str {
        match self {
            HookKind::PostStart => "post_start",
            HookKind::PreStop => "pre_stop",
        }
    }

    /// The prefix of the task's variables that belong to the hook at this index, such as `TEPUI_PRE_STOP_0_`.
    pub fn variable_prefix(self, index: usize) -> String {
        format!("{}{index}_", self.common_prefix())
    }

    /// Whether a variable of a task belongs to one of its hooks.
    pub fn owns_variable(name: &str) -> bool {
        HookKind::ALL.into_iter().any(|kind| name.starts_with(kind.common_prefix()))
    }

    fn common_prefix(self) -> &'static str {
        match self {
            HookKind::PostStart => "TEPUI_POST_START_",
            HookKind::PreStop => "TEPUI_PRE_STOP_",
        }
    }
}

/// The value of a hook's parameter, in JSON.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Hook {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// Default: the container's user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// It has all capabilities, as with `docker exec --privileged`.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub privileged: bool,
    /// Default: the container's working directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub working_dir: Option<String>,
}

impl Hook {
    /// Parses the value of a parameter. It needs a command, and its directory must be absolute.
    pub fn parse(value: &str) -> Option<Hook> {
        let hook: Hook = serde_json::from_str(value).ok()?;
        let has_valid_directory = hook.working_dir.as_ref().is_none_or(|path| path.starts_with('/'));
        (!hook.command.is_empty() && has_valid_directory).then_some(hook)
    }

    /// The value of the parameter.
    pub fn to_parameter(&self) -> String {
        serde_json::to_string(self).expect("strings and flags are valid JSON")
    }
}

/// The state of a task's `post_start` hooks until all of them have succeeded.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PostStart {
    /// They haven't finished.
    Running,
    /// One has failed for this reason, and the rest were skipped. The container runs on.
    Failed(String),
}

impl PostStart {
    /// The label of TASK_RUNNING that has this state.
    pub const LABEL: &str = "tepui.post_start";

    /// The value of the label.
    pub fn to_label(&self) -> String {
        serde_json::json!(self).to_string()
    }

    /// Parses the value of the label.
    pub fn from_label(text: &str) -> Option<PostStart> {
        serde_json::from_str(text).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::docker::Parameters;
    use crate::masking::{MASK, PrivateTexts};

    #[test]
    fn hooks_keep_their_order_and_may_be_long_scripts() {
        let hook = |script: &str| Hook { command: vec!["sh".into(), script.into()], ..Hook::default() };
        let long = "true;".repeat(2000);
        let mut parameters = Parameters::default();
        for (key, script) in [("post-start", "a"), ("pre-stop", "b"), ("post-start", &long)] {
            parameters.add(key, &hook(script).to_parameter()).unwrap();
        }

        assert_eq!(parameters.hooks_of(HookKind::PostStart).collect::<Vec<_>>(), [&hook("a"), &hook(&long)]);
        assert_eq!(parameters.hooks_of(HookKind::PreStop).collect::<Vec<_>>(), [&hook("b")]);
    }

    #[test]
    fn invalid_hook_is_refused_without_quoting_it() {
        for value in [
            "login hunter2",
            r#"{"command": [], "user": "hunter2"}"#,
            r#"{"command": ["hunter2"], "working_dir": "tmp"}"#,
            r#"{"command": ["hunter2"], "timeout": 1}"#,
        ] {
            let why = Parameters::default().add("pre-stop", value).unwrap_err().to_string();
            assert!(why.contains("'pre-stop'") && !why.contains("hunter2"), "{why}");
        }
    }

    #[test]
    fn viewers_see_no_hook() {
        let mut value = r#"{"command": ["redis-cli", "-a", "hunter2", "save"]}"#.to_owned();
        let mut texts = PrivateTexts::default();
        texts.add_parameter("pre-stop", &mut value);
        texts.mask();
        assert_eq!(value, MASK);
    }
}
