//! DC/OS names below `thisdcos.directory`: the names of VIPs, and aliases for records in the cluster's domain.
//!
//! | name | the same as |
//! |---|---|
//! | `web.marathon.dclb.thisdcos.directory` | `web.marathon.l4lb.thisdcos.directory`, a VIP |
//! | `leader.mesos.thisdcos.directory` | `leader.mesos` |
//! | `leader.dcos.thisdcos.directory`, `master.dcos…` | `leader.mesos`, `master.mesos` |
//! | `web.marathon.agentip.dcos.thisdcos.directory` | `web.marathon.slave.mesos` |
//! | `web.marathon.containerip.dcos.thisdcos.directory` | `web.marathon.mesos` |
//! | `web.marathon.autoip.dcos.thisdcos.directory` | `agentip` for tasks with mapped ports, `containerip` for others |
//!
//! All of them exist below `thisdcos.global`, too.

use hickory_proto::rr::Name;
use model::virtual_addresses::DOMAIN;

use super::directory::Directory;
use super::responder::name_of;
use super::zone::{Data, Node};

const ROOTS: [&str; 2] = ["thisdcos.directory", "thisdcos.global"];
const ZONES: [&str; 4] = ["l4lb", "dclb", "mesos", "dcos"];

/// The zones of all these names.
pub(super) fn zones() -> impl Iterator<Item = Name> {
    let zones_under =
        |root: &'static str| ZONES.into_iter().filter_map(move |zone| name_of(&format!("{zone}.{root}")));
    ROOTS.into_iter().flat_map(zones_under)
}

/// The records of a name, which must be in lower case and end with a dot.
pub(super) fn node<'a>(directory: &'a Directory, name: &str) -> Option<&'a Node> {
    let name = name.strip_suffix('.')?;
    let relative_name = ROOTS.into_iter().find_map(|root| name.strip_suffix(root)?.strip_suffix('.'))?;
    let (name, zone) = relative_name.rsplit_once('.').unwrap_or(("", relative_name));
    // The last arm is for `l4lb` and `dclb`, the zones of VIPs.
    match zone {
        "mesos" => own_node(directory, name),
        "dcos" => match name.rsplit_once('.') {
            None if ["leader", "master"].contains(&name) => own_node(directory, name),
            None => None,
            Some((task, kind)) => task_node(directory, task, kind),
        },
        _ => directory.virtual_zone.get(&joined(name, DOMAIN)),
    }
}

/// The records of `relative_name` in the cluster's domain; an empty name is the domain itself.
fn own_node<'a>(directory: &'a Directory, relative_name: &str) -> Option<&'a Node> {
    directory.zone().get(&joined(relative_name, &directory.rules.domain))
}

fn joined(relative_name: &str, domain: &str) -> String {
    if relative_name.is_empty() { format!("{domain}.") } else { format!("{relative_name}.{domain}.") }
}

/// The addresses of a task with a name such as `web.marathon`.
fn task_node<'a>(directory: &'a Directory, name: &str, kind: &str) -> Option<&'a Node> {
    // Names of frameworks have no dot.
    if !name.contains('.') {
        return None;
    }
    let is_at_agent = match kind {
        "agentip" => true,
        "containerip" => false,
        "autoip" => has_services_at_agents(directory, name),
        _ => return None,
    };
    if is_at_agent { own_node(directory, &format!("{name}.slave")) } else { own_node(directory, name) }
}

/// Whether clients reach a port of a task at its agent.
fn has_services_at_agents(directory: &Directory, name: &str) -> bool {
    let suffix = format!(".slave.{}.", directory.rules.domain);
    let is_at_agent = |data: &Data| match data {
        Data::Service { target, .. } => target.ends_with(&suffix),
        Data::Address(_) => false,
    };
    // Names of tasks and frameworks may both have dots, so try each dot as the boundary between them.
    let parts = name.match_indices('.').map(|(dot, _)| (&name[..dot], &name[dot + 1..]));
    let services = parts.flat_map(|(task, framework)| {
        ["tcp", "udp"].map(|protocol| own_node(directory, &format!("_{task}._{protocol}.{framework}")))
    });
    services.flatten().any(|node| node.records().any(is_at_agent))
}

#[cfg(test)]
mod tests;
