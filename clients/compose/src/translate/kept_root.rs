//! Decides whether the replicas of a service keep their root filesystems between tasks.
//!
//! Docker Compose restarts the same container, whereas Swarm creates a new one for each task.

use api::definition::Definition;
use model::replicas::KEPT_ROOT_LABEL;

use super::deploy::swarm_keys;
use super::service::Service;

fn has_label(definition: &Definition) -> bool {
    definition.label(KEPT_ROOT_LABEL) == Some("true")
}

/// Whether the service's app gets [`KEPT_ROOT_LABEL`].
pub(super) fn is_kept(service: &Service<'_>) -> bool {
    // Adding `deploy.replicas` to a deployed service scales it, which must not replace its containers.
    let is_scaled =
        service.deployed().is_some_and(has_label) && swarm_keys(service.node).all(|key| key == "replicas");
    swarm_keys(service.node).next().is_none() || is_scaled
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::translate::Options;
    use crate::translate::tests::{Shop, stack, web};

    fn translate(keys: &str, options: &Options) -> Definition {
        Shop::with(&[]).translate(&web(keys), options).unwrap().objects.remove(0).definition
    }

    #[test]
    fn services_keep_their_roots_unless_they_are_written_for_swarm() {
        for (keys, expected) in [
            ("restart: 'no'", true),
            ("scale: 2", true),
            ("deploy: {resources: {limits: {memory: 1g}}, labels: [a=b]}", true),
            ("deploy: {replicas: 2}", false),
            ("deploy: {mode: global}", false),
            ("deploy: {update_config: {order: start-first}}", false),
        ] {
            assert_eq!(has_label(&translate(keys, &Options::default())), expected, "{keys}");
        }
    }

    #[test]
    fn a_job_keeps_no_root() {
        let stack = stack(
            "services: {seed: {image: app}, \
             web: {image: app, depends_on: {seed: {condition: service_completed_successfully}}}}",
        );
        let job = &stack.objects.iter().find(|object| object.one_shot).unwrap().definition;
        assert!(!has_label(job));
    }

    #[test]
    fn adding_replicas_to_a_deployed_service_changes_only_its_count() {
        let deployed = translate("scale: 2", &Options::default());
        let options =
            Options { deployed: [("web".to_owned(), deployed.clone())].into(), ..Options::default() };
        assert_eq!(translate("deploy: {replicas: 2}", &options), deployed);
        assert!(!has_label(&translate("deploy: {replicas: 2, update_config: {parallelism: 2}}", &options)));
    }
}
