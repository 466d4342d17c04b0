//! Recognises Compose files, and upgrades those of version 1, whose services are at the top level.

use crate::problem::Report;
use crate::{Node, Value};

/// Whether a document is a Compose file rather than a native definition.
pub fn is_compose(document: &Node) -> bool {
    document.entry("services").is_some() || document.entry("include").is_some() || is_version_1(document)
}

/// Whether all top-level entries are mappings other than `services`, and one has `image`, `build` or `extends`.
fn is_version_1(document: &Node) -> bool {
    let services = || document.entries().filter(|(name, _)| !name.starts_with("x-"));
    let has_source = |service: &Node| service.text("image").or(service.text("build")).is_some();
    services().all(|(name, service)| name != "services" && service.as_map().is_some())
        && services()
            .any(|(_, service)| has_source(service) || service.find(&["extends", "service"]).is_some())
}

/// Rewrites a document of version 1 to the current format. Others stay as they are.
pub(crate) fn upgrade(document: &mut Node, report: &mut Report) {
    if !is_version_1(document) {
        return;
    }

    report.warn(
        document.at.problem("version 1 of the Compose format is obsolete; move the services under services:"),
    );

    let mut services = std::mem::take(document.make_map());
    services.retain(|name, _| !name.starts_with("x-"));
    for service in services.values_mut() {
        if let Some(mode) = service.remove("net") {
            service.make_map().insert("network_mode".to_owned(), mode);
        }
        if let Some(context) = service.entry_mut("build") {
            crate::short::wrap(context, "context");
        }

        for (old, parent, new) in [
            ("log_driver", "logging", "driver"),
            ("log_opt", "logging", "options"),
            ("dockerfile", "build", "dockerfile"),
        ] {
            if let Some(value) = service.remove(old) {
                service.or_insert(parent, Value::Null).make_map().insert(new.to_owned(), value);
            }
        }

        // Version 1 has no declarations of named volumes.
        for mount in service.list("volumes") {
            let source =
                mount.as_str().and_then(|mount| mount.split_once(':')).map_or("", |(source, _)| source);
            if source.starts_with(|c: char| c.is_ascii_alphanumeric()) && !source.contains(['/', '$']) {
                document.or_insert("volumes", Value::Null).or_insert(source, Value::Null);
            }
        }
    }

    document.set("services", Value::Map(services));
}
