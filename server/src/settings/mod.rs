//! The components' flags on the command line of `tepui server`, built from their own declarations and the [`catalog`].

pub mod catalog;
pub mod defaults;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use cluster::Defaults;
use command_line::flags::{ComponentFlag, ComponentFlags};
use model::flags::{BadFlag, Flag, FlagValues};

use catalog::{DERIVED, Derived, FROM_MESOS_VARIABLES, IMPORTANT, PARTS, Part, SHARED, VAGUE};

/// Whether `name` is in a whitespace-separated list.
fn has(list: &str, name: &str) -> bool {
    list.split_ascii_whitespace().any(|listed| listed == name)
}

impl Part {
    fn accepts(&self, name: &str) -> bool {
        (self.table)().iter().any(|flag| flag.name == name) && (has(self.accepted, name) || has(SHARED, name))
    }

    fn accepted_flags(&self) -> impl Iterator<Item = &'static Flag> {
        (self.table)().iter().filter(|flag| self.accepts(flag.name))
    }

    /// The reason for refusing a flag, which says what sets it instead. `None` if the flag is accepted or not listed.
    fn source_of(&self, name: &str) -> Option<&'static str> {
        let Derived(_, source) =
            self.derived.iter().chain(DERIVED).find(|Derived(names, _)| has(names, name))?;
        if self.accepts(name) { None } else { Some(*source) }
    }

    fn prefixed(&self, name: &str) -> String {
        format!("{}.{name}", self.prefix)
    }

    /// The name of an accepted flag on the server's command line.
    fn server_name(&self, name: &str) -> String {
        let is_ambiguous = has(VAGUE, name) || PARTS.iter().filter(|part| part.accepts(name)).count() > 1;
        if is_ambiguous { self.prefixed(name) } else { name.to_owned() }
    }

    /// The server's flags that were given for this component alone.
    pub fn given_names(&self, server_values: &FlagValues) -> Vec<String> {
        let names = self.accepted_flags().map(|flag| self.server_name(flag.name));
        names.filter(|name| server_values.given(name).is_some()).collect()
    }

    /// This component's share of the server's flags, under its own names.
    pub fn values(&self, server_values: &FlagValues, defaults: Defaults) -> FlagValues {
        let mut values = FlagValues::defaults((self.table)());
        for Flag { name, .. } in self.accepted_flags() {
            let shared = if has(SHARED, name) { server_values.given(name) } else { None };
            if let Some(value) = server_values.given(&self.server_name(name)).or(shared) {
                values.set(name, value);
            }
        }
        defaults::apply(defaults, (self.table)(), &mut values);
        values
    }

    /// Makes an error of this component name the server's flag.
    pub fn rename(&self, server_values: &FlagValues, error: BadFlag) -> BadFlag {
        let flag = self.prefixed(&error.flag);
        if server_values.given(&flag).is_some() { BadFlag { flag, ..error } } else { error }
    }

    /// The server's declaration of an accepted flag. It is built once, so its texts are leaked.
    fn declare(&self, flag: &Flag) -> ComponentFlag {
        let component_names = || std::iter::once(flag.name).chain(flag.aliases.iter().copied());
        let mut names: Vec<&'static str> = Vec::new();
        if self.server_name(flag.name) == flag.name {
            names.extend(component_names());
        }
        names.extend(component_names().map(|name| &*self.prefixed(name).leak()));
        // The first name is the main one; the rest become aliases.
        let name = names.remove(0);
        let mut flag = with_server_default(flag);
        if has(SHARED, flag.name) {
            flag.help = format!("Overrides --{} for this component.", flag.name).leak();
            flag.default = None;
        }
        let flag = Flag { name, aliases: names.leak(), ..flag };
        ComponentFlag { flag, heading: self.heading, is_important: has(IMPORTANT, name) }
    }
}

/// The flag with the default that the server's help shows.
fn with_server_default(flag: &Flag) -> Flag {
    let mut shown = *flag;
    shown.default = defaults::find(&defaults::SERVER, flag).or(flag.default);
    if let Some(value) = defaults::find(&defaults::PRODUCTION, flag) {
        shown.help = format!("{} [with --defaults=production: {value}]", flag.help).leak();
    }
    match flag.name {
        "acme_dir" => shown.default = Some("gateway/acme in --work_dir"),
        "agent_reregister_timeout" => {
            shown.default = None;
            shown.help = "Time that agents have to reconnect after a failover, at least 10mins. Default: the time of \
                          their pings; 10mins after a restore, or while most agents are missing.";
        }
        "audit_log" => {
            shown.help = "File for this component's audit log. Default: in its directory in --work_dir.";
        }
        "ingress_http_port" => shown.help = "HTTP ingress port, which routes clients to apps by host name.",
        "ingress_https_port" => {
            shown.help =
                "HTTPS ingress port. Host names without another certificate get one from the cluster's CA.";
        }
        _ => {}
    }
    shown
}

fn accepted() -> Vec<ComponentFlag> {
    let shared = SHARED.split_whitespace().filter_map(|name| {
        let flag = PARTS.iter().flat_map(|part| (part.table)()).find(|flag| flag.name == name)?;
        let flag = with_server_default(flag);
        Some(ComponentFlag { flag, heading: "All components", is_important: has(IMPORTANT, name) })
    });
    shared.chain(PARTS.iter().flat_map(|part| part.accepted_flags().map(|flag| part.declare(flag)))).collect()
}

/// Maps each flag name of the components to the reason for refusing it: the flag is derived, or needs a prefix. A reason
/// applies unless the server has a flag with that name.
fn refused() -> BTreeMap<String, String> {
    let mut reasons: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    let mut prefixed_names: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for part in PARTS {
        for flag in (part.table)() {
            for name in std::iter::once(flag.name).chain(flag.aliases.iter().copied()) {
                if let Some(source) = part.source_of(flag.name) {
                    reasons.insert(part.prefixed(name), vec![source]);
                    let texts = reasons.entry(name.to_owned()).or_default();
                    texts.retain(|other| *other != source);
                    texts.push(source);
                } else {
                    prefixed_names
                        .entry(name.to_owned())
                        .or_default()
                        .push(format!("--{}", part.prefixed(flag.name)));
                }
            }
        }
    }

    let derived =
        reasons.into_iter().map(|(name, texts)| (name, format!("can't be given: {}", texts.join("; "))));
    let ambiguous = prefixed_names
        .into_iter()
        .map(|(name, texts)| (name, format!("is ambiguous; give {}", texts.join(" or "))));
    // For a name in both lists, the later entry wins.
    derived.chain(ambiguous).collect()
}

pub fn component_flags() -> &'static ComponentFlags {
    static FLAGS: LazyLock<ComponentFlags> = LazyLock::new(|| ComponentFlags {
        accepted: accepted(),
        refused: refused(),
        from_mesos_variables: FROM_MESOS_VARIABLES.split_whitespace().collect(),
    });
    &FLAGS
}
