//! Finds substitutes for the published ports of a stack that are taken. A substitute is stored in its port mapping.

use std::collections::{BTreeMap, BTreeSet};

use api::published::{self, PUBLISH_LABEL, Published, REQUESTED_LABEL};
use client::{Master, Permissions, escape};
use compose::Location;
use compose::stack::{Kind, Stack};
use futures_util::future::join_all;
use model::services::{MAX_CHECKED_PORTS, PortReport, is_reserved_port};
use security::access::Rule;
use serde_json::Value;

use super::agents::AgentState;
use super::snapshot::{Key, Snapshot};
use super::{Findings, MAX_PARALLEL};

/// 8080 becomes 18080.
const SUBSTITUTE_OFFSET: u16 = 10_000;
/// Number of substitutes that are tried for a port.
const MAX_SUBSTITUTES: u16 = 200;

/// The mappings of an app that are published, with their indexes.
fn published_mappings(app: &Value) -> impl Iterator<Item = (usize, &Value)> {
    let all = app["container"]["portMappings"].as_array().into_iter().flatten().enumerate();
    all.filter(|(_, mapping)| mapping["labels"][PUBLISH_LABEL].is_string())
}

/// A port mapping of the stack.
struct Wish {
    object: usize,
    mapping: usize,
    /// The present candidate, for each protocol.
    ports: Vec<Published>,
    /// Whether the service has it already.
    is_deployed: bool,
    tries: u16,
    /// Why it doesn't get the requested port.
    obstacle: Option<String>,
}

impl Wish {
    fn set(&mut self, port: u16) {
        self.ports.iter_mut().for_each(|one| one.port = port);
    }

    /// Moves on to the next substitute.
    fn reject(&mut self, why: String) {
        let requested = self.ports[0].requested;
        let has_room = requested < u16::MAX - SUBSTITUTE_OFFSET - MAX_SUBSTITUTES;
        self.set(
            self.tries + if has_room { requested + SUBSTITUTE_OFFSET } else { requested - SUBSTITUTE_OFFSET },
        );
        self.tries += 1;
        self.obstacle.get_or_insert(why);
    }
}

/// The published mappings, beginning with those that are deployed.
fn wishes(stack: &Stack, snapshot: &Snapshot) -> Vec<Wish> {
    let mut all = Vec::new();
    for (object, app) in stack.objects.iter().enumerate() {
        let before = snapshot.find(app).map(|deployed| published::of_app(&deployed.json)).unwrap_or_default();
        for (mapping, json) in published_mappings(&app.definition) {
            let ports = published::of_mapping(json);
            let Some(first) = ports.first().copied() else { continue };
            let mut wish = Wish { object, mapping, ports, is_deployed: false, tries: 0, obstacle: None };
            let kept = before.iter().filter(|old| Published { port: old.requested, ..**old }.overlaps(first));
            if let Some(old) =
                kept.min_by_key(|old| (old.target != first.target, old.address != first.address))
            {
                wish.set(old.port);
                wish.is_deployed = wish.ports.iter().all(|port| before.contains(port));
            }
            all.push(wish);
        }
    }
    all.sort_by_key(|wish| !wish.is_deployed);
    all
}

/// What is known about the cluster's ports.
#[derive(Default)]
struct Usage {
    is_restricted: bool,
    /// The ports of other apps, with their ids.
    others: Vec<(Published, String)>,
    /// The ports of the apps that are replaced, which agents report as taken.
    own: Vec<Published>,
    /// The ports that agents were asked about, with a host that has each in use.
    on_hosts: BTreeMap<String, Option<String>>,
}

fn name(port: Published) -> String {
    format!("{}/{}", port.publication(), port.protocol())
}

impl Usage {
    fn of(stack: &Stack, snapshot: &Snapshot, prunes: bool) -> Usage {
        let defined: BTreeSet<Key> = stack.objects.iter().map(Key::of).collect();
        let mut usage = Usage::default();
        for (key, app) in snapshot.objects.iter().filter(|(key, _)| key.kind == Kind::App) {
            let ports = published::of_app(&app.json).into_iter();
            if defined.contains(key) || prunes && app.owner() == Some(stack.name.as_str()) {
                usage.own.extend(ports);
            } else {
                usage.others.extend(ports.map(|port| (port, key.id.clone())));
            }
        }
        usage
    }

    fn obstacle(&self, port: Published, chosen: &[(Published, String)]) -> Option<String> {
        if self.is_restricted && is_reserved_port(port.port) {
            return Some("is reserved for administrators".to_owned());
        }
        if let Some((_, id)) = self.others.iter().chain(chosen).find(|(other, _)| other.overlaps(port)) {
            return Some(format!("is taken by {id}"));
        }
        let host = self.on_hosts.get(&name(port))?.as_ref()?;
        (!self.own.iter().any(|own| own.overlaps(port))).then(|| format!("is in use on {host}"))
    }

    /// Gives each wish the first port without a known obstacle. Returns those that agents have yet to confirm.
    fn choose(&self, stack: &Stack, wishes: &mut [Wish]) -> Vec<String> {
        let mut chosen = Vec::new();
        let mut unconfirmed = Vec::new();
        for wish in wishes {
            while !wish.is_deployed
                && wish.tries <= MAX_SUBSTITUTES
                && let Some(why) = wish.ports.iter().find_map(|port| self.obstacle(*port, &chosen))
            {
                wish.reject(why);
            }
            chosen.extend(wish.ports.iter().map(|port| (*port, stack.objects[wish.object].id.clone())));
            unconfirmed.extend(
                wish.ports.iter().map(|port| name(*port)).filter(|name| !self.on_hosts.contains_key(name)),
            );
        }
        unconfirmed
    }
}

/// The reports of the reachable agents, with their host names. The others list a taken port as a problem later.
async fn ask(master: &Master, agents: &[AgentState], ports: &[String]) -> Vec<(String, PortReport)> {
    let mut reports = Vec::new();
    for ports in ports.chunks(MAX_CHECKED_PORTS) {
        let path = format!("/ports?ports={}", escape(&ports.join(",")));
        for agents in agents.chunks(MAX_PARALLEL) {
            reports.extend(
                join_all(agents.iter().map(|state| ask_one(master, state, &path)))
                    .await
                    .into_iter()
                    .flatten(),
            );
        }
    }
    reports
}

async fn ask_one(master: &Master, state: &AgentState, path: &str) -> Option<(String, PortReport)> {
    let client = master.client_for(&state.agent).ok().filter(|_| state.volumes.is_some())?;
    Some((state.agent.hostname.clone(), client.get(path).await.ok()?))
}

/// Replaces the published ports that are taken, and reports firewalls that close them.
pub(super) async fn assign(
    master: &Master,
    stack: &mut Stack,
    snapshot: &Snapshot,
    agents: &[AgentState],
    prunes: bool,
    findings: &mut Findings,
) -> anyhow::Result<()> {
    let mut wishes = wishes(stack, snapshot);
    if wishes.is_empty() {
        return Ok(());
    }
    let Permissions { policy, .. } =
        master.get(&format!("/access/may?path=/{}", escape(&stack.name))).await?;
    let is_restricted = policy.is_some_and(|policy| !policy.restrictions().allows(Rule::HostNetwork));
    let mut usage = Usage { is_restricted, ..Usage::of(stack, snapshot, prunes) };
    let mut reports = Vec::new();
    while !usage.choose(stack, &mut wishes).is_empty() {
        let all: Vec<String> = wishes.iter().flat_map(|wish| &wish.ports).map(|port| name(*port)).collect();
        reports = ask(master, agents, &all).await;
        for port in all {
            let host =
                reports.iter().find(|(_, report)| report.taken.contains(&port)).map(|(host, _)| host.clone());
            usage.on_hosts.insert(port, host);
        }
    }
    wishes.iter().for_each(|wish| store(stack, wish, findings));
    let mut closed: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (host, report) in &reports {
        report.remedies.iter().for_each(|remedy| closed.entry(remedy).or_default().push(host));
    }
    for (remedy, hosts) in closed {
        let text =
            format!("the firewall of {} closes published ports; to open them, {remedy}", hosts.join(", "));
        findings.notes.push(Location::default().problem(text));
    }
    Ok(())
}

fn store(stack: &mut Stack, wish: &Wish, findings: &mut Findings) {
    let app = &mut stack.objects[wish.object];
    let chosen = wish.ports[0];
    let Published { port, requested, .. } = chosen;
    if port == requested {
        return;
    }
    let labels = &mut app.definition["container"]["portMappings"][wish.mapping]["labels"];
    labels[PUBLISH_LABEL] = chosen.publication().to_string().into();
    labels[REQUESTED_LABEL] = requested.to_string().into();
    let start = format!("{}: port {requested} {}", app.id, wish.obstacle.as_deref().unwrap_or("was taken"));
    if wish.tries > MAX_SUBSTITUTES {
        return findings
            .errors
            .push(app.location.problem(format!("{start}, and no substitute is free; choose another port")));
    }
    let ingress = match requested {
        80 | 443 => {
            let router = app.id.trim_start_matches('/').replace(['/', '.'], "-");
            format!(
                ". For the ingress on ports 80 and 443, add the label traefik.http.routers.{router}.rule=Host(`example.com`)"
            )
        }
        _ => String::new(),
    };
    findings.warnings.push(app.location.problem(format!("{start}; its substitute is {port}{ingress}")));
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::stack::fixtures::{snapshot, stack};

    fn app(id: &str, ports: &[&str]) -> Value {
        let mapping = |port: &&str| json!({"containerPort": 80, "labels": {PUBLISH_LABEL: port}});
        json!({"id": id, "container": {"portMappings": ports.iter().map(mapping).collect::<Vec<_>>()}})
    }

    /// The definition of `/web` in a cluster with these apps, whose host uses these ports.
    fn assigned(ports: &[&str], deployed: Value, on_host: &[&str]) -> Value {
        let mut stack = stack(json!([app("/web", ports)]));
        let snapshot = snapshot(deployed);
        let mut usage = Usage { is_restricted: true, ..Usage::of(&stack, &snapshot, false) };
        usage.on_hosts.extend(on_host.iter().map(|port| (format!("{port}/tcp"), Some("a1".to_owned()))));
        let mut wishes = wishes(&stack, &snapshot);
        usage.choose(&stack, &mut wishes);
        wishes.iter().for_each(|wish| store(&mut stack, wish, &mut Findings::default()));
        stack.objects.remove(0).definition
    }

    #[test]
    fn taken_ports_get_substitutes_that_last() {
        let ports = ["80", "3000", "4000", "5000", "65535"];
        let first =
            assigned(&ports, json!([app("/other", &["127.0.0.1:3000"])]), &["4000", "14000", "65535"]);
        let numbers: Vec<u16> = published::of_app(&first).iter().map(|one| one.port).collect();
        assert_eq!(numbers, [10_080, 13_000, 14_001, 5000, 55_535]);
        assert_eq!(assigned(&ports, json!([first]), &["13000", "5000"]), first);
    }
}
