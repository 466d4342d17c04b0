//! The apps and pods that use volumes, and the other volumes that they tie to those.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::PathId;
use client::{App, Error, Marathon, Outage, WithJson};
use model::overview::VolumeState;
use model::volumes::VolumeRecord;
use tokio::time::{Instant, sleep};

use super::Volume;
use super::session::RETRY_INTERVAL;
use crate::logic::health::status;
use crate::logic::health::target::{Target, Wait, WaitState};
use crate::progress::warn;
use crate::rollout::notes::report_failure;

const START_TIMEOUT: Duration = Duration::from_secs(10);
/// A database may have to replay its log.
const WORK_TIMEOUT: Duration = Duration::from_mins(10);

pub struct Users<'a> {
    marathon: &'a Marathon,
    ids: Vec<PathId>,
}

/// The apps and jobs that still mount a volume. Tasks of `tepui run` have only the path of their team.
pub fn workloads(volume: &Volume) -> BTreeSet<&str> {
    let paths =
        volume.record.iter().flat_map(VolumeRecord::tied_workloads).chain(&volume.app).map(String::as_str);
    paths
        .filter(|path| *path != "/" && (volume.app.is_some() || path.trim_start_matches('/') != volume.role))
        .collect()
}

/// The volume, and all others on its agent that workloads tie to it.
pub fn group_of(volumes: &[Volume], first: &Volume) -> Vec<Volume> {
    let is_tied = |a: &Volume, b: &Volume| match (&a.reservation, &b.reservation) {
        (Some(a), Some(b)) => a == b,
        _ => !workloads(a).is_disjoint(&workloads(b)),
    };
    let mut rest: Vec<&Volume> = volumes
        .iter()
        .filter(|volume| {
            volume.agent_id == first.agent_id
                && volume.id != first.id
                && volume.state != VolumeState::Replaced
        })
        .collect();
    let mut group = vec![first.clone()];
    while let Some(index) = rest.iter().position(|volume| group.iter().any(|member| is_tied(member, volume)))
    {
        group.push(rest.remove(index).clone());
    }
    group
}

/// Repeats a request through a failover of a scheduler.
pub async fn retry<T, F: Future<Output = Result<T, Error>>>(request: impl Fn() -> F) -> anyhow::Result<T> {
    let mut outage = Outage::default();
    loop {
        let result = Box::pin(request()).await;
        // Client errors other than a rate limit are final.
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
    /// Finds the workloads of these volumes that are apps or pods.
    pub async fn of(marathon: &'a Marathon, volumes: &[Volume]) -> anyhow::Result<Users<'a>> {
        let mut ids = Vec::new();
        for path in volumes.iter().flat_map(workloads).collect::<BTreeSet<_>>() {
            let id = PathId::new(path);
            match marathon.find_app(&id).await {
                Ok(app) => ids.extend(app.map(|_| id)),
                // The path of a job or task may be no valid id.
                Err(Error::Refused { status, .. }) if matches!(status.as_u16(), 400 | 422) => {}
                // The cluster may have no Marathon.
                Err(Error::NoServer { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(Users { marathon, ids })
    }

    pub async fn fetch(&self) -> anyhow::Result<Vec<WithJson<App>>> {
        let mut apps = Vec::new();
        for id in &self.ids {
            apps.extend(retry(|| self.marathon.find_app_with_progress(id)).await?);
        }
        Ok(apps)
    }

    /// Gives the apps some time to start. They may also wait for something else, such as another lost volume.
    pub async fn await_start(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + START_TIMEOUT;
        while self.fetch().await?.iter().any(|app| app.lacks_instances()) && Instant::now() < deadline {
            sleep(RETRY_INTERVAL).await;
        }
        Ok(())
    }

    /// Waits until the apps with these ids have worked for `trial`. Returns the errors of those that fail. One that finds no
    /// agent only gets a warning, since it may wait for another lost volume.
    pub async fn await_work(&self, ids: BTreeSet<String>, trial: Duration) -> anyhow::Result<Vec<String>> {
        let began = Instant::now();
        let mut targets: BTreeMap<String, (Target, Instant)> =
            ids.into_iter().map(|id| (id, (Target::default(), began))).collect();
        let mut errors = BTreeMap::new();

        while !targets.is_empty() {
            let mut pending = BTreeMap::new();
            for app in self.fetch().await?.iter().filter(|app| app.instances > 0) {
                let Some((mut target, last_pending)) = targets.remove(&app.id) else { continue };
                let is_unplaced = app.progress.state == "waiting" || app.progress.is_held;
                if is_unplaced && began.elapsed() > START_TIMEOUT {
                    warn(format_args!("{0} doesn't run yet; `tepui app explain {0}` says why", app.id));
                    continue;
                }

                let now = Instant::now();
                let state = if is_unplaced {
                    WaitState::Pending
                } else {
                    target.observe(app, Wait::Works, now.into_std())
                };
                let why = match state {
                    WaitState::Done if now - last_pending >= trial => continue,
                    WaitState::Failed(why) => why,
                    WaitState::Pending if now - began > WORK_TIMEOUT => {
                        format!("it isn't ready: {}", status::progress(app))
                    }
                    state => {
                        let last_pending = if state == WaitState::Done { last_pending } else { now };
                        pending.insert(app.id.clone(), (target, last_pending));
                        continue;
                    }
                };
                Box::pin(report_failure(self.marathon, app, &target, &why, &mut errors)).await;
            }

            targets = pending;
            if !targets.is_empty() {
                sleep(RETRY_INTERVAL).await;
            }
        }
        Ok(errors.into_values().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn apps_tie_volumes_together_but_one_off_tasks_do_not() {
        let mut all = ["/shop/a /shop", "/shop/b", "/shop/a /shop/b", "/shop"].map(|paths| {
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
        all[2].record.as_mut().unwrap().former_workloads.insert("/shop/a".to_owned());
        assert_eq!([0, 1].map(|first| group_of(&all, &all[first]).len()), [1, 2]);
    }
}
