//! `/ui/audit`: the newest entries of the audit logs of the servers' components together, or those of one agent.

use askama::Template;
use axum::Extension;
use axum::response::Response;
use http::StatusCode;
use model::overview::{AuditEntries, AuditEntry};
use serving::audit::AuditLog;
use wire::query::{Query, encode};

use super::{Chip, Pager, ROWS, Search, link};
use crate::frame::{Frame, NavItem, error_page, page};
use crate::parts::{Look, Status, Time};
use crate::session::PageRequest;
use crate::time;

/// Maximum number of entries that a server returns. Older ones need a search.
const MAX_ENTRIES: usize = 1000;

struct Row {
    time: Time,
    entry: AuditEntry,
    result: Status,
}

#[derive(Template)]
#[template(path = "audit.html")]
pub struct AuditPage {
    frame: Frame,
    /// Id of the agent whose log is shown; empty for the other servers.
    agent: String,
    search: Search,
    rows: Vec<Row>,
    pager: Pager,
}

pub async fn show(own_log: Option<Extension<AuditLog>>, request: PageRequest) -> Response {
    let [text, state, agent] =
        ["q", "state", "agent"].map(|name| request.parameter(name).unwrap_or_default());
    let offset = request.parameter("offset").and_then(|offset| offset.parse().ok()).unwrap_or(0);
    let offset: usize = offset.min(MAX_ENTRIES - ROWS);
    let path = link("/audit", &[("q", text), ("state", state), ("limit", &(offset + ROWS).to_string())]);
    let of_master = if agent.is_empty() { path.clone() } else { format!("/agent/{}{path}", encode(agent)) };
    let mut found = match request.master().get::<AuditEntries>(&of_master).await {
        Ok(found) => found,
        Err(why) => return error_page(&request, NavItem::Audit, "audit log", &why),
    };
    let mut frame = Frame::load(&request, NavItem::Audit, "Audit log", format!("GET {of_master}")).await;
    // A search may read whole files.
    frame.is_live = false;
    frame.notes.extend(found.problem.take());
    let servers = [
        ("Marathon", request.marathon().ok(), ""),
        ("Chronos", request.chronos().ok(), ""),
        ("the cluster service", request.cluster(), "/cluster"),
    ];
    for (name, server, prefix) in servers {
        let Some(server) = server.filter(|_| agent.is_empty()) else { continue };
        match server.get::<AuditEntries>(&format!("{prefix}{path}")).await {
            Ok(more) => {
                frame.notes.extend(more.problem.map(|problem| format!("{name}: {problem}")));
                found.entries.extend(more.entries);
                found.has_more |= more.has_more;
            }
            Err(why) => frame.add_missing(&format!("The entries of {name} are missing"), &why),
        }
    }
    // The gateway has the sign-ins. The master has checked that this user may read audit logs.
    if let Some(Extension(log)) = own_log.filter(|_| agent.is_empty() && request.cluster().is_some())
        && let Ok(more) = log.search(&Query::parse(path.trim_start_matches("/audit?"))).await
    {
        found.entries.extend(more.entries.into_iter().filter(|entry| entry.server == "gateway"));
        found.has_more |= more.has_more;
    }
    page(StatusCode::OK, &AuditPage::new(frame, found, [text, state, agent], offset))
}

impl AuditPage {
    fn new(
        frame: Frame,
        mut found: AuditEntries,
        [text, state, agent]: [&str; 3],
        offset: usize,
    ) -> AuditPage {
        found.entries.sort_by(|a, b| b.time.cmp(&a.time));
        let has_more = found.has_more || found.entries.len() > offset + ROWS;
        let to = |state: &str, offset: usize| {
            let offset = if offset == 0 { String::new() } else { offset.to_string() };
            link("/ui/audit", &[("agent", agent), ("q", text), ("state", state), ("offset", &offset)])
        };
        let chip = |(own, text): (&str, &str)| Chip {
            text: text.to_owned(),
            href: to(own, 0),
            is_current: own == state,
        };
        let is_last = offset + ROWS >= MAX_ENTRIES;
        AuditPage {
            frame,
            agent: agent.to_owned(),
            search: Search {
                rows: "entries",
                hint: "Name, address, action, app",
                text: text.to_owned(),
                kept: vec![("agent", agent.to_owned()), ("state", state.to_owned())],
                chips: [("", "All"), ("refused", "Refused")].map(chip).into(),
            },
            rows: found.entries.into_iter().skip(offset).take(ROWS).map(row).collect(),
            pager: Pager {
                text: if has_more && is_last { "A filter finds older entries" } else { "Newest first" }
                    .to_owned(),
                before: (offset > 0).then(|| to(state, offset.saturating_sub(ROWS))),
                after: (has_more && !is_last).then(|| to(state, offset + ROWS)),
            },
        }
    }
}

fn row(entry: AuditEntry) -> Row {
    let result = match entry.status {
        _ if !entry.allowed => Status::new(Look::Bad, "Refused"),
        Some(status @ 400..) => Status::new(Look::Warn, format!("Failed, {status}")),
        _ => Status::new(Look::Ok, "Allowed"),
    };
    let time = Time::parse(&entry.time, Time::ago, time::now()).unwrap_or_else(Time::unknown);
    Row { time, entry, result }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::frame::tests::frame;

    #[test]
    fn audit_entries_are_escaped_and_newest_first() {
        let evil = "<script>alert(1)</script>";
        let entries = json!({"has_more": true, "entries": [
            {"time": "2026-02-28T10:00:00.000Z", "who": evil, "action": "older", "target": evil, "allowed": true},
            {"time": "2026-02-28T11:00:00.000Z", "from": "10.0.0.5", "action": "newer", "status": 403, "omitted": 7},
        ]});
        let page = AuditPage::new(frame(), serde_json::from_value(entries).unwrap(), [evil, "", "S0"], 0);
        let html = page.render().unwrap();
        assert!(
            !html.contains(evil) && html.find(">newer<").unwrap() < html.find(">older<").unwrap(),
            "{html}"
        );
        for text in ["Refused", "10.0.0.5", "7 entries", "offset=100"] {
            assert!(html.contains(text), "{text}: {html}");
        }
    }
}
