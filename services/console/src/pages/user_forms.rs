//! `/ui/role/{name}` and `/ui/remove-user/{name}`: what `tepui access grant`, `access revoke` and `user remove` do.

use axum::extract::Path;
use axum::response::Response;
use bytes::Bytes;
use client::tokens::JOIN_TOKENS;
use http::Method;
use model::text::shell_word;
use security::access::{self, AccessChange, AccessRecord, Grant, Role, Who};
use serde_json::json;
use wire::query::{Query, encode};

use super::short_form::{Input, Kind, ShortForm, invalid, needs_role};
use super::tokens;
use crate::frame::{NavItem, error_page, go_to};
use crate::roles::Roles;
use crate::session::PageRequest;

const USERS: &str = "/ui/users";
const ROLES: &[(&str, &str)] = &[
    ("view", "view: read workloads and logs"),
    ("edit", "edit: also deploy and set secrets"),
    ("admin", "admin: also grant roles"),
    ("", "None: revoke the role at this path"),
];

fn role_form(name: &str) -> ShortForm {
    let hint =
        "A team such as /shop, or / for the whole cluster. There, edit gives root access to the agents.";
    ShortForm {
        nav_item: NavItem::Users,
        title: format!("Change a role of {name}"),
        summary:
            "It replaces the user's own role at that path. Roles at other paths, and those of teams, stay."
                .to_owned(),
        inputs: vec![
            Input { name: "role", label: "Role", kind: Kind::Choice(ROLES), hint: "" },
            Input { name: "path", label: "Path", kind: Kind::Required, hint },
        ],
        submit: "Change the role",
        back: USERS,
    }
}

/// Shows the form with the user's first own role.
pub async fn role(request: PageRequest, Path(name): Path<String>) -> Response {
    let record = if Roles::load(&request).await.may_administer_some() {
        request.master().get::<AccessRecord>("/access").await
    } else {
        Err(needs_role("admin"))
    };
    let record = match record {
        Ok(record) => record,
        Err(why) => return error_page(&request, NavItem::Users, "form", &why),
    };

    let first = record.rows.iter().find(|grant| grant.who == Who::Name(name.clone()));
    let values = first.map_or("role=view".to_owned(), |grant| {
        format!("role={}&path={}", grant.role, encode(grant.path.as_str()))
    });
    role_form(&name).show(&request, &Query::parse(&values), None).await
}

/// A team that gives a user more than `role` at a path, so that the user's own role there has no effect.
fn find_higher_team_role<'a>(
    record: &'a AccessRecord,
    name: &str,
    role: Option<Role>,
    path: &access::Path,
) -> Option<(&'a str, &'a Grant)> {
    record.rows.iter().find_map(|grant| {
        let Who::Team(team) = &grant.who else { return None };
        let is_higher = Some(grant.role) > role && grant.path.covers(path);
        (is_higher && record.teams.get(team)?.contains(name)).then_some((team.as_str(), grant))
    })
}

pub async fn change_role(request: PageRequest, Path(name): Path<String>, body: Bytes) -> Response {
    let values = Query::parse(&String::from_utf8_lossy(&body));
    let change = async {
        let value = |name| values.get(name).map(str::trim).filter(|text| !text.is_empty());
        let path = value("path").ok_or_else(|| invalid("the path is empty; the whole cluster is /"))?;
        let path = access::Path::parse(path).map_err(invalid)?;

        let role: Option<Role> = value("role").map(str::parse).transpose().map_err(invalid)?;
        let record: AccessRecord = request.master().get("/access").await?;
        let who = Who::Name(name.clone());
        let is_revocation =
            role.is_none() && record.rows.iter().any(|grant| grant.who == who && grant.path == path);
        if !is_revocation && let Some((team, grant)) = find_higher_team_role(&record, &name, role, &path) {
            return Err(invalid(format!(
                "{name} would keep {} at {}, as a member of the team {team}. First end that with `tepui team update {team} \
                 --remove={}`",
                grant.role,
                grant.path,
                shell_word(&name)
            )));
        }

        let change = match role {
            Some(role) => AccessChange::Grant(Grant { who, role, path }),
            None => AccessChange::Revoke { who, path },
        };
        request.master().change(Method::POST, "/access", Some(&json!(change))).await
    };
    match change.await {
        Ok(_) => go_to(USERS),
        Err(why) => role_form(&name).show(&request, &values, Some(why)).await,
    }
}

fn removal_form(name: &str) -> ShortForm {
    let summary = "The user loses all roles, logins and invitations. Tokens that the user has created are suspended \
                   until an admin takes them over. With SSO, also remove the user at your provider.";
    ShortForm {
        nav_item: NavItem::Users,
        title: format!("Remove {name} from the cluster?"),
        summary: summary.to_owned(),
        inputs: Vec::new(),
        submit: "Remove the user",
        back: USERS,
    }
}

pub async fn removal(request: PageRequest, Path(name): Path<String>) -> Response {
    if !Roles::load(&request).await.is_admin() {
        return error_page(&request, NavItem::Users, "form", &needs_role("admin for the whole cluster"));
    }
    removal_form(&name).show(&request, &Query::parse(""), None).await
}

pub async fn remove(request: PageRequest, Path(name): Path<String>) -> Response {
    let removal = async {
        let mut tokens = tokens::fetch(&request).await?.tokens;
        tokens.retain(|token| token.is_of(&name));
        if tokens.iter().any(|token| token.is_current) {
            return Err(invalid("you are signed in as this user; ask another admin"));
        }

        let change = json!(AccessChange::RemoveUser { name: name.clone() });
        request.master().change(Method::POST, "/access", Some(&change)).await?;
        if let Some(cluster) = request.cluster() {
            for token in tokens.iter().filter(|token| token.is_join_token()) {
                cluster.change(Method::DELETE, &format!("{JOIN_TOKENS}/{}", token.id), None).await?;
            }
        }
        Ok(())
    };
    match removal.await {
        Ok(()) => go_to(USERS),
        Err(why) => removal_form(&name).show(&request, &Query::parse(""), Some(why)).await,
    }
}
