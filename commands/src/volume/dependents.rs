//! Finds the workloads that will mount a named volume again. Its agent knows only of those that run now.

use api::definition::Definition;
use api::labels::STOPPED_FOR_VOLUME_LABEL;
use client::{App, Marathon, Master, WithJson};
use command_line::connection::MarathonFlag;
use command_line::flags::Flags;
use model::replicas::{is_of_app, replica_of};

use super::Volume;
use super::jobs::Jobs;
use super::named::Records;

api::responses! {
    struct Definitions { apps: Vec<WithJson<App>> }
}

/// Whether an app mounts the volume at `path`, and has instances that will still run or resume.
fn will_mount(app: &App, definition: &Definition, path: &str) -> bool {
    let is_interrupted = app.labels.contains_key(STOPPED_FOR_VOLUME_LABEL);
    let is_mounted = match replica_of(path) {
        Some(number) => is_of_app(path, &app.id) && (is_interrupted || u64::from(number) <= app.instances),
        None => definition.named_volumes().iter().any(|name| name == path),
    };
    is_mounted && (is_interrupted || app.progress.finished < app.instances)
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
    // An unreachable Marathon is an error only if the cluster is known to have one.
    let is_expected = flags.context.is_some()
        || flags.local_server.is_some()
        || flags.typed::<MarathonFlag>().marathon.is_given();
    let apps = match marathon.get::<Definitions>("/v2/apps").await {
        Err(_) if !is_expected => Vec::new(),
        listed => listed?.apps,
    };
    let mounting = apps.iter().filter(|app| will_mount(app, &Definition::of_app(&app.json), &volume.volume));
    let mut names: Vec<String> = mounting.map(|app| app.id.clone()).collect();
    let jobs = Jobs::of(flags, std::slice::from_ref(volume), &[]).await?;
    names.extend(jobs.mounting(volume).await?.iter().map(|name| format!("the job {name}")));
    Ok(names)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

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
