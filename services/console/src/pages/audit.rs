//! `/ui/audit`: the search of `tepui audit`, over all servers and agents or over one agent.

use askama::Template;
use axum::response::Response;
use client::audit::AuditServers;
use client::delegated::RequestError;
use http::StatusCode;
use model::audit::{AuditFilter, AuditMatch, AuditResults, MAX_LIMIT};
use model::overview::AuditEntry;
use wire::query::Query;

use super::{Chip, Pager, ROWS, link};
use crate::frame::{Frame, NavItem, error_page, page};
use crate::parts::{Look, Status, Time};
use crate::session::PageRequest;
use crate::time;

/// Name, label and hint of the fields of the search.
const FIELDS: [[&str; 3]; 5] = [
    ["q", "Words", "Action, app, backup id"],
    ["user", "User or CI token", ""],
    ["path", "Path", "/team/app"],
    ["since", "Since", "2h or 2026-01-31"],
    ["until", "Until", "1h or 2026-01-31 08:00"],
];
/// Most notes about missing logs.
const MAX_NOTES: usize = 20;

struct Field {
    name: &'static str,
    label: &'static str,
    hint: &'static str,
    value: String,
}

struct Row {
    time: Time,
    host: String,
    entry: AuditEntry,
    result: Status,
}

#[derive(Template)]
#[template(path = "audit.html")]
pub struct AuditPage {
    frame: Frame,
    /// Id of the agent whose log is shown; empty for all logs.
    agent: String,
    chips: Vec<Chip>,
    fields: Vec<Field>,
    /// Parameters that the form with the fields keeps.
    kept: Vec<(&'static str, String)>,
    rows: Vec<Row>,
    pager: Pager,
}

pub async fn show(request: PageRequest) -> Response {
    let offset = request.parameter("offset").and_then(|offset| offset.parse().ok()).unwrap_or(0);
    let offset: usize = offset.min(MAX_LIMIT - ROWS);
    let (filter, results) = match search(&request, offset + ROWS).await {
        Ok(searched) => searched,
        Err(why) => return error_page(&request, NavItem::Audit, "audit log", &why),
    };
    let source = format!("GET /audit?{}", filter.to_query());
    let mut frame = Frame::load(&request, NavItem::Audit, "Audit log", source).await;
    // A search may read whole files.
    frame.is_live = false;
    page(StatusCode::OK, &AuditPage::new(frame, results, &request.query, offset))
}

/// Runs the search in the request's query for up to `limit` entries. Returns the parsed filter too.
async fn search(request: &PageRequest, limit: usize) -> Result<(AuditFilter, AuditResults), RequestError> {
    let filter = serving::audit::parse_filter(&request.query);
    let mut filter = filter.map_err(|why| RequestError::Refused(StatusCode::BAD_REQUEST, why.to_string()))?;
    filter.limit = limit;
    let schedulers = [("marathon", request.marathon()), ("chronos", request.chronos())];
    let servers = AuditServers {
        master: request.master(),
        cluster: request.cluster(),
        schedulers: schedulers.into_iter().filter_map(|(name, server)| Some((name, server.ok()?))).collect(),
    };
    let results = match request.parameter("agent") {
        Some(agent) => servers.search_agent(agent, &filter).await?,
        None => servers.search(&filter).await?,
    };
    Ok((filter, results))
}

impl AuditPage {
    fn new(mut frame: Frame, results: AuditResults, query: &Query, offset: usize) -> AuditPage {
        frame.notes.extend(results.missing.iter().take(MAX_NOTES).map(ToString::to_string));
        if results.missing.len() > MAX_NOTES {
            let more = results.missing.len() - MAX_NOTES;
            frame
                .notes
                .push(format!("Entries of {more} more hosts are missing; `tepui audit --json` lists them."));
        }

        let value = |name: &str| query.get(name).unwrap_or_default().trim();
        let values =
            |names: &[&'static str]| names.iter().map(|name| (*name, value(name).to_owned())).collect();
        let page_link = |state: &str, offset: usize| {
            let offset = if offset == 0 { String::new() } else { offset.to_string() };
            let kept = ["agent", "q", "user", "path", "since", "until"].map(|name| (name, value(name)));
            link("/ui/audit", &[&kept[..], &[("state", state), ("offset", &offset)]].concat())
        };

        let state = value("state");
        let chip = |(chip_state, text): (&str, &str)| Chip {
            text: text.to_owned(),
            href: page_link(chip_state, 0),
            is_current: chip_state == state,
        };
        let field = |[name, label, hint]: [&'static str; 3]| Field {
            name,
            label,
            hint,
            value: value(name).to_owned(),
        };

        let is_last = offset + ROWS >= MAX_LIMIT;
        let pager_text =
            if results.has_more && is_last { "A filter finds older entries" } else { "Newest first" };
        AuditPage {
            frame,
            agent: value("agent").to_owned(),
            chips: [("", "Changes"), ("refused", "Refused"), ("all", "With schedulers")].map(chip).into(),
            fields: FIELDS.map(field).into(),
            kept: values(&["agent", "state"]),
            rows: results.entries.into_iter().skip(offset).map(row).collect(),
            pager: Pager {
                text: pager_text.to_owned(),
                before: (offset > 0).then(|| page_link(state, offset.saturating_sub(ROWS))),
                after: (results.has_more && !is_last).then(|| page_link(state, offset + ROWS)),
            },
        }
    }
}

fn row(AuditMatch { entry, host, .. }: AuditMatch) -> Row {
    let result = match entry.status {
        _ if !entry.allowed => Status::new(Look::Bad, "Refused"),
        Some(status @ 400..) => Status::new(Look::Warn, format!("Failed, {status}")),
        _ if entry.failure.is_some() => Status::new(Look::Warn, "Failed to start"),
        _ => Status::new(Look::Ok, "Allowed"),
    };
    let time = Time::parse(&entry.time, Time::ago, time::now()).unwrap_or_else(Time::unknown);
    Row { time, host, entry, result }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use wire::query::encode;

    use super::*;
    use crate::frame::tests::frame;

    #[test]
    fn audit_page_escapes_texts_keeps_filters_and_names_missing_hosts() {
        let evil = "<script>alert(1)</script>";
        let found = json!({
            "has_more": true,
            "missing": [{"host": "a7", "components": ["agent"], "problem": evil}],
            "entries": [
                {"time": "2026-02-28T11:00:00.000Z", "from": "10.0.0.5", "action": "PUT", "status": 403, "omitted": 7},
                {"time": "2026-02-28T10:00:00.000Z", "who": evil, "host": evil, "target": evil, "allowed": true},
            ],
        });
        let query = Query::parse(&format!("q={0}&user={0}&since=2h", encode(evil)));
        let html =
            AuditPage::new(frame(), serde_json::from_value(found).unwrap(), &query, 0).render().unwrap();
        assert!(!html.contains(evil), "{html}");
        for text in ["Refused", "10.0.0.5", "7 entries", "since=2h&#38;offset=100", "a7 (agent)"] {
            assert!(html.contains(text), "{text}: {html}");
        }
    }
}
