//! Reports the cases in which a supported key has no effect. The remarks in [`crate::schema`] name them.

use super::deploy::is_for_swarm;
use super::keys::has_template;
use super::service::{Context, Service, quoted, scalar, texts};
use super::{lifecycle, schedule};
use crate::Node;
use crate::stack::Hazard;

/// Why `platform` has no effect for an image that isn't built.
pub(super) const PLATFORM: &str = "platform has no effect: each agent pulls the image for its own platform";

pub(super) fn check_service(service: &Service<'_>) {
    let node = service.node;
    check_image(service);
    check_deploy(service);
    check_templates(service);
    if service.is_job {
        check_job(service);
    }

    for (option, item) in texts(node, "security_opt") {
        if let Some(("label", label)) = option.split_once(['=', ':'])
            && label != "disable"
        {
            let reason = "containers have no SELinux labels";
            service.note(item, &format!("security_opt {} has no effect: {reason}", quoted(option)));
        }
    }
}

fn check_templates(service: &Service<'_>) {
    let node = service.node;
    let message = "Swarm's templates such as {{.Task.Slot}} are not expanded";
    let is_template = |value: &&Node| value.as_str().is_some_and(has_template);
    if let Some(hostname) = node.get("hostname").filter(is_template) {
        service.warn(hostname, message);
    }

    for value in node.map("environment").map(|(_, value)| value).filter(is_template) {
        service.warn(value, message);
        // Docker Compose passes them on unexpanded too.
        if is_for_swarm(node) {
            let advice = "all replicas would get this same text; let the program use its host name instead";
            service.mark(value, message, Hazard::ignored("templates", advice));
        }
    }
}

fn check_image(service: &Service<'_>) {
    let has_build = service.node.get("build").is_some();
    if let Some(platform) = service.node.get("platform")
        && !has_build
    {
        service.warn(platform, PLATFORM);
    }
    if let Some(policy) = service.node.get("pull_policy") {
        let has_effect = match policy.as_str() {
            Some("always" | "missing") => true,
            Some("build") => has_build,
            _ => false,
        };
        if !has_effect {
            service.warn(policy, "this pull_policy has no effect: an agent pulls the image if it is missing");
        }
    }
}

fn check_deploy(service: &Service<'_>) {
    if let Some(mode) = service.node.find(&["deploy", "endpoint_mode"])
        && !matches!(mode.as_str(), Some("dnsrr" | "vip"))
    {
        service.warn(mode, "deploy.endpoint_mode has no effect: it must be vip or dnsrr");
    }
    if let Some(mode) = service.node.find(&["deploy", "mode"])
        && !matches!(mode.as_str(), Some("replicated" | "replicated-job" | "global" | "global-job"))
    {
        service.note(mode, "deploy.mode has no effect: it must be replicated, replicated-job or global");
    }
}

/// Notes the keys that only apps have.
fn check_job(service: &Service<'_>) {
    let node = service.node;
    let note = |value: &Node, key: &str| service.note(value, &format!("{key} has no effect for a job"));
    if let (Some(policy), condition) = lifecycle::written_condition(node)
        && lifecycle::retries(node).is_some()
    {
        if schedule::is_scheduled(node) {
            note(policy, "a restart policy");
        } else if !condition.starts_with("on-failure") {
            service.note(policy, "a one-shot service is restarted only after a failure");
        }
    }
    for (_, attachment) in node.map("networks") {
        if let Some(alias) = attachment.list("aliases").first() {
            note(alias, "aliases");
        }
    }
}

/// Checks a network that the stack creates.
pub(super) fn check_network(context: &Context<'_>, key: &str, network: &Node) {
    let pools = network.get("ipam").into_iter().flat_map(|ipam| ipam.list("config"));
    let mut has_ipv4 = false;
    for subnet in pools.filter_map(|pool| pool.get("subnet")) {
        let text = scalar(subnet);
        let is_ipv4 = !text.contains(':');
        if has_ipv4 || !is_ipv4 {
            let reason = "only the first IPv4 subnet is used";
            context.note(
                subnet,
                &format!("network {key}: the subnet {} has no effect: {reason}", quoted(&text)),
            );
        }
        has_ipv4 |= is_ipv4;
    }
}

/// Checks a volume whose `driver_opts` describe a bind mount. It becomes a plain host path.
pub(super) fn check_volume(context: &Context<'_>, key: &str, volume: &Node, is_writable: bool) {
    let Some(options) = volume.find(&["driver_opts", "o"]) else { return };
    if super::tmpfs::options_of_volume(volume).is_some() {
        return;
    }

    let words = options.as_str().unwrap_or_default().split(',').map(str::trim);
    for word in words.filter(|word| !matches!(*word, "" | "bind" | "rbind" | "rw" | "defaults")) {
        if word == "ro" && !is_writable {
            continue;
        }
        let message = format!("volume {key}: the mount option {} has no effect", quoted(word));
        context.note(options, &message);
        if word == "ro" {
            let advice = "its services could change the files; add :ro to each of its mounts";
            context.mark(options, &message, Hazard::ignored("ro", advice));
        }
    }
    if let Some(backup) = volume.get("x-tepui-backup") {
        let message = format!("volume {key}: x-tepui-backup has no effect for a host path");
        let advice =
            "it would have no backups; move its data into a volume without driver_opts, or remove the key";
        context.note(backup, &message);
        context.mark(backup, &message, Hazard::ignored("x-tepui-backup", advice));
    }
}
