//! Reports the keys that have no effect or can't work, as [`crate::schema`] lists them.

use super::ignored_values;
use super::ports::HOST_BINDING;
use super::resources::MAX_NAMED;
use super::service::{Context, Service};
use crate::schema::{ATTACHMENT, CONFIG, NETWORK, SECRET, SERVICE, VOLUME};
use crate::shape::{Outcome, Shape};
use crate::stack::Hazard;
use crate::{Node, Value};

/// Checks a service, and the volumes, secrets and configs that it mounts.
pub(super) fn check(service: &Service<'_>) {
    let node = service.node;
    let context = service.context;
    let has_image = node.text("image").is_some_and(|image| !image.is_empty());
    if !has_image && node.get("build").is_none() && !context.project.steps.contains_key(service.name) {
        service.refuse(node, "it needs image or build");
    }

    let reporter = Reporter::new(context, "service", service.name);
    // `build` and `networks` are checked only where they apply, and `logging` once for all services.
    for (key, value) in node.entries().filter(|(key, _)| !matches!(*key, "build" | "networks" | "logging")) {
        reporter.check_entry(&SERVICE, "", key, value);
    }

    for item in node.list("volumes").iter().filter(|item| item.text("type") == Some("volume")) {
        if let Some((key, volume)) =
            item.text("source").and_then(|key| context.project.volumes.get_key_value(key))
        {
            Reporter::new(context, "volume", key).check_below(&VOLUME, "", volume);
            ignored_values::check_volume(context, key, volume, !item.flag("read_only"));
        }
    }

    for (kind, definitions, shape) in
        [("secret", &context.project.secrets, &SECRET), ("config", &context.project.configs, &CONFIG)]
    {
        let sources = node.list(&format!("{kind}s")).iter().filter_map(|item| item.text("source"));
        for (key, definition) in sources.filter_map(|key| definitions.get_key_value(key)) {
            Reporter::new(context, kind, key).check_below(shape, "", definition);
        }
    }

    ignored_values::check_service(service);
}

/// Reports `logging` once, since projects tend to give the same settings to every service.
pub(super) fn check_logging(context: &Context<'_>) {
    let Some(row) = SERVICE.row("logging") else { return };
    let services = context.project.services.iter();
    let settings = services.filter_map(|(name, service)| Some((name, service.get("logging")?)));
    let ignored: Vec<_> = settings.filter(|(_, logging)| !row.is_default(logging)).collect();
    let Some((_, logging)) = ignored.first() else { return };

    let names = crate::first_few(ignored.iter().map(|(name, _)| name), MAX_NAMED);
    Reporter::new(context, "service", &names).check_entry(&SERVICE, "", "logging", logging);
}

/// Checks the `build` of a service whose image is built.
pub(super) fn check_build(service: &Service<'_>, build: &Node) {
    Reporter::new(service.context, "service", service.name).check_entry(&SERVICE, "", "build", build);
}

/// Checks an entry of a service's `networks`, and that network unless it is external.
pub(super) fn check_network(service: &Service<'_>, key: &str) {
    let context = service.context;
    if let Some(attachment) = service.node.find(&["networks", key]) {
        let prefix = format!("networks.{key}.");
        Reporter::new(context, "service", service.name).check_below(&ATTACHMENT, &prefix, attachment);
    }
    if let Some(network) = context.project.networks.get(key).filter(|network| !network.flag("external")) {
        // This is the one option that has an effect.
        let mut ignored = network.clone();
        if let Some(options) = ignored.entry_mut("driver_opts") {
            options.remove(HOST_BINDING);
        }
        Reporter::new(context, "network", key).check_below(&NETWORK, "", &ignored);
        ignored_values::check_network(context, key, network);
    }
}

/// Walks the keys of one service, network, volume, secret or config.
struct Reporter<'a> {
    context: &'a Context<'a>,
    /// The start of each message, such as `service web`.
    subject: String,
}

impl<'a> Reporter<'a> {
    fn new(context: &'a Context<'a>, kind: &str, name: &str) -> Reporter<'a> {
        Reporter { context, subject: format!("{kind} {name}") }
    }

    /// Checks all keys below a value. `prefix` is its path with a final dot, or empty.
    fn check_below(&self, shape: &Shape, prefix: &str, node: &Node) {
        match shape.loaded() {
            Shape::List(shape) | Shape::OneOrList(shape) => {
                node.items().iter().for_each(|item| self.check_below(shape, prefix, item));
            }
            Shape::Named(shape) => {
                for (name, child) in node.entries() {
                    self.check_below(shape, &format!("{prefix}{name}."), child);
                }
            }
            Shape::Record(_) => {
                node.entries().for_each(|(key, value)| self.check_entry(shape, prefix, key, value));
            }
            _ => {}
        }
    }

    /// Checks one entry of a record.
    fn check_entry(&self, record: &Shape, prefix: &str, key: &str, value: &Node) {
        let Some(row) = record.row(key) else { return };
        let message = |verdict: &str| {
            let separator = if row.remark.is_empty() { "" } else { ": " };
            format!("{}: {prefix}{key} {verdict}{separator}{}", self.subject, row.remark)
        };
        match row.outcome {
            Outcome::AsOnDocker | Outcome::Extension => {
                self.check_below(&row.shape, &format!("{prefix}{key}."), value);
            }
            Outcome::Silent | Outcome::Covered => {}
            _ if row.is_default(value) => {}
            Outcome::Note => self.context.note(value, &message("has no effect")),
            Outcome::Warning => self.context.warn(value, &message("has no effect")),
            Outcome::Error => self.context.refuse(value, &message("is not supported")),
        }
        if let Some(advice) = row.harm.and_then(|harm| harm(value))
            && !row.is_default(value)
        {
            self.context.mark(value, &message("has no effect"), Hazard::ignored(key, advice));
        }
    }
}

/// Whether a value is neither false nor empty.
pub(super) fn is_set(node: &Node) -> bool {
    match &node.value {
        Value::Null | Value::Bool(false) => false,
        Value::Text(text) => !text.is_empty(),
        Value::List(items) => !items.is_empty(),
        Value::Map(entries) => !entries.is_empty(),
        _ => true,
    }
}

/// Whether a text contains one of Swarm's templates, such as `{{.Task.Slot}}`.
pub(super) fn has_template(text: &str) -> bool {
    let mut actions = text.split("{{").skip(1).map(str::trim_start);
    actions.any(|action| [".Service.", ".Node.", ".Task."].iter().any(|object| action.starts_with(object)))
}
