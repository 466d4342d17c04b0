//! `POST /access/teams`: creates, changes and deletes a team.

use security::Caller;
use security::access::{Path, TeamChange, TeamSettings};
use serde_json::json;

use super::{Api, ErrorResponse, HttpRequest, operator, query_of};
use crate::logic::{OperatorAction, TeamRequest};

const EXAMPLE: &str = r#"{"create": {"name": "shop", "add": ["anna"], "quota": {"cpus": 4}}}"#;

pub(super) async fn change(api: &Api, request: HttpRequest, caller: &Caller) -> Result<(), ErrorResponse> {
    let force = query_of(request.uri()).get("force") == Some("true");
    let is_checked = query_of(request.uri()).get("checked") == Some("true");
    let change: TeamChange = api.read_json(request, EXAMPLE).await?;

    serving::audit::set_target([match &change {
        TeamChange::Create(settings) => format!("create team {}", describe(settings)),
        TeamChange::Update(settings) => format!("update team {}", describe(settings)),
        TeamChange::Delete { name } => format!("delete team {name}"),
    }]);
    let (TeamChange::Create(TeamSettings { name, .. })
    | TeamChange::Update(TeamSettings { name, .. })
    | TeamChange::Delete { name }) = &change;
    serving::audit::add_paths([Path::of(name)]);
    if matches!(change, TeamChange::Delete { .. }) {
        // A later team with the same name inherits nothing, not even the entry of the deletion.
        serving::audit::set_cluster_only();
    }

    let request = TeamRequest {
        change,
        logins: api.guard.authenticator().principals(),
        followers: api.followers.names(),
        has_anonymous_followers: api.followers.has_anonymous(),
        force,
        is_checked,
    };
    operator::operate(api, OperatorAction::Team(request.into()), caller.clone()).await.map(drop)
}

/// The team's name, and the settings that are given.
fn describe(settings: &TeamSettings) -> String {
    let defaults = json!(TeamSettings { name: settings.name.clone(), ..TeamSettings::default() });
    let fields = json!(settings);
    let changed_fields =
        fields.as_object().into_iter().flatten().filter(|(key, value)| defaults[key.as_str()] != **value);
    changed_fields.fold(settings.name.clone(), |text, (key, value)| format!("{text} {key}={value}"))
}
