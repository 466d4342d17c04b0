//! Watches the requests of replaced apps while their last old instances drain, since only new ones get requests by then.
//! That saves the [checks](super::checks) at the end of a rollout the wait for the gateways' next reports.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;

use client::App;
use futures_util::future::{Either, select};

use super::selected;
use crate::Clients;
use crate::logic::health::requests::{Requests, Trigger};
use crate::logic::health::target::Wait;
use crate::logic::placement::capacity::updates_start_first;
use crate::logic::planner::plan::{Action, Plan};
use crate::read::evidence::watch_requests;
use crate::read::feed::Feed;

/// The apps that a plan replaces, if nothing else can change their answers afterwards, and some may drain.
fn replaced_apps(plan: &Plan) -> Option<BTreeSet<&str>> {
    let changed = Vec::from_iter(selected(plan).filter(|(_, action)| action.is_change()));
    let apps = changed.iter().filter(|(object, action)| {
        object.definition.app().is_some() && matches!(action, Action::Update(_)) && action.replaces()
    });
    let replaced = BTreeSet::from_iter(apps.map(|(object, _)| object.id.as_str()));

    let follows = |id: &str| plan.stack.prerequisites(id).iter().any(|id| replaced.contains(id));
    let has_later_step = selected(plan).any(|(object, action)| {
        (action.is_change() || object.one_shot)
            && !replaced.contains(object.id.as_str())
            && follows(&object.id)
    });
    let may_drain = changed.iter().any(|(object, _)| updates_start_first(&object.definition));
    (may_drain && !has_later_step).then_some(replaced)
}

/// Whether only instances of a newer definition than that of the version `before` get requests.
fn is_switched(app: &App, before: Option<&String>) -> bool {
    let running = Vec::from_iter(app.tasks.iter().filter(|task| task.is_running()));
    before.is_some_and(|before| *before != app.version)
        && app.progress.awaited_port.is_none()
        && running.len() as u64 >= app.instances
        && running.iter().all(|task| app.is_current(&task.version))
}

/// Waits until the apps have switched while the rollout goes on. Returns them.
async fn await_switch(
    feed: &mut Feed<'_>,
    ids: &BTreeSet<&str>,
    versions: &BTreeMap<String, String>,
) -> anyhow::Result<Vec<App>> {
    loop {
        let mut apps = feed.next().await?.apps;
        apps.retain(|app| ids.contains(app.id.as_str()));
        if apps.iter().all(|app| is_switched(app, versions.get(&app.id))) {
            return Ok(apps);
        }
    }
}

/// Runs a rollout. Also returns the results for those apps whose requests need no further check.
pub(super) async fn during<T>(
    clients: &Clients,
    plan: &Plan,
    wait: Wait,
    rollout: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<(T, BTreeMap<String, Requests>)> {
    let mut feed = Feed::new(&clients.marathon, &plan.stack.name);
    let ids = if wait == Wait::Works { replaced_apps(plan) } else { None };
    let Some(ids) = ids else { return Ok((rollout.await?, BTreeMap::new())) };
    let versions = feed.next().await?.apps.into_iter().map(|app| (app.id, app.version)).collect();

    let rollout = pin!(rollout);
    let (apps, rollout) = match select(rollout, Box::pin(await_switch(&mut feed, &ids, &versions))).await {
        Either::Left((result, _)) => return Ok((result?, BTreeMap::new())),
        Either::Right((apps, rollout)) => (client::decoration(apps).unwrap_or_default(), rollout),
    };

    let watched = Vec::from_iter(apps.iter().map(|app| (app, Trigger::Requests)));
    let (result, results) =
        tokio::try_join!(rollout, async { Ok(watch_requests(&clients.master, &watched).await) })?;
    let mut judged = BTreeMap::from_iter(apps.iter().map(|app| app.id.clone()).zip(results));
    judged.retain(|_, requests| matches!(requests, Requests::Unremarkable | Requests::Suspect(_)));
    Ok((result, judged))
}
