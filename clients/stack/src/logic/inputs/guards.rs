//! Reports the services whose routes or ports would open while an input is missing.
//!
//! It compares counts, because the record must have no host names or addresses from variables, and because the host name
//! often changes along with the restriction.

use core::net::Ipv4Addr;

use api::definition::{Definition, Port};
use api::published::{self, INGRESS_ONLY_LABEL};
use compose::{Project, VariableUse};
use model::stack_inputs::{GuardCount, Guards, StackInputs};
use routing::labels::{AllowedNetwork, Exposure, Exposures, Middleware, RouteOptions, TcpExposure};

use super::{Service, files};
use crate::logic::network::routes::routes_of;
use crate::logic::planner::findings::Findings;
use crate::logic::planner::losses::LossKind;

pub(super) fn check(
    project: &Project,
    services: &[Service<'_>],
    last: &StackInputs,
    findings: &mut Findings,
) {
    let missing_files = Vec::from_iter(last.files.difference(&project.inputs.files).map(String::as_str));
    let missing_file =
        (!missing_files.is_empty()).then(|| format!("the file {}", missing_files.join(" or ")));
    // Each checkout may have an override file of its own, and a new port is a common edit.
    let has_forgotten_file = !files::forgotten(project, last).into_iter().all(files::is_override);

    // A router may use the middlewares of any service, and those of a Traefik for which the ingress stands in.
    let service_uses = services.iter().flat_map(|service| service.uses.iter().copied());
    let stand_in = project.stand_in.iter().flat_map(|stand_in| project.variable_uses(&stand_in.service));
    let route_uses = service_uses.filter(|found| found.is_for_ingress()).chain(stand_in);
    let route_cause = missing_file.clone().or_else(|| find_missing(route_uses, project, last));

    for service in services.iter().filter(|service| service.is_replaced && !service.is_one_off) {
        let recorded = last.guards.get(&service.object.id).copied();
        let Some(old) = service.deployed.map(count).or(recorded) else { continue };
        let new = count(&service.object.definition);

        let port_uses = service.uses.iter().copied().filter(|found| found.key == "ports");
        let port_cause = missing_file.clone().or_else(|| find_missing(port_uses, project, last));
        let is_published = has_forgotten_file && new.address.open > old.address.open;
        let changes = [
            (has_opened(old.password, new.password), "a route without its password", &route_cause),
            (has_opened(old.allow_list, new.allow_list), "a route without its allow list", &route_cause),
            (has_opened(old.address, new.address) || is_published, "a port open to everyone", &port_cause),
        ];

        for (is_open, result, cause) in changes {
            if is_open && let Some(cause) = cause {
                let name = service.name;
                let message = format!(
                    "{name} would get {result}, and {cause} of the last deploy is missing; supply it"
                );
                findings.add_loss(LossKind::Open, name, service.object.location.problem(message));
            }
        }
    }
}

/// Names a variable that had a value and is unset, or else its env file if another one takes its place.
fn find_missing<'a>(
    mut uses: impl Iterator<Item = &'a VariableUse>,
    project: &Project,
    last: &StackInputs,
) -> Option<String> {
    uses.find_map(|found| {
        let env_file = last.variables.get(&found.id())?;
        if found.value.is_none() {
            return Some(format!("the variable {}", found.name));
        }
        let is_replaced = !env_file.is_empty() && !found.env_file.is_empty();
        (is_replaced && !project.inputs.env_files.contains(env_file)).then(|| format!("the file {env_file}"))
    })
}

/// Whether a restriction is gone, while its route or port is not.
pub fn has_opened(old: GuardCount, new: GuardCount) -> bool {
    new.guarded < old.guarded && (new.open > old.open || (new.nested < old.nested && new.open > 0))
}

pub fn count(definition: &Definition) -> Guards {
    let tasks = routes_of(definition);
    Guards {
        password: count_routes(&tasks, has_password),
        allow_list: count_routes(&tasks, has_allow_list),
        address: count_ports(definition.port_mappings()),
    }
}

fn has_password(options: &RouteOptions) -> bool {
    options.middlewares.iter().any(|middleware| matches!(middleware, Middleware::Login(_)))
}

fn has_allow_list(options: &RouteOptions) -> bool {
    let admits_all = |network: &AllowedNetwork| {
        network.contains(Ipv4Addr::UNSPECIFIED.into()) && network.contains(Ipv4Addr::BROADCAST.into())
    };
    !options.allowed.is_empty() && !options.allowed.iter().any(admits_all)
}

/// Closed routes don't count.
fn count_routes(tasks: &[Exposures], is_guarded: fn(&RouteOptions) -> bool) -> GuardCount {
    let http = tasks.iter().flat_map(|task| &task.http).filter(|route| route.options.closed_by.is_none());
    let (guarded, open): (Vec<&Exposure>, Vec<&Exposure>) =
        http.partition(|route| is_guarded(&route.options));
    let is_shared = |host| open.iter().any(|route| route.hosts.contains(host));
    let nested = guarded.iter().filter(|route| route.hosts.iter().any(is_shared)).count();

    let tcp = tasks.iter().flat_map(|task| &task.tcp).filter(|route| route.options.closed_by.is_none());
    let (guarded_tcp, open_tcp): (Vec<&TcpExposure>, Vec<&TcpExposure>) =
        tcp.partition(|route| is_guarded(&route.options));
    GuardCount { guarded: guarded.len() + guarded_tcp.len(), nested, open: open.len() + open_tcp.len() }
}

fn count_ports(mappings: &[Port]) -> GuardCount {
    let mut count = GuardCount::default();
    for mapping in mappings {
        let is_dynamic = mapping.host_port.get() == Some(&0) && mapping.label(INGRESS_ONLY_LABEL).is_none();
        match published::of_mapping(mapping).first() {
            Some(port) if port.address.is_some_and(|address| !address.is_unspecified()) => count.guarded += 1,
            Some(_) => count.open += 1,
            None => count.open += usize::from(is_dynamic),
        }
    }
    count
}
