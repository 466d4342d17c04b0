//! The records of stacks. A lease lets one client at a time change a stack; the objects belong to the schedulers.

use std::collections::BTreeMap;

use api::labels::IN_PLACE_PREFIX;
use model::history::is_commit;
use model::limits::Usage;
use model::problems::{Problem, ProblemKind, Subject};
use model::stacks::{
    DOCKERENV_KEY, LEASE_TIME, Lease, MAX_HISTORY, MountPlace, NOT_FINISHED, Origin, StackChange,
    StackRecord, StackRequest, StackResult, StackSettings,
};
use model::{CowMap, Moment, Timestamp};
use routing::STAND_IN_KEY;
use security::access::Path;

use super::call_error::CallError;
use super::calls::OperatorCall;
use super::ids::CallId;
use super::pending_writes::PendingWrite;
use super::registry::RegistryOperation;
use super::releases;
use super::state::State;

const MAX_NAME_LENGTH: usize = 200;
const MAX_RECORD_BYTES: usize = 64 << 10;
/// Maximum number of characters of an earlier result.
const MAX_EARLIER_MESSAGE: usize = 200;
/// Maximum number of stacks below a top-level path.
const MAX_NESTED_STACKS: usize = 1000;

/// The records by name.
pub type StackTable = CowMap<String, StackRecord>;

/// Renewals aren't stored, so a new leader gives each holder a full period to return.
pub(super) fn on_elected(state: &mut State, records: BTreeMap<String, StackRecord>) {
    for (name, mut record) in records {
        if let Some(lease) = &mut record.lease {
            lease.expires = (state.now.wall + LEASE_TIME).as_secs_f64();
        }
        state.stacks.insert(name, record);
    }
}

/// Clients read the end of a lease as a date, so it moves with the wall clock. `before_jump` is the last reading.
pub(super) fn on_clock_jump(state: &mut State, before_jump: Moment) {
    for name in state.stacks.clone().iter().filter(|(_, record)| record.lease.is_some()).map(|(name, _)| name)
    {
        if let Some(lease) = state.stacks.get_mut(name).and_then(|record| record.lease.as_mut()) {
            let end = before_jump.instant_of(Timestamp::from_secs_f64(lease.expires));
            lease.expires = state.now.wall_of(end).as_secs_f64();
        }
    }
}

/// Handles a request for a stack. A renewal is answered at once and not stored; other changes are answered when stored.
pub(super) fn on_call(state: &mut State, call: OperatorCall<'_>, mut request: StackRequest) {
    // `decide` consumes the request, so what the later steps need is read first.
    let name = request.name.clone();
    let is_renewal = matches!(request.change, StackChange::Renew);
    let is_deletion = matches!(request.change, StackChange::Delete(_));
    let is_start = matches!(
        request.change,
        StackChange::Acquire | StackChange::Seize | StackChange::AcquireForRestore { .. }
    );
    let user = call.caller.subject().name.unwrap_or_else(|| "anonymous".to_owned());
    let content = match &mut request.change {
        StackChange::KeepRelease(release) => Some(release.content.take()),
        _ => None,
    };

    let mut record = match decide(&state.stacks, state.now.wall, user, request) {
        Ok(Some(record)) if is_renewal => {
            state.stacks.insert(name, record);
            return state.answer(call.id, Ok(()));
        }
        Ok(record) => record,
        Err(error) => return state.answer(call.id, Err(error)),
    };

    // Storing a release can still fail, so it precedes the other changes.
    if let Some(record) = &mut record
        && let Some(content) = &content
        && let Err(error) = releases::store_newest(state, record, content)
    {
        return state.answer(call.id, Err(error));
    }

    // Eviction precedes the write, because it makes room only for a stack that isn't in the table yet.
    if let Some(deleted) = find_evicted(&state.stacks, &name) {
        write(state, deleted, None, None);
    }

    if is_start && let Some(record) = &mut record {
        state.claims.table.keep_names(record);
    }
    if is_deletion {
        super::volumes::backups::on_stack_deleted(state, &Path::of(&name));
    }
    write(state, name, record, Some(call.id));
}

/// The record that makes room for a new stack at the limit: one that only has the images of a deleted stack.
fn find_evicted(table: &StackTable, name: &str) -> Option<String> {
    let (top, _) = name.split_once('/')?;
    if table.get(name).is_some() {
        return None;
    }
    // '0' follows '/' in ASCII, so the range has exactly the names that start with `{top}/`.
    let siblings = || table.range(format!("{top}/")..format!("{top}0")).map(|(_, record)| record);
    // Returns unless the top-level path has at least `MAX_NESTED_STACKS` stacks.
    siblings().nth(MAX_NESTED_STACKS - 1)?;
    siblings()
        .filter(|record| is_evictable(record))
        // A stack that was deleted a moment ago may be about to return.
        .min_by(|left, right| deletion_time(left).total_cmp(&deletion_time(right)))
        .map(|record| record.name.clone())
}

/// Whether a record is that of a deleted stack, without a lease, volumes or hosts to keep.
fn is_evictable(record: &StackRecord) -> bool {
    record.lease.is_none()
        && record.last_result.is_none()
        && record.settings.volumes.is_empty()
        && record.settings.hosts.is_empty()
}

/// The top-level paths that have nearly the maximum number of stacks.
pub(super) fn limit_problems(table: &StackTable) -> Vec<Problem> {
    let mut counts = BTreeMap::<&str, usize>::new();
    for record in table.values().filter(|record| !is_evictable(record)) {
        if let Some((top, _)) = record.name.split_once('/') {
            *counts.entry(top).or_default() += 1;
        }
    }
    let remedy = "delete some with their volumes; `tepui compose ls` lists them";
    let problem =
        |(top, count)| Usage::count("stacks", count, MAX_NESTED_STACKS).problem_at(Path::of(top), remedy);
    counts.into_iter().filter_map(problem).collect()
}

/// The restores that run, and those that were interrupted.
pub(super) fn restore_problems(state: &State) -> Vec<Problem> {
    let now = state.now.wall.as_secs_f64();
    let problem = |record: &StackRecord| {
        let restore = record.unfinished_restore()?;
        let (kind, subject) = (ProblemKind::RestoreUnfinished, Subject::new("stack", &record.name));
        let problem = match record.lease.as_ref().filter(|lease| lease.expires > now) {
            Some(lease) => {
                Problem::advice(kind, subject, format!("{} runs {}", lease.user, restore.title()), "")
            }
            None => Problem::critical(
                kind,
                subject,
                format!("{} is unfinished", restore.title()),
                restore.remedy(&record.name),
            ),
        };
        Some(problem.owned_by(Path::of(&record.name)))
    };
    state.stacks.values().filter_map(|record| problem(record)).collect()
}

/// Time of the newest result, which for a deleted stack is its deletion; 0 if there is none.
fn deletion_time(record: &StackRecord) -> f64 {
    record.history().next().map_or(0.0, |last| last.time)
}

/// Stores a record that the master has changed itself.
pub(super) fn replace(state: &mut State, record: StackRecord) {
    write(state, record.name.clone(), is_needed(&record).then_some(record), None);
}

/// Whether a record has anything worth storing.
fn is_needed(record: &StackRecord) -> bool {
    record.lease.is_some()
        || record.last_result.is_some()
        || record.settings != StackSettings::default()
        || !record.claims.is_empty()
}

/// Moves the last result to the earlier ones.
fn archive_result(record: &mut StackRecord) {
    let Some(mut result) = record.last_result.take() else { return };
    if let Some((end, _)) = result.message.char_indices().nth(MAX_EARLIER_MESSAGE) {
        result.message.replace_range(end.., "…");
    }
    record.earlier_results.insert(0, result);
    record.earlier_results.truncate(MAX_HISTORY);
}

fn add_step(record: &mut StackRecord, user: &str, time: f64, message: &str) {
    let message = message.chars().take(MAX_EARLIER_MESSAGE).collect();
    let step =
        StackResult { is_success: true, message, user: user.to_owned(), time, ..StackResult::default() };
    record.steps.insert(0, step);
    record.steps.truncate(MAX_HISTORY);
}

/// Removes the records of a deleted team, except for what leads to its data in host paths.
pub(super) fn remove_below(state: &mut State, path: &Path) {
    let records = state.stacks.iter().filter(|(name, _)| path.covers(&Path::of(name)));
    let remains: Vec<_> = records.map(|(name, record)| (name.clone(), host_data_record(record))).collect();
    for (name, record) in remains {
        write(state, name, record, None);
    }
}

/// A record with only the settings about a stack's host paths, if it has any. Without them it would start on copies.
fn host_data_record(record: &StackRecord) -> Option<StackRecord> {
    let StackSettings { hosts, mounts, legacy, .. } = surviving_settings(record.settings.clone());
    (!hosts.is_empty()).then(|| StackRecord {
        name: record.name.clone(),
        settings: StackSettings { hosts, mounts, legacy, ..StackSettings::default() },
        ..StackRecord::default()
    })
}

/// Sets or, with `None`, removes a record at once, and starts its registry write. The call is answered when that is done.
/// The content of releases that it no longer lists is removed too.
fn write(state: &mut State, name: String, record: Option<StackRecord>, call: Option<CallId>) {
    state.claims.table.follow_stack(state.stacks.get(&name).map(|stack| &**stack), record.as_ref());
    match &record {
        Some(record) => state.stacks.insert(name.clone(), record.clone()),
        None => state.stacks.remove(&name),
    };
    state.persist(RegistryOperation::SetStack(name.clone(), record.map(Box::new)), PendingWrite::Stack(call));
    releases::remove_unlisted(state, &name);
}

/// The record after a request; `None` removes it.
fn decide(
    table: &StackTable,
    now: Timestamp,
    user: String,
    request: StackRequest,
) -> Result<Option<StackRecord>, CallError> {
    let mut record = match table.get(&request.name) {
        Some(existing) => StackRecord::clone(existing),
        None => new_record(table, &request.name)?,
    };
    let lease = renew_or_take_lease(record.lease.take(), &request, &user, now)?;
    check_restore(&record, &request.change)?;
    let has_begun = lease.has_begun;
    record.lease = Some(lease);

    let change = request.change;
    let sets_result = matches!(
        change,
        StackChange::Begin { .. }
            | StackChange::RecordFailure(_)
            | StackChange::Finish { .. }
            | StackChange::Delete(_)
    );
    // After `Begin`, the last result is this command's provisional one, which is replaced and not archived.
    if !has_begun && sets_result {
        archive_result(&mut record);
    }

    let time = now.as_secs_f64();
    let kept_release = record.last_result.as_ref().and_then(|result| result.release);
    let result = |is_success, message: &str, origin: &Origin, release| {
        let commit = if is_commit(&origin.commit) { origin.commit.clone() } else { String::new() };
        Some(StackResult {
            is_success,
            message: message.to_owned(),
            user: user.clone(),
            time,
            commit,
            release,
        })
    };

    match change {
        StackChange::Acquire
        | StackChange::Seize
        | StackChange::AcquireForRestore { .. }
        | StackChange::Renew => {}
        StackChange::Begin { origin, settings } => {
            check_directory(&origin, &settings)?;
            // This provisional result remains if the client dies before `Finish`.
            record.last_result = result(false, NOT_FINISHED, &origin, kept_release);
            releases::on_begin(&mut record, &origin);
            record.origin = origin;
            record.settings = settings;
            record.lease = record.lease.map(|lease| Lease { has_begun: true, ..lease });
        }
        StackChange::KeepRelease(release) => releases::add_summary(&mut record, release, time)?,
        StackChange::ConfirmRelease(number) => releases::find_summary(&mut record, number)?.is_good = true,
        StackChange::HoldRelease(number) => {
            releases::find_summary(&mut record, number)?;
            record.lease = record.lease.map(|lease| Lease { held_release: Some(number), ..lease });
        }
        StackChange::DropReleases => {
            record.releases.clear();
            record.restore = None;
            record.settings.inputs = None;
            record.claims.clear();
        }
        StackChange::RecordFailure(message) => {
            record.last_result = result(false, &message, &record.origin, kept_release);
            record.lease = record.lease.map(|lease| Lease { has_begun: false, ..lease });
        }
        StackChange::Finish { is_success, message } => {
            record.last_result = result(is_success, &message, &record.origin, kept_release);
            record.lease = None;
        }
        StackChange::RecordStep(message) => add_step(&mut record, &user, time, &message),
        StackChange::KeepRestore(restore) => record.restore = restore,
        StackChange::Release => record.lease = None,
        StackChange::MarkPulled(services) => record.settings.pulled.extend(services),
        StackChange::KeepImages(images) => record.settings.images = images,
        StackChange::KeepHosts(hosts) => record.settings.hosts.extend(hosts),
        StackChange::Delete(volumes) => {
            releases::on_delete(&mut record);
            record.replaced_data.clear();
            if volumes.is_empty() {
                record.origin = Origin::default();
            }
            let inputs = record.settings.inputs.take();
            record.settings = surviving_settings(StackSettings { volumes, ..record.settings });
            if record.settings.outlasts_stack() {
                record.settings.inputs = inputs;
            }
            record.last_result = result(true, "deleted", &Origin::default(), None);
            archive_result(&mut record);
            record.lease = None;
        }
    }

    if !is_needed(&record) {
        return Ok(None);
    }
    check_size(&record)?;
    Ok(Some(record))
}

/// Another command could start services on the data of two moments.
fn check_restore(record: &StackRecord, change: &StackChange) -> Result<(), CallError> {
    if let Some(restore) = record.unfinished_restore()
        && matches!(change, StackChange::Acquire | StackChange::Seize)
    {
        let name = &record.name;
        return Err(CallError::Invalid(format!(
            "{name}: {} is unfinished; {}",
            restore.title(),
            restore.remedy(name)
        )));
    }
    Ok(())
}

fn check_size(record: &StackRecord) -> Result<(), CallError> {
    // The other fields have limits of their own.
    let client_fields =
        (&record.origin, &record.settings, &record.lease, &record.last_result, &record.restore);
    if serde_json::to_vec(&client_fields).is_ok_and(|json| json.len() > MAX_RECORD_BYTES) {
        return Err(CallError::Invalid(format!(
            "the record of a stack is limited to {MAX_RECORD_BYTES} bytes"
        )));
    }
    Ok(())
}

/// A client that doesn't know `--in_place` would mount the paths of its own checkout, which are empty on the agent.
fn check_directory(origin: &Origin, settings: &StackSettings) -> Result<(), CallError> {
    // The rollback of a deleted stack has no directory.
    if let Some(directory) = settings.hosts.keys().find_map(|key| key.strip_prefix(IN_PLACE_PREFIX))
        && ![directory, ""].contains(&origin.directory.as_str())
        && settings.mounts.iter().any(|mount| mount.place == MountPlace::Host)
    {
        return Err(CallError::Invalid(format!(
            "the stack runs --in_place, in {directory}; run the command there"
        )));
    }
    Ok(())
}

/// The lease after a request. Only `Seize` takes an unexpired lease from another client.
fn renew_or_take_lease(
    current: Option<Lease>,
    request: &StackRequest,
    user: &str,
    now: Timestamp,
) -> Result<Lease, CallError> {
    let StackRequest { name, lease: id, change } = request;
    let time = now.as_secs_f64();
    let expires = (now + LEASE_TIME).as_secs_f64();
    match (current, change) {
        (Some(lease), _) if lease.id == *id => Ok(Lease { expires, ..lease }),
        (Some(holder), StackChange::Acquire | StackChange::AcquireForRestore { seizes: false })
            if holder.expires > time =>
        {
            Err(CallError::Conflict(format!("{} is changing the stack {name}", holder.user)))
        }
        (_, StackChange::Acquire | StackChange::Seize | StackChange::AcquireForRestore { .. }) => {
            Ok(Lease { id: id.clone(), user: user.to_owned(), since: time, expires, ..Lease::default() })
        }
        _ => Err(CallError::Conflict(format!("another command has taken over the stack {name}"))),
    }
}

/// The settings that outlive a deleted stack: its volumes, images and hosts, what belongs to those, its ports and its Traefik.
fn surviving_settings(settings: StackSettings) -> StackSettings {
    if !settings.outlasts_stack() && !settings.legacy.contains_key(STAND_IN_KEY) {
        return StackSettings::default();
    }

    let StackSettings {
        mut legacy,
        volumes,
        images,
        mut pulled,
        hosts,
        mut addresses,
        mut mounts,
        ports,
        shared_paths,
        mut unnamed_volumes,
        ..
    } = settings;
    legacy.retain(|key, _| key == DOCKERENV_KEY || key == STAND_IN_KEY);
    if volumes.is_empty() && hosts.is_empty() {
        addresses.clear();
        mounts.clear();
    }
    if images.is_empty() {
        pulled.clear();
    }
    unnamed_volumes.retain(|path| volumes.contains(path));
    StackSettings {
        legacy,
        volumes,
        pulled,
        images,
        hosts,
        addresses,
        mounts,
        ports,
        shared_paths,
        unnamed_volumes,
        ..StackSettings::default()
    }
}

/// An empty record for a new stack, if its name is valid and its top-level path has room or can make it.
fn new_record(table: &StackTable, name: &str) -> Result<StackRecord, CallError> {
    let is_segment = |segment: &str| {
        segment.starts_with(|first: char| first.is_ascii_alphanumeric())
            && segment.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.'))
    };
    if name.len() > MAX_NAME_LENGTH || !name.split('/').all(is_segment) {
        return Err(CallError::Invalid(format!(
            "the name of a stack is a path of at most {MAX_NAME_LENGTH} lower-case letters, digits, '-' and '.'"
        )));
    }
    // '0' follows '/' in ASCII, so the range has exactly the names that start with `{top}/`.
    if let Some((top, _)) = name.split_once('/')
        && table.range(format!("{top}/")..format!("{top}0")).count() >= MAX_NESTED_STACKS
        && find_evicted(table, name).is_none()
    {
        return Err(CallError::Invalid(format!("/{top} has {MAX_NESTED_STACKS} stacks already; delete one")));
    }
    Ok(StackRecord { name: name.to_owned(), ..StackRecord::default() })
}

#[cfg(test)]
mod tests {
    use security::Caller;

    use super::*;
    use crate::logic::{Effect, Event, OperatorAction, fixture};

    fn send(table: &mut StackTable, second: f64, client: &str, change: StackChange) -> bool {
        let request = StackRequest { name: "shop".to_owned(), lease: client.to_owned(), change };
        let Ok(record) = decide(table, Timestamp::from_secs_f64(second), client.to_owned(), request) else {
            return false;
        };
        *table =
            record.into_iter().map(|record| (record.name.clone(), std::sync::Arc::new(record))).collect();
        true
    }

    #[test]
    fn one_client_holds_the_lease_until_it_expires_or_is_seized() {
        let table = &mut StackTable::new();
        assert!(send(table, 0.0, "anna", StackChange::Acquire));
        assert!(send(table, 15.0, "anna", StackChange::Renew));
        assert!(!send(table, 30.0, "ben", StackChange::Acquire));
        assert!(!send(table, 30.0, "ben", StackChange::Release));
        assert!(send(table, 36.0, "ben", StackChange::Acquire));
        assert!(!send(table, 37.0, "anna", StackChange::Renew));
        assert!(send(table, 38.0, "anna", StackChange::Seize));
        assert!(send(table, 39.0, "anna", StackChange::Release));
        assert!(table.is_empty(), "a refused apply leaves no record");
        assert!(!send(table, 40.0, "ben", StackChange::Renew));
    }

    #[test]
    fn an_unfinished_restore_admits_only_restores() {
        let table = &mut StackTable::new();
        let acquire = StackChange::AcquireForRestore { seizes: false };
        let keep = |is_finished| {
            StackChange::KeepRestore(Some(Box::new(model::stack_restores::StackRestore {
                is_finished,
                ..Default::default()
            })))
        };
        assert!(send(table, 0.0, "anna", acquire.clone()) && send(table, 0.0, "anna", keep(false)));

        assert!(!send(table, 1.0, "ben", acquire.clone()));
        assert!(
            !send(table, 30.0, "ben", StackChange::Acquire) && !send(table, 30.0, "ben", StackChange::Seize)
        );
        assert!(send(table, 30.0, "ben", acquire) && send(table, 30.0, "ben", keep(true)));
        assert!(send(table, 60.0, "anna", StackChange::Acquire));
    }

    #[test]
    fn a_failure_and_its_rollback_are_two_entries_under_one_lease() {
        let table = &mut StackTable::new();
        let begin = StackChange::Begin { origin: Origin::default(), settings: StackSettings::default() };
        for change in [StackChange::Acquire, begin.clone(), StackChange::RecordFailure("crash".to_owned())] {
            assert!(send(table, 0.0, "anna", change));
        }
        assert!(!send(table, 1.0, "ben", StackChange::Acquire));
        for change in [begin, StackChange::Finish { is_success: true, message: "rolled back".to_owned() }] {
            assert!(send(table, 2.0, "anna", change));
        }
        let history: Vec<String> = table.get("shop").unwrap().history().map(StackResult::summary).collect();
        assert_eq!(history, ["rolled back", "failed: crash"]);
    }

    #[test]
    fn history_has_one_entry_for_each_of_the_last_applies_and_outlasts_a_deletion() {
        let table = &mut StackTable::new();
        for run in 0..25 {
            let (second, user) = (f64::from(run), format!("user{run}"));
            let origin = Origin { commit: format!("{run:07}"), ..Origin::default() };
            let begin = StackChange::Begin { origin, settings: StackSettings::default() };
            let finish = StackChange::Finish { is_success: true, message: "applied".to_owned() };
            // The client of run 23 dies.
            for change in
                [StackChange::Seize, begin.clone(), begin].into_iter().chain((run != 23).then_some(finish))
            {
                assert!(send(table, second, &user, change));
            }
        }
        for change in [StackChange::Acquire, StackChange::Release, StackChange::Acquire] {
            assert!(send(table, 30.0, "ben", change));
        }
        assert!(send(table, 31.0, "ben", StackChange::Delete(["/shop/data".to_owned()].into())));
        let record = table.get("shop").unwrap();
        let history: Vec<_> = record
            .history()
            .map(|entry| format!("{} {} {}", entry.user, entry.commit, entry.message))
            .collect();
        assert_eq!(history[..3], ["ben  deleted", "user24 0000024 applied", "user23 0000023 not finished"]);
        assert_eq!(history[19..], ["user6 0000006 applied"]);
        assert_eq!(record.last_result, None);
    }

    #[test]
    fn the_choice_of_dockerenv_outlasts_a_deletion_but_keeps_no_record() {
        let table = &mut StackTable::new();
        let legacy = [DOCKERENV_KEY, "web"].map(|key| (key.to_owned(), "true".to_owned())).into();
        let settings = StackSettings { legacy, ..StackSettings::default() };
        let begin = StackChange::Begin { origin: Origin::default(), settings };
        for change in [StackChange::Acquire, begin, StackChange::Delete(["/shop/data".to_owned()].into())] {
            assert!(send(table, 0.0, "anna", change));
        }
        assert!(table.get("shop").unwrap().settings.legacy.keys().eq([DOCKERENV_KEY]));

        for change in [StackChange::Acquire, StackChange::Delete([].into())] {
            assert!(send(table, 1.0, "anna", change));
        }
        assert!(table.is_empty());
    }

    #[test]
    fn inputs_outlast_a_deletion_until_the_releases_are_dropped() {
        let table = &mut StackTable::new();
        let images = [("/shop/db".to_owned(), "db:1".to_owned())].into();
        let settings = StackSettings { images, inputs: Some(Box::default()), ..StackSettings::default() };
        let begin = StackChange::Begin { origin: Origin::default(), settings };
        for change in [StackChange::Acquire, begin, StackChange::Delete([].into())] {
            assert!(send(table, 0.0, "anna", change));
        }
        assert!(table.get("shop").unwrap().settings.inputs.is_some());

        for change in [StackChange::Acquire, StackChange::DropReleases, StackChange::Delete([].into())] {
            assert!(send(table, 1.0, "anna", change));
        }
        assert_eq!(table.get("shop").unwrap().settings.inputs, None);
    }

    #[test]
    fn a_replaced_traefik_outlasts_a_deletion() {
        let table = &mut StackTable::new();
        let legacy = [(STAND_IN_KEY.to_owned(), "proxy".to_owned())].into();
        let settings = StackSettings { legacy, ..StackSettings::default() };
        let begin = StackChange::Begin { origin: Origin::default(), settings: settings.clone() };
        for change in [StackChange::Acquire, begin, StackChange::Delete([].into())] {
            assert!(send(table, 0.0, "anna", change));
        }
        assert_eq!(table.get("shop").unwrap().settings, settings);
    }

    #[test]
    fn a_stack_in_place_is_applied_only_from_its_directory() {
        let table = &mut StackTable::new();
        let mounts = vec![model::stacks::RecordedMount { place: MountPlace::Host, ..Default::default() }];
        let hosts = [("in_place:/shop".to_owned(), "a1".to_owned())].into();
        let settings = StackSettings { hosts, mounts, ..StackSettings::default() };
        assert!(send(table, 0.0, "anna", StackChange::Acquire));
        for (directory, is_allowed) in [("/shop", true), ("", true), ("/ci/shop", false)] {
            let origin = Origin { directory: directory.to_owned(), ..Origin::default() };
            let begin = StackChange::Begin { origin, settings: settings.clone() };
            assert_eq!(send(table, 0.0, "anna", begin), is_allowed, "{directory}");
        }
    }

    #[test]
    fn only_the_place_of_a_stack_outlasts_its_team() {
        let mut record =
            StackRecord { claims: ["host:shop.example".to_owned()].into(), ..StackRecord::default() };
        record.settings.images.insert("/shop/db".to_owned(), "db:1".to_owned());
        assert_eq!(host_data_record(&record), None);

        record.settings.hosts.insert("in_place:/shop".to_owned(), "a1".to_owned());
        let settings = StackSettings { hosts: record.settings.hosts.clone(), ..StackSettings::default() };
        assert_eq!(host_data_record(&record), Some(StackRecord { settings, ..StackRecord::default() }));
    }

    /// Applies an event, and completes the writes that it starts.
    fn step(state: &mut State, event: Event) {
        let mut effects = Vec::new();
        state.step(Moment::ZERO, event, &mut effects);
        for effect in effects {
            if let Effect::Persist { write_id, .. } = effect {
                step(state, Event::Persisted { write_id, done: true });
            }
        }
    }

    #[test]
    fn only_an_accepted_request_evicts_the_record_of_a_deleted_stack() {
        let mut state = State::new(fixture::settings(), 1, Moment::ZERO);
        step(&mut state, Event::Elected(Box::default()));
        for number in 0..MAX_NESTED_STACKS {
            let name = format!("shop/{number}");
            state.stacks.insert(name.clone(), StackRecord { name, ..StackRecord::default() });
        }
        for (name, change, is_accepted) in [
            ("shop/Invalid", StackChange::Acquire, false),
            ("shop/new", StackChange::Renew, false),
            ("shop/new", StackChange::Release, false),
            ("shop/new", StackChange::Acquire, true),
        ] {
            let request = StackRequest { name: name.to_owned(), lease: "anna".to_owned(), change };
            let action = OperatorAction::Stack(Box::new(request));
            step(&mut state, Event::Operator { call: CallId(1), caller: Caller::default(), action });
            assert_eq!(state.stacks.get(name).is_some(), is_accepted, "{name}");
            assert_eq!(state.stacks.keys().count(), MAX_NESTED_STACKS, "{name}");
        }
    }

    #[test]
    fn names_are_validated() {
        for name in ["", "/a", "a/../b", "A", "a_b", &"a".repeat(201)] {
            assert!(new_record(&StackTable::new(), name).is_err(), "{name}");
        }
        assert!(new_record(&StackTable::new(), "shop/blog-2").is_ok());
    }
}
