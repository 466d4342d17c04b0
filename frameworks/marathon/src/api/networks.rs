//! Derives changes from definitions of apps and pods, and validates them: admission, claims, preflight checks and
//! overlay networks.

use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use model::overview::Networks;
use sdk::http::HttpRequest;
use security::access::Action;

use super::Refusal;
use super::schema::{Cluster, KnownNetworks};
use super::server::{Api, ApiRequest};
use super::stack_plan::Planned;
use crate::logic::{Accepted, Change, Goal, PathId, Target, View};

/// How long a change waits for the master's networks. After that it is accepted, and agents check them.
const NETWORKS_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for the master to learn that an address is free again. Refused networks are checked once more after it.
const RELEASE_TIME: Duration = Duration::from_millis(500);

/// Derives a change from the current state. It is called again if the state changes concurrently.
pub(super) type MakeChange<'a> = dyn Fn(&View, &Cluster) -> Result<Change, Refusal> + Sync + 'a;

/// A change that the scheduler has accepted.
pub(super) struct Applied {
    /// The changed group, or else the first changed app or pod.
    pub id: PathId,
    /// Whether the change created that app or pod.
    pub is_new: bool,
    pub accepted: Accepted,
}

impl Api {
    /// Derives a change from the current state and submits it. Retries if the state changes concurrently.
    pub(super) async fn change(
        &self,
        request: &ApiRequest,
        make: &MakeChange<'_>,
    ) -> Result<Applied, Refusal> {
        let force = request.parameters.is_set("force", false);
        let mut tries = 0;
        loop {
            tries += 1;
            let change = self.make_change(request, &request.view(), make, &Planned::default()).await?;
            // Not a part of the dry run of a stack, which also has the services that its command leaves alone.
            if let Some(why) = request.view().find_second_writer(&change) {
                return request.check_change(&change).and(Err(Refusal::rule("/container/volumes", why)));
            }
            let id = change
                .whole_group
                .as_ref()
                .or(change.apps.keys().next())
                .cloned()
                .unwrap_or_else(PathId::root);
            let is_new = change.apps.get(&id).is_some_and(|app| app.seen.is_none());
            let change = Change { paces: self.find_paces(request, &change).await, ..change };
            if let Some(accepted) = request.submit_change(force, change, tries).await? {
                request.leader.claims.flush().await;
                return Ok(Applied { id, is_new, accepted });
            }
        }
    }

    /// Derives a change and validates it. Its networks are accepted unchecked if the master doesn't answer.
    pub(super) async fn make_change(
        &self,
        request: &ApiRequest,
        view: &View,
        make: &MakeChange<'_>,
        planned: &Planned,
    ) -> Result<Change, Refusal> {
        let cluster = Cluster { grants: request.grants.clone(), ..self.cluster.clone() };
        let mut change = make(view, &cluster)?;
        super::permissions::refuse_masks(view, &mut change)?;
        let newer_view = Box::pin(request.await_volume_reports(view, &change)).await;
        let mut lookups = super::pins::lookups(view, &mut change, request.parameters.is_set("pull", false))?;
        self.admit(request, &mut change).await?;

        // Agents resolve names with the credentials of the app's path.
        lookups.retain(|lookup| request.require(Action::EditApp, &lookup.order.app).is_ok());
        Box::pin(request.pin_images(view, &lookups, &mut change)).await?;
        if !lookups.is_empty() {
            // A new digest can turn an unchanged definition into a changed one, which needs admission.
            self.admit(request, &mut change).await?;
        }

        Box::pin(self.check_stack_volumes(request, view, &change)).await?;
        self.check_claims(request, view, &change).await?;
        // A client that may not make the change learns nothing about the images and secrets there.
        let checked = Box::pin(self.check_earlier_versions(view, &change, planned)).await;
        checked.or_else(|refusal| request.check_change(&change).and(Err(refusal)))?;
        let newest_view = newer_view.as_deref().unwrap_or(view);
        let checks_all_secrets = request.parameters.is_set("checkSecrets", false);
        self.check_successors(newest_view, &change, &planned.secrets, checks_all_secrets).await?;

        if !uses_overlay_networks(view, &change) {
            return Ok(change);
        }

        // The definitions are read again, so that errors name their fields.
        let check = |mut networks: Networks| {
            networks.networks.extend(planned.networks.iter().cloned());
            let networks = Arc::new(KnownNetworks::new(networks, view.clone()));
            let change = make(view, &Cluster { networks: Some(networks.clone()), ..cluster.clone() })?;
            check_networks(view, &change, &networks)
        };
        // After a refusal the check is repeated once, since the master may not know yet that an address is free again.
        if let Some(Err(refusal)) = self.networks().await.map(check) {
            tokio::time::sleep(RELEASE_TIME).await;
            self.networks().await.map_or(Err(refusal), check)?;
        }
        Ok(change)
    }

    /// The cluster's overlay networks; `None` if the master doesn't answer, or has no such list.
    async fn networks(&self) -> Option<Networks> {
        self.context.master.leader()?;
        let why = match self.context.master.send(HttpRequest::get("/networks"), NETWORKS_TIMEOUT).await {
            Ok(response) if response.status.is_success() => match serde_json::from_slice(&response.body) {
                Ok(networks) => return Some(networks),
                Err(error) => error.to_string(),
            },
            // Apache Mesos lacks this endpoint.
            Ok(response) if response.status == StatusCode::NOT_FOUND => return None,
            Ok(response) => format!("HTTP {}", response.status.as_u16()),
            Err(why) => why.to_string(),
        };
        tracing::warn!(
            why,
            "the master doesn't list the overlay networks, so app networks are not validated"
        );
        None
    }
}

/// Whether a change gives an app or a pod another definition or number of instances, and it has overlay networks.
fn uses_overlay_networks(view: &View, change: &Change) -> bool {
    changed_targets(view, change).next().is_some()
}

/// The new targets in a change that have overlay networks.
fn changed_targets<'a>(view: &'a View, change: &'a Change) -> impl Iterator<Item = (&'a PathId, &'a Target)> {
    let targets = change.apps.iter().filter_map(|(id, app)| Some((id, app.target.as_ref()?)));
    targets.filter(move |(id, target)| {
        let is_same = |goal: &Goal| *goal.spec == target.spec && goal.count == target.count;
        target.spec.has_overlay_networks() && !view.run_spec(id).is_some_and(|(_, goal)| is_same(goal))
    })
}

/// Checks apps that a change scales or returns to an earlier version. Definitions were checked when they were read.
fn check_networks(view: &View, change: &Change, networks: &KnownNetworks) -> Result<(), Refusal> {
    for (id, target) in changed_targets(view, change) {
        let refuse = |path| move |why: String| Refusal::rule(path, format!("{id}: {why}")).about(id);
        networks.check_networks(id, &target.spec, target.count).map_err(refuse("/networks"))?;
        networks.check_count(&target.spec, target.count).map_err(refuse("/instances"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use model::overview::OverlayNetwork;
    use serde_json::json;

    use super::*;
    use crate::api::change::update_group;
    use crate::logic::{Effect, Event, Request, Settings, State, StoredState};

    #[test]
    fn scaled_apps_need_an_address_for_each_instance() {
        let (now, mut effects) = (model::Moment::from_micros(1_500_000_000_000_000), Vec::new());
        let mut state = State::new(Settings::default(), 1);
        state.step(
            now,
            Event::Elected(Box::new(StoredState { epoch: 1, ..StoredState::default() })),
            &mut effects,
        );
        let cluster = Cluster { role: "*".to_owned(), ..Cluster::default() };
        let network = json!({"name": "blue", "labels": {"ipAddress": "10.0.0.250"}});
        let container = json!({"type": "MESOS", "portMappings": []});
        let app = json!({
            "id": "web", "cmd": "run 1", "instances": 2, "networks": [network], "container": container,
        });
        let group = json!({"id": "/shop", "apps": [app]});
        let change = update_group(&state.view(), &cluster, None, &group).unwrap();
        assert!(uses_overlay_networks(&state.view(), &change));
        state.step(now, Event::Request(1, Request::Change(change.clone())), &mut effects);
        assert!(effects.iter().any(|effect| matches!(effect, Effect::Respond(1, Ok(_)))));
        let view = state.view();
        assert!(!uses_overlay_networks(&view, &change), "it has the same definition already");

        let blue = OverlayNetwork {
            name: "blue".to_owned(),
            subnet: "10.0.0.0/24".to_owned(),
            gateway: "10.0.0.1".to_owned(),
            ..OverlayNetwork::default()
        };
        let networks = Networks { networks: vec![blue], ..Networks::default() };
        let networks = KnownNetworks::new(networks, view.clone());
        let scale = |factor: u32| {
            let body = json!({"id": "/shop", "scaleBy": factor});
            let change = update_group(&view, &cluster, None, &body).unwrap();
            check_networks(&view, &change, &networks).map_err(|refusal| refusal.body["details"][0].clone())
        };
        assert_eq!(scale(2), Ok(()));
        let refused = scale(3).unwrap_err();
        assert_eq!(refused["path"], "/instances");
        let why = "/shop/web: 6 instances need 6 consecutive addresses starting at 10.0.0.250, but the last one in the network blue \
                   is 10.0.0.254";
        assert_eq!(refused["errors"], json!([why]));
    }
}
