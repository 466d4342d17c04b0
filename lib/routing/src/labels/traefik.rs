//! Traefik's labels: the frontends of version 1, and the routers, services and middlewares of later versions.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::limits::MAX_ROUTERS;
use super::traefik_labels::Labels;
use super::traefik_middlewares::MiddlewareReader;
use super::traefik_rule::{self, Alternative};
use super::{
    EntryPoints, Exposure, HostPattern, PathPattern, PortChoice, Problem, Reader, RouteOptions, header_edit,
    is_true, parts, traefik_typos,
};

pub(super) const PREFIX: &str = "traefik.";

/// Prefixes of the Traefik 1 restrictions that the gateway can't enforce.
const UNSUPPORTED: [&str; 3] = ["frontend.auth", "frontend.whitelist", "frontend.redirect.regex"];
/// Words of the names of public entry points, such as `web_secure` and `http-external`.
const PUBLIC_WORDS: &str = "http https web websecure secure insecure ssl tls public external 80 443";

/// Adds the routes of an app's frontends and routers. As in Traefik, an app is enabled unless a label says otherwise.
pub(super) fn read(labels: &BTreeMap<String, String>, reader: &mut Reader) {
    let labels = Labels::new(labels);
    if labels.get("enable").is_some_and(|value| !is_true(value)) {
        return;
    }

    // Traefik 1 has `frontend.rule` and `SEGMENT.frontend.rule`, so each prefix is empty or `SEGMENT.`.
    let frontends = labels.below("").filter_map(|(key, _)| key.strip_suffix("frontend.rule"));
    let frontends: Vec<&str> =
        frontends.filter(|prefix| prefix.is_empty() || prefix.matches('.').count() == 1).collect();
    let router_names = labels.names("http.routers.");
    if frontends.len() + router_names.len() > MAX_ROUTERS {
        return reader.found.exceed(MAX_ROUTERS, "routers");
    }

    let frontends = frontends.into_iter().map(|prefix| Router::first_version(&labels, prefix));
    let mut middlewares = MiddlewareReader::new(&labels);
    let mut misspelt = traefik_typos::check(&labels, &router_names, reader);
    let routers = router_names.into_iter().map(|name| {
        let mut router = Router::named(&labels, name, &mut middlewares);
        if let Some(why) = misspelt.remove(name) {
            router.target = Err(why);
        }
        router
    });

    let mut ranks = Vec::new();
    let mut has_priority = false;
    let first_index = reader.found.http.len();
    for router in frontends.chain(routers) {
        has_priority |= router.given_priority().is_some();
        let rank = router.rank();

        add_router(router, reader);
        if reader.found.excess.is_some() {
            return;
        }
        // Each exposure that this router has added gets its rank.
        ranks.resize(reader.found.http.len() - first_index, rank);
    }

    reader.found.remarks.append(&mut middlewares.remarks);
    // The reading of a router stops at its first mistake.
    if reader.found.problems.is_empty() {
        reader.found.remarks.extend(labels.describe_unused(&middlewares.listed));
    }

    close_outranked(first_index, &ranks, reader);
    leave_https_to_app(&mut reader.found.http[first_index..]);
    if has_priority {
        sort_by_priority(first_index, &ranks, &mut reader.found.http);
    }
}

/// Sorts the unrestricted routes from `first_index` on, since the first wins among those with the same host and path.
fn sort_by_priority(first_index: usize, ranks: &[Rank], exposures: &mut Vec<Exposure>) {
    let mut ranked: Vec<_> = exposures.drain(first_index..).zip(ranks).collect();
    ranked.sort_by_key(|(exposure, rank)| {
        Reverse(if exposure.options.controls_access() { usize::MAX } else { rank.priority })
    });
    exposures.extend(ranked.into_iter().map(|(exposure, _)| exposure));
}

/// Limits a `noop@internal` router to the HTTP port if it would take the HTTPS requests of a router with the same address.
/// In Traefik it has none, since it lacks TLS.
fn leave_https_to_app(exposures: &mut [Exposure]) {
    for index in 0..exposures.len() {
        let noop = &exposures[index];
        if !noop.options.is_noop || noop.entry_points != EntryPoints::All || noop.options.controls_access() {
            continue;
        }
        let serves_https = |other: &Exposure| match other.entry_points {
            EntryPoints::Https => true,
            EntryPoints::All => noop.options.redirects_to_https && !other.options.is_noop,
            EntryPoints::Http => false,
        };
        let has_same_address = |other: &Exposure| {
            noop.hosts.iter().all(|host| other.hosts.contains(host))
                && noop.paths.iter().all(|path| other.paths.contains(path))
        };
        if exposures.iter().any(|other| serves_https(other) && has_same_address(other)) {
            exposures[index].entry_points = EntryPoints::Http;
        }
    }
}

/// A router, or a frontend of Traefik 1.
struct Router<'a> {
    label: String,
    rule: &'a str,
    parse: fn(&str) -> Result<Vec<Alternative>, String>,
    priority: Option<&'a str>,
    entry_points: Option<&'a str>,
    target: Result<Target, String>,
}

impl<'a> Router<'a> {
    fn given_priority(&self) -> Option<usize> {
        self.priority.and_then(|text| text.parse().ok()).filter(|priority| *priority > 0)
    }

    /// Traefik: without a priority the longer rule wins.
    fn rank(&self) -> Rank {
        Rank { label: self.label.clone(), priority: self.given_priority().unwrap_or(self.rule.len()) }
    }

    /// Reads a frontend of Traefik 1. `prefix` is empty or `SEGMENT.`.
    fn first_version(labels: &Labels<'a>, prefix: &str) -> Router<'a> {
        Router {
            label: format!("{PREFIX}{prefix}frontend"),
            rule: labels.get(&format!("{prefix}frontend.rule")).unwrap_or_default(),
            parse: |rule| traefik_rule::parse_first_version(rule).map(|rule| vec![rule]),
            priority: labels.get(&format!("{prefix}frontend.priority")),
            entry_points: labels
                .get(&format!("{prefix}frontend.entrypoints"))
                .or_else(|| labels.get("frontend.entrypoints")),
            target: frontend(labels, prefix),
        }
    }

    /// Reads the labels below `http.routers.NAME`.
    fn named(labels: &Labels<'a>, name: &str, middlewares: &mut MiddlewareReader<'a>) -> Router<'a> {
        Router {
            label: format!("{PREFIX}http.routers.{name}"),
            rule: labels.get(&format!("http.routers.{name}.rule")).unwrap_or_default(),
            parse: traefik_rule::parse,
            priority: labels.get(&format!("http.routers.{name}.priority")),
            entry_points: labels.get(&format!("http.routers.{name}.entrypoints")),
            target: router(labels, name, middlewares),
        }
    }
}

/// How a router handles the requests that match its rule.
struct Target {
    port: PortChoice,
    has_tls: bool,
    options: RouteOptions,
}

/// The router of an exposure.
#[derive(Clone)]
struct Rank {
    label: String,
    priority: usize,
}

/// Adds a route for each alternative of a router's rule. They are closed if the router's target is invalid. With an invalid
/// rule or entry point the router is skipped.
fn add_router(router: Router<'_>, reader: &mut Reader) {
    let problem = |why| Problem { label: router.label.clone(), why };
    let entry_points = match entry_points(router.entry_points) {
        Ok(entry_points) => entry_points,
        Err(why) => return reader.skip_route(problem(why), &RouteOptions::default()),
    };

    let target = router.target.unwrap_or_else(|why| Target {
        port: PortChoice::Index(0),
        has_tls: false,
        options: reader.found.close(problem(why)),
    });

    let alternatives = match router.rule {
        "" => Err("a router needs a rule, such as Host(`shop.example`)".to_owned()),
        rule => (router.parse)(rule),
    };
    let alternatives = match alternatives {
        Ok(alternatives) => alternatives,
        Err(why) => return reader.skip_route(problem(why), &target.options),
    };

    for rule in alternatives {
        let mut options = target.options.clone();
        options.stripped.extend(rule.stripped);
        options.forwards_prefix = !options.stripped.is_empty();
        reader.found.add(Exposure {
            hosts: if rule.hosts.is_empty() { vec![HostPattern::Any] } else { rule.hosts },
            paths: if rule.paths.is_empty() { vec![PathPattern::any()] } else { rule.paths },
            port: target.port.clone(),
            entry_points: if target.has_tls { EntryPoints::Https } else { entry_points },
            weight: 0,
            options,
        });
        if reader.found.excess.is_some() {
            return;
        }
    }
}

/// Closes open routes that would get requests which Traefik gives to a restricted router. `ranks` has one entry for each
/// HTTP exposure from `first_index` on.
fn close_outranked(first_index: usize, ranks: &[Rank], reader: &mut Reader) {
    for (index, rank) in ranks.iter().enumerate() {
        let exposures = &reader.found.http[first_index..];
        let exposure = &exposures[index];
        let winner = exposures.iter().zip(ranks).find(|(other, other_rank)| {
            other_rank.priority > rank.priority
                && !exposure.options.controls_access()
                && other.options.controls_access()
                && takes_requests(exposure, other)
        });
        if let Some((_, winner)) = winner {
            let why = format!(
                "{} restricts access and has a higher priority, but the gateway prefers the more specific host and path; \
                 give this router the higher priority, or make their rules distinct",
                winner.label.escape_default()
            );
            reader.found.http[first_index + index].options =
                reader.found.close(Problem { label: rank.label.clone(), why });
        }
    }
}

/// Given the labels of several apps, a router that may get requests from the gateway, and the router of another app to
/// which Traefik gives them.
pub fn find_outranked(apps: &[BTreeMap<String, String>]) -> Option<[String; 2]> {
    let mut routes: Vec<(usize, Rank, Exposure)> = Vec::new();
    for (app, labels) in apps.iter().enumerate() {
        let labels = Labels::new(labels);
        let mut middlewares = MiddlewareReader::new(&labels);
        for name in labels.names("http.routers.").into_iter().take(MAX_ROUTERS) {
            let router = Router::named(&labels, name, &mut middlewares);
            let rank = router.rank();
            let mut reader = Reader::default();
            add_router(router, &mut reader);
            routes.extend(reader.found.http.into_iter().map(|exposure| (app, rank.clone(), exposure)));
        }
    }

    for (app, rank, exposure) in routes.iter().filter(|(_, _, exposure)| !exposure.options.is_noop) {
        let winner = routes.iter().find(|(other_app, other_rank, other)| {
            other_app != app && other_rank.priority > rank.priority && takes_requests(exposure, other)
        });
        if let Some((_, winner, _)) = winner {
            return Some([rank.label.clone(), winner.label.clone()]);
        }
    }
    None
}

/// Whether the gateway gives `exposure` some requests that match `other`, too.
fn takes_requests(exposure: &Exposure, other: &Exposure) -> bool {
    let shares_entry_point = exposure.entry_points == other.entry_points
        || exposure.entry_points == EntryPoints::All
        || other.entry_points == EntryPoints::All;
    if !shares_entry_point {
        return false;
    }
    let any_paths = |test: fn(&PathPattern, &PathPattern) -> bool| {
        exposure.paths.iter().any(|path| other.paths.iter().any(|other| test(path, other)))
    };
    let has_same_host = exposure.hosts.iter().any(|host| other.hosts.contains(host));
    let has_narrower_host =
        exposure.hosts.iter().any(|host| other.hosts.iter().any(|other| is_narrower(host, other)));
    let is_more_specific =
        |path: &PathPattern, other: &PathPattern| path != other && other.matches(path.text());
    let overlaps =
        |path: &PathPattern, other: &PathPattern| path.matches(other.text()) || other.matches(path.text());
    // The gateway prefers the narrower host, and for the same host the more specific path.
    (has_same_host && any_paths(is_more_specific)) || (has_narrower_host && any_paths(overlaps))
}

/// Whether `other` is a wildcard that covers `host` and more.
fn is_narrower(host: &HostPattern, other: &HostPattern) -> bool {
    match (host, other) {
        (HostPattern::Any, _) | (_, HostPattern::Exact(_)) => false,
        (_, HostPattern::Any) => true,
        (HostPattern::Exact(name) | HostPattern::Below(name), HostPattern::Below(domain)) => {
            name.strip_suffix(domain.as_str()).is_some_and(|rest| rest.ends_with('.'))
        }
    }
}

/// Reads a frontend of Traefik 1. `prefix` is empty, or the name of a segment with a dot.
fn frontend(labels: &Labels<'_>, prefix: &str) -> Result<Target, String> {
    // Labels without a segment are the defaults of all segments.
    let get = |name: &str| labels.get(&format!("{prefix}{name}")).or_else(|| labels.get(name));
    let is_set = |key: &&&str| {
        ["", prefix].iter().any(|segment| labels.below(&format!("{segment}{key}")).next().is_some())
    };
    if let Some(key) = UNSUPPORTED.iter().find(is_set) {
        return Err(format!(
            "{key} is not supported; remove it, or use the labels of marathon-lb or Traefik 2"
        ));
    }

    let port = match (get("port"), get("portindex")) {
        (Some(port), _) => PortChoice::parse(port)?,
        (None, Some(index)) => PortChoice::parse(&format!("index:{index}"))?,
        (None, None) => PortChoice::Index(0),
    };

    let sticky = ["backend.loadbalancer.sticky", "backend.loadbalancer.stickiness"];
    let mut options = RouteOptions {
        redirects_to_https: get("frontend.redirect.entrypoint")
            .is_some_and(|name| entry_point(name) == EntryPoints::Https),
        is_sticky: sticky.into_iter().filter_map(get).any(is_true),
        ..protocol_options(get("protocol"))?
    };

    let headers_prefix = format!("{prefix}frontend.headers.");
    let headers: BTreeMap<&str, &str> =
        labels.below("frontend.headers.").chain(labels.below(&headers_prefix)).collect();
    let applied = header_edit::read_traefik(&Vec::from_iter(headers), &mut options)?;
    labels.mark_used("frontend.headers.", applied.iter().copied());
    labels.mark_used(&headers_prefix, applied);
    Ok(Target { port, has_tls: false, options })
}

/// Reads a router of Traefik 2 or 3.
fn router<'a>(
    labels: &Labels<'a>,
    name: &str,
    middlewares: &mut MiddlewareReader<'a>,
) -> Result<Target, String> {
    let prefix = format!("http.routers.{name}.");
    let get = |field: &str| labels.get(&format!("{prefix}{field}"));
    if get("tls.options").is_some_and(|options| own_name(options) != "default") {
        return Err(
            "tls.options may require client certificates, which is not supported; remove it".to_owned()
        );
    }

    let services = labels.names("http.services.");
    let only_service = if services.len() == 1 { services.first().copied() } else { None };
    let named_service = labels.peek(&format!("{prefix}service"));
    let service = named_service.map(own_name).or(only_service).unwrap_or(name).to_ascii_lowercase();
    let balancer_prefix = format!("http.services.{service}.loadbalancer.");

    let mut options = protocol_options(labels.get(&format!("{balancer_prefix}server.scheme")))?;
    middlewares.apply(get("middlewares").unwrap_or_default(), &mut options)?;
    options.is_noop = named_service.is_some_and(|service| service.eq_ignore_ascii_case("noop@internal"));
    if options.is_noop || services.contains(service.as_str()) {
        labels.mark_used(&prefix, ["service"]);
    }
    let port = match labels.get(&format!("{balancer_prefix}server.port")) {
        _ if options.is_noop => PortChoice::None,
        Some(port) => PortChoice::parse(port)?,
        None => PortChoice::Index(0),
    };

    options.is_sticky = labels
        .below(&format!("{balancer_prefix}sticky"))
        .any(|(_, value)| !value.eq_ignore_ascii_case("false"));
    // Traefik: a router with TLS has no unencrypted requests.
    let has_tls =
        labels.below(&format!("{prefix}tls")).any(|(_, value)| !value.eq_ignore_ascii_case("false"));
    labels.mark_used(&balancer_prefix, ["sticky", "sticky.cookie"]);
    labels.mark_used(&prefix, ["tls", "tls.certresolver"]);
    Ok(Target { port, has_tls, options })
}

/// The options for the protocol that an app expects.
fn protocol_options(protocol: Option<&str>) -> Result<RouteOptions, String> {
    let mut options = RouteOptions::default();
    match protocol.map(str::to_ascii_lowercase).as_deref() {
        None | Some("http") => {}
        Some("https") => options.is_app_encrypted = true,
        Some("h2c") => options.upstream.is_http2 = true,
        Some(other) => {
            return Err(format!("the protocol '{}' is not http, https or h2c", other.escape_default()));
        }
    }
    Ok(options)
}

/// The name without `@marathon` or another provider.
pub(super) fn own_name(name: &str) -> &str {
    name.split('@').next().unwrap_or(name)
}

/// Maps a router's list of entry point names to the gateway's ports. Fails if all of them may be internal.
fn entry_points(names: Option<&str>) -> Result<EntryPoints, String> {
    let Some(names) = names else { return Ok(EntryPoints::All) };
    let has = |kind| parts(names).any(|name| entry_point(name) == kind);
    let is_public = |name: &str| {
        name.split(['-', '_'])
            .all(|word| PUBLIC_WORDS.split(' ').any(|public| word.eq_ignore_ascii_case(public)))
    };
    if parts(names).any(|name| entry_point(name) == EntryPoints::All && is_public(name)) {
        return Ok(EntryPoints::All);
    }
    match (has(EntryPoints::Http), has(EntryPoints::Https)) {
        // HTTP only, unless there is also an unrecognised entry point, which may be for HTTPS.
        (true, false) if !has(EntryPoints::All) => Ok(EntryPoints::Http),
        (true, _) => Ok(EntryPoints::All),
        (false, true) => Ok(EntryPoints::Https),
        (false, false) => Err(format!(
            "the entry points '{}' may be internal ones; name web or websecure to use the gateway's ports",
            names.escape_default()
        )),
    }
}

/// Guesses the port from the usual names of entry points. `All` stands for an unrecognised name.
fn entry_point(name: &str) -> EntryPoints {
    match name.to_ascii_lowercase().as_str() {
        "http" | "web" => EntryPoints::Http,
        "https" | "websecure" | "web-secure" => EntryPoints::Https,
        _ => EntryPoints::All,
    }
}
