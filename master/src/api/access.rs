//! `/access`: lists and changes grants, and explains decisions.

use std::collections::BTreeSet;
use std::time::Duration;

use http::Method;
use security::Caller;
use security::access::{
    AccessChange, AccessPolicy, AccessRecord, Action, Decision, Object, Path, PathPolicy, Role, Subject,
    TokenChange, TokenScope, Who, allows,
};
use serde_json::{Value, json};
use serving::refusals;
use serving::server::ConnectionHandle;
use wire::query::Query;

use super::{
    Api, ErrorResponse, HttpRequest, HttpResult, bad_request, is_read, json_response, not_allowed, operator,
    query_of, routes,
};
use crate::config::READONLY;
use crate::logic::{GrantsRequest, OperatorAction};

/// Time after which a request that waits for a change gets the unchanged grants.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AccessPage {
    /// `/access`: `after` or `followers` for GET, `force` and `team` for POST.
    Grants,
    /// `/access/may`: `action` or `role`, `path`, `object`, `name`.
    May,
    Teams,
    Tokens,
}

pub async fn handle(
    api: &Api,
    page: AccessPage,
    request: HttpRequest,
    caller: Caller,
    connection: &ConnectionHandle,
) -> HttpResult {
    api.need_leader(request.uri())?;
    routes::need_exact_path(request.uri().path())?;

    let query = query_of(request.uri());
    let method = request.method().clone();
    let answer = match page {
        AccessPage::Grants if is_read(&method) && query.get("followers") == Some("true") => {
            api.policy().require(&caller.subject(), Action::ChangeGrants, &Object::cluster())?;
            api.followers.to_json()
        }
        AccessPage::Grants if is_read(&method) => match query.get("after") {
            Some(version) => {
                let _follower = api.followers.record(&api.policy(), &caller);
                wait_for_change(api, version, connection).await;
                api.need_leader(request.uri())?;
                json!(copy(api, &caller)?)
            }
            None => json!(visible(&api.policy(), &caller)),
        },
        AccessPage::Grants if method == Method::POST => {
            let example = r#"{"grant": {"who": "anna", "role": "edit", "path": "/shop"}}"#;
            let change = api.read_json(request, example).await?;
            let team = query.get("team").map(|id| id.to_owned().into());
            let force = query.get("force") == Some("true");
            submit(
                api,
                GrantsRequest { change, logins: api.guard.authenticator().principals(), force, team },
                &caller,
            )
            .await?;
            json!(visible(&api.policy(), &caller))
        }
        AccessPage::Teams if method == Method::POST => {
            super::teams::change(api, request, &caller).await?;
            json!(visible(&api.policy(), &caller))
        }
        AccessPage::May if is_read(&method) => may(&api.policy(), &caller, &query, super::tokens::now())?,
        AccessPage::Tokens => super::tokens::handle(api, request, &caller).await?,
        AccessPage::Teams if is_read(&method) => {
            let mut stored = api.handle.view().await.map_err(super::stopped)?.stored_by_team.clone();
            let rights = api.policy().rights(caller.subject());
            stored.retain(|team, _| rights.may(Action::ViewApp, &Object::at(Path::of(team))));
            json!({ "stored_bytes": stored })
        }
        AccessPage::Grants | AccessPage::Teams => return Err(not_allowed(&method, "GET, POST")),
        AccessPage::May => return Err(not_allowed(&method, "GET")),
    };
    Ok(json_response(&answer))
}

/// Names a change in the audit log, and has the master apply it.
async fn submit(api: &Api, mut request: GrantsRequest, caller: &Caller) -> Result<(), ErrorResponse> {
    serving::audit::set_target([match &request.change {
        AccessChange::Grant(grant) => format!("grant {grant}"),
        AccessChange::Revoke { who, path } => format!("revoke {who} {path}"),
        AccessChange::Team { name, add, remove } => format!("team {name}: add {add:?}, remove {remove:?}"),
        AccessChange::Policy { path, policy } => format!("policy {path}: {}", json!(policy)),
        AccessChange::Unrestricted { path } => format!("policy {path}: unrestricted"),
        AccessChange::RemoveUser { name } => format!("remove user {name}"),
        AccessChange::Token { .. } => "change tokens".to_owned(),
    }]);
    serving::audit::add_paths([match &request.change {
        AccessChange::Grant(grant) => grant.path.clone(),
        AccessChange::Revoke { path, .. }
        | AccessChange::Policy { path, .. }
        | AccessChange::Unrestricted { path } => path.clone(),
        AccessChange::Team { name, .. } => Path::of(name),
        AccessChange::RemoveUser { .. } | AccessChange::Token { .. } => Path::root(),
    }]);
    // As a token change, the removal also revokes the user's logins and tokens.
    if let AccessChange::RemoveUser { name } = &request.change {
        request.change = TokenChange::RemoveUser { name: name.clone() }.at(super::tokens::now());
    }
    operator::operate(api, OperatorAction::Grants(request.into()), caller.clone()).await.map(drop)
}

/// Waits until the grants have another version, for a limited time.
async fn wait_for_change(api: &Api, version: &str, connection: &ConnectionHandle) {
    let mut policy = api.handle.policy().subscribe();
    let mut leading = api.leading.clone();
    let known_version = version.parse::<u64>().ok();
    tokio::select! {
        _ = policy.wait_for(|policy| Some(policy.grants.version) != known_version) => {}
        _ = leading.wait_for(|leading| !leading) => {}
        () = connection.server_ends() => {}
        () = tokio::time::sleep(WAIT_TIMEOUT) => {}
    }
}

/// The access record, for a server that keeps a copy. While the grants are open, an unauthenticated client gets the default
/// grants with the workload policies and teams, and also the tokens unless reading needs authentication.
fn copy(api: &Api, caller: &Caller) -> Result<AccessRecord, ErrorResponse> {
    let policy = api.policy();
    if caller.principal.is_none() && policy.grants.is_open() {
        let mut open = AccessRecord { version: policy.grants.version, ..AccessRecord::default() };
        open.policies.clone_from(&policy.grants.policies);
        open.team_records.clone_from(&policy.grants.team_records);
        if !api.guard.protects(READONLY) {
            open.tokens.clone_from(&policy.grants.tokens);
        }
        return Ok(open);
    }
    let allowed = policy.require(&caller.subject(), Action::ViewGrants, &Object::cluster());
    allowed.map_err(|denied| refusals::refusal(&api.guard, &denied, READONLY))?;
    Ok((*policy.grants).clone())
}

/// The grants at the paths that a client may view, with their teams, and the workload policies that apply there.
pub(super) fn visible(policy: &AccessPolicy, caller: &Caller) -> AccessRecord {
    let rights = policy.rights(caller.subject());
    let mut record = (*policy.grants).clone();
    record.tokens = Default::default();
    record.review = None;
    if !rights.may(Action::ViewGrants, &Object::cluster()) {
        let AccessRecord { rows, teams, .. } = &mut record;
        rows.retain(|row| rights.may(Action::ViewGrants, &Object::at(row.path.clone())));
        let holders: BTreeSet<&Who> = rows.iter().map(|row| &row.who).collect();
        teams.retain(|name, _| holders.contains(&Who::Team(name.clone())));
        let roles = rights.roles();
        let inherited: BTreeSet<&Path> =
            roles.iter().filter_map(|(_, at)| Some(policy.grants.restrictions_at(at)?.path)).collect();
        record.policies.retain(|path, _| {
            inherited.contains(path) || rights.may(Action::ViewGrants, &Object::at(path.clone()))
        });
        record.team_records.retain(|name, _| rights.shows(&Path::of(name)));
        record.unrestricted.retain(|path| rights.shows(path));
        record.deleted_teams.clear();
        record.guests.clear();
    }
    record
}

/// The name and roles of the client, the workload policy at the path in the query, and the decision about its action.
fn may(policy: &AccessPolicy, caller: &Caller, query: &Query, now: u64) -> Result<Value, ErrorResponse> {
    let subject = caller.subject();
    let roles = policy.rights(subject.clone()).roles();
    let default_paths = policy.grants.default_paths(&subject, &roles);
    let mut answer = json!({ "name": subject.name, "roles": roles, "default_paths": default_paths });

    let path = Path::parse(query.get("path").unwrap_or("/")).map_err(bad_request)?;
    if let Some(restrictions) = policy.grants.restrictions_at(&path)
        && policy.may(&subject, Action::ViewGrants, &Object::at(path.clone()))
    {
        answer["policy"] = json!(PathPolicy::from(restrictions));
    }

    let Some(action) = query.get("action") else { return Ok(answer) };
    let subject = match query.get("name").filter(|name| subject.name.as_deref() != Some(name)) {
        None => subject,
        Some(name) => {
            policy.require(&subject, Action::ViewGrants, &Object::at(path.clone()))?;
            subject_of(name.parse().map_err(bad_request)?)
        }
    };

    let action = parse_action(action).map_err(bad_request)?;
    let object = match query.get("object") {
        Some(user) if action.row().objects == "users" => Object::user(user, path),
        name => Object { name: name.map(str::to_owned), path },
    };

    let Decision { allowed, reason } = allows(policy, &subject, action, &object);
    answer["allowed"] = allowed.into();

    if needs_new_login(policy, &subject, &object.path, now) {
        answer["needs_new_login"] = true.into();
    }

    answer["reason"] = policy.explain(reason, action, &object).into();
    Ok(answer)
}

/// Whether the user has tokens, but none that covers the path. A login from a team admin's invitation is limited to that team.
fn needs_new_login(policy: &AccessPolicy, subject: &Subject, path: &Path, now: u64) -> bool {
    let mut has_token = false;
    for (_, token) in policy.grants.tokens.current(now) {
        if Some(&token.name) != subject.name.as_ref() {
            continue;
        }
        if token.path().covers(path) {
            return false;
        }
        has_token = true;
    }
    has_token
}

/// A client that has the grants of one holder, besides those of everyone.
fn subject_of(who: Who) -> Subject {
    match who {
        Who::Everyone => Subject::default(),
        Who::Name(name) => Subject::named(&name),
        Who::Team(team) => {
            let scope = TokenScope { groups: vec![team], limits: None };
            Subject { scope: Some(scope.into()), ..Subject::named("") }
        }
    }
}

/// Parses the name of an action, or that of a role, which stands for its most common action.
fn parse_action(name: &str) -> Result<Action, String> {
    let role_action = name.parse().ok().map(|role| match role {
        Role::View => Action::ViewApp,
        Role::Edit => Action::EditApp,
        Role::Admin => Action::ChangeGrants,
    });
    role_action.or_else(|| Action::named(name)).ok_or_else(|| {
        let names = Action::ALL.iter().map(|action| action.row().name).chain(["view", "edit", "admin"]);
        let hint = model::text::nearest(name, names).map(|near| format!("; did you mean {near}?"));
        let name: String = name.escape_debug().take(100).collect();
        format!("'{name}' is neither a role (view, edit, admin) nor an action{}", hint.unwrap_or_default())
    })
}
