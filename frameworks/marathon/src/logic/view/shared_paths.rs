//! Keeps two stacks from running the same program on one host path, such as two databases on one directory.
//!
//! Only a request that starts an app on a path is judged, so a restart after a crash is never refused.

use api::PathId;
use api::host_paths::PathWriter;
use api::labels::SHARED_PATHS_LABEL;
use model::Moment;
use model::problems::{Problem, ProblemKind, Subject};
use model::services::STACK_LABEL;

use super::problems::written_host_paths;
use crate::logic::spec::{Count, Spec};
use crate::logic::{Change, View};

/// `None` for an app without instances, a stack or a writable host path.
fn writer<'a>(id: &'a PathId, spec: &'a Spec, count: Count) -> Option<PathWriter<'a>> {
    let stack = spec.labels.get(STACK_LABEL)?;
    let paths = written_host_paths(spec);
    if count == Count::Number(0) || paths.is_empty() {
        return None;
    }

    let host = spec.constraints.iter().rev().find_map(|constraint| {
        let items: Vec<&str> = constraint.items().collect();
        let [field, operator, value] = items[..] else { return None };
        api::constraints::is_host_pin(field, operator, value).then_some(value)
    });
    Some(PathWriter {
        stack,
        id: id.as_str(),
        image: spec.docker().map_or("", |docker| &docker.image),
        host,
        paths,
        shared: spec.labels.get(SHARED_PATHS_LABEL).map(String::as_str),
    })
}

fn accept_flag(path: &str) -> String {
    format!("--accept={}", api::losses::item("share", path))
}

impl View {
    fn path_writers(&self) -> Vec<PathWriter<'_>> {
        let apps = self.run_specs_below(&PathId::root());
        apps.filter_map(|(id, _, goal)| writer(id, &goal.spec, goal.count)).collect()
    }

    /// Why a change must not start one of its apps.
    pub fn find_second_writer(&self, change: &Change) -> Option<String> {
        for (id, app) in &change.apps {
            let Some(target) = &app.target else { continue };
            let Some(mut planned) = writer(id, &target.spec, target.count) else { continue };
            if let Some(current) = self.run_spec(id).and_then(|(_, goal)| writer(id, &goal.spec, goal.count))
            {
                planned.paths.retain(|path| !current.paths.contains(path));
            }
            if planned.paths.is_empty() {
                continue;
            }

            for other in self.path_writers() {
                if let Some(path) = planned.clashes(&other).first() {
                    let clash = other.describe_clash(planned.id, path);
                    return Some(format!("{clash}; a deploy with {} accepts this", accept_flag(path)));
                }
            }
        }
        None
    }

    /// The pairs that run nevertheless, as after an upgrade or a restore.
    pub(super) fn shared_path_problems(&self, _: Moment) -> Vec<Problem> {
        let writers = self.path_writers();
        let problem = |writer: &PathWriter<'_>| {
            let (other, path) =
                writers.iter().find_map(|other| Some((other, *writer.clashes(other).first()?)))?;
            let cause = format!(
                "the stack {} runs the same program on {path}, which can corrupt its data",
                other.stack
            );
            let remedy =
                format!("stop one of them, or deploy either with {} if that is safe", accept_flag(path));
            let subject = Subject::new("app", writer.id);
            Some(Problem::warning(ProblemKind::HostPathShared, subject, cause, remedy).owned_by(writer.id))
        };
        writers.iter().filter_map(problem).collect()
    }
}
