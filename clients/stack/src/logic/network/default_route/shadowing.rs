//! Reports new routes that take traffic from the default route of another project.

use std::collections::BTreeSet;

use api::definition::Definition;
use compose::stack::Object;
use routing::default_route::IngressInfo;
use routing::labels::{EntryPoints, Exposure, HostPattern};

use super::has_label;
use crate::logic::network::routes::routes_of;
use crate::logic::planner::facts::{Facts, Step};
use crate::logic::planner::findings::Findings;
use crate::logic::planner::losses::LossKind;
use crate::logic::planner::plan::Plan;
use crate::logic::planner::snapshot::Snapshot;

/// What a new route takes from a default route, besides the requests that it matches.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Loss {
    /// The route has no host name, and exists for HTTPS.
    AllHttps,
    /// The route is the first for its host name, and serves only some paths.
    OtherPaths(HostPattern),
}

/// Reports each loss that the plan causes. That of other paths is only a note, since the default route may never have
/// served that host name.
pub fn check(facts: &Facts, plan: &Plan, findings: &mut Findings) -> Step<()> {
    let snapshot = &facts.snapshot;
    let selected = plan.stack.objects.iter().filter(|object| !plan.skipped.contains(&object.id));

    for (object, loss) in find_losses(&selected.collect::<Vec<_>>(), snapshot) {
        if let Some(text) = describe(&loss, facts.ingress()?, &plan.stack.name, snapshot) {
            let problem = object.location.problem(format!("{}: {text}", object.id));
            match loss {
                Loss::AllHttps => findings.add_loss(LossKind::Host, HostPattern::Any.to_string(), problem),
                Loss::OtherPaths(_) => findings.add_lasting_note(problem),
            }
        }
    }
    Ok(())
}

fn http_routes(definition: &Definition) -> Vec<Exposure> {
    routes_of(definition).into_iter().flat_map(|task| task.http).collect()
}

fn takes_all_https(route: &Exposure) -> bool {
    route.hosts.contains(&HostPattern::Any) && route.entry_points != EntryPoints::Http
}

/// The losses that deploying these objects causes, each with the object that has the route.
pub(super) fn find_losses<'a>(objects: &[&'a Object], snapshot: &Snapshot) -> Vec<(&'a Object, Loss)> {
    let routes: Vec<Exposure> = objects.iter().flat_map(|object| http_routes(&object.definition)).collect();
    if routes.is_empty() {
        return Vec::new();
    }

    let whole = routes.iter().filter(|route| route.paths.iter().any(|path| path.text() == "/"));
    let whole_hosts: BTreeSet<&HostPattern> = whole.flat_map(|route| &route.hosts).collect();

    let mut losses = Vec::new();
    for &object in objects {
        let routes = http_routes(&object.definition);
        if routes.iter().any(takes_all_https) {
            losses.push((object, Loss::AllHttps));
        }
        let hosts: BTreeSet<HostPattern> = routes.into_iter().flat_map(|route| route.hosts).collect();
        for host in hosts {
            if host != HostPattern::Any && !whole_hosts.contains(&host) {
                losses.push((object, Loss::OtherPaths(host)));
            }
        }
    }

    // Reading the labels of all apps takes a while in a large cluster.
    if !losses.is_empty() {
        let deployed: Vec<Exposure> =
            snapshot.objects.values().flat_map(|deployed| http_routes(&deployed.definition)).collect();
        let routed: BTreeSet<&HostPattern> = deployed.iter().flat_map(|route| &route.hosts).collect();
        losses.retain(|(_, loss)| match loss {
            Loss::AllHttps => !deployed.iter().any(takes_all_https),
            Loss::OtherPaths(host) => !routed.contains(host),
        });
    }
    losses
}

/// The message about a loss, if another project has a default route that it affects. It names only an app that the user may see.
pub(super) fn describe(
    loss: &Loss,
    ingress: &IngressInfo,
    stack: &str,
    snapshot: &Snapshot,
) -> Option<String> {
    // The HTTPS port is the second one.
    let affected = ingress.ports.iter().skip(usize::from(*loss == Loss::AllHttps));
    let victim =
        affected.filter(|&port| ingress.taken_ports.contains(port)).find_map(|port| {
            match snapshot.objects.iter().find(|(_, deployed)| has_label(&deployed.definition, *port)) {
                Some((_, deployed)) if deployed.owner() == Some(stack) => None,
                Some((key, _)) => Some(key.id.as_str()),
                None => Some("another project"),
            }
        })?;

    Some(match loss {
        Loss::AllHttps => format!(
            "its route without a host name stops all HTTPS connections to the default route of {victim}; give the route \
             a host name"
        ),
        Loss::OtherPaths(host) => format!(
            "this is the first route for {host}, so the other paths of that name no longer reach the default route of \
             {victim}, and answer 404"
        ),
    })
}
