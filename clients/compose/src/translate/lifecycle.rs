//! Translates restart policies and `update_config` into Marathon's option labels.

use api::definition::AppDefinition;
use api::labels::DEPLOYMENT_FAILURES_LABEL;
use api::labels::HEALTH_RETRIES_LABEL;
use api::labels::READY_DELAY_LABEL;
use api::labels::RESTART_LABEL;
use api::labels::RESTART_WINDOW_LABEL;
use api::labels::STARTED_LABEL;
use api::labels::UPDATE_ORDER_LABEL;
use api::labels::UPDATE_PARALLELISM_LABEL;
use api::labels::WORKER_LABEL;
use api::labels::{START_FIRST, STOP_FIRST};

use super::deploy::is_for_swarm;
use super::health::seconds;
use super::service::{Service, quoted};
use crate::Node;
use crate::stack::Retries;

/// Adds the labels to an app that has its ports and its health check. `must_stop_first`: an instance stops before its replacement starts, however many there are.
pub(super) fn add_to(app: &mut AppDefinition, service: &Service<'_>, must_stop_first: bool) {
    add_update_config(app, service, must_stop_first);
    add_restart_policy(app, service);
    add_label(app, STARTED_LABEL, started_dependencies(service));
    add_label(app, HEALTH_RETRIES_LABEL, health_retries(service));
}

/// Adds a label that has a value. A label that the user has set takes precedence.
fn add_label(app: &mut AppDefinition, name: &str, value: Option<String>) {
    if let Some(value) = value {
        app.labels.edit().entry(name.to_owned()).or_insert(value.into());
    }
}

/// Whether the user has written how many instances an update replaces at a time.
pub(super) fn has_parallelism(service: &Service<'_>) -> bool {
    let places: [&[&str]; 3] = [
        &["deploy", "update_config", "parallelism"],
        &["deploy", "labels", UPDATE_PARALLELISM_LABEL],
        &["labels", UPDATE_PARALLELISM_LABEL],
    ];
    places.iter().any(|keys| service.node.find(keys).is_some())
}

fn add_update_config(app: &mut AppDefinition, service: &Service<'_>, must_stop_first: bool) {
    let setting = |key| service.node.find(&["deploy", "update_config", key]);
    let parallelism = setting("parallelism").and_then(Node::as_i64).unwrap_or(1).max(0);
    add_label(app, UPDATE_PARALLELISM_LABEL, Some(parallelism.to_string()));
    if must_stop_first {
        add_label(app, UPDATE_ORDER_LABEL, Some(STOP_FIRST.to_owned()));
    } else if setting("order").is_some() {
        add_label(app, UPDATE_ORDER_LABEL, Some(START_FIRST.to_owned()));
    }
    let mut ready_delay = setting("monitor").and_then(Node::duration).map(seconds);
    if let Some(action) = setting("failure_action") {
        match action.as_str() {
            // Without a limit, Marathon pauses: old instances stay until new ones work.
            Some("pause") => {}
            Some("rollback") => add_label(app, DEPLOYMENT_FAILURES_LABEL, Some("0".to_owned())),
            Some("continue") => ready_delay = Some(0),
            _ => service.refuse(action, "failure_action must be pause, rollback or continue"),
        }
    }
    add_label(app, READY_DELAY_LABEL, ready_delay.map(|delay| delay.to_string()));
}

fn add_restart_policy(app: &mut AppDefinition, service: &Service<'_>) {
    let positive_seconds = |key: &str| {
        let duration = service.node.find(&["deploy", "restart_policy", key])?.duration()?;
        (!duration.is_zero()).then(|| seconds(duration))
    };
    let policy = restart(service);
    if policy.is_some() && is_worker(app, service) {
        add_label(app, WORKER_LABEL, Some("true".to_owned()));
    }
    add_label(app, RESTART_LABEL, policy);
    add_label(app, RESTART_WINDOW_LABEL, positive_seconds("window").map(|window| window.to_string()));
    if let Some(delay) = positive_seconds("delay") {
        app.backoff = delay.into();
        app.max_launch_delay = delay.into();
    }
}

/// Whether a service has no restart policy, and nothing shows that it is a server. Marathon knows its dependents.
fn is_worker(app: &AppDefinition, service: &Service<'_>) -> bool {
    let node = service.node;
    let has_policy = node.get("restart").or(node.find(&["deploy", "restart_policy"])).is_some()
        || app.labels.get().is_some_and(|labels| labels.contains_key(RESTART_LABEL))
        || is_for_swarm(node);
    // Routes have their ports in the app.
    let is_server = ["ports", "expose"].iter().any(|key| !node.list(key).is_empty())
        || !app.port_mappings().is_empty()
        || !app.port_definitions.items().is_empty()
        || !app.health_checks.items().is_empty();
    if has_policy || is_server {
        return false;
    }

    match service.context.options.images.get(service.name) {
        Some(image) => image.ports.is_empty(),
        None => service.deployed().is_some_and(|deployed| deployed.label(WORKER_LABEL).is_some()),
    }
}

/// The ids of the dependencies that only have to be started, separated by commas.
fn started_dependencies(service: &Service<'_>) -> Option<String> {
    let mut apps = Vec::new();
    for (name, dependency) in service.node.map("depends_on") {
        if dependency.text("condition") == Some("service_started") {
            let [app, _job] = super::ids(&service.context.stack, name);
            apps.push(app);
        }
    }
    (!apps.is_empty()).then(|| apps.join(","))
}

/// `healthcheck.retries`, or else that of the image; `None` if neither is above 0.
fn health_retries(service: &Service<'_>) -> Option<String> {
    let configured =
        service.node.find(&["healthcheck", "retries"]).and_then(Node::as_i64).filter(|retries| *retries > 0);
    configured.map(|retries| retries.to_string()).or_else(|| {
        let check = service.context.options.images.get(service.name)?.healthcheck.as_ref()?;
        (check.retries > 0).then(|| check.retries.to_string())
    })
}

/// The value of the restart label, from `deploy.restart_policy` or `restart`. `None` leaves the label out, as for an app that
/// is deployed without it and has no policy in the file.
fn restart(service: &Service<'_>) -> Option<String> {
    let policy = service.node.find(&["deploy", "restart_policy"]);
    let (policy_node, text) = written_condition(service.node);
    let (name, attempts) = text.split_once(':').unwrap_or((&text, "0"));
    let has_always_restarted =
        || service.deployed().is_some_and(|app| app.app().is_some() && app.label(RESTART_LABEL).is_none());
    let attempts = attempts.trim().parse::<u32>().ok();

    // An empty name means that the file sets no condition. Without a `restart_policy`, the default is `on-failure`.
    let condition = match name {
        "" if policy.is_some() => "always",
        "" if has_always_restarted() => return None,
        "" | "on-failure" if attempts.is_some() => "on-failure",
        "always" | "unless-stopped" | "any" => "always",
        "no" | "none" | "false" => return Some("no".to_owned()),
        _ => {
            let expected = "use no, always, unless-stopped, on-failure or on-failure:ATTEMPTS";
            service.refuse(policy_node?, &format!("{} is not a restart policy; {expected}", quoted(&text)));
            return None;
        }
    };

    match max_attempts(service.node) {
        Some(max_attempts) => Some(format!("{condition}:{max_attempts}")),
        None => Some(condition.to_owned()),
    }
}

/// The condition of a service's restart policy, and its text in lower case, such as `on-failure:3`.
pub(super) fn written_condition(service: &Node) -> (Option<&Node>, String) {
    let condition = service.find(&["deploy", "restart_policy", "condition"]).or(service.get("restart"));
    (condition, condition.map(super::service::scalar).unwrap_or_default().trim().to_ascii_lowercase())
}

/// Docker: 0 means no limit.
fn max_attempts(service: &Node) -> Option<i64> {
    let (_, text) = written_condition(service);
    let in_condition = text.split_once(':').and_then(|(_, attempts)| attempts.trim().parse().ok());
    let in_policy = service.find(&["deploy", "restart_policy", "max_attempts"]).and_then(Node::as_i64);
    in_policy.or(in_condition).filter(|attempts| *attempts > 0)
}

/// How a service is repeated after a failure if it is a one-shot service; `None` if it isn't.
pub fn retries(service: &Node) -> Option<Retries> {
    let policy = service.find(&["deploy", "restart_policy"]);
    let restarts = match written_condition(service).1.as_str() {
        "" => policy.is_some(),
        "no" | "none" | "false" => false,
        _ => true,
    };
    restarts.then(|| Retries {
        limit: max_attempts(service).map(|attempts| u32::try_from(attempts).unwrap_or(u32::MAX)),
        delay: policy.and_then(|policy| policy.get("delay")?.duration()).filter(|delay| !delay.is_zero()),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use api::definition::Definition;
    use model::image_pull::{ImageHealthcheck, ImageInfo};

    use super::*;
    use crate::translate::Options;
    use crate::translate::tests::{Shop, stack, web};

    fn translate(keys: &str, image: Option<ImageInfo>, deployed: Option<Definition>) -> Definition {
        let options = Options {
            images: image.into_iter().map(|image| ("web".to_owned(), image)).collect(),
            deployed: deployed.into_iter().map(|app| ("web".to_owned(), app)).collect(),
            ..Options::default()
        };
        Shop::with(&[]).translate(&web(keys), &options).unwrap().objects.remove(0).definition
    }

    fn has_label(definition: &Definition) -> bool {
        definition.label(WORKER_LABEL).is_some()
    }

    #[test]
    fn a_worker_has_no_policy_port_route_or_check() {
        let route = "labels: ['traefik.http.routers.a.rule=Host(`a`)']";
        for (keys, expected) in [
            ("init: true", true),
            ("deploy: {replicas: 2}", true),
            ("healthcheck: {disable: true}", true),
            ("restart: on-failure", false),
            ("deploy: {restart_policy: {delay: 1s}}", false),
            ("deploy: {update_config: {parallelism: 2}}", false),
            ("labels: [TEPUI_RESTART=always]", false),
            ("ports: [80]", false),
            ("expose: [80]", false),
            ("healthcheck: {test: x}", false),
            (route, false),
            (&format!("{route}, network_mode: host"), false),
        ] {
            assert_eq!(has_label(&translate(keys, Some(ImageInfo::default()), None)), expected, "{keys}");
        }
    }

    #[test]
    fn a_service_for_swarm_restarts_after_a_failure() {
        for deploy in
            ["update_config: {parallelism: 2}", "placement: {max_replicas_per_node: 1}", "mode: global"]
        {
            let app = translate(&format!("deploy: {{{deploy}}}"), Some(ImageInfo::default()), None);
            assert_eq!((app.label(RESTART_LABEL), has_label(&app)), (Some("on-failure"), false), "{deploy}");
        }
    }

    #[test]
    fn expose_or_healthcheck_in_the_image_makes_a_server() {
        let check = ImageHealthcheck { test: vec!["CMD".into(), "x".into()], ..ImageHealthcheck::default() };
        for image in [
            ImageInfo { ports: vec![5432], ..ImageInfo::default() },
            ImageInfo { healthcheck: Some(check), ..ImageInfo::default() },
        ] {
            let server = translate("init: true", Some(image), None);
            assert!(!has_label(&server));
            assert_eq!(server.label(RESTART_LABEL), Some("on-failure"));
        }
    }

    #[test]
    fn an_unknown_image_changes_no_policy() {
        for ports in [vec![], vec![80]] {
            let deployed = translate("init: true", Some(ImageInfo { ports, ..ImageInfo::default() }), None);
            assert_eq!(
                has_label(&translate("init: true", None, Some(deployed.clone()))),
                has_label(&deployed)
            );
        }
    }

    #[test]
    fn a_migration_is_retried_only_under_a_restart_policy() {
        let retries =
            |limit, seconds: Option<u64>| Some(Retries { limit, delay: seconds.map(Duration::from_secs) });
        let translate = |keys: &str| {
            let web = "web: {image: app, depends_on: {migrate: {condition: service_completed_successfully}}}";
            stack(&format!("services: {{{web}, migrate: {{image: app, {keys}}}}}"))
        };

        for (keys, expected) in [
            ("", None),
            ("restart: 'no'", None),
            ("restart: always, deploy: {restart_policy: {condition: none}}", None),
            ("restart: on-failure", retries(None, None)),
            ("restart: unless-stopped", retries(None, None)),
            ("restart: 'on-failure:3'", retries(Some(3), None)),
            (
                "deploy: {restart_policy: {condition: on-failure, max_attempts: 2, delay: 5s}}",
                retries(Some(2), Some(5)),
            ),
        ] {
            let stack = translate(keys);
            assert_eq!(stack.retries.get("shop-migrate").copied(), expected, "{keys}");
            assert_eq!(
                stack.objects[0].definition,
                translate("").objects[0].definition,
                "it would run again"
            );
        }
    }

    #[test]
    fn drains_overlap_unless_the_file_gives_a_parallelism() {
        for (keys, overlaps) in [
            ("deploy: {replicas: 3, update_config: {order: start-first}}", true),
            ("deploy: {update_config: {parallelism: 1}}", false),
            ("labels: [TEPUI_UPDATE_PARALLELISM=1]", false),
            ("deploy: {labels: {TEPUI_UPDATE_PARALLELISM: 1}}", false),
        ] {
            assert_eq!(stack(&web(keys)).overlapping.contains("/shop/web"), overlaps, "{keys}");
        }
    }
}
