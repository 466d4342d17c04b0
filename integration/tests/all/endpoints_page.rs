//! Checks that docs/endpoints.md lists the routes and operator calls that master and agent have. `UPDATE=1` rewrites it.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;

use integration::docs::repository;
use integration::{OrFail, routes};

const PATH: &str = "docs/endpoints.md";

const HEAD: &str = "# Endpoints

The paths and operator calls of master and agent, generated from their source code. Endpoints that Mesos has keep its
paths and layouts. They also work below `/master` or `/slave(1)`, and with `.json` at the end. The master also serves the
[console](console.md) at `/ui/`, and proxies to an agent's API at `/agent/ID/`.

## Paths

| path | of | content |
|---|---|---|
";

const CALLS_HEAD: &str = "
## Operator calls

The calls of Mesos' v1 operator API, sent to `/api/v1` by POST as JSON or protobuf.

| of | status | calls |
|---|---|---|
";

/// The description of each route. An entry also covers the paths below it that have none of their own.
const DESCRIPTIONS: &[(&str, &str)] = &[
    ("/__processes__", "for tools that expect libprocess"),
    ("/access", "[grants, teams, workload policies and tokens](permissions.md)"),
    ("/acme/challenges", "recent ACME challenges of the [gateways](gateway.md#several-gateways)"),
    ("/api/forward", "a TCP connection to a port of a container, for `tepui port-forward`"),
    ("/api/network", "as `/network`, and probes a server that the client names"),
    ("/api/trash", "restores and purges [destroyed volumes](reservations.md#the-trash)"),
    (
        "/allocator/offer_constraints_debug",
        "the agents that frameworks exclude by offer constraints, and their suppressed roles",
    ),
    ("/api/v1", "[operator calls](#operator-calls)"),
    ("/api/v1/executor", "the [executor API](executors.md)"),
    ("/api/v1/resource_provider", "not supported"),
    ("/api/v1/scheduler", "the [scheduler API](scheduler-api.md)"),
    ("/api/volumes", "creates and deletes [named volumes](volumes.md#named-volumes)"),
    ("/audit", "the [audit log](audit.md)"),
    ("/claims", "[ownership of names](permissions.md#ownership-of-names)"),
    ("/containerizer/debug", "image pulls in progress"),
    ("/containers", "containers and their resource usage"),
    ("/create-volumes", "creates [persistent volumes](reservations.md#calls)"),
    ("/destroy-volumes", "destroys persistent volumes"),
    ("/files", "sandboxes and logs"),
    ("/flags", "flags with their values"),
    ("/frameworks", "frameworks and their tasks"),
    ("/health", "200 if the process responds"),
    (
        "/isolation/ingress",
        "gateways announce their ports for [network isolation](networks.md#network-isolation)",
    ),
    ("/images", "blobs for [other agents](image-sharing.md) that have a ticket"),
    ("/images/pull", "[pulls an image on agents](images.md#pull-before-tasks-need-it)"),
    ("/logging/toggle", "the [log level](monitoring.md#logs)"),
    ("/machine", "starts and stops the maintenance of machines"),
    ("/maintenance", "the [maintenance schedule](maintenance.md#schedule-maintenance) and its status"),
    ("/metrics", "[metrics](monitoring.md#metrics) for Prometheus"),
    ("/metrics/snapshot", "metrics as JSON, with Mesos' keys"),
    ("/monitor/history", "CPU and memory of executors over the [last hour](console.md#for-scripts)"),
    ("/monitor/statistics", "resource usage of executors"),
    ("/network", "a container's network with connectivity checks, for `tepui network explain`"),
    ("/networks", "[overlay networks](networks.md)"),
    ("/overview", "summaries for the [console](console.md#for-scripts) and commands"),
    ("/quota", "[quota](sharing.md#for-scripts) of roles"),
    ("/redirect", "redirects to the leading master"),
    ("/registrar(1)/registry", "the agents in the registry, in Mesos' format"),
    ("/reserve", "[reserves resources](reservations.md#calls)"),
    ("/roles", "roles with their weights, quota and resources"),
    ("/secrets", "[secrets](secrets.md)"),
    ("/slaves", "agents and their resources"),
    ("/state", "everything about agents, frameworks and tasks"),
    ("/state-summary", "agents and frameworks with their numbers of tasks"),
    ("/system/stats.json", "load and memory of the host"),
    ("/tasks", "tasks of all frameworks"),
    ("/teardown", "removes a framework"),
    ("/trash", "[destroyed volumes](reservations.md#the-trash) that can be restored"),
    ("/unreserve", "releases reserved resources"),
    ("/version", "versions of tepui and of Mesos' API"),
    ("/virtual_addresses", "[virtual IPs](virtual-addresses.md) and their backends"),
    ("/volumes", "[named volumes](volumes.md#named-volumes) and how many containers use each"),
    ("/weights", "[weights](sharing.md#for-scripts) of roles"),
];

/// The files that dispatch the operator calls of each server. Both also use `lib/serving/src/process_api.rs`.
const HANDLERS: [(&str, &[&str]); 2] = [
    ("master", &["operator.rs", "maintenance.rs", "reservations.rs"]),
    ("agent", &["operator.rs", "show.rs"]),
];

fn description(path: &str) -> &'static str {
    let covers = |prefix: &str| path == prefix || path.starts_with(&format!("{prefix}/"));
    let entry = DESCRIPTIONS.iter().rev().find(|(prefix, _)| covers(prefix));
    entry.or_fail(format!("an entry for {path} in DESCRIPTIONS")).1
}

fn write_paths(page: &mut String) {
    let master = routes::paths_of("master");
    let agent = routes::paths_of("agent");
    for path in master.iter().chain(&agent).collect::<BTreeSet<_>>() {
        let servers = match (master.contains(path), agent.contains(path)) {
            (true, true) => "both",
            (true, false) => "master",
            (false, _) => "agent",
        };
        let _ = writeln!(page, "| `{path}` | {servers} | {} |", description(path));
    }
}

/// The variants of `Type` that a server's handlers name, in upper case: `GETSTATE` for GET_STATE.
fn handled_calls(server: &str, files: &[&str]) -> BTreeSet<String> {
    let own = files.iter().map(|file| format!("{server}/src/api/{file}"));
    let mut handled = BTreeSet::new();
    for file in own.chain(["lib/serving/src/process_api.rs".to_owned()]) {
        let text = fs::read_to_string(repository().join(&file)).or_fail(&file);
        let variants = text.split("Type::").skip(1);
        let names = variants.filter_map(|rest| rest.split(|c: char| !c.is_ascii_alphabetic()).next());
        handled.extend(names.map(str::to_uppercase));
    }
    handled
}

fn write_calls(page: &mut String) {
    for (server, files) in HANDLERS {
        let handled = handled_calls(server, files);
        let (supported, unsupported): (Vec<_>, Vec<_>) =
            routes::calls_of(server).into_iter().partition(|name| handled.contains(&name.replace('_', "")));
        for (status, calls) in [("supported", supported), ("501 Not Implemented", unsupported)] {
            if !calls.is_empty() {
                let _ = writeln!(page, "| {server} | {status} | {} |", calls.join(", "));
            }
        }
    }
}

#[test]
fn the_page_of_endpoints_is_current() {
    let mut page = HEAD.to_owned();
    write_paths(&mut page);
    page.push_str(CALLS_HEAD);
    write_calls(&mut page);
    let path = repository().join(PATH);
    if std::env::var_os("UPDATE").is_some() {
        fs::write(&path, &page).or_fail(path.display());
    }
    let written = fs::read_to_string(&path).unwrap_or_default();
    let differs = page.lines().zip(written.lines()).find(|(now, then)| now != then);
    assert!(written == page, "{PATH} is stale; UPDATE=1 rewrites it. First difference: {differs:?}");
}
