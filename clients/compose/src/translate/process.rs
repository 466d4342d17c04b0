//! Translates the settings of a container's process for which Mesos has no field: its standard input, and its default
//! working directory. They travel as labels, which earlier versions pass on or ignore.

use api::labels::ROOT_WORKDIR_LABEL;
use model::task_input;

use super::behaviours::Behaviour;
use super::service::Service;
use crate::Node;

/// Whether the service may replace the whole command of an image without a WORKDIR. Mesos starts such a command in the
/// sandbox, and Docker in `/`.
pub(super) fn may_start_in_sandbox(service: &Node) -> bool {
    !service.list("command").is_empty()
        && service.list("entrypoint").is_empty()
        && service.text("working_dir").is_none_or(str::is_empty)
}

/// The labels for the agent.
pub(super) fn labels(service: &Service<'_>) -> Vec<(&'static str, &'static str)> {
    let mut labels = Vec::new();
    if let Some(stdin_open) = service.node.get("stdin_open")
        && service.node.flag("stdin_open")
    {
        if service.has(Behaviour::OpenStdin) {
            labels.push(task_input::LABEL);
        } else {
            service.warn_until_update(stdin_open, "stdin_open");
        }
    }
    if may_start_in_sandbox(service.node) && service.has(Behaviour::RootWorkdir) {
        labels.push((ROOT_WORKDIR_LABEL, "true"));
    }
    labels
}

#[cfg(test)]
mod tests {
    use api::definition::Definition;

    use super::*;
    use crate::translate::tests::{Shop, web};
    use crate::translate::{ADDITIONS, Options};

    fn translate(keys: &str, lacking: &[Behaviour]) -> Definition {
        let lacking = [("web".to_owned(), lacking.iter().copied().collect())].into();
        let options = Options { lacking, ..Options::default() };
        Shop::with(&[]).translate(&web(keys), &options).unwrap().objects.remove(0).definition
    }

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
            let definition = translate(keys, &[]);
            let labels = [task_input::LABEL.0, ROOT_WORKDIR_LABEL].map(|key| definition.label(key));
            assert_eq!(labels, expected, "{keys}");
        }
    }

    #[test]
    fn deployed_definitions_show_whether_they_have_an_addition() {
        let shop = Shop::with(&[]);
        for (keys, behaviour) in [
            ("stdin_open: true", Behaviour::OpenStdin),
            ("command: sh", Behaviour::RootWorkdir),
            ("restart: always", Behaviour::KeptRoot),
            ("tmpfs: '/a:ro'", Behaviour::ReadOnlyTmpfs),
            ("tmpfs: '/a:uid=7,mode=700'", Behaviour::TmpfsOwner),
            ("oom_score_adj: -500", Behaviour::LowestOomScore),
            ("security_opt: ['apparmor:unconfined']", Behaviour::AppArmorUnconfined),
            (
                "volumes: [{type: tmpfs, target: /a, read_only: true, tmpfs: {mode: 365}}]",
                Behaviour::ReadOnlyTmpfs,
            ),
        ] {
            shop.translate(&web(keys), &Options::default()).unwrap();
            let directory = shop.0.path().to_owned();
            let load =
                crate::Options { directory, name: Some("shop".to_owned()), ..crate::Options::default() };
            let project = crate::load(&load).unwrap();
            let service = &project.services["web"];
            let addition = ADDITIONS.into_iter().find(|addition| addition.behaviour == behaviour).unwrap();
            assert!(addition.is_missing(&project, service, &translate(keys, &[behaviour])), "{keys}");
            assert!(!addition.is_missing(&project, service, &translate(keys, &[])), "{keys}");
        }
    }
}
