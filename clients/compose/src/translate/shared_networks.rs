//! Shares a network that has a `name` with the projects that declare it `external`.
//!
//! It is an overlay network of its own, so that they reach only its members. Its name is only a label, which the first
//! stack gets: otherwise a copy of the project, or a stack of that name, would join it too.

use std::collections::BTreeMap;

use api::definition::Definition;
use api::labels::SHARED_NETWORK_LABEL;
use model::networks::{MAX_INTERFACES, check_name};

use super::service::{Context, Service};
use super::subnets;
use crate::stack::LABEL;
use crate::{Node, Project};

/// A network of the cluster that a stack shares.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SharedNetwork {
    /// The name of the overlay network.
    pub overlay: String,
    /// The stack that has created it.
    pub owner: String,
}

impl SharedNetwork {
    /// Reads a shared network, with its name in Compose files. `None` for any other definition.
    pub fn read(definition: &Definition) -> Option<(String, SharedNetwork)> {
        let overlay = definition.network()?.name.text();
        let owner = definition.label(LABEL)?.to_owned();
        Some((definition.label(SHARED_NETWORK_LABEL)?.to_owned(), SharedNetwork { overlay, owner }))
    }
}

/// The name of a network that the project defines, unless it is the default `PROJECT_KEY`.
fn given_name<'a>(project: &'a Project, key: &str) -> Option<&'a str> {
    let network = project.networks.get(key).filter(|network| !network.flag("external"))?;
    network.text("name").filter(|name| !name.is_empty() && *name != format!("{}_{key}", project.name))
}

fn external_name<'a>(project: &'a Project, key: &str) -> Option<&'a str> {
    project.networks.get(key).filter(|network| network.flag("external"))?.text("name")
}

/// Whether any network of the service may be a shared one.
pub fn may_share_networks(project: &Project, service: &Node) -> bool {
    service.map("networks").any(|(key, _)| given_name(project, key).or(external_name(project, key)).is_some())
}

/// The overlay network that the stack shares under a name. The error says why there is none.
fn overlay_for(context: &Context<'_>, name: &str) -> Result<String, String> {
    let options = context.options;
    if options.network.is_some() {
        return Err("the workload policy decides the network".to_owned());
    }
    if let Some(SharedNetwork { overlay, owner }) = options.shared_networks.get(name) {
        if *owner != context.stack {
            return Err(format!("the stack {owner} has this name; to join its network, set external: true"));
        }
        return Ok(overlay.clone());
    }
    if options.networks.contains(name) {
        return Err("the cluster has a network of this name; to join it, set external: true".to_owned());
    }

    // Marathon takes neither capitals nor dots. No other network of a stack has two underscores.
    let suffix = name.to_ascii_lowercase().replace('.', "-");
    let plain = format!("{}__{}", context.network(), suffix.trim_end_matches(['-', '_']));
    check_name(&plain).map_err(|why| why.to_string())?;
    let keys = context.project.networks.keys().filter(|key| given_name(context.project, key) == Some(name));
    let with_subnets = keys.filter_map(|key| Some(subnets::network(context, key)?.ok()?.name));
    // An existing network can't get the label.
    let mut candidates = with_subnets.chain([plain.clone()]);
    candidates
        .find(|overlay| !options.networks.contains(overlay))
        .ok_or(format!("the network {plain} exists"))
}

/// The overlay networks that the stack shares, each with its name in the files.
pub(super) fn owned<'a>(context: &Context<'a>) -> BTreeMap<String, &'a str> {
    let project = context.project;
    let names = project.networks.keys().filter_map(|key| given_name(project, key));
    names.filter_map(|name| Some((overlay_for(context, name).ok()?, name))).collect()
}

/// The shared network that an `external` one stands for. A service stays in a cluster's network of that very name.
pub(super) fn find_external<'a>(service: &Service<'a>, key: &str) -> Option<&'a str> {
    let options = service.context.options;
    let name = external_name(service.context.project, key)?;
    let is_in_namesake = name != service.context.network() && is_deployed_in(service, name);
    if options.network.is_some() || is_in_namesake {
        return None;
    }
    Some(&options.shared_networks.get(name)?.overlay)
}

fn find_owned(context: &Context<'_>, key: &str) -> Option<String> {
    let name = given_name(context.project, key)?;
    let overlay = overlay_for(context, name);
    // Other projects can join a stack's own network by its name.
    if let Err(why) = &overlay
        && name != context.network()
    {
        let node = context.project.networks.get(key)?.get("name")?;
        context.note(node, &format!("network {key}: name has no effect: {why}"));
    }
    overlay.ok()
}

fn is_deployed_in(service: &Service<'_>, overlay: &str) -> bool {
    service
        .deployed()
        .into_iter()
        .flat_map(Definition::networks)
        .any(|joined| joined.name.as_str() == overlay)
}

/// Adds the service's shared networks to its other overlay networks.
pub(super) fn join(service: &Service<'_>, overlays: &mut Vec<String>) {
    for (key, attachment) in service.node.map("networks") {
        let found =
            find_external(service, key).map(str::to_owned).or_else(|| find_owned(service.context, key));
        let Some(overlay) = found.filter(|overlay| !overlays.contains(overlay)) else { continue };

        if overlays.len() >= MAX_INTERFACES {
            let why = format!("a container has at most {MAX_INTERFACES} interfaces");
            service.note(attachment, &format!("it meets no other project in the network {key}: {why}"));
        } else if !service.context.options.with_deployed_networks.contains(service.name)
            || is_deployed_in(service, &overlay)
        {
            overlays.push(overlay);
        } else if let Some(network) = service.context.project.networks.get(key) {
            let stack = &service.context.stack;
            let when =
                format!("only after their next update, or `tepui compose -p {stack} up -d --force_recreate`");
            service
                .context
                .note(network, &format!("network {key}: deployed services meet other projects in it {when}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stack::Stack;
    use crate::translate::Options;
    use crate::translate::tests::Shop;

    const NAMED: &str = "name: proxy";
    const EXTERNAL: &str = "name: proxy, external: true";
    const WITH_SUBNET: &str = "name: proxy, ipam: {config: [{subnet: 10.9.0.0/24}]}";

    /// A stack whose first service is in a network with these keys.
    fn translate(keys: &str, options: &Options) -> Stack {
        let services = "services: {app: {image: x, networks: [edge, default]}, db: {image: x}}";
        Shop::with(&[]).translate(&format!("{services}\nnetworks: {{edge: {{{keys}}}}}"), options).unwrap()
    }

    fn overlays(stack: &Stack, index: usize) -> Vec<&str> {
        stack.objects[index].definition.networks().iter().map(|network| network.name.as_str()).collect()
    }

    fn with_network(name: &str) -> Options {
        Options { networks: [name.to_owned()].into(), ..Options::default() }
    }

    fn shared_by(owner: &str) -> Options {
        let overlay = format!("{owner}__proxy");
        let options = with_network(&overlay);
        let shared = SharedNetwork { overlay, owner: owner.to_owned() };
        Options { shared_networks: [("proxy".to_owned(), shared)].into(), ..options }
    }

    #[test]
    fn a_named_network_has_only_its_members() {
        for (keys, options, overlay) in [
            (NAMED, Options::default(), "shop__proxy"),
            (NAMED, shared_by("shop"), "shop__proxy"),
            (WITH_SUBNET, Options::default(), "shop_edge"),
            (WITH_SUBNET, with_network("shop_edge"), "shop__proxy"),
        ] {
            let stack = translate(keys, &options);
            let shared: Vec<_> =
                stack.objects.iter().filter_map(|object| SharedNetwork::read(&object.definition)).collect();
            let expected = SharedNetwork { overlay: overlay.to_owned(), owner: "shop".to_owned() };
            assert_eq!(shared, [("proxy".to_owned(), expected)]);
            assert!(overlays(&stack, 0).contains(&overlay) && stack.notes.is_empty(), "{keys}");
            assert_eq!(overlays(&stack, 1), ["shop"]);
        }
    }

    #[test]
    fn the_overlay_has_a_name_that_marathon_accepts() {
        assert_eq!(overlays(&translate("name: My.Net_", &Options::default()), 0), ["shop", "shop__my-net"]);
    }

    #[test]
    fn only_external_joins_the_network_of_others() {
        assert_eq!(overlays(&translate(EXTERNAL, &shared_by("front")), 0), ["shop", "front__proxy"]);
        for options in [shared_by("front"), with_network("proxy")] {
            let stack = translate(NAMED, &options);
            assert_eq!(overlays(&stack, 0), ["shop"]);
            assert!(stack.notes[0].message.ends_with("set external: true"));
        }
    }

    #[test]
    fn a_team_neither_shares_nor_joins() {
        for (keys, options) in [(NAMED, Options::default()), (EXTERNAL, shared_by("front"))] {
            let options = Options { network: Some("team".to_owned()), ..options };
            assert_eq!(overlays(&translate(keys, &options), 0), ["team"]);
        }
    }

    #[test]
    fn an_unchanged_service_keeps_its_networks() {
        for (keys, before, now) in [
            (NAMED, shared_by("front"), Options::default()),
            (NAMED, Options::default(), shared_by("shop")),
            (EXTERNAL, Options::default(), shared_by("front")),
            (EXTERNAL, shared_by("front"), shared_by("front")),
        ] {
            let deployed = translate(keys, &before);
            let options = Options {
                deployed: [("app".to_owned(), deployed.objects[0].definition.clone())].into(),
                with_deployed_networks: ["app".to_owned()].into(),
                ..now
            };
            let stack = translate(keys, &options);
            assert_eq!(stack.objects[0].definition, deployed.objects[0].definition);
            assert_eq!(stack.objects.len(), deployed.objects.len());
        }
    }
}
