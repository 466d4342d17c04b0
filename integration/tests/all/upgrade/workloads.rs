//! The apps that must not notice the upgrade, and their steady clients.

use std::collections::BTreeSet;
use std::fs;

use integration::OrFail;
use integration::images::{Layer, Packing, busybox};

use super::cluster::Cluster;
use crate::server::shop::Shop;
use crate::server::traffic::{Https, Traffic};

/// Has busybox and `ledger`, and is in the servers' registry.
pub const IMAGE: &str = "tepui.internal/ledger:1";
/// The volume to which the steady client writes.
pub const VOLUME: &str = "/ledger/data";
/// Prefix of the ids of the tasks that must keep running. Features have their own tasks at other paths.
const STEADY_TASKS: [&str; 4] = ["earlier_", "ledger_", "plain_", "shop_"];
const COMPOSE_FILE: &str = "services:
  db:
    image: IMAGE
    command: ledger db
    volumes: [data:/data]
    ports: ['3000:80']
    healthcheck: {test: [CMD, wget, -qO-, 'http://127.0.0.1/'], interval: 2s, retries: 600}
    deploy: {placement: {constraints: [node.hostname == a0]}}
  web:
    image: IMAGE
    command: ledger web
    ports: ['3001:80']
    depends_on: [db]
    deploy: {placement: {constraints: [node.hostname == a1]}}
volumes:
  data:
";
/// Services whose files, addresses, networks, mounts, home agent and health check depend on the rules of the translation.
const EARLIER_FILE: &str = "services:
  tool:
    image: IMAGE
    command: sleep 9999${EDIT:-}
    volumes: ['../key:/key', '/etc:/host:ro']
    healthcheck: {test: 'true', interval: 1s}
    networks: {fixed: {ipv4_address: 172.28.0.9}}
    deploy: {resources: {limits: {memory: 64M}}}
  worker:
    image: IMAGE
    command: sleep 9999${EDIT:-}
    stop_grace_period: 1s
    stdin_open: true
    restart: always
    networks: [front, back]
    volumes:
      - ${PWD}/earlier/spool:/spool
      - ./data:/data
      - ./data/inner:/inner
      - {type: tmpfs, target: /scratch, read_only: true}
    deploy: {resources: {limits: {memory: 64M}}}
networks:
  fixed: {ipam: {config: [{subnet: 172.28.0.0/24}]}}
  front:
  back: {internal: true}
";
/// The release takes this service for one of Swarm, and restarts it after a failure. This version does neither.
const PLAIN_FILE: &str = "services:
  script: {image: IMAGE, command: sleep 9999, stop_signal: SIGKILL, mem_limit: 32m, deploy: {replicas: 1}}
";

/// The native app `/shop/web` behind the ingress, and the stack `ledger` with a service on each agent.
pub struct Workloads<'a> {
    shop: Shop<'a>,
    tasks: BTreeSet<String>,
    /// Number of lines that `db` has acknowledged.
    writes: usize,
}

pub struct Clients {
    readers: Vec<Traffic>,
    writer: Traffic,
}

/// A request to a published port of an agent.
fn published(cluster: &Cluster<'_>, agent: usize, port: u16, path: &str) -> Https {
    Https::get(&cluster.site.user, &format!("http://{}{path}", cluster.agents[agent].network.socket(port)))
}

fn steady_tasks(ids: &str) -> BTreeSet<String> {
    let is_steady = |id: &&str| STEADY_TASKS.iter().any(|prefix| id.starts_with(prefix));
    ids.lines().filter(is_steady).map(str::to_owned).collect()
}

/// Writes a Compose project that uses [`IMAGE`] into the user's directory of that name.
#[track_caller]
pub fn write_project(cluster: &Cluster<'_>, name: &str, compose_file: &str) {
    let directory = cluster.site.user.path(name);
    fs::create_dir(&directory).or_fail(name);
    fs::write(directory.join("compose.yaml"), compose_file.replace("IMAGE", IMAGE)).or_fail(name);
}

#[track_caller]
pub fn apply_stack(cluster: &Cluster<'_>, name: &str, compose_file: &str) {
    write_project(cluster, name, compose_file);
    cluster.run(&format!("tepui apply -f {name}"));
}

impl<'a> Workloads<'a> {
    pub fn deploy(cluster: &Cluster<'a>) -> Workloads<'a> {
        let program = env!("CARGO_BIN_EXE_ledger");
        let layer = Layer::new().packed(Packing::Plain).host_programs(program).link("bin/ledger", program);
        busybox().layer(layer).write(&cluster.site.user.path("image"));
        cluster.run(&format!("tepui image push oci:image {IMAGE}"));
        apply_stack(cluster, "ledger", COMPOSE_FILE);
        apply_stack(cluster, "plain", PLAIN_FILE);
        cluster.run("echo key >key; chmod 600 key");
        apply_stack(cluster, "earlier", EARLIER_FILE);
        cluster.run(
            "tepui exec /earlier/worker sh -c 'for dir in spool data inner; do echo $dir >/$dir/file; done'",
        );
        cluster.run("tepui exec /earlier/worker sh -c 'echo root >/file'");
        let shop = Shop::deploy(cluster.site, &cluster.servers[0]);
        for port in [3000, 3001] {
            let agents = cluster.agents.iter().map(|agent| agent.network.socket(port));
            for address in agents {
                cluster
                    .site
                    .wait_for(&format!("curl -fsS --max-time 5 {address}"), |output| output.code == 0);
            }
        }
        let tasks = steady_tasks(&cluster.run("tepui ps --quiet"));
        assert_eq!(tasks.len(), 6, "{tasks:?}");
        Workloads { shop, tasks, writes: 0 }
    }

    /// Starts requests to the ingress and the API of these servers, and to the stack. Each of the latter enters at the
    /// agent that doesn't have the service, so it also crosses the overlay network.
    pub fn start_clients(&self, cluster: &Cluster<'_>, servers: impl Iterator<Item = usize>) -> Clients {
        let mut readers: Vec<Traffic> =
            servers.flat_map(|server| self.shop.start_traffic(&cluster.servers[server])).collect();
        let db = self.tasks.iter().find(|id| id.starts_with("ledger_db")).or_fail("the task of db");
        // `web` resolves the name `db` for each request.
        readers.push(Traffic::start(published(cluster, 0, 3001, "/via/db"), db));
        let write = published(cluster, 1, 3000, "/1").with("--request", "POST");
        Clients { readers, writer: Traffic::start(write, db) }
    }

    /// Stops the clients, and checks their requests, their writes and the tasks.
    #[track_caller]
    pub fn assert_undisturbed(&mut self, cluster: &Cluster<'_>, clients: Clients) {
        clients.readers.into_iter().for_each(Traffic::assert_none_failed);
        self.writes += clients.writer.count_successes();
        self.assert_has_all_writes(cluster);
        assert_eq!(steady_tasks(&cluster.run("tepui ps --quiet")), self.tasks, "a task has restarted");
        cluster.servers.iter().for_each(|server| self.shop.assert_undisturbed(server));
    }

    #[track_caller]
    fn assert_has_all_writes(&self, cluster: &Cluster<'_>) {
        let lines = cluster.run("tepui exec /ledger/db cat /data/lines");
        assert!(lines.lines().all(|line| line == "1"), "{lines}");
        assert_eq!(lines.lines().count(), self.writes, "the volume's lines and the acknowledged writes");
    }

    /// Checks that this version replaces the tasks that the release has started, on their volumes.
    #[track_caller]
    pub fn assert_restarts_with_its_data(self, cluster: &Cluster<'_>) {
        let host = || cluster.run("tepui compose -f earlier ps | grep -ow 'a[01]'");
        let seen = || cluster.run("tepui exec /earlier/tool sh -c 'stat -c %a /key; hostname -i'");
        let before = host();
        cluster.run("tepui diff -f ledger && tepui diff -f earlier && tepui apply -f earlier");
        assert_eq!(steady_tasks(&cluster.run("tepui ps --quiet")), self.tasks, "a task has restarted");
        assert_eq!(seen(), "600\n172.28.0.9");

        // The release has created this root.
        cluster.run("tepui compose -f earlier restart worker");
        assert_eq!(cluster.run("tepui exec /earlier/worker cat /file"), "root");

        cluster.run("EDIT=0 tepui apply -f earlier && EDIT=0 tepui diff -f earlier");
        // The update discards the root, and each mount keeps its mode and data.
        cluster.run("tepui exec /earlier/worker test ! -e /file");
        cluster.run("tepui app show /earlier/tool --json | grep tepui.propagation");
        cluster.run("tepui exec /earlier/tool test -e /.dockerenv");
        let refusal = cluster.run("! tepui exec /earlier/worker touch /scratch/file 2>&1");
        assert!(refusal.contains("Read-only file system"), "{refusal}");
        let files = cluster.run("tepui exec /earlier/worker cat /spool/file /data/file /inner/file");
        assert_eq!(files, "spool\ndata\ninner");
        assert_eq!(seen(), "600\n172.28.0.9");
        assert_eq!(host(), before);

        cluster.run("tepui compose -f ledger restart");
        let tasks = steady_tasks(&cluster.run("tepui ps --quiet"));
        assert_eq!(tasks.difference(&self.tasks).count(), 4, "{tasks:?}");
        self.assert_has_all_writes(cluster);
        self.shop.assert_restarts_with_its_data(&cluster.servers[0]);
        assert_policy_stays_until_up(cluster);
    }
}

fn assert_policy_stays_until_up(cluster: &Cluster<'_>) {
    let is_worker = || cluster.run("tepui app show /plain/script --json").contains("tepui.stack.worker");
    cluster.run("tepui compose -f plain restart");
    assert!(!is_worker());

    cluster.site.user.try_run("tepui diff -f plain").expect(1);
    cluster.run("tepui compose -f plain up -d");
    assert!(is_worker());
}
