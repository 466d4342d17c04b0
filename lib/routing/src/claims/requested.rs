//! Derives the claims of tasks and frameworks from their descriptions.

use std::collections::{BTreeMap, BTreeSet};

use model::services::Publication;
use model::virtual_addresses;
use wire::v1;

use super::{Claim, Kind};
use crate::dns_labels::{LabelRule, alias_names};
use crate::{default_route, labels};

/// Maximum claims per app.
pub const MAX_PER_APP: usize = 2500;

/// DC/OS: the label with an app's name below `/service/`.
const SERVICE_NAME: &str = "DCOS_SERVICE_NAME";

/// The claims in the labels of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskClaims {
    /// Names that a label asks for. A task is refused if it can't have one.
    pub explicit: BTreeSet<Claim>,
    /// Names that follow from others, such as service ports. A task runs without those that it can't have.
    pub implied: BTreeSet<Claim>,
    /// The limit that the labels exceed, as a message.
    pub excess: Option<String>,
}

impl TaskClaims {
    /// The claims at the gateway. They count whichever group of gateways the labels name.
    pub fn at_gateway(labels: &BTreeMap<String, String>) -> TaskClaims {
        let mut claims = TaskClaims::default();
        claims.explicit.extend(service_name(labels).and_then(Claim::service));
        // Implied, so that an app still starts and serves its own ports after the claim has moved to another one.
        if default_route::is_requested(labels) {
            claims.implied.insert(Claim::catch_all());
        }
        if !labels::has_any(labels) {
            return claims;
        }
        let exposures = labels::read(labels, "*");
        for exposure in &exposures.http {
            for host in &exposure.hosts {
                claims.explicit.insert(Claim::host(host));
                claims.explicit.extend(exposure.paths.iter().map(|path| Claim::path(host, path)));
            }
        }
        for exposure in &exposures.tcp {
            let list = if exposure.is_named { &mut claims.explicit } else { &mut claims.implied };
            list.insert(Claim::port(exposure.listen));
        }
        TaskClaims { excess: exposures.excess, ..claims }
    }

    /// The claims at the gateway, the VIPs and the published ports of a task of the framework with this name.
    pub fn of(
        framework: &str,
        labels: Option<&v1::Labels>,
        discovery: Option<&v1::DiscoveryInfo>,
    ) -> TaskClaims {
        // As for the gateway, the last of several labels with the same key counts.
        let task_labels = labels.into_iter().flat_map(|labels| &labels.labels);
        let by_key = task_labels.map(|label| (label.key.clone(), label.value().to_owned())).collect();
        let mut claims = TaskClaims::at_gateway(&by_key);
        let ports = virtual_addresses::of_task(framework, discovery, labels);
        claims.explicit.extend(ports.iter().map(|(port, _)| Claim::vip(&port.name)));
        claims
            .explicit
            .extend(Publication::of_task(discovery).map(|(published, _)| Claim::port(published.port)));
        claims.with_limit()
    }

    /// Adds the claims of another task of the same pod.
    #[must_use]
    pub fn merge(mut self, other: TaskClaims) -> TaskClaims {
        self.explicit.extend(other.explicit);
        self.implied.extend(other.implied);
        self.excess = self.excess.or(other.excess);
        self.with_limit()
    }

    /// Sets `excess` if there are too many claims. The claims themselves stay.
    fn with_limit(mut self) -> TaskClaims {
        let count = self.explicit.len() + self.implied.len();
        if count > MAX_PER_APP && self.excess.is_none() {
            self.excess = Some(format!(
                "the labels claim {count} host names, paths, ports and VIPs, and the limit is {MAX_PER_APP} per app; \
                 use wildcards and path prefixes, or split the app"
            ));
        }
        self
    }

    pub fn into_all(self) -> BTreeSet<Claim> {
        self.explicit.into_iter().chain(self.implied).collect()
    }
}

/// The paths of the routes that have neither a weight nor a deployment group. With either, a route asks to stand in for
/// that of another app, as a canary or a maintenance page does.
pub fn of_plain_routes(labels: &BTreeMap<String, String>) -> BTreeSet<Claim> {
    let mut claims = BTreeSet::new();
    if labels::deployment_group(labels).is_some() {
        return claims;
    }

    for route in labels::read(labels, "*").http.iter().filter(|route| route.weight <= 0) {
        for host in &route.hosts {
            claims.extend(route.paths.iter().map(|path| Claim::path(host, path)));
        }
    }
    claims
}

/// The name below `/service/` in the labels of a task.
pub fn service_name(labels: &BTreeMap<String, String>) -> Option<&str> {
    labels.get(SERVICE_NAME).map(|name| name.trim_matches('/')).filter(|name| !name.is_empty())
}

/// The DNS names of a task. `discovery` is the name in its `DiscoveryInfo`.
pub fn of_dns_names(framework: &str, task_name: &str, discovery: Option<&str>) -> Vec<Claim> {
    let names = LabelRule::default().task_names(task_name, discovery.filter(|name| !name.is_empty()));
    below_framework(framework, &names)
}

/// The DNS aliases of the task at a path. `aliases` is the value of its label.
pub fn of_aliases(framework: &str, path: &str, aliases: &str) -> Vec<Claim> {
    below_framework(framework, &alias_names(path, aliases))
}

/// The DNS claims `NAME.FRAMEWORK` for these names, without those that are too long.
fn below_framework(framework: &str, names: &[String]) -> Vec<Claim> {
    let framework = LabelRule::default().labels(framework);
    names.iter().filter_map(|name| Claim::in_dns(Kind::Dns, format!("{name}.{framework}"))).collect()
}

/// The DNS name of a framework and, if it has a web page, its names below `/service/`.
pub fn of_framework(info: &v1::FrameworkInfo) -> BTreeSet<Claim> {
    let mut claims = BTreeSet::new();
    if info.webui_url.is_some() {
        let id = info.id.as_ref().map_or("", |id| id.value.as_str());
        claims.extend([id, info.name.as_str()].into_iter().filter_map(Claim::service));
    }
    claims.extend(Claim::in_dns(Kind::Framework, LabelRule::default().labels(&info.name)));
    claims
}
