//! Keeps a workload on the agents that have its host paths. Schedulers don't know about them, so it gets a constraint if
//! only some do.

use std::collections::{BTreeMap, BTreeSet};

use api::definition::{Definition, PodDefinition};
use client::room::Room;
use client::room::demand::{Demand, items};
use client::{Agent, Master};
use futures_util::future::join_all;
use model::stacks::HostPath;
use serde_json::{Value, json};
use stack::MAX_PARALLEL;

use super::super::inspect::Verdict;
use super::super::mounts::Mounts;
use super::{Consent, Entry};

/// A host without these files is on UTC, which a container then is too.
const OPTIONAL_PATHS: [&str; 2] = ["/etc/localtime", "/etc/timezone"];

/// What an agent has at a workload's host paths.
pub(super) struct Located<'a> {
    agent: &'a Agent,
    paths: anyhow::Result<BTreeMap<String, HostPath>>,
}

impl Located<'_> {
    fn at(&self, path: &str) -> HostPath {
        self.paths.as_ref().ok().and_then(|paths| paths.get(path).copied()).unwrap_or(HostPath::Missing)
    }
}

fn required_paths(mounts: &Mounts) -> BTreeSet<&str> {
    mounts.host_paths.iter().map(String::as_str).filter(|path| !OPTIONAL_PATHS.contains(path)).collect()
}

/// Asks the agents that can run the workload, if it has host paths.
pub(super) async fn locate<'a>(master: &Master, agents: &'a [Agent], verdict: &Verdict) -> Vec<Located<'a>> {
    let mounts = Mounts::of(&verdict.definition);
    let paths = required_paths(&mounts);
    let mut located = Vec::new();
    if paths.is_empty() {
        return located;
    }
    let workload = verdict.definition.path();
    let owner = workload.as_str().trim_start_matches('/');
    let candidates: Vec<&Agent> = agents.iter().filter(|agent| verdict.agents.contains(&agent.id)).collect();
    for agents in candidates.chunks(MAX_PARALLEL) {
        let paths = &paths;
        let requests = agents.iter().map(|agent| async move {
            anyhow::Ok(master.client_for(agent)?.locate_paths(owner, paths, "files").await?)
        });
        let answers = join_all(requests).await;
        located.extend(agents.iter().zip(answers).map(|(agent, paths)| Located { agent, paths }));
    }
    located
}

/// Narrows the workload's agents, and adds a finding for each path that they lack. No I/O.
pub(super) fn choose_agents(entry: &mut Entry, located: &[Located<'_>], room: &Room<'_>, consent: Consent) {
    if located.is_empty() {
        return;
    }

    let mounts = Mounts::of(&entry.verdict.definition);
    let paths = required_paths(&mounts);
    let mut chosen = best_agents(&entry.verdict, &paths, located, room);
    // Without Docker's rules, an agent that lacks a path has refused the workload already.
    let can_avoid_refusals = entry.new.is_none() && !entry.verdict.other_refusals.is_empty();
    if chosen.len() < located.len() || can_avoid_refusals {
        let hosts = host_names(&chosen);
        let pattern = hosts.join("|");
        if entry.new.is_none() {
            pin(&mut entry.verdict.definition, &pattern);
            entry.verdict.other_refusals.clear();
            entry.verdict.agents = chosen.iter().map(|found| found.agent.id.clone()).collect();
            entry
                .verdict
                .differences
                .push(format!("a constraint keeps it on {}, for its host paths", hosts.join(", ")));
        } else if !consent.has_empty_host_paths {
            // A move doesn't change a definition that tepui has.
            entry.lacks_host_paths = true;
            entry.verdict.block(format!(
                "other agents lack the files of its host paths; add the constraint hostname:LIKE:{pattern} on tepui"
            ));
        } else {
            chosen = located.iter().collect();
        }
    }

    for path in paths {
        let with_state =
            |state| Vec::from_iter(chosen.iter().copied().filter(|found| found.at(path) == state));
        let empty = with_state(HostPath::Empty);
        if !empty.is_empty() {
            entry.verdict.differences.push(format!("{path} is empty on {}", host_names(&empty).join(", ")));
        }

        let lacking = with_state(HostPath::Missing);
        if lacking.is_empty() {
            continue;
        }
        let hosts = host_names(&lacking).join(", ");
        if consent.has_empty_host_paths {
            entry.verdict.differences.push(format!("{path} starts as an empty directory on {hosts}"));
            continue;
        }

        entry.lacks_host_paths = true;
        let failure =
            lacking.iter().find_map(|found| Some((&found.agent.hostname, found.paths.as_ref().err()?)));
        entry.verdict.block(match failure {
            Some((host, error)) => format!("the host path {path} can't be checked on {host}: {error:#}"),
            None => format!(
                "the host path {path} is missing on {hosts}; copy or create it, or give --empty_host_paths"
            ),
        });
    }
}

/// The agents with the most at each path. Only a workload with more instances than such agents, which don't fit there,
/// also gets those with empty directories, or else all.
fn best_agents<'a>(
    verdict: &Verdict,
    paths: &BTreeSet<&str>,
    located: &'a [Located<'a>],
    room: &Room<'_>,
) -> Vec<&'a Located<'a>> {
    let count = verdict.count();
    for enough in [HostPath::Present, HostPath::Empty] {
        let mut chosen: Vec<&Located<'_>> = located.iter().collect();
        for path in paths {
            let most = located.iter().map(|found| found.at(path)).fold(HostPath::Missing, Ord::max);
            chosen.retain(|found| found.at(path) >= most.min(enough));
        }
        let ids = chosen.iter().map(|found| found.agent.id.clone()).collect();
        if !chosen.is_empty()
            && (count as usize <= chosen.len() || room.clone().place(&verdict.demand(), count, &ids).is_ok())
        {
            return chosen;
        }
    }
    located.iter().collect()
}

fn host_names<'a>(located: &[&Located<'a>]) -> Vec<&'a str> {
    let names: BTreeSet<&str> = located.iter().map(|found| found.agent.hostname.as_str()).collect();
    names.into_iter().collect()
}

/// Adds a constraint on the host name as the last one.
fn pin(definition: &mut Definition, pattern: &str) {
    let constraint = ["hostname", "LIKE", pattern].map(str::to_owned).to_vec();
    match definition {
        Definition::App(app) => app.constraints.edit().push(constraint),
        Definition::Job(job) => job.constraints.edit().push(constraint),
        Definition::Pod(pod) => {
            let mut json = pod.to_json();
            let mut constraints: Vec<Value> =
                items(&json["scheduling"]["placement"]["constraints"]).cloned().collect();
            constraints.push(json!({"fieldName": "hostname", "operator": "LIKE", "value": pattern}));
            let mut place = &mut json;
            for key in ["scheduling", "placement"] {
                place = &mut place[key];
                if !place.is_object() {
                    *place = json!({});
                }
            }
            place["constraints"] = constraints.into();
            **pod = PodDefinition::from_json(&json);
        }
        Definition::Network(_) => {}
    }
}

/// Gives an old definition the constraint that its move has added to the new one.
pub(super) fn copy_pin(new: &Definition, old: &mut Definition) {
    let old_constraints = Demand::of(old, "*").constraints;
    let mut added = Demand::of(new, "*").constraints;
    added.retain(|constraint| !old_constraints.contains(constraint));
    if !Mounts::of(old).host_paths.is_empty()
        && let [constraint] = added.as_slice()
        && let [field, operator, pattern] = constraint.as_slice()
        && field == "hostname"
        && operator == "LIKE"
    {
        pin(old, pattern);
    }
}

#[cfg(test)]
mod tests {
    use HostPath::{Empty, Missing, Present};
    use client::{RoleQuotas, view};

    use super::*;

    /// The hosts to which an app with one instance per host is constrained, `any` or `refused`.
    fn choose(states: [HostPath; 3], count: u32, has_empty_host_paths: bool) -> String {
        let agents: [Agent; 3] = ["a", "b", "c"]
            .map(|host| view(&json!({"id": host, "hostname": host, "resources": {"cpus": 4, "mem": 512}})));
        let located = agents.iter().zip(states);
        let located: Vec<Located<'_>> = located
            .map(|(agent, state)| Located { agent, paths: Ok([("/data".to_owned(), state)].into()) })
            .collect();
        let volumes = json!([{"hostPath": "/data", "mode": "RO"}, {"hostPath": "/etc/timezone"}]);
        let app = json!({"instances": count, "constraints": [["hostname", "UNIQUE"]], "container": {"volumes": volumes}});
        let mut entry = Entry::new(Definition::of_app(&app), None);
        let consent = Consent { has_empty_host_paths, ..Consent::default() };
        choose_agents(&mut entry, &located, &Room::new(&agents, &RoleQuotas::default()), consent);
        copy_pin(&entry.verdict.definition, &mut entry.old);
        assert_eq!(entry.old.constraints(), entry.verdict.definition.constraints());
        let hosts = entry.old.constraints().get(1).map_or("any", |pin| &pin[2]);
        if entry.lacks_host_paths { "refused" } else { hosts }.to_owned()
    }

    #[test]
    fn a_workload_is_kept_off_the_agents_that_refuse_its_host_path() {
        let agents: [Agent; 1] = [view(&json!({"id": "b", "hostname": "b"}))];
        let located = [Located { agent: &agents[0], paths: Ok([("/data".to_owned(), Present)].into()) }];
        let app = json!({"container": {"volumes": [{"hostPath": "/data", "mode": "RO"}]}});
        let mut entry = Entry::new(Definition::of_app(&app), None);
        entry.verdict.other_refusals = vec!["it fails on a".to_owned()];
        choose_agents(&mut entry, &located, &Room::new(&agents, &RoleQuotas::default()), Consent::default());
        assert_eq!(entry.verdict.definition.constraints()[0], ["hostname", "LIKE", "b"]);
        assert_eq!(entry.verdict.reasons(), ["a constraint keeps it on b, for its host paths"]);
    }

    #[test]
    fn a_workload_runs_only_where_its_host_paths_are() {
        assert_eq!(choose([Missing; 3], 1, false), "refused");
        assert_eq!(choose([Missing; 3], 1, true), "any");
        assert_eq!(choose([Present; 3], 1, false), "any");
        assert_eq!(choose([Missing, Empty, Missing], 1, false), "b");
        let mixed = [Missing, Empty, Present];
        assert_eq!([1, 2, 3].map(|count| choose(mixed, count, false)), ["c", "b|c", "refused"]);
        assert_eq!([1, 2, 3].map(|count| choose(mixed, count, true)), ["c", "b|c", "any"]);
    }
}
