//! Translates `build` into a description for a builder, and names the image that each service runs.

use std::collections::BTreeSet;
use std::path::Path;

use model::cluster_images::HOST;

use super::service::{Context, Service, Services, app_segment, scalar, texts};
use super::{ignored_values, keys};
use crate::build::{Build, BuildInputs, is_in};
use crate::{Node, Project};

fn repository(context: &Context<'_>, service: &str) -> String {
    let registry = context.options.build.registry.as_deref().unwrap_or(HOST);
    format!("{registry}/{}/{}", context.stack, app_segment(service))
}

fn named_image(node: &Node) -> Option<&str> {
    node.text("image").filter(|image| !image.is_empty())
}

fn without_default_tag(image: &str) -> &str {
    image.trim_end_matches(":latest")
}

/// Why the registry doesn't provide a service's `image`.
fn pull_failure<'a>(context: &Context<'a>, node: &Node) -> Option<&'a String> {
    let image = without_default_tag(named_image(node)?);
    let mut missing = context.options.build.missing.iter();
    missing.find(|(name, _)| without_default_tag(name) == image).map(|(_, why)| why)
}

/// Whether a service has `build` and runs its result, instead of pulling its `image`.
fn is_built(context: &Context<'_>, name: &str, node: &Node) -> bool {
    let options = &context.options.build;
    node.get("build").is_some()
        && (named_image(node).is_none()
            || options.builds_all
            || options.prebuilt.contains(name)
            || node.text("pull_policy") == Some("build")
            || pull_failure(context, node).is_some()
            || options.made.contains_key(&repository(context, name))
            || (!options.pulls && is_reused(context, name, node)))
}

/// Whether a service may run an existing image, instead of a new build.
fn may_reuse(context: &Context<'_>, node: &Node) -> bool {
    context.options.build.reuses && node.text("pull_policy") != Some("build")
}

/// Whether a service keeps the build that it last ran.
fn is_reused(context: &Context<'_>, name: &str, node: &Node) -> bool {
    may_reuse(context, node)
        && !context.options.build.prebuilt.contains(name)
        && last_image(context, name).is_some_and(|image| is_build_of(context, name, &image))
}

/// Whether an image is a result of a service's `build`. It may be in another registry than the next one.
fn is_build_of(context: &Context<'_>, service: &str, image: &str) -> bool {
    image.contains(&format!("/{}/{}@", context.stack, app_segment(service)))
        || is_in(image, &repository(context, service))
}

fn image_name(node: &Node) -> Option<&str> {
    named_image(node).map(without_default_tag)
}

/// The service whose `build` makes this one's image: itself, the one whose step it is, another with the same `image`,
/// or a [`twin`].
fn maker<'a>(context: &Context<'a>, name: &'a str, node: &'a Node) -> Option<(&'a str, &'a Node)> {
    if node.get("build").is_some() {
        return twin(context, name, node).or(Some((name, node)));
    }
    let Project { services, steps, .. } = context.project;
    if let Some((name, service)) = steps.get(name).and_then(|service| services.get_key_value(service))
        && image_name(service) == image_name(node)
    {
        return maker(context, name, service);
    }

    let image = image_name(node)?;
    let mut services = services.iter().map(|(name, node)| (name.as_str(), node));
    let (name, node) =
        services.find(|&(_, other)| other.get("build").is_some() && image_name(other) == Some(image))?;
    maker(context, name, node)
}

/// For a service without an image to reuse, another that has one of the same `build`. A result of `compose build` is
/// newer than a deployed image.
fn twin<'a>(context: &Context<'a>, name: &str, node: &Node) -> Option<(&'a str, &'a Node)> {
    let is_prebuilt = |name: &str| context.options.build.prebuilt.contains(name);
    if !may_reuse(context, node) || is_prebuilt(name) || is_reused(context, name, node) {
        return None;
    }

    let recipe = |node: &Node| ["build", "platform"].map(|key| node.get(key).map(Node::to_json));
    let services = context.project.services.iter().map(|(name, node)| (name.as_str(), node));
    services
        .filter(|(_, other)| image_name(node).is_none_or(|image| image_name(other) == Some(image)))
        .filter(|&(name, other)| is_built(context, name, other) && recipe(other) == recipe(node))
        .filter(|&(name, other)| is_prebuilt(name) || is_reused(context, name, other))
        .min_by_key(|&(name, _)| !is_prebuilt(name))
}

/// The image with which a service is deployed, or was until its deletion.
fn last_image(context: &Context<'_>, service: &str) -> Option<String> {
    let Some(deployed) = context.options.deployed.get(service) else {
        let [app, job] = super::ids(&context.stack, service);
        let team = context.stack.split('/').next().unwrap_or_default();
        // A deleted service may have been an app or a job, the latter with or without its team's prefix.
        let ids = [app, format!("{team}.{job}"), job];
        return ids.iter().find_map(|id| context.options.build.kept.get(id)).cloned();
    };
    Some(deployed.image().to_owned())
}

/// The name of the image that a service runs.
pub(super) fn image(service: &Service<'_>) -> String {
    let context = service.context;
    let declared_image = named_image(service.node).unwrap_or_default().to_owned();
    let Some((name, node)) = maker(context, service.name, service.node) else { return declared_image };
    let repository = repository(context, name);
    let mut last_images = [service.name, name].into_iter().filter_map(|name| last_image(context, name));
    if is_built(context, name, node) {
        let just_built = context.options.build.made.get(&repository).cloned();
        let deployed = last_images.find(|image| is_build_of(context, name, image));
        return just_built.or(deployed).unwrap_or_else(|| format!("{repository}:latest"));
    }
    if context.options.build.pulls {
        return declared_image;
    }
    // Docker, too, keeps running what `up --build` has made.
    let Some(deployed) = last_images.find(|image| is_in(image, &repository)) else { return declared_image };
    service.note(
        service.node,
        &format!("it keeps its last build; --build builds it again, and --pull deploys {declared_image}"),
    );
    deployed
}

/// What must be built. Dependencies come first, since a Dockerfile may start from their image.
pub(super) fn read_all(services: &Services<'_>) -> Vec<Build> {
    let mut ordered: Vec<&Service<'_>> = services.values().collect();
    ordered.sort_by_key(|service| service.depth);
    ordered.into_iter().filter_map(read).collect()
}

/// The build of a service; `None` if it has no `build`, or pulls or reuses an image instead.
fn read(service: &Service<'_>) -> Option<Build> {
    let context = service.context;
    let node = service.node.get("build")?;
    if !is_built(context, service.name, service.node) {
        if let Some(platform) = service.node.get("platform") {
            service.note(platform, ignored_values::PLATFORM);
        }
        return None;
    }

    if is_reused(context, service.name, service.node) {
        return None;
    }

    keys::check_build(service, node);
    let inputs = read_inputs(service, node);
    let build = Build {
        service: service.name.to_owned(),
        users: image_users(service),
        repository: repository(context, service.name),
        local_name: non_empty_text(service.node, "image").filter(|name| !name.contains('@')),
        pull_failure: pull_failure(context, service.node).cloned(),
        platforms: texts(node, "platforms").map(|(platform, _)| platform.to_owned()).collect(),
        inputs,
        location: node.at.clone(),
    };

    if let Some(platform) = &build.inputs.platform
        && !build.is_allowed_on(platform)
    {
        service.refuse(node, &format!("build.platforms lacks the service's platform, {platform}; add it"));
    }
    Some(build)
}

/// What the builder gets. `node` is the service's `build`.
fn read_inputs(service: &Service<'_>, node: &Node) -> BuildInputs {
    let mut inputs = BuildInputs {
        context: non_empty_text(node, "context").unwrap_or_default(),
        dockerfile: non_empty_text(node, "dockerfile").unwrap_or_else(|| "Dockerfile".to_owned()),
        dockerfile_inline: non_empty_text(node, "dockerfile_inline"),
        platform: non_empty_text(service.node, "platform"),
        flags: flags(node),
        ..BuildInputs::default()
    };
    inputs.flags.extend(ssh_flags(node, service.context.project));
    for (name, source) in node.map("additional_contexts") {
        add_context(service, name, source, &mut inputs);
    }
    for item in node.list("secrets") {
        add_secret(service, item, &mut inputs);
    }
    inputs
}

/// The services that run the image which this one builds.
fn image_users(service: &Service<'_>) -> BTreeSet<String> {
    let mut users = BTreeSet::new();
    for (name, node) in &service.context.project.services {
        if maker(service.context, name, node).is_some_and(|(maker, _)| maker == service.name) {
            users.insert(name.clone());
        }
    }
    users
}

fn non_empty_text(node: &Node, key: &str) -> Option<String> {
    node.text(key).filter(|text| !text.is_empty()).map(str::to_owned)
}

/// Translates the keys of `build` into flags of `docker build`.
fn flags(node: &Node) -> Vec<String> {
    let mut flags = Vec::new();
    for (key, flag) in [("args", "--build-arg"), ("labels", "--label")] {
        let entries = node.map(key).filter(|(_, value)| !value.is_null());
        flags.extend(entries.map(|(name, value)| format!("{flag}={name}={}", scalar(value))));
    }
    for key in ["target", "network"] {
        flags.extend(node.text(key).filter(|text| !text.is_empty()).map(|text| format!("--{key}={text}")));
    }

    for (key, flag) in
        [("no_cache", "--no-cache"), ("pull", "--pull"), ("privileged", "--allow=security.insecure")]
    {
        if node.flag(key) {
            flags.push(flag.to_owned());
        }
    }
    for (key, flag) in [("entitlements", "--allow"), ("no_cache_filter", "--no-cache-filter")] {
        flags.extend(texts(node, key).map(|(value, _)| format!("{flag}={value}")));
    }

    // Only newer versions of Docker also take HOST=ADDRESS.
    flags.extend(
        texts(node, "extra_hosts").map(|(entry, _)| format!("--add-host={}", entry.replacen('=', ":", 1))),
    );

    // Docker: a size of 0 means the default.
    let shm_size = node.get("shm_size").and_then(Node::bytes).filter(|bytes| *bytes > 0);
    flags.extend(shm_size.map(|bytes| format!("--shm-size={bytes}")));
    for (name, limit) in node.map("ulimits") {
        // A single number is both the soft and the hard limit.
        let part = |key| scalar(limit.get(key).unwrap_or(limit));
        flags.push(format!("--ulimit={name}={}:{}", part("soft"), part("hard")));
    }
    flags
}

/// An entry of `ssh` is `ID` for the user's agent, or `ID=PATH,…`.
fn ssh_flags(node: &Node, project: &Project) -> Vec<String> {
    let absolute = |path: &str| {
        let path = match (path.strip_prefix("~/"), project.environment.get("HOME")) {
            (Some(rest), Some(home)) => Path::new(home).join(rest),
            _ => project.directory.join(path),
        };
        path.to_string_lossy().into_owned()
    };
    let listed = node.list("ssh").iter().filter_map(Node::as_str).chain(node.text("ssh"));
    let listed = listed.map(|entry| entry.split_once('=').unwrap_or((entry, "")));
    let mapped = node.map("ssh").map(|(id, paths)| (id, paths.as_str().unwrap_or_default()));
    let flag = |(id, paths): (&str, &str)| match paths {
        "" => format!("--ssh={id}"),
        _ => format!("--ssh={id}={}", paths.split(',').map(absolute).collect::<Vec<_>>().join(",")),
    };
    listed.chain(mapped).map(flag).collect()
}

/// Adds the flag for one entry of `additional_contexts`.
fn add_context(service: &Service<'_>, name: &str, source: &Node, inputs: &mut BuildInputs) {
    let text = source.as_str().unwrap_or_default();
    if let Some(service_name) = text.strip_prefix("service:") {
        service.refuse(
            source,
            &format!(
                "a service can't be a build context; give {service_name} an image and `pull_policy: build`, add it to \
                 depends_on, and write docker-image://IMAGE"
            ),
        );
    }
    inputs.flags.push(format!("--build-context={name}={text}"));
}

/// Adds the flag for one item of `build.secrets`, which must come from a file or a variable.
fn add_secret(service: &Service<'_>, item: &Node, inputs: &mut BuildInputs) {
    let key = item.as_str().or(item.text("source")).unwrap_or_default();
    let id = item.text("target").unwrap_or(key);
    let secret_field = |field: &str| service.context.project.secrets.get(key)?.text(field);
    if let Some(file) = secret_field("file") {
        inputs.flags.push(format!("--secret=id={id},src={file}"));
    } else if let Some(variable) = secret_field("environment") {
        inputs.flags.push(format!("--secret=id={id},env={variable}"));
        inputs.variables.insert(variable.to_owned());
    } else {
        service.refuse(
            item,
            &format!("the build secret {key} needs file or environment, since builds run on this machine"),
        );
    }
}

#[cfg(test)]
mod tests {
    use api::definition::Definition;
    use serde_json::json;

    use crate::translate::Options;
    use crate::translate::tests::Shop;

    #[test]
    fn a_run_builds_only_what_has_no_image() {
        let yaml = "services: {a: {build: .}, b: {build: .}, c: {build: {target: tools}}}";
        let shop = Shop::with(&[]);
        // The ends of the services' images, and the services that get the result of a build.
        let outcome = |yaml: &str, options: &Options| {
            let stack = shop.translate(yaml, options).unwrap();
            let images =
                stack.objects[..3].iter().map(|object| object.definition.image().rsplit('/').next().unwrap());
            let built = stack.builds.iter().flat_map(|build| &build.users).map(String::as_str);
            [Vec::from_iter(images).join(" "), Vec::from_iter(built).join(" ")]
        };
        let mut options = Options::default();
        options.build.reuses = true;
        assert_eq!(outcome(yaml, &options), ["a:latest b:latest c:latest", "a b c"]);

        let deployed = json!({"container": {"docker": {"image": "tepui.internal/shop/a@sha256:1"}}});
        options.deployed.insert("a".to_owned(), Definition::of_app(&deployed));
        assert_eq!(outcome(yaml, &options), ["a@sha256:1 a@sha256:1 c:latest", "c"]);
        let same_name = yaml.replace("build: .", "build: ., image: app");
        assert_eq!(outcome(&same_name, &options), ["a@sha256:1 a@sha256:1 c:latest", "c"]);
        let always = yaml.replace("build: .", "build: ., pull_policy: build");
        assert_eq!(outcome(&always, &options)[1], "a b c");

        options.build.prebuilt.insert("a".to_owned());
        options
            .build
            .made
            .insert("tepui.internal/shop/a".to_owned(), "tepui.internal/shop/a@sha256:2".to_owned());
        assert_eq!(outcome(yaml, &options), ["a@sha256:2 a@sha256:2 c:latest", "a b c"]);
    }
}
