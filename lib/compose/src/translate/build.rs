//! Translates `build` into a description for a builder, and names the image that each service runs.

use model::CollectTree as _;
use model::cluster_images::HOST;

use super::keys::others;
use super::service::{Context, Service, Services, app_segment, scalar};
use crate::Node;
use crate::build::{Build, is_in};

const HANDLED: &str =
    "args context dockerfile dockerfile_inline labels network no_cache pull secrets ssh target";
/// Keys that don't change the content of the image.
const HINTS: [&str; 5] = ["cache_from", "cache_to", "provenance", "sbom", "tags"];

fn repository(context: &Context<'_>, service: &str) -> String {
    let registry = context.options.build.registry.as_deref().unwrap_or(HOST);
    format!("{registry}/{}/{}", context.stack, app_segment(service))
}

fn named_image(node: &Node) -> Option<&str> {
    node.text("image").filter(|image| !image.is_empty())
}

fn is_built(context: &Context<'_>, node: &Node) -> bool {
    let is_requested = context.options.build.builds_all || node.text("pull_policy") == Some("build");
    node.get("build").is_some() && (is_requested || named_image(node).is_none())
}

/// The service whose `build` makes this one's image: itself, or another with the same `image`.
fn maker<'a>(context: &Context<'a>, name: &'a str, node: &'a Node) -> Option<(&'a str, &'a Node)> {
    if node.get("build").is_some() {
        return Some((name, node));
    }
    let plain = |node: &'a Node| named_image(node).map(|image| image.trim_end_matches(":latest"));
    let image = plain(node)?;
    let mut all = context.project.services.iter().map(|(name, node)| (name.as_str(), node));
    all.find(|&(_, other)| other.get("build").is_some() && plain(other) == Some(image))
}

/// The image with which a service is deployed, or was until its deletion.
fn last_image(context: &Context<'_>, service: &str) -> Option<String> {
    let Some(deployed) = context.options.deployed.get(service) else {
        let [app, job] = super::ids(&context.stack, service);
        let team = context.stack.split('/').next().unwrap_or_default();
        let ids = [app, format!("{team}.{job}"), job];
        return ids.iter().find_map(|id| context.options.build.kept.get(id)).cloned();
    };
    let container = &deployed["container"];
    container["docker"]["image"].as_str().or(container["image"].as_str()).map(str::to_owned)
}

/// The name of the image that a service runs.
pub(super) fn image(service: &Service<'_>) -> String {
    let context = service.context;
    let named = named_image(service.node).unwrap_or_default().to_owned();
    let Some((name, node)) = maker(context, service.name, service.node) else { return named };
    let repository = repository(context, name);
    let mut earlier = [service.name, name].into_iter().filter_map(|name| last_image(context, name));
    if is_built(context, node) {
        // The last build may be in another registry.
        let path = format!("/{}/{}@", context.stack, app_segment(name));
        let made = context.options.build.made.get(&repository).cloned();
        let deployed = earlier.find(|image| image.contains(&path) || is_in(image, &repository));
        return made.or(deployed).unwrap_or_else(|| format!("{repository}:latest"));
    }
    let deployed = earlier.find(|image| is_in(image, &repository));
    // Docker, too, keeps running what `up --build` has made.
    let Some(deployed) = deployed.filter(|_| !context.options.build.pulls) else { return named };
    service.note(
        service.node,
        &format!("it keeps its last build; --build builds it again, and --pull deploys {named}"),
    );
    deployed
}

/// What must be built. Dependencies come first, since a Dockerfile may start from their image.
pub(super) fn read_all(services: &Services<'_>) -> Vec<Build> {
    let mut ordered: Vec<&Service<'_>> = services.values().collect();
    ordered.sort_by_key(|service| service.depth);
    ordered.into_iter().filter_map(read).collect()
}

fn read(service: &Service<'_>) -> Option<Build> {
    let context = service.context;
    let node = service.node.get("build").filter(|_| is_built(context, service.node))?;
    for (key, value) in others(node, HANDLED) {
        if HINTS.contains(&key) {
            service.warn(value, &format!("build.{key} has no effect"));
        } else if key == "platforms" {
            service.refuse(
                value,
                "build.platforms is not supported: the image is built for the agents' platform",
            );
        } else {
            service.refuse(
                value,
                &format!("build.{key} is not supported; give the builder's flag in --builder_args"),
            );
        }
    }
    let users =
        context.project.services.iter().filter(|&(name, other)| {
            maker(context, name, other).is_some_and(|(maker, _)| maker == service.name)
        });
    let text = |node: &Node, key: &str| node.text(key).filter(|text| !text.is_empty()).map(str::to_owned);
    let mut build = Build {
        service: service.name.to_owned(),
        users: users.map(|(name, _)| name.clone()).collect_tree(),
        repository: repository(context, service.name),
        context: text(node, "context").unwrap_or_default(),
        dockerfile: text(node, "dockerfile").unwrap_or_else(|| "Dockerfile".to_owned()),
        dockerfile_inline: text(node, "dockerfile_inline"),
        platform: text(service.node, "platform"),
        flags: flags(node, context.project.environment.get("HOME").map_or("~", String::as_str)),
        location: node.at.clone(),
        ..Build::default()
    };
    let name = named_image(service.node).filter(|name| !name.contains('@'));
    build.flags.extend(name.map(|name| format!("--tag={name}")));
    for item in node.list("secrets") {
        add_secret(service, item, &mut build);
    }
    Some(build)
}

fn flags(node: &Node, home: &str) -> Vec<String> {
    let mut flags = Vec::new();
    for (key, flag) in [("args", "--build-arg"), ("labels", "--label")] {
        let set = node.map(key).filter(|(_, value)| !value.is_null());
        flags.extend(set.map(|(name, value)| format!("{flag}={name}={}", scalar(value))));
    }
    for key in ["target", "network"] {
        flags.extend(node.text(key).filter(|text| !text.is_empty()).map(|text| format!("--{key}={text}")));
    }
    for (key, flag) in [("no_cache", "--no-cache"), ("pull", "--pull")] {
        flags.extend(node.flag(key).then(|| flag.to_owned()));
    }
    let listed = node.list("ssh").iter().filter_map(Node::as_str).chain(node.text("ssh"));
    let ssh = |entry: &str| format!("--ssh={}", entry.replacen("=~/", &format!("={home}/"), 1));
    flags.extend(listed.map(ssh));
    flags.extend(node.map("ssh").map(|(id, path)| match path.as_str() {
        None | Some("") => ssh(id),
        Some(path) => ssh(&format!("{id}={path}")),
    }));
    flags
}

fn add_secret(service: &Service<'_>, item: &Node, build: &mut Build) {
    let key = item.as_str().or(item.text("source")).unwrap_or_default();
    let id = item.text("target").unwrap_or(key);
    let text = |field: &str| service.context.project.secrets.get(key)?.text(field);
    if let Some(file) = text("file") {
        build.flags.push(format!("--secret=id={id},src={file}"));
    } else if let Some(variable) = text("environment") {
        build.flags.push(format!("--secret=id={id},env={variable}"));
        build.variables.insert(variable.to_owned());
    } else {
        service.refuse(
            item,
            &format!("the build secret {key} needs file or environment, since builds run on this machine"),
        );
    }
}
