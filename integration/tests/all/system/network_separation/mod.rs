//! Compose networks separate services on two agents during an update, an agent's restart and a failover.
//!
//! The containers probe each other all the time, by address, and record the results themselves. So no result depends on
//! the agent or server that is down. One stack has its own network, and one is in a team's.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use integration::images::busybox;
use integration::{FreshHost, OrFail, eventually, within};

use crate::server::notifications::kill;
use crate::server::site::{CHANGE_TIMEOUT, Site, Size};
use crate::server::traffic::Https;

const FILES: [(&str, &str); 3] = [
    ("compose.yaml", include_str!("compose.yaml")),
    ("neighbour.yaml", include_str!("neighbour.yaml")),
    ("probe.sh", include_str!("probe.sh")),
];
const OUTSIDE_PORT: u16 = 8099;
/// Timeout of an allowed request.
const REQUEST_SECONDS: u64 = 10;

struct Stack<'a> {
    site: &'a Site,
    name: &'static str,
    file: &'static str,
    /// The published port of `api`.
    port: u16,
    /// What each service probes, as in probe.sh.
    targets: BTreeMap<&'static str, String>,
}

/// How many results a service had at some moment.
struct ResultCount<'a> {
    stack: &'a Stack<'a>,
    service: &'a str,
    count: usize,
}

fn targets(allowed: &[&str], forbidden: &[&str]) -> String {
    let allowed = allowed.iter().map(|address| format!("allowed={address}"));
    let forbidden = forbidden.iter().map(|address| format!("forbidden={address}"));
    allowed.chain(forbidden).collect::<Vec<_>>().join(" ")
}

impl<'a> Stack<'a> {
    fn new(site: &'a Site, name: &'static str, file: &'static str, port: u16) -> Stack<'a> {
        Stack { site, name, file, port, targets: BTreeMap::new() }
    }

    /// A shell line that runs a Compose command.
    fn line(&self, command: &str) -> String {
        let Stack { site, name, file, port, targets } = self;
        let targets_of = |service: &str| targets.get(service).map_or("", String::as_str);
        format!(
            "cd separation && IMAGE=oci:{} PORT={port} PATIENCE={} EDGE_TARGETS='{}' CACHE_TARGETS='{}' TARGETS='{}' \
             tepui compose -f {file} -p {name} {command}",
            site.user.path("separation/image").display(),
            testkit::timeout_secs(REQUEST_SECONDS).as_secs(),
            targets_of("edge"),
            targets_of("cache"),
            targets_of("client"),
        )
    }

    /// Runs a script in a container. It is retried, because the agent or the leader may just have returned.
    #[track_caller]
    fn exec(&self, service: &str, script: &str) -> String {
        let line = self.line(&format!("exec -T {service} sh -c '{script}'"));
        self.site.wait_for(&line, |output| output.code == 0).stdout.trim().to_owned()
    }

    #[track_caller]
    fn container_address(&self, service: &str) -> String {
        self.exec(service, "hostname -i")
    }

    #[track_caller]
    fn service_address(&self, service: &str) -> String {
        self.exec("api", &format!("nslookup -type=a {service}. | sed -n \"s/^Address: //p\" | grep ^24"))
    }

    /// Adds targets to a running container.
    #[track_caller]
    fn probe(&mut self, service: &'static str, allowed: &[&str], forbidden: &[&str]) {
        let earlier = self.targets.remove(service).unwrap_or_default();
        let all = format!("{earlier} {}", targets(allowed, forbidden));
        self.exec(service, &format!("echo {all} >/tmp/next && mv /tmp/next /tmp/targets"));
        self.targets.insert(service, all);
    }

    /// Starts the probes of the services that stay, and chooses those of the next `edge` and `cache`.
    fn start_probes(&mut self, outside: &str) {
        let proxy = self.container_address("proxy");
        let db = self.container_address("db");
        let api = self.service_address("api");
        let cache = self.service_address("cache");
        self.probe("proxy", &[&api, outside], &[&db, &cache]);
        self.probe("db", &[&api], &[&proxy, outside]);
        self.probe("api", &[&proxy, &db, outside], &[]);
        self.targets.insert("edge", targets(&[&proxy, outside], &[&db]));
        self.targets.insert("cache", targets(&[&db], &[&proxy, outside]));
    }

    /// Adds the addresses that `edge` and `cache` have after their update.
    fn probe_new_instances(&mut self) {
        let edge = self.container_address("edge");
        let cache = self.container_address("cache");
        self.probe("proxy", &[&edge], &[&cache]);
        self.probe("db", &[&cache], &[&edge]);
        self.probe("edge", &[], &[&cache]);
    }

    /// Checks a service's results so far, and returns them.
    #[track_caller]
    fn checked_results(&self, service: &str, after: &str) -> Vec<String> {
        let results: Vec<String> =
            self.exec(service, "cat /tmp/results").lines().map(str::to_owned).collect();
        let is_wrong = |line: &&String| line.starts_with("allowed") != line.ends_with("reached");
        let wrong: Vec<&String> = results.iter().filter(is_wrong).collect();
        assert!(wrong.is_empty(), "{service} of {} after {after}: {wrong:#?}", self.name);
        results
    }

    /// Names resolve, the port of `api` answers, and the ingress reaches `db` although its only network is internal.
    #[track_caller]
    fn assert_names_and_ports_work(&self, server: &FreshHost, agents: &[FreshHost]) {
        self.exec("proxy", "timeout 5 wget -qO- api && ! timeout 1 wget -qO- db");
        let user = &self.site.user;
        let mut requests = vec![Https::ingress(user, &format!("db{}.example", self.port), server.network.ip)];
        for agent in agents {
            requests.push(Https::get(user, &format!("http://{}:{}", agent.network.ip, self.port)));
        }
        for request in requests {
            within(CHANGE_TIMEOUT, format!("clients reach {}", self.name), || {
                (request.send().text == "page").then_some(())
            });
        }
    }
}

/// Checks all results so far, and waits until each target has a new one. A restarted container would lack targets.
#[track_caller]
fn assert_results(stacks: &[Stack<'_>], after: &str) {
    let mut counts = Vec::new();
    for stack in stacks {
        for service in stack.targets.keys() {
            let count = stack.checked_results(service, after).len();
            counts.push(ResultCount { stack, service, count });
        }
    }
    for ResultCount { stack, service, count } in counts {
        let targets = &stack.targets[service];
        eventually(format!("{service} of {} has tried {targets} after {after}", stack.name), || {
            let results = stack.checked_results(service, after);
            let recent = results.iter().skip(count).filter_map(|line| line.split(' ').next());
            (recent.collect::<BTreeSet<_>>() == targets.split_whitespace().collect::<BTreeSet<_>>())
                .then_some(())
        });
    }
}

/// Runs a Compose command on all stacks in parallel.
#[track_caller]
fn run_on_all(stacks: &[Stack<'_>], command: &str) {
    let runs: Vec<_> = stacks.iter().map(|stack| stack.site.user.spawn(&stack.line(command))).collect();
    for run in runs {
        run.wait_within(testkit::timeout(CHANGE_TIMEOUT)).expect(0);
    }
}

/// Kills the leader, and starts it again once another server leads.
fn fail_over(site: &Site, servers: &mut [FreshHost]) {
    let query = "tepui status --json | jq -er .leader";
    let address = site.wait_for(query, |output| output.code == 0).stdout;
    let leader = servers.iter_mut().find(|server| server.network.ip.to_string() == address.trim());
    let leader = leader.or_fail("the leader among the servers");
    kill(leader);
    site.wait_for(query, |output| output.code == 0 && output.stdout != address);
    leader.start("tepui server");
}

/// Deploys the stacks, disturbs the cluster, and removes them. The agents are h4 to h6, and may read the user's images.
pub fn assert_separation_holds(
    site: &Site,
    servers: &mut [FreshHost],
    agents: &mut [FreshHost],
    agent_line: &str,
) {
    let user = &site.user;
    let size = Size { servers: servers.len(), agents: agents.len() };
    user.run("mkdir -p separation/outside && echo outside >separation/outside/index.html");
    busybox().write(&user.path("separation/image"));
    for (name, content) in FILES {
        fs::write(user.path(&format!("separation/{name}")), content).or_fail(name);
    }
    let _outside = user.spawn(&format!("exec busybox httpd -f -p {OUTSIDE_PORT} -h separation/outside"));
    user.run("tepui team create acme --members=dev --quota=cpus:2,mem:2GiB");

    let mut stacks = vec![
        Stack::new(site, "vault", "compose.yaml", 3000),
        Stack::new(site, "acme/vault", "compose.yaml", 3001),
    ];
    run_on_all(&stacks, "up --wait");
    for stack in &mut stacks {
        stack.start_probes(&format!("{}:{OUTSIDE_PORT}", user.network.ip));
    }
    let mut neighbour = Stack::new(site, "acme/neighbour", "neighbour.yaml", 0);
    let proxy = stacks[1].container_address("proxy");
    let db = stacks[1].container_address("db");
    neighbour.targets.insert("client", targets(&[&proxy, &db], &[]));
    stacks.push(neighbour);

    // This replaces `edge` and `cache`, and starts the neighbour.
    run_on_all(&stacks, "up --wait");
    stacks[..2].iter_mut().for_each(Stack::probe_new_instances);
    assert_results(&stacks, "the update");

    kill(&agents[1]);
    agents[1].start(agent_line);
    assert_results(&stacks, "the agent's restart");

    fail_over(site, servers);
    site.wait_until_healthy(size);
    for stack in &stacks[..2] {
        stack.assert_names_and_ports_work(&servers[0], &agents[..2]);
    }
    assert_results(&stacks, "the failover");
    run_on_all(&stacks, "down");
}
