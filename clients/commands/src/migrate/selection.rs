//! Lists the workloads of the old cluster, and selects those that a command names. The selection does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, anyhow, bail, ensure};
use api::PathId;
use api::definition::{Definition, JobDefinition};
use command_line::print::visible;
use http::{Method, StatusCode};

use super::exported::Exported;
use super::jobs::{self, ChronosApi};
use super::old::{OldCluster, Source, successful};

/// Marathon: without `embed`, newer versions leave out the members of groups.
const ALL_GROUPS: &str =
    "/v2/groups?embed=group.groups&embed=group.apps&embed=group.pods&embed=group.apps.tasks";

#[derive(Default)]
pub(super) struct Inventory {
    pub marathon: Exported,
    /// Parents come first.
    pub jobs: Vec<JobDefinition>,
}

#[derive(Default, Debug)]
pub(super) struct Selection {
    /// Apps and pods, dependencies first.
    pub apps: Vec<PathId>,
    /// Sets of jobs that depend on each other, parents first.
    pub families: Vec<Vec<String>>,
}

pub(super) async fn read_marathon(source: &Source) -> anyhow::Result<Exported> {
    let exported = match source {
        Source::File { bytes, .. } => Exported::read(bytes),
        Source::Server(server) => {
            let path = if server.names_page() { "" } else { ALL_GROUPS };
            let response = server.send(Method::GET, path, None).await?;
            ensure!(
                response.status != StatusCode::NOT_FOUND,
                "{} has no Marathon at this URL",
                source.name()
            );
            Exported::read(&successful(response)?.body)
        }
    };
    exported.map_err(|why| anyhow!("{}: {why}", source.name()))
}

impl Inventory {
    /// Reads the old cluster's apps and jobs. Chronos is skipped if there are `ids` and all begin with a slash.
    pub async fn fetch(old: &OldCluster, ids: &[String]) -> anyhow::Result<Inventory> {
        let mut inventory = Inventory::default();
        if let Some(source) = &old.marathon {
            inventory.marathon = read_marathon(source).await.context("--old_marathon")?;
        }
        let names_jobs = ids.is_empty() || ids.iter().any(|id| !id.trim().starts_with('/'));
        if names_jobs && let Some(source) = &old.chronos {
            let jobs = match source {
                Source::File { bytes, .. } => jobs::read_list(bytes),
                Source::Server(server) => async { ChronosApi::old(server).await?.list().await }.await,
            };
            inventory.jobs = jobs::parents_first(jobs.context("--old_chronos")?);
        }
        Ok(inventory)
    }

    pub fn everything(&self) -> Selection {
        let jobs = self.jobs.iter().map(|job| job.name.text()).collect();
        Selection { apps: self.in_order(&self.marathon.workloads.keys().collect()), families: vec![jobs] }
    }

    /// Resolves the user's ids to apps, pods and jobs.
    /// A job comes with its descendants. Its parents must be named too, since a dependency can't span two clusters.
    pub fn select(&self, ids: &[String]) -> anyhow::Result<Selection> {
        let mut apps = BTreeSet::new();
        let mut jobs = BTreeSet::new();
        for text in ids.iter().map(|text| text.trim()) {
            // An empty shell variable must not select the root group.
            ensure!(!text.is_empty(), "an id is empty; `/` selects all apps");
            let members: Vec<&PathId> = self.members(&PathId::new(text)).collect();
            let is_job = self.jobs.iter().any(|job| job.name.as_str() == text);
            let shown = visible(text);
            match (is_job, members.is_empty()) {
                (true, true) => drop(jobs.insert(text)),
                (false, false) => apps.extend(members),
                (true, false) => {
                    bail!("'{shown}' is both a job and an app; write /{shown}, or leave out --old_marathon")
                }
                (false, true) => bail!(
                    "the old cluster has no app, group or job '{shown}'; `tepui migrate check` lists what \
                     --old_marathon and --old_chronos have"
                ),
            }
        }
        Ok(Selection { apps: self.in_order(&apps), families: self.families(jobs)? })
    }

    /// The app or pod with this id, and all those below it.
    fn members(&self, group: &PathId) -> impl Iterator<Item = &PathId> + use<'_> {
        let workloads = &self.marathon.workloads;
        let members = workloads.get_key_value(group).into_iter().chain(workloads.range(group.below()));
        members.map(|(id, _)| id)
    }

    /// The apps and pods that `id` directly depends on.
    /// Marathon: an app also has the dependencies of its groups, and a dependency on a group covers all its members.
    fn dependencies(&self, id: &PathId) -> Vec<&PathId> {
        let app_dependencies =
            self.marathon.workloads[id].definition.app().map_or(&[][..], |app| app.dependencies.items());
        let groups = id.ancestors().filter_map(|group| self.marathon.groups.get(&group));
        let dependency_ids = app_dependencies
            .iter()
            .map(|text| PathId::new(text))
            .chain(groups.flat_map(|group| group.dependencies.clone()));
        dependency_ids.flat_map(|dependency| self.members(&dependency)).collect()
    }

    /// One app or pod of each cycle of dependencies.
    pub fn cycles(&self) -> BTreeSet<PathId> {
        // In this order, a dependency comes after its dependent only if they are in a cycle.
        let order = self.in_order(&self.marathon.workloads.keys().collect());
        let positions: BTreeMap<&PathId, usize> = order.iter().zip(0..).collect();
        let mut in_cycle = BTreeSet::new();
        for id in &order {
            for dependency in
                self.dependencies(id).into_iter().filter(|dependency| positions[dependency] > positions[id])
            {
                in_cycle.insert(id.max(dependency).clone());
            }
        }
        in_cycle
    }

    /// Sorts the selected ids so that dependencies come first, also when they are linked through unselected apps.
    fn in_order(&self, selected: &BTreeSet<&PathId>) -> Vec<PathId> {
        let mut seen = BTreeSet::new();
        let mut ordered = Vec::new();
        // Depth first. The flag says whether the dependencies of an entry are done.
        let mut stack: Vec<(&PathId, bool)> = selected.iter().rev().map(|id| (*id, false)).collect();
        while let Some((id, is_done)) = stack.pop() {
            if is_done {
                if selected.contains(id) {
                    ordered.push(id.clone());
                }
            } else if seen.insert(id) {
                stack.push((id, true));
                stack.extend(self.dependencies(id).into_iter().map(|dependency| (dependency, false)));
            }
        }
        ordered
    }

    /// Adds the descendants of the selected jobs, and groups the jobs into families that are linked by dependencies.
    fn families<'a>(&'a self, mut selected: BTreeSet<&'a str>) -> anyhow::Result<Vec<Vec<String>>> {
        let mut families: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        let mut family_of: BTreeMap<&str, &str> = BTreeMap::new();
        for job in &self.jobs {
            let name = job.name.as_str();
            let parents = job.parents.items();
            if !selected.contains(name) && !parents.iter().any(|parent| selected.contains(parent.as_str())) {
                continue;
            }
            if let Some(parent) = parents.iter().find(|parent| !selected.contains(parent.as_str())) {
                bail!(
                    "the job {} runs after {}, so they move together; name that too",
                    visible(name),
                    visible(parent)
                );
            }
            selected.insert(name);

            // A job with parents in several families merges these families.
            let joined: BTreeSet<&str> =
                parents.iter().filter_map(|parent| family_of.get(parent.as_str()).copied()).collect();
            let key = joined.first().copied().unwrap_or(name);
            for merged_key in joined.into_iter().skip(1) {
                let members = families.remove(merged_key).unwrap_or_default();
                family_of
                    .values_mut()
                    .filter(|family| **family == merged_key)
                    .for_each(|family| *family = key);
                families.entry(key).or_default().extend(members);
            }

            family_of.insert(name, key);
            families.entry(key).or_default().push(name.to_owned());
        }
        Ok(families.into_values().collect())
    }

    pub fn job(&self, name: &str) -> Option<Definition> {
        self.jobs.iter().find(|job| job.name.as_str() == name).map(|job| Definition::Job(job.clone().into()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn select(ids: &[&str]) -> Result<String, String> {
        let groups = json!({"id": "/", "groups": [
            {"id": "a", "dependencies": ["/z"], "apps": [{"id": "api", "dependencies": ["cache"]}, {"id": "cache"}]},
            {"id": "z", "apps": [{"id": "db"}]},
        ], "apps": [{"id": "twin"}, {"id": "ab"}]});
        let jobs = json!([
            {"name": "join", "parents": ["left", "right"]}, {"name": "left"}, {"name": "right"},
            {"name": "mail", "parents": ["report"]}, {"name": "report"}, {"name": "twin"},
        ]);
        let inventory = Inventory {
            marathon: Exported::read(groups.to_string().as_bytes()).unwrap(),
            jobs: jobs::parents_first(jobs::read_list(jobs.to_string().as_bytes()).unwrap()),
        };
        let ids: Vec<String> = ids.iter().map(|id| (*id).to_owned()).collect();
        let Selection { apps, families } = inventory.select(&ids).map_err(|why| why.to_string())?;
        let all = apps.iter().map(ToString::to_string).chain(families.iter().map(|family| family.join("+")));
        Ok(all.collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn apps_come_after_their_dependencies() {
        assert_eq!(select(&["/"]).unwrap(), "/z/db /a/cache /a/api /ab /twin");
        assert_eq!(select(&["a"]).unwrap(), "/a/cache /a/api");
        assert_eq!(select(&["/twin", " /a/api"]).unwrap(), "/a/api /twin");
    }

    #[test]
    fn jobs_move_with_all_that_they_are_connected_to() {
        assert_eq!(select(&["report", "right", "left"]).unwrap(), "left+right+join report+mail");
        assert!(select(&["left"]).unwrap_err().contains("join runs after right"));
        assert!(select(&["mail"]).unwrap_err().contains("mail runs after report"));
    }

    #[test]
    fn cycles_are_found() {
        let apps = json!([{"id": "a", "dependencies": ["b"]}, {"id": "b", "dependencies": ["a"]}, {"id": "c", "dependencies": ["a"]}]);
        let inventory = Inventory { marathon: Exported::of(apps), jobs: Vec::new() };
        assert_eq!(inventory.cycles(), [PathId::new("/b")].into());
    }

    #[test]
    fn unclear_names_select_nothing() {
        for (id, words) in [("twin", "both a job and an app"), ("/a/ap", "has no app"), (" ", "is empty")] {
            assert!(select(&[id]).unwrap_err().contains(words), "{id}");
        }
    }
}
