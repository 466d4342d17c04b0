//! `/ui/roles`: roles with their weights, quota and reservations. With `?role=`, one role and why it gets no offers.

use askama::Template;
use axum::response::Response;
use http::StatusCode;

use super::{Pager, ROWS, agent_link, link};
use crate::amounts::width;
use crate::data::{NamedAmounts, OfferExplanation, RoleList, RoleRow, amounts_text};
use crate::frame::{Frame, NavItem, error_page, page};
use crate::servers::RequestError;
use crate::session::PageRequest;

struct Row {
    name: String,
    href: String,
    weight: String,
    frameworks: usize,
    width: String,
    share: String,
    consumed: String,
    guarantee: String,
    limit: String,
    reserved: String,
}

/// A row about one agent.
struct AgentRow {
    name: String,
    href: String,
    cells: Vec<String>,
}

#[derive(Template)]
#[template(path = "roles.html")]
pub struct RolesPage {
    frame: Frame,
    capacity: String,
    rows: Vec<Row>,
    pager: Pager,
}

#[derive(Template)]
#[template(path = "role.html")]
pub struct RolePage {
    frame: Frame,
    row: Row,
    used: String,
    offered: String,
    /// Name and link of each framework.
    frameworks: Vec<(String, String)>,
    reservations: Vec<AgentRow>,
    more_reservations: usize,
    notes: Vec<String>,
    obstacles: Vec<AgentRow>,
    more_obstacles: usize,
}

pub async fn show(request: PageRequest) -> Response {
    let role = request.parameter("role").unwrap_or_default();
    let path = link(
        "/overview/roles",
        &[("role", role), ("offset", request.parameter("offset").unwrap_or_default())],
    );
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
        return error_page(
            &request,
            NavItem::Roles,
            "role",
            &RequestError::Refused(StatusCode::NOT_FOUND, why),
        );
    };
    let explanation = request.master().get(&link("/overview/offers", &[("role", role)])).await;
    let failure = |why: RequestError| OfferExplanation { notes: vec![why.text()], ..Default::default() };
    page(StatusCode::OK, &RolePage::new(frame, row, explanation.unwrap_or_else(failure)))
}

fn text(amounts: &NamedAmounts) -> String {
    if amounts.is_empty() { "none".to_owned() } else { amounts_text(amounts) }
}

impl Row {
    fn new(role: &RoleRow) -> Row {
        Row {
            name: role.name.clone(),
            href: link("/ui/roles", &[("role", &role.name)]),
            weight: role.weight.to_string(),
            frameworks: role.frameworks.len(),
            width: width(role.share),
            share: format!("{:.0}%", role.share * 100.0),
            consumed: text(&role.consumed),
            guarantee: text(&role.guarantee),
            limit: text(&role.limit),
            reserved: text(&role.reserved),
        }
    }
}

impl RolesPage {
    fn new(frame: Frame, list: &RoleList) -> RolesPage {
        let pager = Pager::new(list.offset, list.roles.len(), list.total, "/ui/roles");
        RolesPage {
            frame,
            capacity: text(&list.capacity),
            rows: list.roles.iter().map(Row::new).collect(),
            pager,
        }
    }
}

impl RolePage {
    fn new(frame: Frame, role: &RoleRow, explanation: OfferExplanation) -> RolePage {
        let reservations = role.reservations.iter().take(ROWS).map(|one| AgentRow {
            name: one.hostname.clone(),
            href: agent_link(&one.agent_id),
            cells: vec![text(&one.reserved), text(&one.used), one.volumes.join(", ")],
        });
        let obstacles = explanation.agents.iter().take(ROWS).map(|one| AgentRow {
            name: one.hostname.clone(),
            href: agent_link(&one.agent_id),
            cells: vec![one.message.clone()],
        });
        let frameworks = role.frameworks.iter().take(ROWS);
        RolePage {
            frame,
            row: Row::new(role),
            used: text(&role.used),
            offered: text(&role.offered),
            frameworks: frameworks
                .map(|one| (one.name.clone(), link("/ui/frameworks", &[("id", &one.id)])))
                .collect(),
            reservations: reservations.collect(),
            more_reservations: role.reservations.len().saturating_sub(ROWS),
            obstacles: obstacles.collect(),
            more_obstacles: explanation.agents.len().saturating_sub(ROWS),
            notes: explanation.notes,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::frame::tests::frame;

    #[test]
    fn roles_have_their_quota_reservations_and_obstacles() {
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
        let one = RolePage::new(frame(), &list.roles[0], from_value(explanation).unwrap()).render().unwrap();
        for text in ["2 GiB disk", "And 30 more.", "/ui/agent/S2", "nothing is free", "/ui/frameworks?id=F"] {
            assert!(one.contains(text), "{text}: {one}");
        }
        assert!(!all.contains(evil) && !one.contains(evil));
    }
}
