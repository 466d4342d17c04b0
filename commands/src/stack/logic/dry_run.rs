//! Has Marathon and Chronos validate the definitions of a stack and compare them with their own, and finds the lines of
//! their errors.

use std::collections::BTreeSet;

use api::ErrorCode;
use api::definition::Definition;
use api::fields::{APP, JOB, POD};
use client::{Diff, Error, Rejected, StackDiff};
use compose::stack::{Kind, Object, Stack};
use compose::{Location, Node, Problem};
use futures_util::future::join_all;
use http::StatusCode;
use model::networks::Subnet;
use model::overview::FieldChange;
use serde_json::{Value, json};

use super::snapshot::{Key, Snapshot};
use super::unrecognized;
use crate::stack::rollout::secrets::NewSecret;
use crate::stack::{Clients, Findings, MAX_PARALLEL};

/// A stack with the sources of its objects, which only native definitions have.
#[derive(Clone, Copy)]
pub(crate) struct Located<'a> {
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
    fn accept(self, index: usize, diff: Diff, findings: &mut Findings) -> Vec<FieldChange> {
        let object = &self.stack.objects[index];
        let table = match object.kind {
            Kind::Pod => &POD,
            Kind::Job => &JOB,
            _ => &APP,
        };
        // Unknown fields have been reported as errors. The other warnings appear once they are fixed.
        if table.unknown_fields(&object.definition.to_json()).is_empty() {
            findings.warnings.extend(diff.warnings.iter().map(|warning| self.problem(index, "", warning)));
        }
        if findings.errors.is_empty()
            && let Some(obstacle) = &diff.obstacle
        {
            findings.notes.push(self.problem(index, "", obstacle));
        }
        diff.changes.unwrap_or_default()
    }
}

/// The changed fields of each object. There are none for networks, and for definitions that are refused. Instances that may run
/// another definition than the stored one count as a change.
pub(crate) async fn compare(
    clients: &Clients,
    located: Located<'_>,
    snapshot: &Snapshot,
    secrets: &[NewSecret],
    findings: &mut Findings,
) -> anyhow::Result<Vec<Vec<FieldChange>>> {
    let stack = located.stack;
    let mut changes = vec![Vec::new(); stack.objects.len()];

    let workloads = [located.indexes(Kind::App), located.indexes(Kind::Pod)].concat();
    // The dry run is skipped if a new network has an invalid subnet, since Marathon would only repeat that error.
    let has_subnet = |object: &Object| {
        object.definition.network().is_some_and(|network| network.subnet.as_str().parse::<Subnet>().is_ok())
    };
    if !workloads.is_empty() && new_networks(stack, snapshot).all(has_subnet) {
        let force = !super::plan::running(stack, snapshot).is_empty();
        match clients.marathon.dry_run_all(&request(stack, snapshot, secrets), force).await? {
            Ok(StackDiff { apps, pods, destroys_volumes }) => {
                anyhow::ensure!(
                    apps.len() + pods.len() == workloads.len(),
                    "Marathon can't plan stacks; upgrade it"
                );
                for (index, diff) in workloads.into_iter().zip(apps.into_iter().chain(pods)) {
                    let restart =
                        unrecognized::change(&stack.objects[index], diff.unrecognized_instances, snapshot);
                    changes[index] = located.accept(index, diff, findings);
                    changes[index].extend(restart);
                }
                findings.errors.extend(destroys_volumes.iter().map(|volume| {
                    Location::default().problem(format!(
                        "the volume {} on {} belongs to an app that is being deleted; wait until that has finished",
                        volume.persistence_id, volume.host
                    ))
                }));
            }
            Err(mut errors) => {
                // Drops errors that are known already: the placement of volumes finds the same obstacles.
                errors.retain(|error| {
                    !findings.errors.iter().any(|problem| error.text.contains(&problem.message))
                });
                // Marathon's message about persistent volumes names no app.
                let resident = stack.objects.iter().position(|object| changes_volumes(object, snapshot));
                findings.errors.extend(errors.iter().map(
                    |Rejected { path, id, text, code }| match resident {
                        Some(index) if *code == Some(ErrorCode::VolumesChanged) => {
                            located.problem(index, "", text)
                        }
                        _ => located.locate(path, id, text),
                    },
                ));
            }
        }
    }

    let jobs = located.indexes(Kind::Job);
    if !jobs.is_empty() {
        clients.chronos.require_dry_runs().await?;
    }
    for jobs in jobs.chunks(MAX_PARALLEL) {
        let bodies: Vec<Value> =
            jobs.iter().map(|index| stack.objects[*index].definition.to_json()).collect();
        let requests = bodies.iter().map(|body| clients.chronos.dry_run(body));
        for (index, result) in jobs.iter().copied().zip(join_all(requests).await) {
            match result? {
                Ok(diff) => changes[index] = located.accept(index, diff, findings),
                Err(errors) => {
                    let locate = |Rejected { path, text, .. }: &Rejected| located.problem(index, path, text);
                    findings.errors.extend(errors.iter().map(locate));
                }
            }
        }
    }
    Ok(changes)
}

/// Like [`compare`]. A full disk may refuse the `skipped` services, which won't be sent, so then they are left out.
pub(crate) async fn compare_selected(
    clients: &Clients,
    located: Located<'_>,
    skipped: &BTreeSet<usize>,
    snapshot: &Snapshot,
    secrets: &[NewSecret],
    findings: &mut Findings,
) -> anyhow::Result<Vec<Vec<FieldChange>>> {
    let compared = Box::pin(compare(clients, located, snapshot, secrets, findings)).await;
    let is_disk_full = compared.as_ref().is_err_and(|error| {
        matches!(
            error.downcast_ref::<Error>(),
            Some(Error::Refused { status: StatusCode::INSUFFICIENT_STORAGE, .. })
        )
    });
    if !is_disk_full || skipped.is_empty() {
        return compared;
    }

    let mut stack = located.stack.clone();
    for index in skipped.iter().rev() {
        stack.objects.remove(*index);
    }
    let selected = Located { stack: &stack, nodes: &[] };
    let mut changes = Box::pin(compare(clients, selected, snapshot, secrets, findings)).await?;
    for index in skipped {
        changes.insert(*index, Vec::new());
    }
    Ok(changes)
}

/// Whether an app has other persistent volumes than in the cluster.
fn changes_volumes(app: &Object, snapshot: &Snapshot) -> bool {
    let paths = |definition: &Definition| -> BTreeSet<String> {
        definition.volumes().iter().filter_map(|volume| volume.persistent_name().map(str::to_owned)).collect()
    };
    app.kind == Kind::App
        && snapshot.find(app).is_some_and(|deployed| paths(&deployed.definition) != paths(&app.definition))
}

fn new_networks<'a>(stack: &'a Stack, snapshot: &'a Snapshot) -> impl Iterator<Item = &'a Object> {
    stack.objects.iter().filter(|object| object.kind == Kind::Network && snapshot.find(object).is_none())
}

/// The body of Marathon's dry run, with the networks and secrets that will exist by the time of the change.
fn request(stack: &Stack, snapshot: &Snapshot, secrets: &[NewSecret]) -> Value {
    let objects_of = |kind| stack.objects.iter().filter(move |object: &&Object| object.kind == kind);
    let definitions = |kind| objects_of(kind).map(|object| &object.definition).collect::<Vec<_>>();
    json!({
        "apps": definitions(Kind::App),
        "pods": definitions(Kind::Pod),
        "networks": new_networks(stack, snapshot).map(|network| &network.definition).collect::<Vec<_>>(),
        "secrets": secrets.iter().map(|secret| &secret.path).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stack::logic::native;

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
