//! The dry run in which Marathon and Chronos validate the definitions of a stack and compare them with their own: what is
//! sent, and which lines their errors belong to.

use std::collections::{BTreeMap, BTreeSet};

use api::ErrorCode;
use api::definition::Definition;
use api::fields::{APP, JOB, POD};
use client::{Diff, Rejected, StackDiff};
use compose::stack::{Kind, Object, Stack};
use compose::{Location, Node, Problem};
use model::networks::Subnet;
use model::overview::FieldChange;

use super::facts::{Facts, Question, Step};
use super::findings::Findings;
use super::plan;
use super::snapshot::{Key, Snapshot};
use crate::logic::definitions::unrecognized;
use crate::logic::files::secrets::NewSecret;

#[derive(PartialEq, Debug, Default)]
pub struct DryRun {
    pub apps: Vec<Definition>,
    pub pods: Vec<Definition>,
    pub jobs: Vec<Definition>,
    /// The networks and secrets that will exist by the time of the change.
    pub networks: Vec<Definition>,
    pub secrets: Vec<String>,
    /// Whether the change replaces a running deployment.
    pub force: bool,
}

impl DryRun {
    pub fn new(stack: &Stack, snapshot: &Snapshot, secrets: &[NewSecret]) -> DryRun {
        let mut run = DryRun {
            secrets: secrets.iter().map(|secret| secret.path.clone()).collect(),
            force: !plan::running(stack, snapshot).is_empty(),
            ..DryRun::default()
        };
        for object in &stack.objects {
            let list = match object.kind {
                Kind::App => &mut run.apps,
                Kind::Pod => &mut run.pods,
                Kind::Job => &mut run.jobs,
                Kind::Network if snapshot.find(object).is_none() => &mut run.networks,
                Kind::Network => continue,
            };
            list.push(object.definition.clone());
        }

        // Marathon would only repeat the error about an invalid subnet.
        let mut networks = run.networks.iter().filter_map(Definition::network);
        if networks.any(|network| network.subnet.as_str().parse::<Subnet>().is_err()) {
            run.apps.clear();
            run.pods.clear();
        }
        run
    }
}

/// The schedulers' replies, in the order of the definitions.
pub struct Replies {
    pub workloads: Result<StackDiff, Vec<Rejected>>,
    pub jobs: Vec<Result<Diff, Vec<Rejected>>>,
}

/// How the definitions of a stack differ from the deployed ones.
pub struct Differences {
    /// See [`Replies::changes`].
    pub changes: Vec<Vec<FieldChange>>,
    /// See [`Diff::restart_keeps_roots`]; by the ids of apps.
    pub restart_keeps_roots: BTreeMap<String, bool>,
    /// The ids of the apps with [`Diff::can_keep_instances`].
    pub can_keep_instances: BTreeSet<String>,
}

/// The message of a scheduler that has no room to store the definitions.
pub struct DiskFull(pub String);

/// A stack with the sources of its objects, which only native definitions have.
#[derive(Clone, Copy)]
pub struct Located<'a> {
    pub stack: &'a Stack,
    pub nodes: &'a [Node],
}

impl Located<'_> {
    /// The positions in `stack.objects` of the objects of this kind.
    fn indexes(self, kind: Kind) -> Vec<usize> {
        (0..self.stack.objects.len()).filter(|index| self.stack.objects[*index].kind == kind).collect()
    }

    /// A problem of an object, at the line of the field with this path.
    fn problem(self, index: usize, path: &str, text: &str) -> Problem {
        let object = &self.stack.objects[index];
        let at = self.nodes.get(index).map_or(&object.location, |node| &node.nearest(path).at);
        match path.trim_start_matches('/') {
            "" => at.problem(format!("{}: {text}", Key::of(object))),
            path => at.problem(format!("{}: {path}: {text}", Key::of(object))),
        }
    }

    /// Locates an error of Marathon by its path, such as `/apps(3)/mem`, or else by the id of its app or pod.
    fn locate(self, path: &str, id: &str, text: &str) -> Problem {
        let in_list = [("/apps(", Kind::App), ("/pods(", Kind::Pod)].into_iter().find_map(|(list, kind)| {
            let (position, rest) = path.strip_prefix(list)?.split_once(')')?;
            Some(self.problem(*self.indexes(kind).get(position.parse::<usize>().ok()?)?, rest, text))
        });
        in_list.unwrap_or_else(|| {
            let named = self.stack.objects.iter().position(|object| !id.is_empty() && object.id == id);
            let at = named.map(|index| self.problem(index, path, text).at);
            at.unwrap_or_else(Location::default).problem(text)
        })
    }

    /// Records the warnings of a dry run, and returns its changes.
    fn accept(self, index: usize, diff: &Diff, findings: &mut Findings) -> Vec<FieldChange> {
        let object = &self.stack.objects[index];
        let table = match object.kind {
            Kind::Pod => &POD,
            Kind::Job => &JOB,
            _ => &APP,
        };
        // Unknown fields have been reported as errors. The other warnings appear once they are fixed.
        if !diff.warnings.is_empty() && table.unknown_fields(&object.definition.to_json()).is_empty() {
            for warning in &diff.warnings {
                findings.add_scheduler_warning(self.problem(index, "", warning), diff, warning);
            }
        }
        if findings.errors.is_empty()
            && let Some(obstacle) = &diff.obstacle
        {
            findings.notes.push(self.problem(index, "", obstacle));
        }
        diff.changes.clone().unwrap_or_default()
    }
}

impl Replies {
    /// The reply for each app, with its id.
    fn by_app<'a>(&'a self, stack: &'a Stack) -> impl Iterator<Item = (String, &'a Diff)> {
        let apps = stack.objects.iter().filter(|object| object.kind == Kind::App);
        apps.map(|app| app.id.clone()).zip(self.workloads.iter().flat_map(|diff| &diff.apps))
    }

    /// The changed fields of each object. There are none for networks, and for definitions that are refused. Instances that
    /// may run another definition than the stored one count as a change.
    pub fn changes(
        &self,
        located: Located<'_>,
        snapshot: &Snapshot,
        findings: &mut Findings,
    ) -> Vec<Vec<FieldChange>> {
        let objects = &located.stack.objects;
        let mut changes = vec![Vec::new(); objects.len()];

        match &self.workloads {
            Ok(StackDiff { apps, pods, destroys_volumes }) => {
                let workloads = [located.indexes(Kind::App), located.indexes(Kind::Pod)].concat();
                for (index, diff) in workloads.into_iter().zip(apps.iter().chain(pods)) {
                    changes[index] = located.accept(index, diff, findings);
                    changes[index].extend(unrecognized::change(
                        &objects[index],
                        diff.unrecognized_instances,
                        snapshot,
                    ));
                }
                for volume in destroys_volumes {
                    findings.errors.push(Location::default().problem(format!(
                        "the volume {} on {} belongs to an app that is being deleted; wait until that has finished",
                        volume.persistence_id, volume.host
                    )));
                }
            }
            Err(errors) => add_rejections(errors, located, snapshot, findings),
        }

        for (index, reply) in located.indexes(Kind::Job).into_iter().zip(&self.jobs) {
            match reply {
                Ok(diff) => changes[index] = located.accept(index, diff, findings),
                Err(errors) => {
                    for error in errors {
                        findings.errors.push(located.problem(index, &error.path, &error.text));
                    }
                }
            }
        }
        changes
    }
}

fn add_rejections(errors: &[Rejected], located: Located<'_>, snapshot: &Snapshot, findings: &mut Findings) {
    // Marathon's message about persistent volumes names no app.
    let resident = located.stack.objects.iter().position(|object| changes_volumes(object, snapshot));

    let mut problems = Vec::new();
    for Rejected { path, id, text, code } in errors {
        // The placement of volumes finds the same obstacles, and no error is shown twice.
        if findings.errors.iter().any(|problem| text.contains(&problem.message)) {
            continue;
        }
        problems.push(match resident {
            Some(index) if *code == Some(ErrorCode::VolumesChanged) => located.problem(index, "", text),
            _ => located.locate(path, id, text),
        });
    }
    findings.errors.extend(problems);
}

/// Has the schedulers compare a stack. A full disk may refuse the `skipped` services, which won't be sent, so then
/// they are left out.
pub fn compare(
    facts: &Facts,
    located: Located<'_>,
    skipped: &BTreeSet<usize>,
    secrets: &[NewSecret],
    findings: &mut Findings,
) -> Step<Differences> {
    let run = DryRun::new(located.stack, &facts.snapshot, secrets);
    match facts.answers.dry_runs.get_or_ask(run, |run| Question::DryRun(Box::new(run)))? {
        Ok(replies) => {
            let changes = replies.changes(located, &facts.snapshot, findings);
            let apps = || replies.by_app(located.stack);
            return Ok(Differences {
                changes,
                restart_keeps_roots: apps()
                    .filter_map(|(id, diff)| Some((id, diff.restart_keeps_roots?)))
                    .collect(),
                can_keep_instances: apps()
                    .filter(|(_, diff)| diff.can_keep_instances)
                    .map(|(id, _)| id)
                    .collect(),
            });
        }
        Err(DiskFull(message)) if skipped.is_empty() => return Err(anyhow::anyhow!("{message}").into()),
        Err(_) => {}
    }

    let mut stack = located.stack.clone();
    for index in skipped.iter().rev() {
        stack.objects.remove(*index);
    }
    let selected = Located { stack: &stack, nodes: &[] };
    let mut differences = compare(facts, selected, &BTreeSet::new(), secrets, findings)?;
    for index in skipped {
        differences.changes.insert(*index, Vec::new());
    }
    Ok(differences)
}

/// Whether an app has other persistent volumes than in the cluster.
fn changes_volumes(app: &Object, snapshot: &Snapshot) -> bool {
    let paths = |definition: &Definition| -> BTreeSet<String> {
        definition.volumes().iter().filter_map(|volume| volume.persistent_name().map(str::to_owned)).collect()
    };
    app.kind == Kind::App
        && snapshot.find(app).is_some_and(|deployed| paths(&deployed.definition) != paths(&app.definition))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logic::definitions::native;

    #[test]
    fn marathon_errors_are_mapped_to_source_lines() {
        let text = "- name: job\n- id: web\n- id: web2\n  container:\n    docker:\n      image: 7\n";
        let native = native::read("shop".to_owned(), &compose::parse("a.yaml", text.as_bytes()).unwrap());
        let located = Located { stack: &native.stack, nodes: &native.nodes };
        let shown = |path, text| located.locate(path, "", text).to_string();
        assert_eq!(
            shown("/apps(1)/container/docker/image", "expected a string"),
            "a.yaml:6: app /web2: container/docker/image: expected a string"
        );
        assert_eq!(shown("/apps(0)", "no command"), "a.yaml:2: app /web: no command");
        assert_eq!(
            located.locate("/", "/web2", "/web has this name").to_string(),
            "a.yaml:3: /web has this name"
        );
        assert_eq!(shown("/", "no service port"), "no service port");
    }
}
