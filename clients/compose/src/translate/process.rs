//! Translates the settings of a container's process for which Mesos has no field: its standard input, and its default
//! working directory. They travel as labels.

use api::labels::ROOT_WORKDIR_LABEL;
use model::task_input;

use super::service::Service;
use crate::Node;

/// Whether the service may replace the whole command of an image without a WORKDIR. Mesos starts such a command in the
/// sandbox, and Docker in `/`.
fn may_start_in_sandbox(service: &Node) -> bool {
    !service.list("command").is_empty()
        && service.list("entrypoint").is_empty()
        && service.text("working_dir").is_none_or(str::is_empty)
}

/// The labels for the agent.
pub(super) fn labels(service: &Service<'_>) -> Vec<(&'static str, &'static str)> {
    let mut labels = Vec::new();
    if service.node.flag("stdin_open") {
        labels.push(task_input::LABEL);
    }
    if may_start_in_sandbox(service.node) {
        labels.push((ROOT_WORKDIR_LABEL, "true"));
    }
    labels
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::translate::tests::{stack, web};

    #[test]
    fn labels_are_set_only_where_they_have_an_effect() {
        for (keys, expected) in [
            ("stdin_open: false", [None, None]),
            ("stdin_open: true", [Some("open"), None]),
            ("stdin_open: true, restart: 'no', command: sh", [Some("open"), Some("true")]),
            ("command: sh, entrypoint: []", [None, Some("true")]),
            ("command: sh, entrypoint: env", [None, None]),
            ("command: sh, working_dir: /srv", [None, None]),
        ] {
            let definition = stack(&web(keys)).objects.remove(0).definition;
            let labels = [task_input::LABEL.0, ROOT_WORKDIR_LABEL].map(|key| definition.label(key));
            assert_eq!(labels, expected, "{keys}");
        }
    }
}
