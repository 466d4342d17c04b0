//! Finds substitutes for the published ports of a stack that are taken. A substitute is stored in its port mapping.
//!
//! Clients come to depend on a substitute, and the port's holder may be down only for a moment. So a running service
//! returns to its port only on request, or when another service of its stack gives that up. Clients depend on a
//! [real port](super::real_ports) as well, so a substitute for one that the stack has had is a loss.

use std::collections::{BTreeMap, BTreeSet};

use api::Count;
use api::definition::{Definition, Port};
use api::published::{self, PUBLISH_LABEL, Published, REQUESTED_LABEL};
use compose::stack::{Kind, Stack};
use compose::translate::ids;
use compose::{Problem, Project};
use model::services::{PortReport, is_reserved_port};
use security::access::Rule;

use super::default_route::{self, Assignment};
use super::port_holders::{Obstacle, Servers};
use super::real_ports;
use crate::logic::planner::facts::{Facts, Step};
use crate::logic::planner::findings::Findings;
use crate::logic::planner::losses::LossKind;
use crate::logic::planner::options::Options;
use crate::logic::planner::snapshot::{Deployed, Key, Snapshot};

/// 8080 becomes 18080.
const SUBSTITUTE_OFFSET: u16 = 10_000;
/// Number of substitutes that are tried for a port.
const MAX_SUBSTITUTES: u16 = 200;

/// The mappings of an app that are published, with their indexes.
fn published_mappings(app: &Definition) -> impl Iterator<Item = (usize, &Port)> {
    app.port_mappings().iter().enumerate().filter(|(_, mapping)| mapping.label(PUBLISH_LABEL).is_some())
}

/// A port mapping of the stack.
struct Wish {
    /// The id of its app.
    id: String,
    object: usize,
    mapping: usize,
    /// The present candidate, for each protocol.
    ports: Vec<Published>,
    /// Whether the service has it already.
    is_deployed: bool,
    tries: u16,
    /// Why it doesn't get the requested port; none if that is free.
    obstacle: Option<Obstacle>,
}

impl Wish {
    /// Makes `port` the candidate for all protocols of the mapping.
    fn set(&mut self, port: u16) {
        self.ports.iter_mut().for_each(|published| published.port = port);
    }

    fn has_substitute(&self) -> bool {
        self.ports[0].port != self.ports[0].requested
    }

    /// The ports that the files ask for, regardless of a substitute.
    fn requested(&self) -> impl Iterator<Item = Published> {
        self.ports.iter().map(|published| Published { port: published.requested, ..*published })
    }

    /// The name under which agents are asked about a port: `PUBLICATION/PROTOCOL@APP`.
    fn name(&self, port: Published) -> String {
        format!("{}/{}@{}", port.publication(), port.protocol(), self.id)
    }

    fn names(&self) -> impl Iterator<Item = String> {
        self.ports.iter().map(|port| self.name(*port))
    }

    /// The candidate ports, each with the id of the app.
    fn claims(&self) -> impl Iterator<Item = (Published, String)> {
        self.ports.iter().map(|port| (*port, self.id.clone()))
    }

    /// Moves on to the next substitute: `SUBSTITUTE_OFFSET` above the requested port, or below it if that is too high.
    /// Only the first reason is kept.
    fn reject(&mut self, why: Obstacle) {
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
    let mut wishes = Vec::new();
    for (object, app) in stack.objects.iter().enumerate() {
        let deployed_ports = snapshot
            .find(app)
            .map(|deployed| published::of_mappings(deployed.definition.port_mappings()))
            .unwrap_or_default();
        for (mapping, port) in published_mappings(&app.definition) {
            let ports = published::of_mapping(port);
            let Some(first) = ports.first().copied() else { continue };
            let mut wish = Wish {
                id: app.id.clone(),
                object,
                mapping,
                ports,
                is_deployed: false,
                tries: 0,
                obstacle: None,
            };

            // A mapping starts from the port that was deployed for the same request, which may be a substitute.
            // A release has its own substitutes.
            let request = Published { port: first.requested, ..first };
            let kept = deployed_ports
                .iter()
                .filter(|old| Published { port: old.requested, ..**old }.overlaps(request));
            if let Some(old) =
                kept.min_by_key(|old| (old.target != first.target, old.address != first.address))
            {
                wish.set(old.port);
                wish.is_deployed = wish.ports.iter().all(|port| deployed_ports.contains(port));
            }
            wishes.push(wish);
        }
    }

    wishes.sort_by_key(|wish| !wish.is_deployed);
    wishes
}

/// What is known about the cluster's ports.
#[derive(Default)]
struct Usage {
    is_restricted: bool,
    /// The servers' moved ports, if the stack may not have them.
    forbidden: BTreeSet<u16>,
    servers: Servers,
    /// The ports of other apps, with their ids.
    others: Vec<(Published, String)>,
    /// The ids of the stack's own apps among those.
    leftovers: BTreeSet<String>,
    /// The ports of the apps that are replaced, which agents report as taken.
    held: Vec<Published>,
    /// The ports that agents were asked about, with a host that has each in use.
    on_hosts: BTreeMap<String, Option<String>>,
}

impl Usage {
    /// Divides the published ports of all deployed apps into `held`, whose apps the plan defines or prunes, and `others`.
    fn of(stack: &Stack, snapshot: &Snapshot, prunes: bool) -> Usage {
        let defined: BTreeSet<Key> = stack.objects.iter().map(Key::of).collect();
        let mut usage = Usage::default();
        for (key, app) in snapshot.objects.iter().filter(|(key, _)| key.kind == Kind::App) {
            let ports = published::of_mappings(app.definition.port_mappings()).into_iter();
            if defined.contains(key) || (prunes && app.owner() == Some(stack.name.as_str())) {
                usage.held.extend(ports);
            } else {
                usage.others.extend(ports.map(|port| (port, key.id.clone())));
                if app.owner() == Some(stack.name.as_str()) {
                    usage.leftovers.insert(key.id.clone());
                }
            }
        }
        usage
    }

    /// Why a wish can't have this port; `None` if no obstacle is known. `chosen` has the ports that other wishes claim.
    fn obstacle(&self, wish: &Wish, port: Published, chosen: &[(Published, String)]) -> Option<Obstacle> {
        if (self.is_restricted && is_reserved_port(port.port)) || self.forbidden.contains(&port.port) {
            return Some(Obstacle::reserved());
        }
        if let Some((_, id)) = self.others.iter().chain(chosen).find(|(other, _)| other.overlaps(port)) {
            return Some(if self.leftovers.contains(id) {
                Obstacle::leftover(id)
            } else {
                Obstacle::app(id)
            });
        }
        let host = self.on_hosts.get(&wish.name(port))?.as_ref()?;
        (!self.held.iter().any(|held| held.overlaps(port))).then(|| self.servers.obstacle(port, host))
    }

    /// Records for each of these ports on which host it is in use, if any.
    fn learn(&mut self, names: Vec<String>, reports: &[(String, PortReport)]) {
        for name in names {
            let in_use = reports.iter().find(|(_, report)| report.taken.contains(&name));
            self.on_hosts.insert(name, in_use.map(|(host, _)| host.clone()));
        }
    }

    /// Drops the substitutes of ports that the stack gives up, and of free ones whose service `starts_anew`.
    fn reclaim(&self, wishes: &mut [Wish], starts_anew: impl Fn(&Wish) -> bool) {
        let mut chosen: Vec<_> = wishes.iter().flat_map(Wish::claims).collect();
        for wish in wishes.iter_mut().filter(|wish| wish.has_substitute()) {
            let obstacle = wish.requested().find_map(|port| self.obstacle(wish, port, &chosen));
            let is_given_up = wish.requested().any(|port| self.held.iter().any(|held| held.overlaps(port)));
            if obstacle.is_none() && (is_given_up || starts_anew(wish)) {
                wish.set(wish.ports[0].requested);
                chosen.extend(wish.claims());
            }
            wish.obstacle = obstacle;
        }
    }

    /// Gives each wish the first port without a known obstacle. Returns those that agents have yet to confirm.
    fn choose(&self, wishes: &mut [Wish]) -> Vec<String> {
        let mut chosen = Vec::new();
        let mut unconfirmed = Vec::new();
        for wish in wishes {
            // If the servers have moved onto a deployed port, the master refuses the service's next start.
            wish.is_deployed &= !self.forbidden.contains(&wish.ports[0].port);
            while !wish.is_deployed
                && wish.tries <= MAX_SUBSTITUTES
                && let Some(why) = wish.ports.iter().find_map(|port| self.obstacle(wish, *port, &chosen))
            {
                wish.reject(why);
            }
            chosen.extend(wish.claims());
            unconfirmed.extend(wish.names().filter(|name| !self.on_hosts.contains_key(name)));
        }
        unconfirmed
    }
}

/// Replaces the published ports that are taken, shares those of the ingress, and pins services to their addresses. Returns
/// the default routes. A rollback has no `project`.
pub fn assign(
    facts: &Facts,
    stack: &mut Stack,
    project: Option<&Project>,
    skipped: &BTreeSet<usize>,
    options: &Options,
    findings: &mut Findings,
) -> Step<Assignment> {
    let snapshot = &facts.snapshot;
    let mut wishes = wishes(stack, snapshot);
    if wishes.is_empty() {
        return Ok(Assignment::default());
    }

    let assignment = match project {
        Some(project) => default_route::assign(facts, stack, project, options, findings)?,
        None => Assignment::default(),
    };

    let policy = facts.permissions()?.policy.as_ref();
    let is_restricted = policy.is_some_and(|policy| !policy.restrictions().allows(Rule::HostNetwork));
    let servers = facts.servers.clone().with_agents(facts.agents.iter().map(|state| &state.agent));
    let forbidden = if is_restricted { servers.settings.moved_ports() } else { BTreeSet::new() };
    let mut usage = Usage { is_restricted, forbidden, servers, ..Usage::of(stack, snapshot, options.prune) };

    let services: BTreeMap<String, &str> = project
        .into_iter()
        .flat_map(|project| project.services.keys())
        .flat_map(|name| ids(&stack.name, name).map(|id| (id, name.as_str())))
        .collect();
    let service_of = |id: &str| {
        services.get(id).copied().unwrap_or_else(|| id.rsplit('/').next().unwrap_or(id)).to_owned()
    };

    let moved = wishes.iter().filter(|wish| wish.has_substitute());
    let requested_names: Vec<String> =
        moved.flat_map(|wish| wish.requested().map(|port| wish.name(port))).collect();
    let mut reports = facts.port_reports(|_| requested_names.clone())?;
    usage.learn(requested_names, reports);
    let mut former_ports = real_ports::of_deployed(&stack.name, snapshot);
    former_ports.extend(&options.settings.ports);
    usage.reclaim(&mut wishes, |wish| {
        (!wish.is_deployed && former_ports.contains(&wish.ports[0].requested))
            || options.selection.recreates(&service_of(&wish.id))
            || snapshot.find(&stack.objects[wish.object]).is_some_and(Deployed::is_stopped)
    });

    // Repeats until the agents have been asked about every candidate.
    while !usage.choose(&mut wishes).is_empty() {
        let port_names: Vec<String> = wishes.iter().flat_map(Wish::names).collect();
        reports = facts.port_reports(|_| port_names.clone())?;
        usage.learn(port_names, reports);
    }

    for wish in wishes.iter().filter(|wish| !wish.has_substitute()) {
        former_ports.remove(&wish.ports[0].port);
    }
    for wish in &wishes {
        let requested = wish.ports[0].requested;
        // What runs stays as it is, and so does a service that the command leaves out.
        let is_new = !wish.is_deployed && !skipped.contains(&wish.object);
        let is_lost = is_new && former_ports.contains(&requested);
        store(stack, wish, &service_of(&wish.id), is_lost, findings);

        if let Some(problem) = pin_to_address(stack, wish, snapshot, reports) {
            if is_new {
                findings.add_loss(LossKind::Port, requested.to_string(), problem);
            } else {
                findings.warnings.push(problem);
            }
        }
    }
    if let Some(claim) = &assignment.claim {
        claim.withhold_labels(stack);
    }
    Ok(assignment)
}

/// Gives the services of a release the ports that they have now, so that it can be compared with what runs.
pub fn keep_deployed(stack: &mut Stack, snapshot: &Snapshot) {
    for wish in wishes(stack, snapshot) {
        store(stack, &wish, "", false, &mut Findings::default());
    }
    default_route::keep_deployed(stack, snapshot);
}

/// Pins a service to the one host that has the address of its port. Returns why the port won't be published.
fn pin_to_address(
    stack: &mut Stack,
    wish: &Wish,
    snapshot: &Snapshot,
    reports: &[(String, PortReport)],
) -> Option<Problem> {
    let app = &mut stack.objects[wish.object];
    let port = wish.ports[0];
    let address = port.address.filter(|ip| !ip.is_loopback() && !ip.is_unspecified())?;

    let name = wish.name(port);
    let owners = reports.iter().filter(|(_, report)| report.local.contains(&name));
    let owners: Vec<&str> = owners.map(|(host, _)| host.as_str()).collect();
    let deployed = snapshot.find(app).and_then(|deployed| deployed.definition.pinned_host());
    let unreachable_pin =
        deployed.filter(|pin| wish.is_deployed && reports.iter().all(|(host, _)| host != pin));
    let problem = |why: &str| {
        app.location.problem(format!("{}: port {} is not published on {address}, {why}", wish.id, port.port))
    };

    let host = match (&owners[..], unreachable_pin) {
        (&[host], _) | ([], Some(host)) => host,
        ([], None) => {
            let why = "since no reachable agent has that address; correct it, and apply again";
            return Some(problem(why));
        }
        _ => return None,
    };

    if let Some(pinned_host) = app.definition.pinned_host() {
        if pinned_host != host {
            let why = format!("which is on {host}, since the service must run on {pinned_host}");
            return Some(problem(&why));
        }
    } else if app.definition.count() != Count::All {
        let pin = ["hostname", "IS", host].map(str::to_owned);
        app.definition.pin(host);
        for set in stack.placement_sets.iter_mut().filter(|set| set.members.contains(&wish.object)) {
            set.constraints.push(pin.to_vec());
        }
    }
    None
}

/// Writes a substitute port into the labels of its mapping, and reports why the service has it. With `is_lost`, the stack
/// has had the real port.
fn store(stack: &mut Stack, wish: &Wish, service: &str, is_lost: bool, findings: &mut Findings) {
    let recreate = default_route::recreate_command(stack, service);
    let app = &mut stack.objects[wish.object];
    let chosen = wish.ports[0];
    let Published { port, requested, .. } = chosen;
    if let Some(container) = app.definition.container_mut() {
        let labels = container.port_mappings.edit()[wish.mapping].labels.edit();
        // A release may have a substitute that the service has given up since.
        if labels.remove(REQUESTED_LABEL).is_some() || port != requested {
            labels.insert(PUBLISH_LABEL.to_owned(), chosen.publication().to_string().into());
        }
        if port != requested {
            labels.insert(REQUESTED_LABEL.to_owned(), requested.to_string().into());
        }
    }

    if port == requested {
        return;
    }
    let Some(obstacle) = &wish.obstacle else {
        return findings.add_lasting_warning(app.location.problem(format!(
            "{}: port {requested} is free now, but its substitute is still {port}; {recreate} moves it back",
            app.id
        )));
    };

    let headline = format!("{}: port {requested} {}", app.id, obstacle.cause);
    if wish.tries > MAX_SUBSTITUTES {
        return findings.errors.push(
            app.location.problem(format!("{headline}, and no substitute is free; choose another port")),
        );
    }
    if is_lost {
        let remedy = obstacle
            .remedy
            .as_ref()
            .map(|remedy| format!(". To free the port, {remedy}"))
            .unwrap_or_default();
        let text = format!(
            "{headline}, so its clients would no longer reach this stack, which would get {port}{remedy}"
        );
        return findings.add_loss(LossKind::Port, requested.to_string(), app.location.problem(text));
    }
    let has_tcp = wish.ports.iter().any(|published| !published.is_udp);
    if has_tcp && chosen.address.is_none() && default_route::has_label(&app.definition, requested) {
        // The substitute is expected, and is printed with the service's addresses.
        return;
    }

    let advice = match (requested, &obstacle.remedy) {
        (80 | 443, _) => {
            let router = app.id.trim_start_matches('/').replace(['/', '.'], "-");
            format!(
                ". For the ingress on ports 80 and 443, add the label traefik.http.routers.{router}.rule=Host(`example.com`)"
            )
        }
        (_, Some(remedy)) => format!(". To free the port, {remedy}; then run {recreate}"),
        (_, None) => String::new(),
    };
    findings
        .add_lasting_warning(app.location.problem(format!("{headline}; its substitute is {port}{advice}")));
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{snapshot, stack};

    fn app(id: &str, ports: &[&str]) -> Value {
        let mapping = |port: &&str| json!({"containerPort": 80, "labels": {PUBLISH_LABEL: port}});
        json!({"id": id, "container": {"portMappings": ports.iter().map(mapping).collect::<Vec<_>>()}})
    }

    /// The definition of `/web` in a cluster with these apps, whose host uses these ports.
    fn assigned(ports: &[&str], deployed: Value, on_host: &[&str]) -> Definition {
        let mut stack = stack(json!([app("/web", ports)]));
        let snapshot = snapshot(deployed);
        let mut usage =
            Usage { is_restricted: true, forbidden: [28_000].into(), ..Usage::of(&stack, &snapshot, true) };
        usage.on_hosts.extend(on_host.iter().map(|port| (format!("{port}/tcp@/web"), Some("a1".to_owned()))));
        let mut wishes = wishes(&stack, &snapshot);
        usage.reclaim(&mut wishes, |_| false);
        usage.choose(&mut wishes);
        wishes.iter().for_each(|wish| store(&mut stack, wish, "web", false, &mut Findings::default()));
        stack.objects.remove(0).definition
    }

    #[test]
    fn taken_ports_get_substitutes_that_last() {
        let ports = ["80", "3000", "4000", "5000", "65535"];
        let mut other = app("/other", &["127.0.0.1:3000"]);
        other["labels"] = json!({});
        let first = assigned(&ports, json!([other]), &["4000", "14000", "65535"]);
        let numbers: Vec<u16> =
            published::of_mappings(first.port_mappings()).iter().map(|published| published.port).collect();
        assert_eq!(numbers, [10_080, 13_000, 14_001, 5000, 55_535]);
        assert_eq!(assigned(&ports, json!([first]), &["13000", "5000"]), first);
        let renamed = assigned(&ports, json!([first, app("/pruned", &["3000"])]), &["3000"]);
        assert_eq!(published::of_mappings(renamed.port_mappings())[1].port, 3000);
    }

    #[test]
    fn restricted_service_leaves_a_moved_port_of_the_servers() {
        for deployed in [json!([]), json!([app("/web", &["28000"])])] {
            let web = assigned(&["28000"], deployed, &[]);
            assert_eq!(published::of_mappings(web.port_mappings())[0].port, 38_000);
        }
    }

    #[test]
    fn release_gives_up_a_substitute_that_its_service_no_longer_has() {
        let mut release = stack(json!([assigned(&["4000"], json!([]), &["4000"])]));
        keep_deployed(&mut release, &snapshot(json!([app("/web", &["4000"])])));
        assert_eq!(release.objects[0].definition, assigned(&["4000"], json!([]), &[]));
    }

    #[test]
    fn service_is_pinned_to_the_host_of_its_address_even_while_that_is_away() {
        let pinned = |deployed: Value, host: &str, has_address: bool| {
            let mut stack = stack(json!([app("/web", &["192.0.2.1:3000"])]));
            let snapshot = snapshot(deployed);
            let wish = wishes(&stack, &snapshot).remove(0);
            let mut report = PortReport::default();
            if has_address {
                report.local.extend(wish.names());
            }
            pin_to_address(&mut stack, &wish, &snapshot, &[(host.to_owned(), report)]);
            stack.objects.remove(0).definition
        };
        let first = pinned(json!([]), "a1", true);
        assert_eq!(first.pinned_host(), Some("a1"));
        assert_eq!(pinned(json!([first]), "a2", false), first);
        assert_eq!(pinned(json!([first]), "a1", false).pinned_host(), None);
    }
}
