//! Stops the apps and pods that use volumes, and starts them again. A label marks them meanwhile, so that a repeated
//! command starts those that an interrupted one has stopped.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::ensure;
use api::PathId;
use api::labels::STOPPED_FOR_VOLUME_LABEL;
use client::stack_apps::{change_pod, start_change, stop_change};
use client::{App, Error, Marathon, Master, Outage, WithJson, app_path, pod_path};
use command_line::print::{self, visible};
use http::Method;
use model::CollectTree as _;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::named::Records;
use super::session::RETRY_INTERVAL;
use super::{REPLACED, Volume, constraints};

const START_TIMEOUT: Duration = Duration::from_secs(10);
const JOB_TIMEOUT: Duration = Duration::from_secs(30);
/// After this time the agent decides whether the volume is still in use.
const STOP_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) struct Users<'a> {
    marathon: &'a Marathon,
    ids: Vec<PathId>,
}

/// The apps and jobs of a volume. Tasks of `tepui run` have only the path of their team.
pub(super) fn workloads(volume: &Volume) -> BTreeSet<&str> {
    let all =
        volume.record.iter().flat_map(|record| &record.workloads).chain(&volume.app).map(String::as_str);
    all.filter(|path| *path != "/" && (volume.app.is_some() || path.trim_start_matches('/') != volume.role))
        .collect_tree()
}

/// The volume, and all others on its agent that workloads tie to it.
pub(super) fn group_of(all: &[Volume], first: &Volume) -> Vec<Volume> {
    let is_tied = |a: &Volume, b: &Volume| match (&a.reservation, &b.reservation) {
        (Some(a), Some(b)) => a == b,
        _ => !workloads(a).is_disjoint(&workloads(b)),
    };
    let mut rest: Vec<&Volume> = all
        .iter()
        .filter(|one| one.agent_id == first.agent_id && one.id != first.id && one.state != REPLACED)
        .collect();
    let mut group = vec![first.clone()];
    while let Some(index) = rest.iter().position(|one| group.iter().any(|member| is_tied(member, one))) {
        group.push(rest.remove(index).clone());
    }
    group
}

/// Repeats a request through a failover of a scheduler.
pub(super) async fn retry<T, F: Future<Output = Result<T, Error>>>(
    request: impl Fn() -> F,
) -> anyhow::Result<T> {
    let mut outage = Outage::default();
    loop {
        let result = Box::pin(request()).await;
        if matches!(&result, Err(Error::Refused { status, .. }) if status.is_client_error() && status.as_u16() != 429)
        {
            return Ok(result?);
        }
        if let Some(answer) = outage.tolerate(result)? {
            return Ok(answer);
        }
        sleep(RETRY_INTERVAL).await;
    }
}

impl<'a> Users<'a> {
    pub async fn of(marathon: &'a Marathon, volumes: &[Volume]) -> anyhow::Result<Users<'a>> {
        let mut ids = Vec::new();
        for path in volumes.iter().flat_map(workloads).collect_tree::<BTreeSet<_>>() {
            let id = PathId::new(path);
            match marathon.find_app(&id).await {
                Ok(app) => ids.extend(app.map(|_| id)),
                // The path of a job or task may be no valid id.
                Err(Error::Refused { status, .. }) if matches!(status.as_u16(), 400 | 422) => {}
                Err(Error::NoServer { .. }) => {
                    print::note(visible(&format!(
                        "{path}: no Marathon answers, so it is neither stopped nor started"
                    )));
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(Users { marathon, ids })
    }

    pub async fn fetch(&self) -> anyhow::Result<Vec<WithJson<App>>> {
        let mut apps = Vec::new();
        for id in &self.ids {
            apps.extend(retry(|| self.marathon.find_app(id)).await?);
        }
        Ok(apps)
    }

    /// Sends a change of instances and labels, if any, and moves the app's pins to `host`.
    async fn put(
        &self,
        app: &WithJson<App>,
        change: Option<Value>,
        host: Option<&str>,
    ) -> anyhow::Result<()> {
        let id = PathId::new(&app.id);
        let path = if app.pod.is_some() { pod_path(&id) } else { app_path(&id) };
        let pin = host.and_then(|host| Some((host, constraints::repin(&app.json["constraints"], host)?)));
        if change.is_none() && pin.is_none() {
            return Ok(());
        }
        let mut body = match app.pod {
            Some(_) => change.iter().fold(retry(|| self.marathon.get::<Value>(&path)).await?, change_pod),
            None => change.unwrap_or_else(|| json!({"id": app.id})),
        };
        if let Some((host, of_app)) = pin {
            match body.pointer_mut("/scheduling/placement/constraints") {
                Some(of_pod) => *of_pod = constraints::repin(of_pod, host).unwrap_or_else(|| of_pod.clone()),
                None => body["constraints"] = of_app,
            }
            constraints::note_pin(&app.id, host);
        }
        let path = format!("{path}?force=true");
        retry(|| self.marathon.send(Method::PUT, &path, Some(&body))).await.map(drop)
    }

    /// Waits for the jobs and tasks on these volumes. They are never killed, and no app is stopped while they run.
    pub async fn await_others(&self, master: &Master, volumes: &[Volume]) -> anyhow::Result<()> {
        let deadline = Instant::now() + JOB_TIMEOUT;
        let mut is_announced = false;
        loop {
            let mut rows = Records::fetch(master).await?.list.volumes;
            rows.retain(|row| {
                !row.record.is_lost() && volumes.iter().any(|one| *one.copy() == row.record.id)
            });
            let mut users = rows.iter().flat_map(|row| &row.users);
            let other = users.find(|user| self.ids.iter().all(|id| id.as_str() != user.as_str()));
            let Some(other) = other.map(|name| visible(name)) else { return Ok(()) };
            ensure!(
                Instant::now() < deadline,
                "the job or task {other} still uses the volume; let it finish or kill it, and repeat the command"
            );
            if !std::mem::replace(&mut is_announced, true) {
                print::note(format_args!("waiting for {other} to finish"));
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Unless `all` is set, apps that have finished stay as they are: a start would run them again.
    pub async fn stop(&self, all: bool) -> anyhow::Result<()> {
        for app in self.fetch().await? {
            let is_active = all || !app.tasks.is_empty() || app.progress.finished < app.instances;
            let Some(mut change) = stop_change(&app).filter(|_| is_active) else { continue };
            change["labels"][STOPPED_FOR_VOLUME_LABEL] = json!("true");
            self.put(&app, Some(change), None).await?;
            print::note(visible(&format!("{}: stopping; if this command is interrupted, repeat it", app.id)));
        }
        let deadline = Instant::now() + STOP_TIMEOUT;
        let is_stopping = |app: &WithJson<App>| app.instances == 0 && !app.tasks.is_empty();
        while self.fetch().await?.iter().any(is_stopping) && Instant::now() < deadline {
            sleep(RETRY_INTERVAL).await;
        }
        Ok(())
    }

    /// Starts the apps that were stopped. Those that are pinned to another host get pinned to `host`.
    pub async fn start(&self, host: Option<&str>) -> anyhow::Result<()> {
        for app in self.fetch().await? {
            let change = start_change(&app).filter(|_| app.labels.contains_key(STOPPED_FOR_VOLUME_LABEL));
            if change.is_some() {
                print::note(visible(&format!("{}: starting", app.id)));
            }
            self.put(&app, change, host).await?;
        }
        // Until then the volumes look unused. An app may also wait for something else, such as another lost volume.
        let deadline = Instant::now() + START_TIMEOUT;
        while self.fetch().await?.iter().any(|app| app.lacks_instances()) && Instant::now() < deadline {
            sleep(RETRY_INTERVAL).await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use model::volumes::VolumeRecord;

    use super::*;

    #[test]
    fn apps_tie_volumes_together_but_one_off_tasks_do_not() {
        let all = ["/shop/a /shop", "/shop/b", "/shop/a /shop/b", "/shop"].map(|paths| {
            let record = VolumeRecord {
                workloads: paths.split(' ').map(str::to_owned).collect(),
                ..VolumeRecord::default()
            };
            Volume {
                id: paths.to_owned(),
                role: "shop".to_owned(),
                record: Some(record),
                ..Volume::default()
            }
        });
        assert_eq!([0, 3].map(|first| group_of(&all, &all[first]).len()), [3, 1]);
    }
}
