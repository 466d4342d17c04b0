//! Finds the workloads that will mount a named volume again. Its agent knows only of those that run now.

use std::collections::BTreeMap;

use api::definition::Definition;
use api::labels::STOPPED_FOR_VOLUME_LABEL;
use client::{App, Marathon, Master, WithJson};
use command_line::connection::MarathonFlag;
use command_line::flags::Flags;
use model::overview::VolumeState;
use model::replicas::{is_of_app, replica_of};
use stack::logic::volumes::records::Records;
use stack::volumes::Volume;
use stack::volumes::jobs::Jobs;

use super::session::{as_failure, job_source};

api::responses! {
    struct Definitions { apps: Vec<WithJson<App>> }
}

/// Whether an app mounts the volume at `path`, and has instances that will still run or resume.
fn will_mount(app: &App, definition: &Definition, path: &str) -> bool {
    let is_interrupted = app.labels.contains_key(STOPPED_FOR_VOLUME_LABEL);
    let is_mounted = match replica_of(path) {
        Some(number) if is_of_app(path, &app.id) => is_interrupted || u64::from(number) <= app.instances,
        _ => definition.named_volumes().iter().any(|name| name == path),
    };
    is_mounted && (is_interrupted || app.progress.finished < app.instances)
}

pub(super) async fn fetch_apps(flags: &Flags, marathon: &Marathon) -> anyhow::Result<Vec<WithJson<App>>> {
    // An unreachable Marathon is an error only if the cluster is known to have one.
    let is_expected = flags.context.is_some()
        || flags.local_server.is_some()
        || flags.typed::<MarathonFlag>().marathon.is_given();
    match marathon.get::<Definitions>("/v2/apps").await {
        Err(error) if !is_expected && (error.is_absent() || error.is_forbidden()) => Ok(Vec::new()),
        listed => Ok(listed?.apps),
    }
}

/// Shows an unused volume as waiting if its app lacks an instance that would mount it, as after a crash.
pub(super) fn mark_waiting(volumes: &mut [Volume], apps: &[WithJson<App>]) {
    let apps: BTreeMap<&String, &WithJson<App>> = apps.iter().map(|app| (&app.id, app)).collect();
    for volume in volumes.iter_mut().filter(|volume| volume.state == VolumeState::Unused) {
        let is_awaited = volume.past_users.iter().filter_map(|path| apps.get(path)).any(|app| {
            app.tasks_running < app.instances
                && will_mount(app, &Definition::of_app(&app.json), &volume.volume)
        });
        if is_awaited {
            volume.state = VolumeState::Waiting;
        }
    }
}

/// The apps, pods and jobs that would get an empty volume if this one were deleted. Empty if another copy exists.
pub(super) async fn of(
    flags: &Flags,
    master: &Master,
    marathon: &Marathon,
    volume: &Volume,
) -> anyhow::Result<Vec<String>> {
    let records = Records::fetch(master).await?;
    if records.all().filter(|copy| copy.path == volume.volume && !copy.is_lost()).count() > 1 {
        return Ok(Vec::new());
    }
    let apps = fetch_apps(flags, marathon).await?;
    let mounting = apps.iter().filter(|app| will_mount(app, &Definition::of_app(&app.json), &volume.volume));
    let mut names: Vec<String> = mounting.map(|app| app.id.clone()).collect();
    let jobs = Jobs::of(job_source(flags).map_err(as_failure)?, std::slice::from_ref(volume), &[]).await?;
    names.extend(jobs.mounting(volume).await?.iter().map(|name| format!("the job {name}")));
    Ok(names)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_volume_of_a_crashed_app_waits() {
        let state = |instances: u64, running: u64| {
            let apps: Vec<WithJson<App>> = client::view(&json!([{
                "id": "/shop/db", "instances": instances, "tasksRunning": running,
                "container": {"volumes": [{"external": {"name": "data"}}]},
            }]));
            let mut volumes = [Volume {
                volume: "/shop/data".to_owned(),
                state: VolumeState::Unused,
                past_users: ["/shop/db".to_owned()].into(),
                ..Volume::default()
            }];
            mark_waiting(&mut volumes, &apps);
            volumes[0].state
        };
        assert_eq!(state(1, 0), VolumeState::Waiting);
        assert_eq!(state(0, 0), VolumeState::Unused);
        assert_eq!(state(1, 1), VolumeState::Unused, "it runs on another copy");
    }

    #[test]
    fn only_an_app_that_will_start_needs_its_volumes() {
        let definition =
            json!({"id": "/shop/db", "container": {"volumes": [{"external": {"name": "data"}}]}});
        let paths = ["/shop/data", "/data", "/shop/anon.db_var.1", "/shop/anon.db_var.2"];
        let needed = |app: &App| paths.map(|path| will_mount(app, &Definition::of_app(&definition), path));
        let mut app = App { id: "/shop/db".to_owned(), instances: 1, ..App::default() };
        assert_eq!(needed(&app), [true, false, true, false]);
        app.progress.finished = 1;
        assert_eq!(needed(&app), [false; 4]);
        (app.instances, app.progress.finished) = (0, 0);
        assert_eq!(needed(&app), [false; 4]);
        app.labels.insert(STOPPED_FOR_VOLUME_LABEL.to_owned(), json!("true"));
        assert_eq!(needed(&app), [true, false, true, true]);
    }
}
