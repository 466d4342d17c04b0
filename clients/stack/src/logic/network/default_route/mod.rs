//! Gives a Compose service that publishes a port of the ingress the traffic that no route matches there.
//!
//! That is a [label](routing::default_route), which needs the claim `host:*`. A deployed service gets it only with
//! `--force_recreate`, since a firewall may hide its substitute port today. It keeps the label while it publishes the port.

pub mod shadowing;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use api::definition::Definition;
use api::published::{self, PUBLISH_LABEL};
use client::ClaimList;
use compose::Project;
use compose::stack::{Kind, Object, Stack};
use compose::translate::ids;
use routing::claims::{Claim, TaskClaims};
use routing::default_route::{IngressInfo, label_key};
use security::access::Path;

use super::routes::label_texts;
use crate::logic::planner::facts::{Facts, Step};
use crate::logic::planner::findings::Findings;
use crate::logic::planner::options::Options;
use crate::logic::planner::plan::Plan;
use crate::logic::planner::snapshot::{Deployed, Snapshot};

/// A TCP port that an app publishes.
#[derive(Clone, Copy)]
struct TcpPort {
    /// The port in the files, regardless of a substitute.
    number: u16,
    /// The index of its mapping.
    index: usize,
    /// Whether only the instance's own host opens it.
    has_address: bool,
}

/// The TCP ports that an app publishes, once for each number. Mappings without a host address are preferred.
fn tcp_ports(app: &Definition) -> Vec<TcpPort> {
    let mut ports = Vec::new();
    for (index, mapping) in app.port_mappings().iter().enumerate() {
        if mapping.label(PUBLISH_LABEL).is_some()
            && let Some(port) = published::of_mapping(mapping).iter().find(|port| !port.is_udp)
        {
            ports.push(TcpPort { number: port.requested, index, has_address: port.address.is_some() });
        }
    }
    ports.sort_by_key(|port| (port.number, port.has_address));
    ports.dedup_by_key(|port| port.number);
    ports
}

/// Whether an app has the label for a port of the ingress.
pub fn has_label(app: &Definition, port: u16) -> bool {
    app.label(&label_key(port)).is_some()
}

/// Gives the services of a release the default routes that they have now, like their substitute ports. A port that
/// returns has the release's default route, unless another stack has taken that.
pub fn keep_deployed(stack: &mut Stack, snapshot: &Snapshot) {
    for app in &mut stack.objects {
        let deployed_ports =
            snapshot.find(app).map(|deployed| tcp_ports(&deployed.definition)).unwrap_or_default();
        for port in tcp_ports(&app.definition) {
            let is_published =
                deployed_ports.iter().any(|other| other.number == port.number && !other.has_address);
            let is_taken = snapshot.objects.values().any(|other| {
                other.owner() != Some(stack.name.as_str()) && has_label(&other.definition, port.number)
            });
            if (is_published || is_taken) && has_label(&app.definition, port.number) {
                app.definition.labels_mut().remove(&label_key(port.number));
            }
        }
    }
    copy_deployed_labels(stack, snapshot);
}

/// Keeps the default routes of deployed services, for the ports that they still publish.
fn copy_deployed_labels(stack: &mut Stack, snapshot: &Snapshot) {
    for app in &mut stack.objects {
        let Some(deployed) = snapshot.find(app) else { continue };
        for port in tcp_ports(&app.definition).into_iter().filter(|port| !port.has_address) {
            if has_label(&deployed.definition, port.number) && !has_label(&app.definition, port.number) {
                app.definition.set_label(&label_key(port.number), &port.index.to_string());
            }
        }
    }
}

/// Says which ports reach an app through its default routes, and what their substitutes are for.
pub fn summary(app: &Definition, ports: &[u16]) -> String {
    let mut substitutes = published::of_mappings(app.port_mappings());
    substitutes.retain(|port| {
        ports.contains(&port.requested) && port.port != port.requested && port.address.is_none()
    });
    substitutes.sort_by_key(|port| port.requested);
    let verb = if ports.len() == 1 { "reaches" } else { "reach" };
    let mut parts = vec![format!("{} {verb} it for host names without a route", name_ports(ports))];
    for (is_udp, subject) in [(false, "all names"), (true, "UDP only")] {
        let numbers: Vec<u16> =
            substitutes.iter().filter(|port| port.is_udp == is_udp).map(|port| port.port).collect();
        if !numbers.is_empty() {
            parts.push(format!("{subject} at {}", name_ports(&numbers)));
        }
    }
    parts.join("; ")
}

/// `port 80`, or `ports 80 and 443`.
fn name_ports(ports: &[u16]) -> String {
    let numbers: Vec<String> = ports.iter().map(u16::to_string).collect();
    format!("{} {}", if ports.len() == 1 { "port" } else { "ports" }, numbers.join(" and "))
}

/// The default routes that a plan gives to its services.
#[derive(Debug, Default)]
pub struct Assignment {
    pub claim: Option<NewClaim>,
    /// The ports of the ingress that reach each app, by its id.
    pub ports: BTreeMap<String, Vec<u16>>,
}

/// The claim `host:*` that a plan takes.
#[derive(Debug)]
pub struct NewClaim {
    /// The top-level path of the stack.
    pub owner: Path,
    /// A team needs it shared first. Other paths get it with the label.
    pub is_team: bool,
    /// The labels that Marathon would refuse until then.
    withheld: Vec<Label>,
}

#[derive(Debug)]
struct Label {
    object: usize,
    key: String,
    value: String,
}

impl NewClaim {
    /// Removes the new labels of a team until [`NewClaim::add_to`], so that dry runs pass without the claim.
    pub fn withhold_labels(&self, stack: &mut Stack) {
        for label in &self.withheld {
            stack.objects[label.object].definition.labels_mut().remove(&label.key);
        }
    }

    /// Restores the labels. Their services are created or replaced anyway, so no action changes.
    pub fn add_to(self, plan: &mut Plan) {
        for label in &self.withheld {
            plan.stack.objects[label.object].definition.set_label(&label.key, &label.value);
        }
        plan.new_claim = Some(self);
    }

    /// Its line in the plan.
    pub fn describe(&self) -> String {
        let effect = if self.is_team { " (also allows the team routes without a host name)" } else { "" };
        format!("+ claim {} for {}{effect}", Claim::catch_all(), self.owner)
    }
}

/// What the cluster says about the ingress, the claim and the user.
struct IngressStatus {
    ingress: IngressInfo,
    /// The visible paths that have the claim: apps, and top-level paths with which it is shared.
    holders: BTreeSet<Path>,
    is_admin: bool,
    may_edit_owner: bool,
}

/// The holders in a cluster with teams. A stack that is down keeps its names only within its team, so it isn't one.
fn recorded_holders(list: &ClaimList, snapshot: &Snapshot) -> BTreeSet<Path> {
    let name = Claim::catch_all().to_string();
    let rows = list.claims.iter().filter(|row| row.name == name && row.source != "stack");
    // The row of a deleted app stays for a moment.
    let rows = rows.filter(|row| row.source != "app" || snapshot.at_path(&row.path).is_some());
    rows.map(|row| Path::of(&row.path)).collect()
}

/// The holders in a cluster without teams: the apps with a default route, or a route without a host name.
fn labelled_holders(snapshot: &Snapshot) -> BTreeSet<Path> {
    let mut holders = BTreeSet::new();
    for (key, app) in snapshot.objects.iter().filter(|(key, _)| key.kind == Kind::App) {
        if claims_of(&app.definition).into_all().contains(&Claim::catch_all()) {
            holders.insert(Path::of(&key.id));
        }
    }
    holders
}

fn claims_of(app: &Definition) -> TaskClaims {
    TaskClaims::at_gateway(&label_texts(&app.to_json()["labels"]))
}

/// The path that holds the claim for a stack.
pub fn owner_of(stack: &str) -> Path {
    Path::of(&format!("/{stack}")).top_level()
}

/// Adds the labels of default routes, and warns about each published port of the ingress that doesn't reach its service.
pub fn assign(
    facts: &Facts,
    stack: &mut Stack,
    project: &Project,
    options: &Options,
    findings: &mut Findings,
) -> Step<Assignment> {
    let snapshot = &facts.snapshot;
    copy_deployed_labels(stack, snapshot);
    let ports: Vec<TcpPort> = stack.objects.iter().flat_map(|app| tcp_ports(&app.definition)).collect();
    if ports.is_empty() {
        return Ok(Assignment::default());
    }

    let mut services = BTreeMap::new();
    for name in options.selection.resolve(project)? {
        // `compose run` deploys only the dependencies of its service.
        if options.is_one_off && options.selection.named.iter().any(|named| named == name) {
            continue;
        }
        let [id, _] = ids(&stack.name, name);
        services.insert(id, name);
    }

    let ingress = facts.ingress()?;
    if !ports.iter().any(|port| ingress.ports.contains(&port.number)) {
        return Ok(Assignment::default());
    }

    let rights = facts.claim_rights()?;
    let standing = IngressStatus {
        ingress: ingress.clone(),
        holders: if ingress.has_teams {
            recorded_holders(&rights.list, snapshot)
        } else {
            labelled_holders(snapshot)
        },
        is_admin: rights.is_admin,
        may_edit_owner: rights.may_edit_owner,
    };
    Ok(Chooser { standing, snapshot, options, services }.choose(stack, findings))
}

/// The command that replaces a service, in backticks. It names the stack, which need not be the project's default.
pub fn recreate_command(stack: &Stack, service: &str) -> String {
    format!("`tepui compose -p {} up -d --force_recreate {service}`", stack.name)
}

/// Why a service doesn't get a default route.
enum Obstacle {
    HostAddress,
    /// Another path has the claim, or the default route of the port.
    Holder(Path),
    NotAdmin,
    Deployed,
}

/// Decides about the default routes of a stack.
struct Chooser<'a> {
    standing: IngressStatus,
    snapshot: &'a Snapshot,
    options: &'a Options,
    /// The names of the selected services, by the ids of their apps.
    services: BTreeMap<String, &'a str>,
}

impl Chooser<'_> {
    fn choose(&self, stack: &mut Stack, findings: &mut Findings) -> Assignment {
        let owner = owner_of(&stack.name);
        let has_claim = self.has_claim(&owner);
        let is_team = self.standing.ingress.is_team;
        let mut assignment = Assignment::default();

        for object in 0..stack.objects.len() {
            let Some(service) = self.services.get(&stack.objects[object].id) else { continue };
            let mut ports = tcp_ports(&stack.objects[object].definition);
            ports.retain(|port| self.standing.ingress.ports.contains(&port.number));
            for port in ports {
                let obstacle = self.obstacle(stack, &stack.objects[object], service, port);
                let remark = match &obstacle {
                    Some(obstacle) => Some(self.describe(obstacle, stack, service, port.number)),
                    None => self.describe_catch_all(stack, port.number),
                };

                let app = &mut stack.objects[object];
                match remark {
                    Some(remark) => {
                        findings.add_lasting_note(app.location.problem(format!("{}: {remark}", app.id)));
                    }
                    None => assignment.ports.entry(app.id.clone()).or_default().push(port.number),
                }
                if obstacle.is_some() {
                    continue;
                }

                let key = label_key(port.number);
                let value = app.definition.label(&key).map_or_else(|| port.index.to_string(), str::to_owned);
                app.definition.set_label(&key, &value);
                // A cluster without teams records no claims.
                if !has_claim && self.standing.ingress.has_teams {
                    let claim = assignment.claim.get_or_insert_with(|| NewClaim {
                        owner: owner.clone(),
                        is_team,
                        withheld: Vec::new(),
                    });
                    if is_team && !self.is_deployed_with(app, port.number) {
                        claim.withheld.push(Label { object, key, value });
                    }
                }
            }
        }
        assignment
    }

    fn has_claim(&self, owner: &Path) -> bool {
        self.standing.holders.iter().any(|holder| owner.covers(holder))
    }

    fn is_deployed_with(&self, app: &Object, port: u16) -> bool {
        self.snapshot.find(app).is_some_and(|deployed| has_label(&deployed.definition, port))
    }

    fn obstacle(&self, stack: &Stack, app: &Object, service: &str, port: TcpPort) -> Option<Obstacle> {
        if port.has_address {
            return Some(Obstacle::HostAddress);
        }

        let owner = owner_of(&stack.name);
        let has_claim = self.has_claim(&owner);
        if has_claim && self.is_deployed_with(app, port.number) {
            return None;
        }

        if let Some(rival) = self.rival(stack, app, port.number) {
            return Some(Obstacle::Holder(rival));
        }
        // An app says more than the top-level path above it, which sorts first.
        if !has_claim && let Some(holder) = self.standing.holders.last() {
            return Some(Obstacle::Holder(holder.clone()));
        }

        let is_allowed = if has_claim { self.standing.may_edit_owner } else { self.standing.is_admin };
        if !is_allowed {
            return Some(Obstacle::NotAdmin);
        }
        let is_exposure_wanted = self.snapshot.find(app).is_none_or(|deployed| {
            self.options.selection.recreates(service) || (has_claim && adds_port(deployed, port.number))
        });
        (!is_exposure_wanted).then_some(Obstacle::Deployed)
    }

    /// Another app that has the default route of a port, and keeps it.
    fn rival(&self, stack: &Stack, app: &Object, port: u16) -> Option<Path> {
        if let Some(sibling) =
            stack.objects.iter().find(|other| other.id != app.id && has_label(&other.definition, port))
        {
            return Some(Path::of(&sibling.id));
        }
        let mut others = self.snapshot.objects.iter().filter(|(key, deployed)| {
            let is_pruned = self.options.prune && deployed.owner() == Some(stack.name.as_str());
            has_label(&deployed.definition, port)
                && !is_pruned
                && stack.objects.iter().all(|object| object.id != key.id)
        });
        others.find_map(|(key, _)| self.standing.holders.get(&Path::of(&key.id)).cloned())
    }

    /// An app with a route for all hosts, once the stack is deployed.
    fn catch_all_app(&self, stack: &Stack) -> Option<String> {
        let is_catch_all = |app: &Definition| claims_of(app).explicit.contains(&Claim::catch_all());
        if let Some(app) = stack.objects.iter().find(|app| is_catch_all(&app.definition)) {
            return Some(app.id.clone());
        }
        let (key, _) = self.snapshot.objects.iter().find(|(key, deployed)| {
            self.standing.holders.contains(&Path::of(&key.id))
                && stack.objects.iter().all(|object| object.id != key.id)
                && is_catch_all(&deployed.definition)
        })?;
        Some(key.id.clone())
    }

    /// Warns if a route for all hosts comes before a default route.
    fn describe_catch_all(&self, stack: &Stack, port: u16) -> Option<String> {
        let app = self.catch_all_app(stack)?;
        Some(format!(
            "traffic on port {port} of the ingress may not reach it, because {app} has a route without a host name, \
             which comes first and takes all HTTPS connections; give that route a host name"
        ))
    }

    fn describe(&self, obstacle: &Obstacle, stack: &Stack, service: &str, port: u16) -> String {
        let owner = owner_of(&stack.name);
        let recreate = recreate_command(stack, service);
        let why = match obstacle {
            Obstacle::HostAddress => "the port has a host address or `mode: host`".to_owned(),
            Obstacle::Holder(holder) => {
                let team = holder.top_level();
                let remedy = if team != owner && self.standing.holders.contains(&team) {
                    format!("run `tepui claim release 'host:*' {team}`")
                } else {
                    "delete that app, or remove its port or its route without a host name".to_owned()
                };
                format!("{holder} has the claim host:*; to move it, {remedy}, and then run {recreate}")
            }
            Obstacle::NotAdmin if self.has_claim(&owner) => {
                format!("that needs the role edit at {owner}; ask someone with that role to run {recreate}")
            }
            Obstacle::NotAdmin => {
                format!("{owner} doesn't have the claim host:*; ask a cluster admin to run {recreate}")
            }
            Obstacle::Deployed => {
                format!("it was deployed without that; to give it what no route matches, run {recreate}")
            }
        };
        format!("traffic on port {port} of the ingress doesn't reach it, because {why}")
    }
}

/// Whether a port is new for a service that has a default route already. No firewall can be hiding it.
fn adds_port(deployed: &Deployed, number: u16) -> bool {
    let ports = tcp_ports(&deployed.definition);
    ports.iter().any(|port| has_label(&deployed.definition, port.number))
        && ports.iter().all(|port| port.number != number)
}
