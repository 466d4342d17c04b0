//! `/ui/teams` and `/ui/team/NAME`: what `tepui team list` and `tepui team show` print.

use askama::Template;
use axum::extract::Path;
use axum::response::Response;
use client::Optional as _;
use client::delegated::RequestError;
use client::teams::{TEAMS_PATH, Team, TeamStorage, list_teams};
use http::StatusCode;
use model::cluster_images::{ImageList, LIST_PATH};
use model::overview::{NamedAmounts, Networks, RoleList, amounts_text};
use model::volumes::VolumeList;
use security::access::AccessRecord;
use wire::query::encode;

use super::list::{Cell, List, joined};
use crate::amounts::bytes;
use crate::frame::{Frame, NavItem, error_page, page};
use crate::session::PageRequest;

#[derive(Template)]
#[template(path = "team.html")]
struct TeamPage {
    frame: Frame,
    facts: Vec<(&'static str, String)>,
}

async fn fetch(request: &PageRequest) -> Result<Vec<Team>, RequestError> {
    let master = request.master();
    let grants: AccessRecord = master.get("/access").await?;
    let mut roles = Vec::new();
    loop {
        let batch: RoleList =
            master.get(&format!("/overview/roles?limit=1000&offset={}", roles.len())).await?;
        let is_last = batch.roles.is_empty();
        roles.extend(batch.roles);
        if is_last || roles.len() >= batch.total {
            break;
        }
    }
    let networks: Networks = master.get("/networks").await?;
    let storage: TeamStorage = master.get(TEAMS_PATH).await.if_available()?.unwrap_or_default();
    Ok(list_teams(&grants, &roles, &networks, &storage))
}

fn amounts(amounts: &NamedAmounts) -> String {
    if amounts.is_empty() {
        "-".to_owned()
    } else {
        amounts_text(amounts).replace(" cpus", " CPUs").replace(" gpus", " GPUs").replace("B mem", "B memory")
    }
}

fn policy(team: &Team) -> String {
    let allowed = &team.policy.allow;
    if allowed.is_empty() {
        "restricted".to_owned()
    } else {
        format!("restricted except {}", joined(allowed))
    }
}

pub async fn list(request: PageRequest) -> Response {
    let teams = match fetch(&request).await {
        Ok(teams) => teams,
        Err(why) => return error_page(&request, NavItem::Teams, "list of teams", &why),
    };

    let row = |team: &Team| {
        vec![
            Cell::link(&team.name, format!("/ui/team/{}", encode(&team.name))),
            Cell::text(joined(&team.members)),
            Cell::text(joined(&team.admins)),
            Cell::text(amounts(&team.quota)),
            Cell::text(amounts(&team.used)),
            Cell::text(bytes(team.stored_bytes as f64)),
            Cell::text(policy(team)),
        ]
    };

    let list = List {
        nav_item: NavItem::Teams,
        title: "Teams",
        noun: "teams",
        source: "tepui team list",
        summary: "Each team has its own path, quota and network. `tepui team create` adds one.",
        columns: &["Team", "Members", "Admins", "Quota", "Requested", "Stored", "Policy"],
        rows: teams.iter().map(row).collect(),
        ..List::default()
    };
    list.show(&request).await
}

pub async fn show(request: PageRequest, Path(name): Path<String>) -> Response {
    let unknown = || {
        RequestError::Refused(StatusCode::NOT_FOUND, "No team that you may view has this name.".to_owned())
    };
    let team = fetch(&request)
        .await
        .and_then(|teams| teams.into_iter().find(|team| team.name == name).ok_or_else(unknown));
    let team = match team {
        Ok(team) => team,
        Err(why) => return error_page(&request, NavItem::Teams, "team", &why),
    };

    let path = team.path.to_string();
    let images = async {
        let list = request.cluster()?.get::<ImageList>(&format!("{LIST_PATH}?path={path}")).await;
        let quota = list.ok()?.quotas.remove(&path)?;
        Some(format!("{} of {}", bytes(quota.used as f64), bytes(quota.limit as f64)))
    };
    let backups = async {
        let share =
            request.master().get::<VolumeList>("/volumes").await.ok()?.backups?.shares.remove(&name)?;
        let limit = share.limit.map(|limit| format!(" of {}", bytes(limit as f64)));
        Some(format!("{}{}", bytes(share.used as f64), limit.unwrap_or_default()))
    };
    let (images, backups) = tokio::join!(images, backups);

    let facts = vec![
        ("Id", joined(&team.id)),
        ("Path", path),
        ("Members", joined(&team.members)),
        ("Admins", joined(&team.admins)),
        ("Other grants", joined(&team.grants)),
        ("Quota", amounts(&team.quota)),
        ("Requested", amounts(&team.used)),
        ("Stored", bytes(team.stored_bytes as f64)),
        ("Images", joined(images)),
        ("Backups", joined(backups)),
        ("Networks", joined(&team.policy.networks)),
        ("Subnet", joined(&team.subnet)),
        ("Policy", policy(&team)),
    ];

    let mut frame = Frame::load(
        &request,
        NavItem::Teams,
        &name,
        format!("tepui team show {}", model::text::shell_word(&name)),
    )
    .await;

    if !team.has_grant && !team.members.is_empty() {
        frame.notes.push(format!("Membership gives no role at {}.", team.path));
    }
    let agents = request.master().get("/slaves").await.ok();
    if let Some(uncounted) = agents.as_ref().and_then(client::teams::describe_uncounted) {
        frame.notes.push(format!("Not counted: {uncounted}."));
    }

    page(StatusCode::OK, &TeamPage { frame, facts })
}
