//! Keeps a deploy's warnings to those that concern its change. No I/O.
//!
//! A lasting warning is left out if the last deploy had it too, and no service that it is about is new or edited. The
//! stack's record tells the former: a warning can appear without a change of any definition, as for a key that is ignored.

use std::collections::BTreeSet;

use compose::translate::ids;
use compose::{Location, Node, Problem, Project};
use model::stacks::StackSettings;
use ring::digest::{SHA256, digest};

use super::findings::Findings;
use super::options::Options;
use super::plan::Plan;

/// Maximum number of warnings in a stack's record. Further ones are repeated.
const MAX_RECORDED: usize = 500;

/// Removes the repeated warnings from `findings`, and gives the plan's settings the current ones.
pub fn leave_out(plan: &mut Plan, project: Option<&Project>, options: &Options, findings: &mut Findings) {
    let known = plan.settings.warnings.clone();
    // A rollback knows nothing about the files, so their warnings stay in the record.
    let is_rollback = plan.is_compose && project.is_none();
    if !is_rollback {
        plan.settings.warnings.clear();
    }
    let room = MAX_RECORDED.saturating_sub(plan.settings.warnings.len());
    plan.settings.warnings.extend(findings.lasting.iter().take(room).map(fingerprint));
    if options.is_dry_run || options.strict {
        return;
    }

    let edited = edited_lines(plan, project);
    let lasting = &findings.lasting;
    let is_shown = |problem: &Problem| {
        !lasting.contains(problem) || !known.contains(&fingerprint(problem)) || edited.contains(&problem.at)
    };
    findings.warnings.retain(is_shown);
    findings.notes.retain(is_shown);
}

/// Whether the last deploy had this lasting warning.
pub fn is_known(problem: &Problem, settings: &StackSettings) -> bool {
    settings.warnings.contains(&fingerprint(problem))
}

/// It ignores the line, which an edit of another service moves.
fn fingerprint(problem: &Problem) -> String {
    hex::encode(&digest(&SHA256, problem.message.as_bytes()).as_ref()[..8])
}

/// The lines that define the new and the edited objects, also in override files and behind YAML's aliases.
fn edited_lines<'a>(plan: &'a Plan, project: Option<&'a Project>) -> BTreeSet<&'a Location> {
    let edited = || plan.steps().filter(|(_, action)| action.replaces()).map(|(object, _)| object);
    let mut lines: BTreeSet<&Location> = edited().map(|object| &object.location).collect();
    let edited_ids: BTreeSet<&String> = edited().map(|object| &object.id).collect();

    let mut unvisited: Vec<&Node> = Vec::new();
    for (name, service) in project.iter().flat_map(|project| &project.services) {
        if ids(&plan.stack.name, name).iter().any(|id| edited_ids.contains(id)) {
            unvisited.push(service);
        }
    }
    while let Some(node) = unvisited.pop() {
        lines.insert(&node.at);
        unvisited.extend(node.items());
        unvisited.extend(node.entries().map(|(_, child)| child));
    }
    lines
}

#[cfg(test)]
mod tests {
    use compose::translate;

    use super::*;
    use crate::logic::planner::plan::Action;

    const FILE: &str = "services:\n  db:\n    image: db\n  web:\n    image: web\n    user: www\n";

    /// The warnings of a deploy that creates the services in `created`, after one that had the same warnings.
    fn shown(created: &str, options: &Options, is_second: bool) -> Vec<String> {
        let files = compose::Options {
            directory: "/nonexistent/shop".into(),
            files: vec!["-".into()],
            stdin: Some(FILE.into()),
            ..compose::Options::default()
        };
        let project = compose::load(&files).unwrap();
        let stack = translate::translate(&project, &translate::Options::default()).unwrap();
        let action = |id: &str| if id == created { Action::Create } else { Action::Keep };
        let actions = stack.objects.iter().map(|object| action(&object.id)).collect();
        let mut plan = Plan { stack, actions, ..Plan::default() };

        let mut deploy = || {
            let mut findings = Findings::default();
            findings.add_lasting_warning(project.services["db"].at.problem("db"));
            findings.add_lasting_note(project.services["web"].get("user").unwrap().at.problem("web"));
            findings.notes.push(project.services["db"].at.problem("unreachable"));
            leave_out(&mut plan, Some(&project), options, &mut findings);
            findings.conclude(false).0.into_iter().map(|problem| problem.message).collect()
        };
        let first = deploy();
        if is_second { deploy() } else { first }
    }

    #[test]
    fn a_lasting_warning_returns_only_with_a_change_of_its_service() {
        let options = Options::default();

        assert_eq!(shown("", &options, false), ["db", "unreachable", "web"]);
        assert_eq!(shown("", &options, true), ["unreachable"]);
        assert_eq!(shown("/shop/web", &options, true), ["unreachable", "web"]);
        assert_eq!(shown("/shop/db", &options, true), ["db", "unreachable"]);
    }

    #[test]
    fn dry_runs_and_strict_deploys_see_all() {
        for options in [
            Options { is_dry_run: true, ..Options::default() },
            Options { strict: true, ..Options::default() },
        ] {
            assert_eq!(shown("", &options, true).len(), 3);
        }
    }
}
