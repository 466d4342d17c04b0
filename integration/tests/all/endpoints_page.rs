//! Checks that docs/reference/endpoints.md lists the routes and operator calls of the servers. `UPDATE=1` rewrites it.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;

use integration::docs::repository;
use integration::{OrFail, routes};

use crate::manual::{check_generated, product_sources};

const PATH: &str = "docs/reference/endpoints.md";

const HEAD: &str = "# Endpoints

Generated from the source code. On a server's port 8000, the master's paths are below `/mesos`, an agent's are below
`/agent/ID`, and `/cluster` has no prefix. Mesos' endpoints keep their formats, and also work below `/master` or
`/slave(1)` and with a `.json` suffix. See also the [Marathon and Chronos APIs](../mesos/marathon.md) and the
[gateway's paths](../mesos/components.md#gateway).

## Paths

| Path | Server | Content | Request |
|---|---|---|---|
";

const CALLS_HEAD: &str = "
## Operator calls

The calls of Mesos' v1 operator API, sent to `/api/v1` by POST as JSON or protobuf.

| Server | Status | Calls |
|---|---|---|
";

/// The description of each route. An entry also covers the paths below it that have none of their own.
const DESCRIPTIONS: &[(&str, &str)] = &[
    ("/__processes__", "for tools that expect libprocess"),
    ("/access", "[grants, teams, workload policies and tokens](../security/teams.md)"),
    ("/acme/challenges", "recent ACME challenges of the [gateways](../networking/ingress.md#https)"),
    ("/api/admission", "why the agent would refuse workloads, for dry runs"),
    ("/api/forward", "a TCP connection to a port of a container, for `tepui port-forward`"),
    ("/api/network", "as `/network`, and probes a server that the client names"),
    ("/api/trash", "restores and purges [destroyed volumes](../workloads/volumes.md#delete-and-restore)"),
    (
        "/allocator/offer_constraints_debug",
        "the agents that frameworks exclude by offer constraints, and their suppressed roles",
    ),
    ("/api/v1", "[operator calls](#operator-calls)"),
    ("/api/v1/executor", "the [executor API](../mesos/schedulers.md#custom-executors)"),
    ("/api/v1/resource_provider", "not supported"),
    ("/api/v1/scheduler", "the [scheduler API](../mesos/schedulers.md)"),
    (
        "/api/volumes",
        "creates, fills and deletes [named volumes](../workloads/volumes.md#named-volumes), and compares them and host paths with a project",
    ),
    ("/audit", "the [audit log](../security/audit.md)"),
    ("/stacks", "[records of stacks](../workloads/stacks.md#the-stacks-record)"),
    ("/stacks/releases", "releases of stacks, for those who may change them"),
    ("/claims", "[ownership of names](../security/teams.md#name-ownership)"),
    ("/cluster/audit", "like `/audit`, for tokens, hosts and backups on all servers"),
    ("/cluster/backups", "records that a backup was taken"),
    ("/cluster/binary", "the [running binary](hosts.md#download-of-the-binary); needs no authentication"),
    ("/cluster/ca.pem", "the CA certificate; needs no authentication"),
    ("/cluster/encryption", "[encryption between hosts](../networking/encryption.md)"),
    ("/cluster/hosts", "the hosts that have joined"),
    ("/cluster/images", "the [pushed images](../workloads/builds.md), whose content is below `/v2/`"),
    ("/cluster/install.sh", "the script that installs that binary; needs no authentication"),
    ("/cluster/keys", "[key rotation](../security/keys.md)"),
    (
        "/cluster/local_problems",
        "the [problems](../operations/monitoring.md#problems) of the server that answers",
    ),
    ("/cluster/login", "exchanges a user's join token for a JWT"),
    ("/cluster/metrics", "metrics of problems, backups and ZooKeeper"),
    (
        "/cluster/notifier",
        "what the server that answers has [announced](../operations/monitoring.md#notifications); a POST tests its receivers",
    ),
    ("/cluster/notify_test", "makes every server send a test notification"),
    ("/cluster/servers", "the servers and their states"),
    ("/cluster/snapshot", "the state and keys for a [backup](../operations/backup.md)"),
    ("/cluster/status", "the report of `tepui status`"),
    ("/cluster/targets", "scrape targets for Prometheus' HTTP service discovery"),
    ("/cluster/tokens", "[join tokens](../security/users.md#join-tokens)"),
    ("/cluster/view", "the current servers and storage, for clients"),
    ("/containerizer/debug", "image pulls in progress"),
    ("/containers", "containers and their resource usage"),
    ("/create-volumes", "creates [persistent volumes](../mesos/roles.md#reservations-and-volumes)"),
    ("/destroy-volumes", "destroys persistent volumes"),
    ("/files", "sandboxes and logs"),
    ("/files/logs", "[lists the instances](logs.md#stored-instances) whose logs the client may read"),
    ("/files/search", "[searches a log](logs.md#search) backwards"),
    ("/files/wait", "waits up to five seconds for a task's output"),
    ("/flags", "flags with their values"),
    ("/frameworks", "frameworks and their tasks"),
    ("/health", "200 if the process responds"),
    (
        "/isolation/ingress",
        "gateways announce their ports for [network isolation](../networking/networks.md#network-isolation)",
    ),
    (
        "/images",
        "blobs for [other agents](../workloads/images.md#peer-to-peer-distribution) that have a ticket",
    ),
    ("/images/pull", "[pulls an image on agents](../workloads/images.md#pre-pull-an-image)"),
    ("/ingress/drain", "waits for a task's [open requests](ingress.md#requests) before Marathon stops it"),
    ("/ingress/drain/report", "gateways learn of such tasks, and report when their requests have finished"),
    ("/listeners", "the TCP sockets on which a running task listens"),
    ("/logging/toggle", "the [log level](../operations/monitoring.md#logs)"),
    ("/machine", "starts and stops the maintenance of machines"),
    ("/maintenance", "the [maintenance schedule](../mesos/components.md#maintenance) and its status"),
    ("/metrics", "[metrics](../reference/metrics.md) for Prometheus"),
    ("/metrics/snapshot", "metrics as JSON, with Mesos' keys"),
    ("/monitor/history", "CPU and memory of executors over the [last hour](../operations/console.md)"),
    ("/monitor/statistics", "resource usage of executors"),
    ("/network", "a container's network with connectivity checks, for `tepui network explain`"),
    ("/networks", "[overlay networks](../networking/networks.md)"),
    ("/overview", "summaries for the [console](../operations/console.md) and commands"),
    ("/ports", "whether the `ports`, such as `80/tcp,53/udp`, are in use or closed by the firewall"),
    ("/quota", "[quota](../mesos/roles.md) of roles"),
    ("/redirect", "redirects to the leading master"),
    ("/registrar(1)/registry", "the agents in the master's registry, in Mesos' format"),
    ("/reserve", "[reserves resources](../mesos/roles.md#reservations-and-volumes)"),
    (
        "/roles",
        "roles with their weights, quota and resources; `?shares=PATH` adds the agents, and what the workloads below that path take",
    ),
    ("/secrets", "[secrets](../workloads/secrets.md)"),
    ("/slaves", "agents and their resources"),
    ("/state", "everything about agents, frameworks and tasks"),
    ("/state-summary", "agents and frameworks with their numbers of tasks"),
    ("/system/stats.json", "load and memory of the host"),
    ("/tasks", "tasks of all frameworks"),
    ("/teardown", "removes a framework"),
    ("/traffic", "[requests of apps](ingress.md#traffic-of-an-app) at the ingress"),
    (
        "/trash",
        "[destroyed volumes](../workloads/volumes.md#delete-and-restore) that can be restored, and orphaned directories",
    ),
    ("/unreserve", "releases reserved resources"),
    ("/version", "versions of tepui and of Mesos' API"),
    (
        "/virtual_addresses",
        "[virtual IPs](../networking/service-discovery.md#virtual-ips) and their backends",
    ),
    ("/volumes", "[named volumes](../workloads/volumes.md#named-volumes) and their users"),
    ("/weights", "[weights](../mesos/roles.md) of roles"),
];

/// Parameters and JSON bodies of the routes that Mesos doesn't have.
const REQUESTS: &[(&str, &str)] = &[
    (
        "/access",
        "GET: `after=VERSION` (waits up to 30 s), `followers=true`. POST: `{grant: {who, role, path}}`, \
         `{revoke: {who, path}}`, `{team: {name, add, remove}}` or \
         `{policy: {path, policy: {allow, networks, role} or null}}`, `{unrestricted: {path}}`, `{remove_user: {name}}`",
    ),
    (
        "/access/may",
        "`action`, `path`; returns `name`, `roles`, `default_paths`, `allowed`, `reason`, `policy`",
    ),
    (
        "/access/teams",
        "GET: the bytes that each team stores. POST: `{create: SETTINGS}`, `{update: SETTINGS}` or `{delete: {name}}`, with `force`. Deleting a team or reusing its name needs `checked=true`, which confirms that it has no apps or jobs. SETTINGS has `name`, \
         `members`, `add`, `remove`, `admins`, `quota`, `clear_quota`, `allow`, `deny`, `subnet`, `adopt_secrets`",
    ),
    (
        "/access/tokens",
        "GET. POST: `{name, role, path, valid_seconds}`; `shorten=true` limits it to your own expiry. PATCH: `{revoke: {id}}`, `{revoke_user: {name}}`, `{adopt: {id}}` or `{restored: {keep}}`",
    ),
    ("/audit", "`q`, `state=refused`, `offset`, `limit`; `search=true` with [more filters](audit.md#search)"),
    (
        "/claims",
        "GET; `?holders=/TEAM` lists who has its host names. POST: `share` or `release` with `{name, path}`; \
         `declare` or `check` with `{framework, apps: {PATH: [NAME]}}`; 409 on conflict",
    ),
    ("/cluster/binary", "`platform`, such as `Linux-x86_64`; the header `Tepui-Sha256` has its checksum"),
    ("/cluster/hosts", "GET. DELETE `/ADDRESS?kind=agent` or `server`"),
    (
        "/cluster/images",
        "GET. GET `/missing`. POST `/quota` with `path` and `bytes`. POST `/prune` with `path`, `all` and `dry_run`",
    ),
    (
        "/cluster/keys",
        "GET. POST: `{rotate: {key, overlap_seconds}}` or `{finish: {key}}`. POST `/login` renews a JWT",
    ),
    (
        "/cluster/tokens",
        "GET, POST. DELETE `/ID`. POST `/ID` takes one over. GET `/uses` has the last use of logins",
    ),
    ("/containers", "`footprint=true` adds `tepui_disk_bytes` and `tepui_processes`"),
    (
        "/files/logs",
        "`stack`, `app` or `job`, and `since` and `until` in milliseconds; returns `tasks`, newest first",
    ),
    (
        "/files/search",
        "`path`, `text`, the offsets `start` and `end`, the time `until` in milliseconds, the lines of context \
         `before` and `after`, and the limits `lines`, `line_length` and `bytes`; returns \
         `lines`, and `stop` with the `limit` that was reached and the `offset` that is the next request's `end`",
    ),
    ("/files/wait", "the sandbox's `path`, and the known sizes `stdout` and `stderr`; returns `changed`"),
    (
        "/images/pull",
        "POST: `{image, force, secret, path, agents}`; returns up to 1000 `holders` and each agent's `state`: \
         `pulling` (repeat the request), `present` or `failed` (reported once), `unreachable`, `unsupported`. With \
         `resolve_only`: `image` (digest and configuration), `message`, `is_outage`",
    ),
    (
        "/listeners",
        "`task_id`; returns the addresses that are `open` to the ingress, and the `local` ones; 409 if it isn't running, 501 if the host can't tell",
    ),
    (
        "/monitor/history",
        "`framework_id`, `executor_prefix`; returns `points` with `age` (s), `cpus`, `mem` (MiB)",
    ),
    ("/monitor/statistics", "`footprint`, as for `/containers`"),
    ("/networks", "GET, POST. DELETE `/NAME`"),
    ("/overview/agents", "`q`, `state`, `sort`, `order`, `offset`, `limit`, `agent_id`"),
    ("/overview/offers", "`role`"),
    ("/overview/reservations", "`q`, `agent_id`, `id`, `offset`, `limit`"),
    ("/overview/task", "`task_id`, `framework_id`"),
    (
        "/overview/tasks",
        "`q`, `state` (`live`, `ended`, `all` or a task state), `framework_id`, `agent_id`, `offset`, `limit`",
    ),
    (
        "/secrets",
        "GET; `embed=tasks` adds their tasks. PUT `/PATH` with the value (`allow_empty=true`; `checked=true` for a \
         new `/NAME` that a team has too). DELETE `/PATH`. \
         POST: `{directory, hashes}` (SHA-256); returns keyed `digests`",
    ),
    (
        "/stacks/releases",
        "GET: `name` and `number` return the definitions. Without `number`: the image digests and file copies of each",
    ),
    ("/tasks", "those of Mesos, and `state=live`"),
    ("/traffic", "GET: `path`. Gateways POST their reports"),
    (
        "/volumes",
        "At the master, GET: `path`. POST: `{forget: {path, id, agent_id}}`, or a step of `tepui volume`",
    ),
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

/// The paths below `/cluster`. Several crates add routes there, so there is no single table to read.
fn cluster_paths() -> BTreeSet<String> {
    let mut paths = BTreeSet::new();
    for (_, text) in product_sources() {
        let names =
            text.split("\"/cluster/").skip(1).filter_map(|rest| rest.split(['"', '/', '?', '{']).next());
        paths.extend(names.filter(|name| !name.is_empty()).map(|name| format!("/cluster/{name}")));
    }
    assert!(paths.len() >= 10, "{paths:?}");
    paths
}

fn write_paths(page: &mut String) {
    let master = routes::paths_of("master");
    let agent = routes::paths_of("agent");
    let cluster = cluster_paths();
    for path in master.iter().chain(&agent).chain(&cluster).collect::<BTreeSet<_>>() {
        let servers = match (master.contains(path), agent.contains(path)) {
            (true, true) => "master, agent",
            (true, false) => "master",
            (false, true) => "agent",
            (false, false) => "cluster",
        };
        let request = REQUESTS.iter().find(|(known, _)| known == path).map_or("", |(_, format)| format);
        let _ = writeln!(page, "| `{path}` | {servers} | {} | {request} |", description(path));
    }
}

/// The variants of `Type` that a server's handlers name, in upper case: `GETSTATE` for GET_STATE.
fn handled_calls(server: &str, files: &[&str]) -> BTreeSet<String> {
    let server_files = files.iter().map(|file| format!("{server}/src/api/{file}"));
    let mut handled = BTreeSet::new();
    for file in server_files.chain(["lib/serving/src/process_api.rs".to_owned()]) {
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
fn endpoint_reference_is_up_to_date() {
    let mut page = HEAD.to_owned();
    write_paths(&mut page);
    page.push_str(CALLS_HEAD);
    write_calls(&mut page);
    check_generated(PATH, &page);
}
