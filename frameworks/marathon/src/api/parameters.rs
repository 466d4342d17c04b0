//! Query parameters of a URL.

use std::collections::BTreeMap;
use std::time::Duration;

use api::PathId;
use model::overview::{STOP_TIMEOUT_PARAMETER, parse_stop_timeout};
use wire::query::decode;

use super::Refusal;
use super::json::{Embed, GroupEmbed};
use super::selector::Selector;

/// Decoded pairs in their order.
#[derive(Clone, Debug, Default)]
pub(super) struct Parameters(Vec<(String, String)>);

impl Parameters {
    pub(super) fn parse(query: &str) -> Parameters {
        // Pairs beyond the first 1000, and those that can't be decoded, are ignored.
        let pairs = query.split('&').take(1000).filter_map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            Some((decode(name, true)?, decode(value, true)?))
        });
        Parameters(pairs.collect())
    }

    /// All values of a name. Marathon: `name[]` is the same.
    pub(super) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let has_name = move |key: &str| key.strip_suffix("[]").unwrap_or(key) == name;
        self.0.iter().filter(move |(key, _)| has_name(key)).map(|(_, value)| value.as_str())
    }

    /// The first value of a name, as in Marathon.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// A boolean parameter; without a value it is true. Python's clients write `True`.
    pub(super) fn is_set(&self, name: &str, default: bool) -> bool {
        self.get(name).map_or(default, |value| value.is_empty() || value.eq_ignore_ascii_case("true"))
    }

    /// The seconds of each `startPeriod=APP:SECONDS`. Other values are ignored.
    pub(super) fn start_periods(&self) -> BTreeMap<PathId, u64> {
        let periods = self.all("startPeriod").filter_map(|value| {
            let (app, seconds) = value.rsplit_once(':')?;
            Some((PathId::new(app), seconds.parse().ok()?))
        });
        periods.collect()
    }

    /// The grace period of the instances that a change stops.
    pub(super) fn stop_timeout(&self) -> Option<Duration> {
        parse_stop_timeout(self.get(STOP_TIMEOUT_PARAMETER)?)
    }

    /// The label selector in the `label` parameter.
    pub(super) fn selector(&self) -> Result<Selector, Refusal> {
        let text = self.get("label").unwrap_or_default();
        Selector::parse(text).map_err(|why| Refusal::new(422, why))
    }

    /// The parts that a response about apps includes, on top of those in `always`.
    pub(super) fn embed(&self, always: Embed) -> Embed {
        self.all("embed").fold(always, with)
    }

    /// The parts that a response about groups includes. Marathon: all of them, unless some are named.
    pub(super) fn group_embed(&self) -> GroupEmbed {
        if self.all("embed").next().is_none() {
            return GroupEmbed { groups: true, apps: Some(Embed::default()), pods: true };
        }
        let mut embed = GroupEmbed { groups: false, apps: None, pods: false };
        for text in self.all("embed") {
            match text {
                "group.groups" => embed.groups = true,
                "group.pods" => embed.pods = true,
                "group.apps" => embed.apps = Some(embed.apps.unwrap_or_default()),
                _ if text.starts_with("group.apps.") => {
                    embed.apps = Some(with(embed.apps.unwrap_or_default(), text));
                }
                _ => {}
            }
        }
        embed
    }
}

/// Adds the parts that one value of the `embed` parameter names. Marathon: unknown values are ignored.
fn with(mut embed: Embed, text: &str) -> Embed {
    let prefixes = ["group.apps.", "apps.", "app."];
    match prefixes.iter().find_map(|prefix| text.strip_prefix(prefix)).unwrap_or(text) {
        "counts" => embed.counts = true,
        "deployments" => embed.deployments = true,
        "tasks" => (embed.tasks, embed.deployments) = (true, true),
        "lastTaskFailure" => embed.last_task_failure = true,
        "failures" => {
            (embed.tasks, embed.deployments, embed.last_task_failure) = (true, true, true);
        }
        "resolvedImages" => embed.images = true,
        "progress" => embed.progress = true,
        "pulls" => embed.pulls = true,
        "taskStats" => embed.task_stats = true,
        "readiness" => embed.readiness = true,
        _ => {}
    }
    embed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn boolean_and_list_parameters_are_parsed() {
        let read = Parameters::parse("force=True&scale=&wipe=no&status[]=running&status=staging&host=a%2Eb");
        assert!(read.is_set("force", false) && read.is_set("scale", false) && read.is_set("other", true));
        assert!(!read.is_set("wipe", true));
        assert_eq!(read.all("status").collect::<Vec<_>>(), ["running", "staging"]);
        assert_eq!(read.get("host"), Some("a.b"));
    }

    #[test]
    fn embed_selects_parts_of_apps() {
        let embed = |query: &str| Parameters::parse(query).embed(Embed::default());
        let none = Embed::default();
        for (query, expected) in [
            ("embed=apps.tasks&embed=x", Embed { tasks: true, deployments: true, ..none }),
            ("embed=tasks", Embed { tasks: true, deployments: true, ..none }),
            ("embed=apps.counts&embed=apps.deployments", Embed::LIST),
            ("embed=apps.counts&embed=app.failures", Embed::SINGLE),
            ("embed=apps.lastTaskFailure", Embed { last_task_failure: true, ..none }),
            ("embed=apps.taskStats", Embed { task_stats: true, ..none }),
            ("embed=group.apps.readiness", Embed { readiness: true, ..none }),
            ("embed=apps.Tasks&embed=apps&embed=", none),
        ] {
            assert_eq!(embed(query), expected, "{query}");
        }
        let group = |query: &str| Parameters::parse(query).group_embed();
        assert!(group("").groups && group("").apps.is_some() && group("").pods);
        assert!(!group("embed=group.apps").groups && !group("embed=group.apps").pods);
        assert!(group("embed=group.apps.tasks").apps.is_some_and(|apps| apps.tasks));
    }
}
