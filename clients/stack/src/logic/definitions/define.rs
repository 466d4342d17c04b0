//! Turns the files of a stack into its definitions for this cluster.

use std::collections::BTreeSet;

use client::masking::Passwords;
use compose::stack::{Kind, Stack};
use compose::translate;

use super::translation;
use crate::logic::images::{self, Images};
use crate::logic::planner::agents::AgentState;
use crate::logic::planner::facts::{Facts, Step};
use crate::logic::planner::findings::{Findings, invalid};
use crate::logic::planner::options::Options;
use crate::logic::planner::removal;
use crate::logic::planner::snapshot::Key;
use crate::logic::planner::source::Source;

/// What the files define.
#[derive(Default)]
pub struct Defined {
    pub stack: Stack,
    /// What is not pruned: the services of inactive profiles, and in a rollback the one-shot jobs.
    pub disabled: BTreeSet<Key>,
    /// The values of the variables that look like passwords.
    pub passwords: Passwords,
    pub images: Images,
    pub findings: Findings,
}

/// Translates a Compose project for this cluster, or takes native definitions or a release as they are.
/// Without `agents`, nothing is looked up on them.
pub fn define(facts: &Facts, source: &Source, options: &Options, agents: &[AgentState]) -> Step<Defined> {
    let project = match source {
        Source::Compose(project) => project,
        Source::Release(restored) => {
            return Ok(Defined {
                stack: restored.stack.clone(),
                disabled: restored.spared.clone(),
                passwords: restored.passwords.clone(),
                ..Defined::default()
            });
        }
        Source::Native(native) => {
            let findings = Findings { errors: native.errors.clone(), ..Findings::default() };
            let mut stack = native.stack.clone();
            if options.pull {
                stack.objects.iter_mut().for_each(images::pull);
            }
            return Ok(Defined { stack, findings, ..Defined::default() });
        }
    };

    let mut translation = translation::options(facts, options, agents)?;

    // The images are chosen for a draft. Most stay as they are deployed, and then the draft is the result.
    translation.images = images::as_deployed(project, facts);
    if facts.translation(&translation)?.is_err() {
        translation.images.clear();
    }

    let mut stack = translated(facts, &translation)?;
    let images = loop {
        let inputs = images::Inputs { project, draft: stack, translation: &translation, agents, options };
        let images = Images::choose(facts, &inputs)?;
        translation.images = images.declared();
        if options.building.is_allowed() {
            translation.build.missing.extend(images.missing());
        }
        let build_count = stack.builds.len();
        stack = translated(facts, &translation)?;
        // A build that replaces a missing image has another name, so the images are chosen again if builds were added.
        if stack.builds.len() == build_count {
            break images;
        }
    };

    let mut stack = stack.clone();
    images.pin(&mut stack);
    options.selection.complete(&mut stack, project, &facts.snapshot)?;
    options.decisive.forbid_restarts(facts, project, &mut stack)?;
    removal::label_external_volumes(&mut stack);

    let mut findings = Findings::default();
    findings.lasting.extend(stack.warnings.iter().chain(&stack.notes).cloned());
    findings.warnings.append(&mut stack.warnings);
    findings.notes.append(&mut stack.notes);

    let mut passwords = Passwords::default();
    project.environment.iter().for_each(|(name, value)| passwords.add(name, value));
    Ok(Defined { stack, disabled: service_keys(&facts.name, &project.disabled), passwords, images, findings })
}

fn translated<'a>(facts: &'a Facts, options: &translate::Options) -> Step<&'a Stack> {
    facts.translation(options)?.as_ref().map_err(|problems| invalid(problems.0.clone()).into())
}

/// The keys that these services would have in a stack, as apps and as jobs.
pub fn service_keys<'a>(stack: &str, services: impl IntoIterator<Item = &'a String>) -> BTreeSet<Key> {
    let keys = services.into_iter().flat_map(|service| {
        let [app, job] = translate::ids(stack, service);
        [Key { kind: Kind::App, id: app }, Key { kind: Kind::Job, id: job }]
    });
    keys.collect()
}
