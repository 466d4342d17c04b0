//! `POST /images/pull`: pulls an image on agents ahead of their tasks, and names the agents that have it. With
//! `resolve_only`, one agent reports its digest and configuration instead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use http::{Method, StatusCode};
use model::AgentId;
use model::image_pull::{ALL_AGENTS, PullRequest, PullResponse, Resolution, unpinned};
use security::Caller;
use security::access::{AccessPolicy, Action, Denied, Object, Path};
use serving::responses::{ErrorResponse, bad_request};
use serving::{audit, refusals};

use super::{Api, HttpRequest, HttpResult, json_response, not_allowed, routes, stopped};
use crate::config::READWRITE;
use crate::logic::{ImageHash, PullError, PullKey, ResolveRequest};
use crate::view::View;

/// Maximum length of the name of an image, a secret or an agent.
const MAX_NAME: usize = 1024;
const MAX_AGENTS: usize = 100_000;
const MAX_HOLDERS: usize = 1000;
/// Maximum number of names in a request that match no agent, since each gets a row in the response.
const MAX_UNKNOWN_AGENTS: usize = 1000;
/// Number of agents that the event loop handles in one step.
const BATCH_SIZE: usize = 128;
/// Longer than an agent waits for a registry, and shorter than clients wait for the master.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(9);

pub async fn handle(api: &Api, request: HttpRequest, caller: Caller) -> HttpResult {
    api.need_leader(request.uri())?;
    routes::need_exact_path(request.uri().path())?;
    if request.method() != Method::POST {
        return Err(not_allowed(request.method(), "POST"));
    }

    let example = r#"{"image": "shop/web:v2", "path": "/shop", "agents": ["all"]}"#;
    let request: PullRequest = api.read_json(request, example).await?;
    let key = key_of(&request)?;

    audit::set_target([&key.image]);
    audit::add_paths([security::access::Path::of(key.path.as_str())]);
    audit::set_summary(format!("pull the image {} for {}", key.image, key.path));
    authorize(&api.policy(), &caller, &key.path)
        .map_err(|denied| refusals::refusal(&api.guard, &denied, READWRITE))?;
    // Clients poll, so only the requests that start a pull are recorded.
    audit::set_is_change(false);

    let exact = ImageHash::of(key.image.as_str());
    let tag = ImageHash::of(unpinned(&key.image));
    let resolve_only = request.resolve_only;
    let prefer_stored = request.prefer_stored;
    let select = move |_: &_, view: &View| {
        let agents = select_agents(view, &request.agents)?;
        let holders = other_holders(view, exact, tag, &agents);
        Some((Vec::from_iter(agents), holders))
    };
    let (_, selected) = api.read_view(&api.small_encoders, select).await?;
    let (mut agents, holders) = selected.ok_or_else(|| {
        bad_request(format!("The request names more than {MAX_UNKNOWN_AGENTS} unknown agents"))
    })?;

    if resolve_only {
        if !prefer_stored {
            agents.extend(holders.into_iter().map(AgentId::new));
        }
        agents.truncate(BATCH_SIZE);
        let resolution = resolve(api, ResolveRequest { key, agents, prefer_stored }).await?;
        return Ok(json_response(&serde_json::json!(resolution)));
    }

    let response = pull(api, &key, &agents, holders).await?;
    Ok(json_response(&serde_json::json!(response)))
}

/// The agents that have an image, except the `selected` ones.
fn other_holders(view: &View, exact: ImageHash, tag: ImageHash, selected: &BTreeSet<AgentId>) -> Vec<String> {
    // While no agent has the exact digest, agents that have pulled the tag count as holders: it is probably the same image.
    let image = if view.agents.iter().any(|(_, row)| row.images.contains(exact)) { exact } else { tag };
    let others = view.agents.iter().filter(|(id, row)| row.images.contains(image) && !selected.contains(*id));
    others.take(MAX_HOLDERS).map(|(id, _)| id.to_string()).collect()
}

/// Starts or polls the pull on each agent.
async fn pull(
    api: &Api,
    key: &PullKey,
    agents: &[AgentId],
    holders: Vec<String>,
) -> Result<PullResponse, ErrorResponse> {
    let mut response = PullResponse { agents: Vec::new(), holders };
    for batch in agents.chunks(BATCH_SIZE) {
        let outcome = api.handle.pull_image(key.clone(), batch.to_vec()).await.map_err(stopped)?;
        let outcome = outcome.map_err(|error| {
            let status = match error {
                PullError::Secret(_) => StatusCode::CONFLICT,
                PullError::TooMany(_) => StatusCode::TOO_MANY_REQUESTS,
            };
            ErrorResponse::new(status, &error.to_string())
        })?;
        if !outcome.messages.is_empty() {
            audit::set_is_change(true);
        }
        response.agents.extend(outcome.agents);
    }
    Ok(response)
}

/// Has one agent look up an image. Failures are reported in the [`Resolution`], which is empty if no agent can do this.
async fn resolve(api: &Api, request: ResolveRequest) -> Result<Resolution, ErrorResponse> {
    let failed = |message| Resolution { message, ..Resolution::default() };
    let Ok(outcome) = tokio::time::timeout(RESOLVE_TIMEOUT, api.handle.resolve_image(request)).await else {
        return Ok(Resolution {
            is_outage: true,
            is_timeout: true,
            ..failed("the agent did not respond in time".to_owned())
        });
    };
    Ok(match outcome.map_err(stopped)? {
        Err(error) => failed(error.to_string()),
        Ok(None) => Resolution::default(),
        Ok(Some(status)) => {
            let reported = status.resolution.as_deref().and_then(|text| serde_json::from_str(text).ok());
            reported.unwrap_or_else(|| failed(status.failure.clone().unwrap_or_default()))
        }
    })
}

/// Validates the sizes and the path in a request, and returns the key that identifies its pull.
fn key_of(request: &PullRequest) -> Result<PullKey, ErrorResponse> {
    let PullRequest { image, force, secret, path, agents, .. } = request;
    if image.is_empty() {
        return Err(bad_request("The request has no 'image'"));
    }
    if agents.len() > MAX_AGENTS
        || agents.iter().chain(secret).chain([image]).any(|name| name.len() > MAX_NAME)
    {
        return Err(bad_request(format!(
            "A request has at most {MAX_AGENTS} agents, and a name at most {MAX_NAME} bytes"
        )));
    }
    let path = Path::parse(path).map_err(bad_request)?;
    Ok(PullKey { image: image.clone(), force: *force, secret: secret.clone(), path })
}

/// Requires the right to launch at a path as some user: one that the ACL file names, or any other.
fn authorize(policy: &AccessPolicy, caller: &Caller, path: &Path) -> Result<(), Denied> {
    let subject = caller.subject();
    let require = |user: &str| policy.require(&subject, Action::RunTask, &Object::user(user, path.clone()));
    let mut listed_users = policy.acls.iter().flat_map(|acls| acls.task_users());
    if listed_users.any(|user| require(user).is_ok()) {
        Ok(())
    } else {
        // `Object::user` treats the empty name as root.
        require("").map_err(|denied| denied.attempting("pull images for this path"))
    }
}

/// Resolves ids and host names. An unknown name counts as an id, so that the response has a row for it. Returns none
/// if there are too many names.
fn select_agents(view: &View, names: &[String]) -> Option<BTreeSet<AgentId>> {
    if names.len() > 2 * view.agents.len() + MAX_UNKNOWN_AGENTS {
        return None;
    }

    let mut selected = BTreeSet::new();
    // Host names in lower case, with their spelling in the request until an agent has matched.
    let mut hosts: BTreeMap<String, Option<AgentId>> = BTreeMap::new();
    for name in names.iter().filter(|name| *name != ALL_AGENTS) {
        let id = AgentId::new(name.as_str());
        if view.agents.contains(&id) {
            selected.insert(id);
        } else {
            hosts.insert(name.to_ascii_lowercase(), Some(id));
        }
    }

    let is_all = names.iter().any(|name| name == ALL_AGENTS);
    if is_all || !hosts.is_empty() {
        for (id, row) in view.agents.iter() {
            let matched_host = hosts.get_mut(&row.facts.info.hostname.to_ascii_lowercase()).map(Option::take);
            if is_all || matched_host.is_some() {
                selected.insert(id.clone());
            }
        }
    }

    selected.extend(hosts.into_values().flatten());
    Some(selected)
}
