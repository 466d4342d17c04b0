//! `/ui/roles`: roles with their weights, quota and reservations. With `?role=`, one role and why it gets no offers.

use askama::Template;
use axum::response::Response;
use client::delegated::RequestError;
use http::StatusCode;
use model::overview::{NamedAmounts, OfferExplanation, RoleList, RoleRow, amounts_text};

use super::{Pager, ROWS, agent_link, framework_link, link};
use crate::amounts::width;
use crate::frame::{Frame, NavItem, error_page, page};
use crate::session::PageRequest;

#[derive(Template)]
#[template(path = "roles.html")]
pub struct RolesPage<'a> {
    frame: Frame,
    list: &'a RoleList,
    pager: Pager,
}

#[derive(Template)]
#[template(path = "role.html")]
pub struct RolePage<'a> {
    frame: Frame,
    role: &'a RoleRow,
    explanation: OfferExplanation,
}

pub async fn show(request: PageRequest) -> Response {
    let role = request.parameter("role").unwrap_or_default();
    let offset = request.parameter("offset").unwrap_or_default();
    let path = link("/overview/roles", &[("role", role), ("offset", offset)]);
    let list = match request.master().get::<RoleList>(&path).await {
        Ok(list) => list,
        Err(why) => return error_page(&request, NavItem::Roles, "list of roles", &why),
    };
    let title = if role.is_empty() { "Roles" } else { role };
    let frame = Frame::load(&request, NavItem::Roles, title, format!("GET {path}")).await;
    if role.is_empty() {
        return page(StatusCode::OK, &RolesPage::new(frame, &list));
    }
    let Some(row) = list.roles.first() else {
        let why = "It has no framework, quota, weight or reservation.".to_owned();
        let error = RequestError::Refused(StatusCode::NOT_FOUND, why);
        return error_page(&request, NavItem::Roles, "role", &error);
    };
    let explanation = request.master().get(&link("/overview/offers", &[("role", role)])).await;
    let failure = |why: RequestError| OfferExplanation { notes: vec![why.text()], ..Default::default() };
    page(StatusCode::OK, &RolePage { frame, role: row, explanation: explanation.unwrap_or_else(failure) })
}

fn text(amounts: &NamedAmounts) -> String {
    if amounts.is_empty() { "none".to_owned() } else { amounts_text(amounts) }
}

fn role_link(role: &RoleRow) -> String {
    link("/ui/roles", &[("role", &role.name)])
}

fn percent(role: &RoleRow) -> String {
    format!("{:.0}%", role.share * 100.0)
}

impl<'a> RolesPage<'a> {
    fn new(frame: Frame, list: &'a RoleList) -> Self {
        RolesPage { frame, list, pager: Pager::new(list.offset, list.roles.len(), list.total, "/ui/roles") }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::frame::tests::frame;

    #[test]
    fn roles_page_shows_quota_reservations_and_blockers() {
        let evil = "<script>&";
        let reservation =
            json!({"agent_id": "S1", "hostname": evil, "reserved": {"disk": 2048}, "volumes": [evil]});
        let role = json!({
            "name": evil, "weight": 2.5, "share": 0.25, "limit": {"cpus": 4, "mem": 8192},
            "frameworks": [{"id": "F", "name": evil}], "reservations": vec![reservation; 130],
        });
        let list: RoleList = from_value(json!({"total": 1, "roles": [role]})).unwrap();
        let all = RolesPage::new(frame(), &list).render().unwrap();
        for text in ["/ui/roles?role=%3Cscript%3E%26", "4 cpus, 8 GiB mem", "25%", "2.5"] {
            assert!(all.contains(text), "{text}: {all}");
        }
        let explanation =
            json!({"notes": [evil], "agents": [{"agent_id": "S2", "message": "nothing is free"}]});
        let explanation = from_value(explanation).unwrap();
        let role_page = RolePage { frame: frame(), role: &list.roles[0], explanation }.render().unwrap();
        for text in ["2 GiB disk", "And 30 more.", "/ui/agent/S2", "nothing is free", "/ui/frameworks?id=F"] {
            assert!(role_page.contains(text), "{text}: {role_page}");
        }
        assert!(!all.contains(evil) && !role_page.contains(evil));
    }
}
