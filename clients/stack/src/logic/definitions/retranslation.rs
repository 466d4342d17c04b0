//! Lets a service keep its files if its definition differs although the user hasn't edited it. No I/O.
//!
//! The translation changes between versions of tepui, and a changed definition gets fresh roots. So such an update is made
//! a [restart](super::restarts), as is the rollback that undoes it. The [hashes](super::source_hashes) tell it from an edit.

use std::collections::BTreeMap;

use api::definition::Definition;
use api::labels::{EXISTING_PATHS_LABEL, FILLED_PATHS_LABEL, WORKER_LABEL};
use compose::Project;
use compose::stack::{Kind, Object};
use compose::translate::ids;
use model::overview::FieldChange;
use model::stacks::{SourceHashes, StackSettings};
use serde_json::Value;

use super::restarts::{self, is_scaling, keeps_root};
use super::source_hashes::{self, Fate, Verdict, Versions};
use crate::logic::planner::facts::{Facts, Step};
use crate::logic::planner::findings::Findings;
use crate::logic::planner::options::Options;
use crate::logic::planner::plan::{Action, Plan};

const UNEDITED: &str = "with its files: no edit, but a new version of tepui or other settings";
const MAYBE_UNEDITED: &str =
    "with its files: this may be only a new version of tepui; `up --force_recreate` discards them";

/// The starts of the fields that the Marathon of 74e92c32f lets change at a restart. Until level 3.
const RESTARTABLE_FIELDS: [&str; 7] =
    ["labels.", "mount ", "tmpfs", "secrets", "constraints", "dependencies", restarts::RESTART_FIELD];

/// Turns the updates of unedited services into restarts, and records the sources in the plan's settings. There is no
/// `project` in a rollback. `restart_keeps_roots` has Marathon's answers, by id.
pub fn keep_files(
    facts: &Facts,
    plan: &mut Plan,
    project: Option<&Project>,
    restart_keeps_roots: &BTreeMap<String, bool>,
    options: &Options,
    findings: &mut Findings,
) -> Step<()> {
    let nodes = project.into_iter().flat_map(|project| &project.services);
    let services: BTreeMap<String, _> =
        nodes.map(|(name, node)| (ids(&plan.stack.name, name)[0].clone(), (name, node))).collect();
    let deployed = |app: &Object| facts.snapshot.find(app).map(|deployed| &deployed.definition);
    let is_due = |app: &Object| {
        app.kind == Kind::App && keeps_root(&app.definition) && !plan.skipped.contains(&app.id)
    };
    let (indexes, apps): (Vec<usize>, Vec<&Object>) =
        plan.stack.objects.iter().enumerate().filter(|(_, app)| is_due(app)).unzip();
    if apps.is_empty() {
        return Ok(());
    }

    let versions = apps.iter().map(|app| Versions {
        source: project.zip(services.get(&app.id)).map(|(project, (_, node))| project.source_of(node)),
        deployed: deployed(app),
        planned: &app.definition,
    });
    let (key, all_hashes) = source_hashes::compute(facts, &Vec::from_iter(versions))?.unzip();
    let mut sources = plan.settings.sources.clone();
    match key {
        Some(key) if key != sources.key => sources = SourceHashes { key, ..SourceHashes::default() },
        // A viewer can't tell what the deploy would do with the files.
        None if options.is_diff => return Ok(()),
        _ => {}
    }

    for (position, index) in indexes.into_iter().enumerate() {
        let app = &plan.stack.objects[index];
        let (id, old) = (app.id.clone(), deployed(app));
        let hashes = all_hashes.as_ref().map(|hashes| &hashes[position]);
        let entries = sources.apps.get(&id).map_or(&[][..], Vec::as_slice);
        let verdict = match hashes {
            _ if services.get(&id).is_some_and(|(name, _)| options.selection.recreates(name)) => {
                Verdict::Edited
            }
            Some(hashes) => source_hashes::judge(entries, hashes),
            None => Verdict::Unknown,
        };

        let update = Update {
            index,
            verdict,
            is_rollback: project.is_none(),
            restart_keeps_roots: restart_keeps_roots.get(&id).copied(),
        };
        let fate = match old {
            Some(old) => update.decide(plan, old, options, findings),
            None => Some(Fate::Replaced),
        };
        if let Some((hashes, fate)) = hashes.zip(fate)
            && project.is_some()
        {
            let entries = source_hashes::while_deploying(entries, hashes, fate);
            sources.apps.insert(id, entries);
        }
    }

    sources.apps.retain(|id, _| facts.snapshot.at_path(id).is_some() || services.contains_key(id));
    source_hashes::fit(&mut sources);
    plan.settings.sources = sources;
    Ok(())
}

/// The step of a plan for a deployed app.
struct Update {
    index: usize,
    verdict: Verdict,
    is_rollback: bool,
    restart_keeps_roots: Option<bool>,
}

impl Update {
    /// Makes it a restart if that is due. `None` if the app may not run what its files say afterwards.
    fn decide(
        &self,
        plan: &mut Plan,
        deployed: &Definition,
        options: &Options,
        findings: &mut Findings,
    ) -> Option<Fate> {
        if self.is_rollback {
            restarts::restart_if_unchanged(plan, self.index, deployed);
        }

        let action = &plan.actions[self.index];
        let Action::Update(changes) = action else {
            return if options.selection.no_recreate { None } else { Some(Fate::Kept) };
        };
        if restarts::keeps_files(action, deployed, &plan.stack.objects[self.index].definition) {
            // With `--no-recreate`, a restart after a dependency may have hidden other changes.
            return if options.selection.no_recreate { None } else { Some(Fate::Kept) };
        }
        if self.verdict == Verdict::Edited
            || !keeps_root(deployed)
            || action.changes_image()
            || action.changes_place()
        {
            return Some(Fate::Replaced);
        }

        match self.restart_keeps_roots {
            Some(false) => return Some(Fate::Replaced),
            None if !changes.iter().all(is_restartable) => {
                let is_edit = |change: &FieldChange| {
                    let is_users_label =
                        change.field.starts_with("labels.") && !change.field.starts_with("labels.tepui.");
                    is_users_label || !(is_restartable(change) || is_lag(change, deployed, &plan.settings))
                };
                if self.is_rollback || changes.iter().any(is_edit) {
                    return Some(Fate::Replaced);
                }
                self.postpone(plan, deployed, options, findings);
                return None;
            }
            _ => {}
        }

        let reason = if self.verdict == Verdict::Unedited { UNEDITED } else { MAYBE_UNEDITED };
        // Unrecognized instances lose their files in any case, which the plan says already.
        let reason = if plan.unrecognized.contains(&self.index) { None } else { Some(reason) };
        restarts::turn_into_restart(plan, self.index, deployed, reason);
        Some(Fate::Retranslated)
    }

    /// Leaves the app alone, since its Marathon would discard its files. Refuses that if the user wants more from it.
    fn postpone(&self, plan: &mut Plan, deployed: &Definition, options: &Options, findings: &mut Findings) {
        let Object { id, location, .. } = &plan.stack.objects[self.index];
        let Action::Update(changes) = &plan.actions[self.index] else { return };
        let (lags, others): (Vec<_>, Vec<_>) =
            changes.iter().partition(|change| is_lag(change, deployed, &plan.settings));
        let fields = Vec::from_iter(lags.iter().map(|change| change.field.as_str())).join(", ");

        let cause = format!("a new version of tepui changes its {fields}");
        let advice = "--force_recreate updates it without its files";
        if options.overwrite_files || !others.is_empty() {
            findings.errors.push(location.problem(format!(
                "{id} would lose its files, since {cause}; upgrade the servers first, or use `tepui compose` with start, \
                 restart or scale; {advice}"
            )));
            return;
        }

        let message =
            format!("{id} stays as it is until the servers are upgraded, although {cause}; {advice}");
        findings.notes.push(location.problem(message));
        if !options.is_diff {
            plan.actions[self.index] = Action::Keep;
        }
    }
}

/// Whether a change only brings what 74e92c32f withholds from unchanged services. Until level 3.
fn is_lag(change: &FieldChange, deployed: &Definition, settings: &StackSettings) -> bool {
    // That release lists the apps that go without a feature. One that isn't listed has gained its key by an edit.
    let is_listed = |feature: &str| {
        settings.legacy.get(feature).is_none_or(|ids| ids.split(',').any(|id| id == deployed.id()))
    };
    let FieldChange { field, old, new } = change;
    match field.as_str() {
        "cpus" => *old == 0.1 && *new == 0.01,
        "oom-score-adj" => old.is_null() && *new == "0" && is_listed("/lowest-oom-score"),
        "security-opt" => {
            let others = |options: &Value| -> Vec<String> {
                let options = options.as_str().into_iter().flat_map(|text| text.split(", "));
                options.filter(|option| !option.starts_with("apparmor")).map(str::to_owned).collect()
            };
            others(old) == others(new)
                && !old.to_string().contains("apparmor")
                && is_listed("/apparmor-unconfined")
        }
        _ => {
            let label = field.strip_prefix("labels.").unwrap_or_default();
            let is_for_binds = [EXISTING_PATHS_LABEL, FILLED_PATHS_LABEL].contains(&label);
            old.is_null() && (label == WORKER_LABEL || (is_for_binds && is_listed("/bind-sources")))
        }
    }
}

fn is_restartable(change: &FieldChange) -> bool {
    is_scaling(change) || RESTARTABLE_FIELDS.iter().any(|start| change.field.starts_with(start))
}
