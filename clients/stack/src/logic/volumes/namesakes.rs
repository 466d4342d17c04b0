//! Refuses a new, empty volume where Docker would mount that of another project. No I/O.
//!
//! Docker has one namespace for volumes, so projects share one by its `name` or as `external`. Here each stack has its own.
//! The records have only the volumes that the user may see.

use compose::translate::stack_name;
use model::named_volumes::VolumePath;
use model::stacks::StackRecord;
use model::volumes::VolumeRecord;

use super::records::Records;
use crate::logic::planner::facts::{Facts, Step};
use crate::logic::planner::findings::Findings;
use crate::logic::planner::losses::LossKind;
use crate::logic::planner::options::Options;
use crate::logic::planner::plan::Plan;
use crate::logic::planner::source::Source;

/// Maximum number of further volumes that a message lists.
const MAX_OTHERS: usize = 3;

/// Reports each volume with a `name` that is about to be created although another project has that name. Also records
/// which volumes have no `name`, since only that tells `blog_data` from `data` later.
pub fn check(
    facts: &Facts,
    source: &Source,
    plan: &mut Plan,
    options: &Options,
    findings: &mut Findings,
) -> Step<()> {
    let Some(project) = source.project() else { return Ok(()) };
    let names: Vec<&str> = project.volumes.values().filter_map(|node| node.text("name")).collect();

    for set in &plan.stack.placement_sets {
        let is_skipped =
            set.members.iter().all(|index| plan.skipped.contains(&plan.stack.objects[*index].id));
        for volume in set.volumes.iter().filter(|volume| !volume.external) {
            let path = &volume.path;
            if !names.contains(&name_of(path)) {
                plan.settings.unnamed_volumes.insert(path.clone());
                continue;
            }

            plan.settings.unnamed_volumes.remove(path);
            if is_skipped || Namesake::find(path, &facts.records, |_| true).is_none() {
                continue;
            }
            let stacks = facts.stack_records()?;
            let is_meant = |other: &str| is_shared_on_docker(facts, stacks, path, other);
            let Some(namesake) = Namesake::find(path, &facts.records, is_meant) else { continue };
            if !options.is_name_implied && is_preview(facts, stacks, path) {
                continue;
            }
            findings.add_loss(
                LossKind::Volume,
                name_of(path),
                volume.location.problem(namesake.explain_new(path)),
            );
        }
    }
    Ok(())
}

/// Whether the files may mean the volume at `other` by the name of `path`. Teams never share volumes.
fn is_shared_on_docker(facts: &Facts, stacks: &[StackRecord], path: &str, other: &str) -> bool {
    let tops = [path, other].map(|path| path.split('/').nth(1).unwrap_or_default());
    let has_team = tops.iter().any(|top| facts.snapshot.grants.team_records.contains_key(*top));
    let is_unnamed = stacks.iter().any(|stack| stack.settings.unnamed_volumes.contains(other));
    let has_prefix = is_unnamed && name_of(other) == name_of(path);
    !has_prefix && (tops[0] == tops[1] || !has_team)
}

/// Whether the same project runs under another name with this volume. A second stack of it is meant to have its own data.
fn is_preview(facts: &Facts, stacks: &[StackRecord], path: &str) -> bool {
    let origin = &facts.origin;
    stacks.iter().any(|stack| {
        let is_same_project = stack.origin.directory == origin.directory
            || (!origin.repository.is_empty() && stack.origin.repository == origin.repository);
        is_same_project
            && stack.settings.volumes.iter().any(|other| other != path && name_of(other) == name_of(path))
            && facts.snapshot.owned_by(&stack.name).next().is_some()
    })
}

/// The error for a missing external volume, if another project has one of its name.
pub fn explain_missing(path: &str, records: &Records) -> Option<String> {
    let namesake = Namesake::find(path, records, |_| true)?;
    let advice = namesake.advice(path);
    Some(format!(
        "the external volume {path} doesn't exist, and is separate from {}. {advice}",
        namesake.listed
    ))
}

fn name_of(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// Whether Docker may know the volume at `path` by this name: its own, or `PROJECT_KEY`.
fn is_known_as(path: &str, name: &str) -> bool {
    let Some((directory, key)) = path.rsplit_once('/') else { return false };
    let project = name.strip_suffix(key).and_then(|prefix| prefix.strip_suffix('_'));
    key == name || project.is_some_and(|project| stack_name(project) == name_of(directory))
}

/// The existing volume that a project probably means.
struct Namesake<'a> {
    record: &'a VolumeRecord,
    /// The argument by which commands find this copy.
    argument: String,
    /// Its path, and those of further volumes of the name.
    listed: String,
}

impl<'a> Namesake<'a> {
    /// `None` if the volume at `path` exists, or no other has its name. Those of the same team come first.
    fn find(path: &str, records: &'a Records, is_meant: impl Fn(&str) -> bool) -> Option<Namesake<'a>> {
        if records.all().any(|record| record.path == path) {
            return None;
        }
        let is_foreign = |record: &VolumeRecord| record.path.split('/').nth(1) != path.split('/').nth(1);
        let mut found: Vec<&VolumeRecord> = records
            .all()
            .filter(|record| {
                !record.is_lost() && is_known_as(&record.path, name_of(path)) && is_meant(&record.path)
            })
            .collect();
        found.sort_by_key(|record| (is_foreign(record), record.path.clone()));
        found.dedup_by(|next, previous| next.path == previous.path);
        let record = *found.first()?;
        let has_copies = records.all().filter(|copy| copy.path == record.path).count() > 1;
        let argument =
            if has_copies { format!("{}@{}", record.path, record.host) } else { record.path.clone() };
        let paths: Vec<&str> = found.iter().take(1 + MAX_OTHERS).map(|other| other.path.as_str()).collect();
        Some(Namesake { record, argument, listed: paths.join(" and ") })
    }

    fn explain_new(&self, path: &str) -> String {
        let advice = self.advice(path);
        format!("the volume {path} would be empty, and separate from {}. {advice}", self.listed)
    }

    /// How to share the volume, or copy it to `path`.
    fn advice(&self, path: &str) -> String {
        let other = &self.record.path;
        let owner =
            other.parse::<VolumePath>().map(|other| other.stack_name().to_owned()).unwrap_or_default();
        let sharing = if owner.is_empty() {
            String::new()
        } else {
            format!(" To share {other}, move the services that mount it into the project {owner}.")
        };
        let archive = format!("{}.tar", name_of(path));
        format!(
            "Unlike in Docker, each project has its own volumes.{sharing} To start from a copy of it, run `tepui volume \
             export {} {archive} && tepui volume import {path} {archive} --to={}`",
            self.argument, self.record.host
        )
    }
}

#[cfg(test)]
mod tests {
    use model::volumes::ListedVolume;

    use super::*;

    fn records(paths: &[&str]) -> Records {
        let mut records = Records::default();
        for path in paths {
            let record =
                VolumeRecord { path: (*path).to_owned(), host: "a1".to_owned(), ..VolumeRecord::default() };
            records.list.volumes.push(ListedVolume { record, ..ListedVolume::default() });
        }
        records
    }

    fn explain_new(path: &str, records: &Records) -> Option<String> {
        Some(Namesake::find(path, records, |_| true)?.explain_new(path))
    }

    #[test]
    fn a_namesake_is_named_until_the_volume_exists() {
        let text = explain_new("/player/library", &records(&["/loader/library", "/loader/other"])).unwrap();
        assert_eq!(
            text,
            "the volume /player/library would be empty, and separate from /loader/library. Unlike in Docker, each project has \
             its own volumes. To share /loader/library, move the services that mount it into the project loader. To \
             start from a copy of it, run `tepui volume export /loader/library library.tar && tepui volume import \
             /player/library library.tar --to=a1`"
        );
        assert_eq!(explain_new("/player/library", &records(&["/loader/library", "/player/library"])), None);
        assert_eq!(explain_new("/player/library", &records(&["/loader/my_library"])), None);
    }

    #[test]
    fn an_external_volume_is_found_by_its_name_in_docker() {
        let existing = records(&["/blog/films", "/my-loader/films", "/my-loader/films"]);
        let text = explain_missing("/player/my_loader_films", &existing).unwrap();
        assert!(text.contains("export /my-loader/films@a1 ") && text.ends_with("--to=a1`"), "{text}");
        assert!(!text.contains("/blog") && !text.contains("volume create"), "{text}");
    }

    #[test]
    fn the_volume_of_the_same_team_is_preferred() {
        let text = explain_missing("/shop/pr/db", &records(&["/blog/db", "/shop/db"])).unwrap();
        assert!(text.contains("from /shop/db and /blog/db.") && text.contains("export /shop/db "), "{text}");
    }
}
