//! Names the Compose networks of a service as the cause of a connection that fails. No I/O.

use client::{App, Task};
use model::overview::NetworkTest;
use model::services::{ALIASES_LABEL, STACK_LABEL, stack_domain};
use model::stack_networks::{NETWORKS_LABEL, StackNetworks};
use security::access::PATH_LABEL;

fn label<'a>(task: &'a Task, key: &str) -> Option<&'a str> {
    task.labels.iter().rfind(|label| label.key == key).map(|label| label.value.as_str())
}

/// `None` for a task that is not separated.
pub(super) fn networks_of(task: &Task) -> Option<StackNetworks> {
    StackNetworks::parse(label(task, NETWORKS_LABEL)?).ok()
}

fn list(networks: &StackNetworks) -> String {
    Vec::from_iter(networks.names()).join(", ")
}

/// Whether `server`, which is `NAME[:PORT]`, names the service of a task in `stack`.
fn is_named(task: &Task, stack: &str, server: &str) -> bool {
    let name = server.split(':').next().unwrap_or_default().trim_end_matches('.').to_ascii_lowercase();
    let name = name.strip_suffix(&format!(".{}", stack_domain(stack))).unwrap_or(&name);
    let name = name.strip_prefix("tasks.").unwrap_or(name);
    let service = label(task, PATH_LABEL).and_then(|path| path.rsplit('/').next());
    let mut aliases = label(task, ALIASES_LABEL).unwrap_or_default().split(',');
    label(task, STACK_LABEL) == Some(stack) && (service == Some(name) || aliases.any(|alias| alias == name))
}

/// Corrects the failed tests of `client` that its networks explain. `tasks` are those of the cluster.
pub(super) fn explain(tests: &mut [NetworkTest], client: &Task, tasks: &[Task]) {
    let Some(networks) = networks_of(client) else { return };
    let stack = label(client, STACK_LABEL).unwrap_or_default();
    for test in tests.iter_mut().filter(|test| test.state == "failed") {
        if test.kind != "name" {
            if networks.is_internal() && !["port", "overlay"].contains(&test.kind.as_str()) {
                "untested".clone_into(&mut test.state);
                "all of its Compose networks are internal".clone_into(&mut test.details);
                test.remedy.clear();
            }
            continue;
        }

        let servers = tasks.iter().filter(|task| !task.is_terminal() && is_named(task, stack, &test.target));
        let peers: Vec<Option<StackNetworks>> = servers.map(networks_of).collect();
        let is_apart = |peer: &Option<StackNetworks>| {
            peer.as_ref().is_some_and(|peer| !peer.shares_network_with(&networks))
        };
        if let Some(Some(peer)) = peers.first()
            && peers.iter().all(is_apart)
        {
            test.details = format!(
                "they share no Compose network: this task is in {}, and the server in {}",
                list(&networks),
                list(peer)
            );
            "If it should reach that service, give both a common network in the Compose file"
                .clone_into(&mut test.remedy);
        } else if peers.is_empty() && networks.is_internal() {
            "All of its Compose networks are internal, so it reaches only the running services in them; to let it \
             out, add a network without `internal`"
                .clone_into(&mut test.remedy);
        }
    }
}

/// The networks of an app; `None` if it is not separated.
pub(crate) fn networks_of_app(app: &App) -> Option<StackNetworks> {
    StackNetworks::parse(app.labels.get(NETWORKS_LABEL)?.as_str()?).ok()
}

/// A sentence about what an app with these networks doesn't reach, if there is anything. `apps` are those of its stack.
pub(crate) fn describe(networks: &StackNetworks, apps: &[App]) -> Option<String> {
    let is_apart = |app: &&App| networks_of_app(app).is_some_and(|peer| !peer.shares_network_with(networks));
    let mut unreachable: Vec<&str> = apps.iter().filter(is_apart).map(|app| app.id.as_str()).collect();
    if networks.is_internal() {
        unreachable.push("the outside");
    }
    if unreachable.is_empty() {
        return None;
    }
    Some(format!("its Compose networks ({}) separate it from {}", list(networks), unreachable.join(", ")))
}

#[cfg(test)]
mod tests {
    use client::view;
    use serde_json::json;

    use super::*;

    fn task(service: &str, networks: &str) -> Task {
        let path = format!("/shop/{service}");
        let labels = [(STACK_LABEL, "shop"), (PATH_LABEL, path.as_str()), (NETWORKS_LABEL, networks)];
        let labels = labels.map(|(key, value)| json!({"key": key, "value": value}));
        view(&json!({"state": "TASK_RUNNING", "labels": labels}))
    }

    fn explained(networks: &str, kind: &str, target: &str) -> NetworkTest {
        let mut tests: [NetworkTest; 1] = [view(&json!({"kind": kind, "target": target, "state": "failed"}))];
        explain(&mut tests, &task("web", networks), &[task("db", "back")]);
        tests[0].clone()
    }

    #[test]
    fn separation_is_named_only_where_it_is_the_cause() {
        for name in ["db:5432", "DB.shop.marathon.mesos:5432", "tasks.db:1"] {
            assert!(explained("front", "name", name).details.contains("share no Compose network"), "{name}");
        }
        assert_eq!(explained("back,front", "name", "db:5432").remedy, "");
        assert_eq!(explained("front", "name", "db.blog.marathon.mesos:5432").remedy, "");
        assert!(explained("back;internal", "name", "example.com:80").remedy.contains("internal"));
        assert_eq!(explained("back;internal", "outside", "master").state, "untested");
        assert_eq!(explained("back", "outside", "master").state, "failed");
    }

    #[test]
    fn an_app_lists_what_it_is_separated_from() {
        let apps: Vec<App> =
            view(&json!([{"id": "/db", "labels": {NETWORKS_LABEL: "back"}}, {"id": "/open"}]));
        let line = |networks| describe(&StackNetworks::parse(networks).unwrap(), &apps);
        assert_eq!(line("back,front"), None);
        assert_eq!(line("a;internal").unwrap(), "its Compose networks (a) separate it from /db, the outside");
    }
}
