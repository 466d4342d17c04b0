//! The JSON of `/overview/addresses`: the ingress host names, VIPs and DNS names of an app. Marathon has no such API.

use core::net::SocketAddr;
use std::cmp::Reverse;
use std::collections::BTreeSet;

use model::TaskState;
use model::overview::VirtualAddresses;
use model::services::STACK_LABEL;
use model::virtual_addresses::{self, DOMAIN, VirtualName, VirtualPort};
use routing::dns_labels::{ALIASES_LABEL, LabelRule, alias_names};
use routing::labels::{Exposure, Exposures, HostPattern, RouteAddress};
use sdk::launch;
use serde_json::{Value, json};

use super::route_conflicts::GROUP;
use crate::logic::spec::Spec;
use crate::logic::{PathId, Version, View};

/// The default domain of the DNS server. Marathon doesn't know if it has another one.
const DNS_DOMAIN: &str = "mesos";
/// Most instances whose ports a client is asked to check.
const MAX_INSTANCES: usize = 3;

/// A running instance of an app's current definition.
pub struct RunningInstance {
    agent_id: String,
    task_id: String,
    host_ports: Vec<u16>,
    started: Option<Version>,
    /// Whether it has passed its checks, and gets requests.
    is_ready: bool,
}

impl RunningInstance {
    /// A port about which a client can ask the agent.
    fn port_json(&self, port: u16) -> Value {
        json!({"agent_id": self.agent_id, "task_id": self.task_id, "port": port})
    }
}

/// Some running instances of an app's current definition, beginning with those that are ready. Of these the newest come
/// first, since they are the last to open their ports.
pub fn running_instances(view: &View, id: &PathId) -> Vec<RunningInstance> {
    let Some((app, goal)) = view.run_spec(id) else { return Vec::new() };
    let mut running = Vec::new();
    for (id, instance) in view.instances_of(id) {
        let record = &instance.record;
        let is_current = app.record.any_config || record.config == goal.config;
        // The containers of a pod share their network, but some may have finished.
        let mut containers =
            instance.spec.tasks().map(|container| container.map(|container| &container.name));
        if is_current
            && instance.shown_state() == TaskState::Running
            && let Some(container) =
                containers.find(|name| name.is_none_or(|name| !record.finished.contains(name)))
        {
            let is_healthy = instance.spec.health_checks.is_empty() || instance.is_alive() == Some(true);
            running.push(RunningInstance {
                agent_id: record.agent.id.to_string(),
                task_id: id.task_id_of(container.map(String::as_str)).as_str().to_owned(),
                host_ports: record.ports.clone(),
                started: record.started,
                is_ready: is_healthy && instance.can_serve(),
            });
        }
    }

    running.sort_by_key(|instance| (!instance.is_ready, Reverse(instance.started)));
    running.truncate(MAX_INSTANCES);
    running
}

/// Lists the open routes and the VIPs of an app. A route comes with a `url` or a `command` that reaches the app, and
/// with the `ports` of the instances that it leads to. A named VIP has its `ip`. `gateway` is the ingress address if
/// host names aren't in DNS; `vips` has the cluster's VIPs.
pub fn addresses(
    spec: &Spec,
    instances: &[RunningInstance],
    framework: &str,
    gateway: Option<SocketAddr>,
    vips: &VirtualAddresses,
) -> Value {
    let mut entries = Vec::new();
    let default_routes = spec.gateway_routes(GROUP);
    for (task, routes) in spec.gateway_routes("*").iter().enumerate() {
        let default_routes = default_routes[task].by_address();
        for (address, route) in open_routes(routes) {
            let is_plain = !address.is_encrypted && !route.options.redirects_to_https;
            let scheme = if is_plain { "http" } else { "https" };
            let mut entry = host_name(scheme, &address.host.to_string(), address.path.text(), gateway);

            let mut ports = Vec::new();
            for instance in instances {
                if let Some(port @ 1..) =
                    spec.gateway_ports(task, &instance.host_ports).listening_port(&route.port)
                {
                    ports.push(instance.port_json(port));
                }
            }
            if !ports.is_empty() {
                entry["ports"] = json!(ports);
            }

            if !default_routes.contains_key(&address) {
                entry["is_in_other_group"] = json!(true);
            }
            entries.push(entry);
        }
    }
    entries.extend(vip_ports(spec, framework).iter().map(|port| vip_json(port, vips)));

    let mut published = Vec::new();
    for instance in instances {
        published.extend(
            spec.published_ports(&instance.host_ports).into_iter().map(|port| instance.port_json(port)),
        );
    }

    let is_starting = !instances.iter().any(|instance| instance.is_ready);
    json!({"addresses": entries, "published": published, "is_starting": is_starting})
}

/// The open routes of a task, once for each host and path: for plain HTTP, unless that is closed or redirects.
fn open_routes(routes: &Exposures) -> Vec<(RouteAddress, &Exposure)> {
    let is_plain = |text: &str, extra_chars: &str| {
        text.chars().all(|c| c.is_ascii_alphanumeric() || extra_chars.contains(c))
    };
    let by_address = routes.by_address();
    let mut open = Vec::new();
    for (address, route) in &by_address {
        let twin = by_address.get(&RouteAddress { is_encrypted: !address.is_encrypted, ..address.clone() });
        let serves =
            |route: &Exposure| route.options.closed_by.is_none() && !route.options.redirects_to_https;
        let is_preferred = match twin {
            None => true,
            Some(plain) if address.is_encrypted => !serves(plain),
            Some(_) => serves(route),
        };
        // Hosts and paths become parts of links and commands, so only safe characters are allowed.
        let is_safe = is_plain(&address.host.to_string(), "-._*") && is_plain(address.path.text(), "/-._~%");
        if is_preferred && is_safe && route.options.closed_by.is_none() && address.host != HostPattern::Any {
            open.push((address.clone(), *route));
        }
    }
    open
}

/// The host names of the apps without instances, at gateways of this group.
pub fn stopped_hosts(view: &View, group: &str) -> BTreeSet<String> {
    let mut hosts = BTreeSet::new();
    for (id, _, goal) in view.run_specs_below(&PathId::root()) {
        if !view.instances_of(id).any(|(_, instance)| instance.has_started()) {
            let routes = goal.spec.gateway_routes(group).into_iter().flat_map(|routes| routes.http);
            hosts.extend(routes.flat_map(|route| route.hosts).map(|host| host.to_string()));
        }
    }
    hosts
}

/// The paths of the stacks' services that have routing labels and are meant to run. Gateways keep their routes for them.
pub fn wanted_services(view: &View) -> Vec<&str> {
    let mut paths = Vec::new();
    for (id, _, goal) in view.run_specs_below(&PathId::root()) {
        let containers = goal.spec.pod.iter().flat_map(|pod| &pod.containers);
        let mut labels = containers.map(|container| &container.labels).chain([&goal.spec.labels]);
        if goal.spec.labels.contains_key(STACK_LABEL)
            && goal.count.number() != Some(0)
            && labels.any(|labels| {
                routing::labels::has_any(labels) || routing::default_route::is_requested(labels)
            })
        {
            paths.push(id.as_str());
        }
    }
    paths
}

/// The DNS names that resolve to an app's instances, beginning with the one that has its path.
pub fn dns_names(id: &PathId, spec: &Spec, framework: &str) -> Vec<String> {
    let rule = LabelRule::default();
    let name = id.task_name();
    let task_names = rule.task_names(&name, Some(&name)).into_iter().rev();
    let aliases = spec.labels.get(ALIASES_LABEL).map(|aliases| alias_names(id.as_str(), aliases));
    let framework = rule.labels(framework);
    task_names
        .chain(aliases.into_iter().flatten())
        .map(|name| format!("{name}.{framework}.{DNS_DOMAIN}"))
        .collect()
}

/// The VIP ports of an app.
pub fn vip_ports(spec: &Spec, framework: &str) -> BTreeSet<VirtualPort> {
    let ports = spec.named_tasks().into_iter().flat_map(|task| {
        virtual_addresses::of_task(framework, Some(&task.discovery()), launch::labels(&task.labels).as_ref())
    });
    ports.map(|(port, _)| port).collect()
}

/// The `address` of a VIP port. A named VIP also has its `ip`, if `vips` has one for it.
fn vip_json(port: &VirtualPort, vips: &VirtualAddresses) -> Value {
    let VirtualName::Named(name) = &port.name else {
        return json!({"address": with_port(&port.name.to_string(), port.port)});
    };
    let address = with_port(&format!("{name}.{DOMAIN}"), port.port);
    match vips.addresses.iter().find(|vip| vip.name == *name) {
        Some(vip) => json!({"address": address, "ip": with_port(&vip.address, port.port)}),
        None => json!({"address": address}),
    }
}

fn with_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// The JSON of a host name, with a URL or a command that reaches it. Only the HTTP port of `gateway` is known.
fn host_name(scheme: &str, host: &str, path: &str, gateway: Option<SocketAddr>) -> Value {
    let address = format!("{host}{}", path.trim_end_matches('/'));
    // Browsers and curl resolve this name to 127.0.0.1.
    let is_local = host.rsplit('.').next() == Some("localhost");
    match gateway {
        _ if host.contains('*') => json!({"address": address}),
        None => json!({"address": address, "url": format!("{scheme}://{host}{path}")}),
        Some(gateway) if is_local => {
            json!({"address": address, "url": format!("http://{host}:{}{path}", gateway.port())})
        }
        Some(gateway) => {
            let command = format!("curl -H 'Host: {host}' http://{gateway}{path}");
            json!({"address": address, "command": command})
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::logic::spec::PortDefinition;

    fn labels(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    /// An app with two ports.
    fn app(pairs: &[(&str, &str)]) -> Spec {
        Spec {
            labels: labels(pairs),
            port_definitions: Some(vec![PortDefinition::default(); 2]),
            ..Spec::default()
        }
    }

    fn urls(pairs: &[(&str, &str)]) -> String {
        let all = addresses(&app(pairs), &[], "marathon", None, &VirtualAddresses::default());
        let urls = all["addresses"].as_array().unwrap().iter().filter_map(|address| address["url"].as_str());
        Vec::from_iter(urls).join(" ")
    }

    #[test]
    fn app_addresses_are_derived_from_labels() {
        let definition =
            PortDefinition { labels: labels(&[("VIP_0", "/web:80")]), ..PortDefinition::default() };
        let spec = Spec {
            labels: labels(&[
                ("HAPROXY_GROUP", GROUP),
                ("HAPROXY_0_VHOST", "shop.example,shop.localhost"),
                ("HAPROXY_0_PATH", "/a"),
            ]),
            port_definitions: Some(vec![definition]),
            ..Spec::default()
        };
        let known = json!({"addresses": [{"name": "web.marathon", "address": "11.0.0.1"}]});
        let known: VirtualAddresses = serde_json::from_value(known).unwrap();
        let virtual_address = "web.marathon.l4lb.thisdcos.directory:80";
        let virtual_address = json!({"address": virtual_address, "ip": "11.0.0.1:80"});
        let expected = [
            json!({"address": "shop.example/a", "url": "http://shop.example/a"}),
            json!({"address": "shop.localhost/a", "url": "http://shop.localhost/a"}),
            virtual_address.clone(),
        ];
        assert_eq!(addresses(&spec, &[], "marathon", None, &known)["addresses"], json!(expected));
        let command = "curl -H 'Host: shop.example' http://127.0.0.1:8081/a";
        let expected = [
            json!({"address": "shop.example/a", "command": command}),
            json!({"address": "shop.localhost/a", "url": "http://shop.localhost:8081/a"}),
            virtual_address,
        ];
        let gateway = "127.0.0.1:8081".parse().ok();
        assert_eq!(addresses(&spec, &[], "marathon", gateway, &known)["addresses"], json!(expected));
    }

    #[test]
    fn a_route_that_redirects_to_https_has_an_https_url() {
        let rule = ("traefik.http.routers.a.rule", "Host(`a.example`)");
        let redirect = ("traefik.http.middlewares.s.redirectscheme.scheme", "https");
        let other = ("traefik.http.routers.b.rule", "Host(`b.example`)");
        let vhost = ("HAPROXY_0_VHOST", "a.example");
        for (pairs, expected) in [
            (
                vec![rule, other, redirect, ("traefik.http.routers.a.middlewares", "s")],
                "https://a.example/ http://b.example/",
            ),
            (vec![rule, ("traefik.http.routers.a.tls", "true")], "https://a.example/"),
            (vec![vhost, ("HAPROXY_0_REDIRECT_TO_HTTPS", "true")], "https://a.example/"),
        ] {
            assert_eq!(urls(&pairs), expected);
        }
    }

    #[test]
    fn dns_names_follow_path_and_aliases() {
        let spec = Spec { labels: labels(&[(ALIASES_LABEL, "my_db")]), ..Spec::default() };
        assert_eq!(
            dns_names(&PathId::new("/shop/db"), &spec, "marathon"),
            ["db.shop.marathon.mesos", "db-shop.marathon.mesos", "my_db.shop.marathon.mesos"]
        );
        assert_eq!(dns_names(&PathId::new("/web"), &Spec::default(), "Other"), ["web.other.mesos"]);
    }

    #[test]
    fn only_open_routes_have_a_url() {
        const RULE: &str = "traefik.http.routers.x.rule";
        let site = (RULE, "Host(`a.example`)");
        for (pairs, expected) in [
            (vec![(RULE, "Host(`a.example`) && PathPrefix(`/x`)")], "http://a.example/x"),
            (vec![(RULE, "Host(`a.example`) || Host(`b.example`)")], "http://a.example/ http://b.example/"),
            (vec![("traefik.frontend.rule", "Host:a.example;PathPrefix:/x")], "http://a.example/x"),
            (vec![("traefik.frontend.rule", "Host:my.matrix.Host")], "http://my.matrix.host/"),
            (vec![(RULE, "PathPrefix(`/x`)")], ""),
            (vec![(RULE, "Host(`a$x`)")], ""),
            (vec![site, ("traefik.enable", "false")], ""),
            (vec![site, ("traefik.http.routers.x.middlewares", "undefined")], ""),
            (vec![("HAPROXY_2_VHOST", "a.example")], ""),
        ] {
            assert_eq!(urls(&pairs), expected, "{pairs:?}");
        }
    }

    #[test]
    fn a_route_names_the_port_that_it_leads_to() {
        let instances = [RunningInstance {
            agent_id: "a".to_owned(),
            task_id: "t".to_owned(),
            host_ports: vec![31_000, 31_001],
            started: None,
            is_ready: false,
        }];
        let spec = app(&[("HAPROXY_1_VHOST", "a.example")]);
        let all = addresses(&spec, &instances, "marathon", None, &VirtualAddresses::default());
        let ports = json!([{"agent_id": "a", "task_id": "t", "port": 31_001}]);
        assert_eq!([&all["addresses"][0]["ports"], &all["published"]], [&ports, &ports]);
        assert_eq!(all["addresses"][0]["is_in_other_group"], true);
        assert_eq!(all["is_starting"], true);
    }
}
