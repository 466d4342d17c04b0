//! No acknowledged line is lost, and each stateful app has one writer and stays on its volume.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::time::Instant;

use integration::OrFail;

use super::{ALWAYS, App, Check, Observed, Run, compare, ensure};

pub(super) fn check_volume(run: &Run, observed: &Observed) -> Check {
    let given_up = run.expected.given_up_volumes(observed.app);
    for volume in observed.serving.iter().map(|instance| &instance.identity.volume) {
        ensure(!given_up.contains(volume), || format!("it has returned to {volume}, which was given up"))?;
        compare("its volume", &Some(volume), &run.expected.volumes.get(&observed.app))?;
    }
    let acknowledged = run.clients.acknowledged(observed.app);
    let mut used: Vec<&String> = acknowledged.iter().map(|line| &line.writer.volume).collect();
    used.dedup();
    let is_in_order = used.iter().zip(given_up).all(|(used, old)| *used == old);
    ensure(is_in_order && used.len() <= given_up.len() + 1, || {
        format!("lines went to {used:?}, but only {given_up:?} were given up")
    })
}

pub(super) fn check_lines(run: &Run, observed: &Observed) -> Check {
    // Before the files are read, which only grow.
    let acknowledged = run.clients.acknowledged(observed.app);
    let volumes = read_volumes(run);
    for lines in acknowledged.chunk_by(|first, second| first.writer.volume == second.writer.volume) {
        let text = volumes.get(&lines[0].writer.volume).map_or("", String::as_str);
        let mut kept: Vec<u64> = text.lines().filter_map(|line| line.parse().ok()).collect();
        kept.sort_unstable();
        for line in lines.iter().filter(|line| kept.binary_search(&line.number).is_err()) {
            let is_rolled_back =
                observed.app == App::Database && run.expected.rolled_back.contains(&line.number);
            ensure(is_rolled_back, || format!("an acknowledged line is lost: {line:?}"))?;
        }
    }
    Ok(())
}

pub(super) fn check_writers(run: &Run, observed: &Observed) -> Check {
    let volumes = read_volumes(run);
    let current = run.expected.volumes.get(&observed.app);
    for name in run.expected.given_up_volumes(observed.app).iter().chain(current) {
        let was_shared = volumes.get(name).is_some_and(|lines| lines.contains("second writer"));
        ensure(!was_shared, || format!("two instances had the volume {name} at once"))?;
    }
    let acknowledged = run.clients.acknowledged(observed.app);
    let mut writers: Vec<&str> = acknowledged.iter().map(|line| line.writer.task.as_str()).collect();
    writers.dedup();
    ensure(writers.len() == BTreeSet::from_iter(&writers).len(), || format!("writers alternate: {writers:?}"))
}

pub(super) fn check_kept_files(run: &Run, _: &Observed) -> Check {
    let mut files = run.expected.kept_files.iter();
    let volumes = run.system.volume_directories();
    files.try_for_each(|file| {
        ensure(volumes.iter().any(|volume| volume.join(file).exists()), || format!("{file} was deleted"))
    })
}

/// The lines of each volume, by its name.
fn read_volumes(run: &Run) -> BTreeMap<String, String> {
    let read = |volume: PathBuf| {
        let lines = fs::read_to_string(volume.join("lines")).ok()?;
        Some((fs::read_to_string(volume.join("name")).ok()?, lines))
    };
    run.system.volume_directories().into_iter().filter_map(read).collect()
}

/// Empties all volumes, to show that the invariants would notice that for each stateful app.
pub fn assert_data_loss_is_detected(run: &Run) {
    for volume in run.system.volume_directories() {
        fs::write(volume.join("lines"), "").or_fail(volume.display());
    }
    for observed in run.observe(Instant::now()).into_iter().filter(|observed| observed.app.is_stateful()) {
        let violation =
            run.check(ALWAYS, &[observed]).err().or_fail("a violation after the loss of all lines");
        assert!(violation.contains("an acknowledged line is lost"), "{violation}");
    }
}
