//! Finds Traefik labels that leave a route without the access restriction that their author meant: unknown keys, and
//! middlewares that no router lists. Traefik drops all routes of a container with an unknown key. Here such a key closes a
//! route only if it names a restriction, since deployed apps may have harmless ones.

use std::collections::{BTreeMap, BTreeSet};

use super::traefik::{PREFIX, own_name};
use super::traefik_labels::Labels;
use super::{Problem, Reader, parts};

/// The keys of a router, besides those below `tls.domains` and `observability`.
const ROUTER_KEYS: &str =
    "entrypoints middlewares parentrefs priority rule rulesyntax service tls tls.certresolver tls.options";
/// The first segments of keys that are not about HTTP routers.
const OTHER_SECTIONS: &str = "docker enable marathon swarm tags tcp tls udp";
/// The keys of Traefik 1 begin with one of these, perhaps after the name of a segment.
const FIRST_VERSION_KEYS: &str = "backend domain frontend port portindex protocol weight";
const SERVICE_KINDS: &str = "failover loadbalancer mirroring weighted";
/// Middlewares that restrict access, and that the gateway enforces.
const ENFORCED: &str = "basicauth ipallowlist ipwhitelist";
/// Other middlewares that may restrict access.
const UNSUPPORTED: &str = "digestauth forwardauth plugin";

/// The members of each chain, or the chains of each member.
type Links = BTreeMap<String, Vec<String>>;

/// Records the use of restrictions. Returns the reason for each of the `routers` that must be closed.
pub(super) fn check(
    labels: &Labels<'_>,
    routers: &BTreeSet<&str>,
    reader: &mut Reader,
) -> BTreeMap<String, String> {
    let definitions = Definitions::read(labels);
    let mut closed = BTreeMap::new();
    let mut listed = Vec::new();
    for (key, value) in labels.below("").filter(|(key, _)| !is_known(key)) {
        let router = router_of(key).filter(|name| routers.contains(name));
        let label = format!("{PREFIX}{key}");
        let Some(restriction) = names(value).find(|name| definitions.restricting.contains(name)) else {
            continue;
        };

        listed.extend(names(value));
        let why = format!(
            "the key {} is unknown, so the middleware {} would not apply; write {PREFIX}http.routers.{}.middlewares",
            label.escape_default(),
            restriction.escape_default(),
            router.unwrap_or("NAME").escape_default()
        );
        if let Some(router) = router {
            closed.insert(router.to_owned(), why);
        } else if reader.all_closed.is_none() {
            reader.close_all(Problem { label, why });
        }
    }

    let lists = routers.iter().filter_map(|name| labels.get(&format!("http.routers.{name}.middlewares")));
    listed.extend(lists.flat_map(names));
    let used = reachable(listed, &definitions.members);
    for name in definitions.enforced {
        let is_used = used.contains(&name);
        reader.found.restrictions.insert(name, is_used);
    }
    closed
}

/// The middlewares that the labels define.
struct Definitions {
    /// Logins and allowlists.
    enforced: BTreeSet<String>,
    /// All that may restrict access, including the chains that lead to one.
    restricting: BTreeSet<String>,
    members: Links,
}

impl Definitions {
    fn read(labels: &Labels<'_>) -> Definitions {
        let mut enforced = BTreeSet::new();
        let mut restricting = Vec::new();
        let mut members = Links::new();
        let mut chains = Links::new();
        for (key, value) in labels.below("http.middlewares.") {
            let Some((name, field)) = key.split_once('.') else { continue };
            let kind = field.split('.').next().unwrap_or_default();
            if has(ENFORCED, kind) {
                enforced.insert(name.to_owned());
            }
            if has(ENFORCED, kind) || has(UNSUPPORTED, kind) {
                restricting.push(name.to_owned());
            }
            if field == "chain.middlewares" {
                members.insert(name.to_owned(), names(value).collect());
                for member in names(value) {
                    chains.entry(member).or_default().push(name.to_owned());
                }
            }
        }
        Definitions { enforced, restricting: reachable(restricting, &chains), members }
    }
}

/// These names, and all that their links lead to.
fn reachable(mut pending: Vec<String>, links: &Links) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    while let Some(name) = pending.pop() {
        let linked = links.get(&name);
        if found.insert(name) {
            pending.extend(linked.into_iter().flatten().cloned());
        }
    }
    found
}

/// The middlewares of a list, in lower case and without their providers.
fn names(list: &str) -> impl Iterator<Item = String> {
    parts(list).map(|name| own_name(name).to_ascii_lowercase())
}

fn has(words: &str, word: &str) -> bool {
    words.split(' ').any(|known| known == word)
}

/// Whether a key is one of Traefik's. The options of services and middlewares are not checked here.
fn is_known(key: &str) -> bool {
    let segments: Vec<&str> = key.splitn(4, '.').collect();
    match segments[..] {
        ["http", "routers", _, field] => {
            has(ROUTER_KEYS, field) || field.starts_with("tls.domains") || field.starts_with("observability.")
        }
        ["http", "services", _, field] => {
            field.split('.').next().is_some_and(|kind| has(SERVICE_KINDS, kind))
        }
        ["http", "middlewares", _, field] => field.contains('.') || has("compress contenttype", field),
        [section, ..] if has(OTHER_SECTIONS, section) => true,
        _ => !key.contains("middleware") && segments.iter().take(2).any(|word| has(FIRST_VERSION_KEYS, word)),
    }
}

/// The name of the router that an unknown key may be meant for: `admin` in `http.router.admin.middlewares`.
fn router_of(key: &str) -> Option<&str> {
    let segments: Vec<&str> = key.split('.').collect();
    match segments[..] {
        // Several routers may use a service.
        ["http", "services", ..] => None,
        ["http", "routers", name, ..] | [_, .., name, _] => Some(name),
        _ => None,
    }
}

/// What follows an ignored key in a message, if it may be misspelt.
pub(super) fn hint(key: &str) -> String {
    if is_known(key) {
        return String::new();
    }

    let field = key.rsplit('.').next().unwrap_or_default();
    let nearest = model::text::nearest(field, ROUTER_KEYS.split(' ')).filter(|nearest| *nearest != field);
    nearest.map(|nearest| format!(" (did you mean {nearest}?)")).unwrap_or_default()
}
