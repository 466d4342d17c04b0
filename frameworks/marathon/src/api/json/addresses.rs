//! The JSON of `/overview/addresses`: the ingress host names, VIPs and DNS names of an app. Marathon has no such API.

use core::net::SocketAddr;
use std::collections::{BTreeMap, BTreeSet};

use model::overview::VirtualAddresses;
use model::virtual_addresses::{self, DOMAIN, VirtualName, VirtualPort};
use routing::dns_labels::{ALIASES_LABEL, LabelRule, alias_names};
use routing::labels::{self, EntryPoints, Exposure, HostPattern};
use sdk::launch;
use serde_json::{Value, json};

use crate::logic::PathId;
use crate::logic::spec::Spec;

/// The default domain of the DNS server. Marathon doesn't know if it has another one.
const DNS_DOMAIN: &str = "mesos";

type Labels = BTreeMap<String, String>;

/// Lists the host names and VIPs of an app. A host name comes with a `url` or a `command` that reaches the app, and a
/// named VIP with its `ip`. `gateway` is the ingress address if host names aren't in DNS; `vips` has the cluster's
/// VIPs.
pub fn addresses(
    spec: &Spec,
    framework: &str,
    gateway: Option<SocketAddr>,
    vips: &VirtualAddresses,
) -> Value {
    let tasks = spec.named_tasks();
    let mut entries = Vec::new();
    for task in &tasks {
        let routes = labels::read(&task.labels, "*").http;
        for (host, path) in host_names(&task.labels) {
            entries.push(host_name(scheme(&routes, host, path), host, path, gateway));
        }
    }
    entries.extend(vip_ports(spec, framework).iter().map(|port| vip_json(port, vips)));
    json!({ "addresses": entries })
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

/// The host names in labels for marathon-lb and traefik, each with a path.
fn host_names(labels: &Labels) -> Vec<(&str, &str)> {
    let mut names = Vec::new();
    for (key, value) in labels {
        if let Some(index) = key.strip_prefix("HAPROXY_").and_then(|rest| rest.strip_suffix("_VHOST")) {
            let paths = labels.get(&format!("HAPROXY_{index}_PATH")).map(String::as_str).unwrap_or_default();
            let paths: Vec<&str> = paths.split_whitespace().filter(|path| path.starts_with('/')).collect();
            for host in value.split(',').map(str::trim) {
                names.extend(paths.iter().map(|path| (host, *path)));
                if paths.is_empty() {
                    names.push((host, "/"));
                }
            }
        } else if key.starts_with("traefik.") && key.ends_with(".rule") {
            names.extend(traefik_hosts(value).map(|host| (host, "/")));
        }
    }
    let is_plain = |text: &str, extra_chars: &str| {
        text.chars().all(|c| c.is_ascii_alphanumeric() || extra_chars.contains(c))
    };
    // Hosts and paths become parts of links and commands, so only safe characters are allowed.
    names.retain(|(host, path)| !host.is_empty() && is_plain(host, "-.*") && is_plain(path, "/-._~%"));
    names
}

/// The hosts in a rule such as ``Host(`a`, `b`) && PathPrefix(`/x`)``, in earlier versions `Host:a,b;PathPrefix:/x`.
fn traefik_hosts(rule: &str) -> impl Iterator<Item = &str> {
    let arguments = rule.split("Host").skip(1).filter_map(|rest| rest.strip_prefix(['(', ':']));
    let lists = arguments.filter_map(|rest| rest.split([')', ';']).next());
    let hosts = lists.flat_map(|list| list.split(','));
    hosts.map(|host| host.trim_matches([' ', '`', '\'', '"']))
}

/// `https` if the gateway redirects plain requests for this address.
fn scheme(routes: &[Exposure], host: &str, path: &str) -> &'static str {
    let has_host = |route: &&Exposure| HostPattern::parse(host).is_ok_and(|host| route.hosts.contains(&host));
    let mut matching: Vec<&Exposure> = routes.iter().filter(has_host).collect();
    // The paths of Traefik's rules are not a part of the address.
    let has_path = |route: &&Exposure| route.paths.iter().any(|pattern| pattern.matches(path));
    if matching.iter().any(has_path) {
        matching.retain(has_path);
    }
    let is_plain =
        |route: &&Exposure| route.entry_points != EntryPoints::Https && !route.options.redirects_to_https;
    if matching.is_empty() || matching.iter().any(is_plain) { "http" } else { "https" }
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
    use super::*;
    use crate::logic::spec::PortDefinition;

    fn labels(pairs: &[(&str, &str)]) -> Labels {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn app_addresses_are_derived_from_labels() {
        let definition =
            PortDefinition { labels: labels(&[("VIP_0", "/web:80")]), ..PortDefinition::default() };
        let spec = Spec {
            labels: labels(&[("HAPROXY_0_VHOST", "shop.example,shop.localhost"), ("HAPROXY_0_PATH", "/a")]),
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
        assert_eq!(addresses(&spec, "marathon", None, &known)["addresses"], json!(expected));
        let command = "curl -H 'Host: shop.example' http://127.0.0.1:8081/a";
        let expected = [
            json!({"address": "shop.example/a", "command": command}),
            json!({"address": "shop.localhost/a", "url": "http://shop.localhost:8081/a"}),
            virtual_address,
        ];
        let gateway = "127.0.0.1:8081".parse().ok();
        assert_eq!(addresses(&spec, "marathon", gateway, &known)["addresses"], json!(expected));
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
            let spec = Spec { labels: labels(&pairs), ..Spec::default() };
            let all = addresses(&spec, "marathon", None, &VirtualAddresses::default());
            let urls =
                all["addresses"].as_array().unwrap().iter().filter_map(|address| address["url"].as_str());
            assert_eq!(Vec::from_iter(urls).join(" "), expected);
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
    fn hosts_are_extracted_from_traefik_rules() {
        for (rule, expected) in [
            ("Host(`a.example`) && PathPrefix(`/x`)", &["a.example"][..]),
            ("Host(`a.example`, `b.example`) || Host('c.example')", &["a.example", "b.example", "c.example"]),
            ("Host:a.example, b.example;PathPrefix:/x", &["a.example", "b.example"]),
            ("HostRegexp(`.+`)", &[]),
            ("Host(`a$x`)", &[]),
        ] {
            let labels = labels(&[("traefik.http.routers.x.rule", rule)]);
            let hosts: Vec<&str> = host_names(&labels).into_iter().map(|(host, _)| host).collect();
            assert_eq!(hosts, expected, "{rule}");
        }
    }
}
