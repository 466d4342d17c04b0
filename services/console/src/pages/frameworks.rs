//! `/ui/frameworks`: frameworks, roles and offers with their resources. With `?id=`, the tasks of one framework.

use askama::Template;
use axum::response::Response;
use http::StatusCode;

use super::task::TaskRow;
use super::{Pager, agent_link, link};
use crate::amounts::{count, counted, megabytes, number, width};
use crate::data::{Amounts, Framework, Frameworks, RoleShare, Tasks};
use crate::frame::{Frame, NavItem, error_page, page};
use crate::parts::{Look, Status, Time};
use crate::session::PageRequest;
use crate::time;

/// Label of the frameworks that `tepui run --detach` starts.
const DETACHED: (&str, Option<&str>) = ("tepui.run", Some("detached"));

struct Row {
    name: String,
    href: String,
    /// Web page that the framework has registered. The console only links to it.
    webui_url: String,
    hostname: String,
    status: Status,
    roles: String,
    tasks: String,
    cpus: String,
    mem: String,
    offers: String,
    registered: Time,
}

struct RoleRow {
    name: String,
    frameworks: String,
    width: String,
    share: String,
    amounts: String,
}

struct OfferRow {
    agent: String,
    href: String,
    framework: String,
    role: String,
    amounts: String,
}

#[derive(Template)]
#[template(path = "frameworks.html")]
pub struct FrameworksPage {
    frame: Frame,
    summary: String,
    rows: Vec<Row>,
    roles: Vec<RoleRow>,
    offers: Vec<OfferRow>,
    outstanding: String,
}

#[derive(Template)]
#[template(path = "framework.html")]
pub struct FrameworkPage {
    frame: Frame,
    name: String,
    ended: bool,
    links: [String; 2],
    tasks: Vec<TaskRow>,
    pager: Pager,
}

pub async fn show(request: PageRequest) -> Response {
    if let Some(id) = request.parameter("id") {
        return one(&request, id).await;
    }
    match request.master().get("/overview/frameworks").await {
        Ok(all) => {
            let data = "GET /overview/frameworks".to_owned();
            let frame = Frame::load(&request, NavItem::Frameworks, "Frameworks", data).await;
            page(StatusCode::OK, &FrameworksPage::new(frame, &all, time::now()))
        }
        Err(why) => error_page(&request, NavItem::Frameworks, "list of frameworks", &why),
    }
}

async fn one(request: &PageRequest, id: &str) -> Response {
    let (state, offset) =
        (request.parameter("state").unwrap_or_default(), request.parameter("offset").unwrap_or_default());
    let path = link("/overview/tasks", &[("framework_id", id), ("state", state), ("offset", offset)]);
    match request.master().get::<Tasks>(&path).await {
        Ok(tasks) => {
            let now = time::now();
            let name = tasks.tasks.first().and_then(|task| task.framework.as_deref()).unwrap_or_default();
            let name = if name.is_empty() { id } else { name }.to_owned();
            let data = format!("GET {path}");
            let frame = Frame::load(request, NavItem::Frameworks, name.clone(), data).await;
            let here = |state| link("/ui/frameworks", &[("id", id), ("state", state)]);
            let template = FrameworkPage {
                frame,
                name,
                ended: state == "ended",
                links: [here(""), here("ended")],
                pager: Pager::new(tasks.offset, tasks.tasks.len(), tasks.found, &here(state)),
                tasks: tasks.tasks.iter().map(|task| TaskRow::new(task, now)).collect(),
            };
            page(StatusCode::OK, &template)
        }
        Err(why) => error_page(request, NavItem::Frameworks, "framework", &why),
    }
}

impl FrameworksPage {
    pub fn new(frame: Frame, all: &Frameworks, now: f64) -> FrameworksPage {
        let offers = all.offers.iter().map(|offer| OfferRow {
            agent: offer.hostname.clone().unwrap_or_default(),
            href: agent_link(&offer.agent_id),
            framework: offer.framework.clone().unwrap_or_default(),
            role: offer.role.clone(),
            amounts: written(&offer.resources),
        });
        let what = counted(all.frameworks.len(), "scheduler shares", "schedulers share");
        FrameworksPage {
            frame,
            summary: format!("{what} the cluster by offers."),
            rows: all.frameworks.iter().map(|framework| row(framework, now)).collect(),
            roles: all.roles.iter().map(role).collect(),
            offers: offers.collect(),
            outstanding: format!(
                "{}: {}",
                counted(all.outstanding, "offer", "offers"),
                written(&all.offered)
            ),
        }
    }
}

fn written(amounts: &Amounts) -> String {
    format!("{} cpus, {}", number(amounts.cpus), megabytes(amounts.mem))
}

fn row(framework: &Framework, now: f64) -> Row {
    let status = match framework.state.as_str() {
        "connected" => Status::new(Look::Ok, "Connected"),
        "recovered" => Status::new(Look::Unknown, "Not back yet"),
        // No scheduler is expected to reconnect: the task was started with `--detach`.
        _ if framework.labels.iter().any(|label| (&*label.name, label.value.as_deref()) == DETACHED) => {
            Status::new(Look::Off, "Detached")
        }
        _ => Status::new(Look::Warn, "Disconnected"),
    };
    let is_page = |url: &String| ["http://", "https://"].iter().any(|scheme| url.starts_with(scheme));
    Row {
        name: framework.name.clone(),
        href: link("/ui/frameworks", &[("id", &framework.id)]),
        // Links with other schemes could run a script.
        webui_url: framework.webui_url.clone().filter(is_page).unwrap_or_default(),
        hostname: framework.hostname.clone().unwrap_or_default(),
        status,
        roles: framework.roles.join(", "),
        tasks: count(framework.tasks),
        cpus: number(framework.used.cpus),
        mem: megabytes(framework.used.mem),
        offers: match (framework.offers, framework.suppressed.len()) {
            (0, suppressed) if suppressed > 0 && suppressed == framework.roles.len() => {
                "Wants none".to_owned()
            }
            (0, _) => "None".to_owned(),
            (offers, _) => count(offers),
        },
        registered: Time::age(framework.registered, now),
    }
}

fn role(role: &RoleShare) -> RoleRow {
    let by = if role.by == "cpus" { "cpus" } else { "memory" };
    RoleRow {
        name: role.name.clone(),
        frameworks: count(role.frameworks),
        width: width(role.share),
        share: format!("{}, by {by}", width(role.share)),
        amounts: written(&role.used),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::frame::tests::frame;

    #[test]
    fn a_task_that_was_left_running_is_no_trouble() {
        let status = |label: &str| {
            let framework =
                json!({"state": "disconnected", "labels": [{"name": "tepui.run", "value": label}]});
            row(&serde_json::from_value(framework).unwrap(), 0.0).status.to_string()
        };
        assert!(status("detached").contains("Detached") && status("x").contains("Disconnected"));
    }

    #[test]
    fn the_page_of_a_framework_is_a_link_and_never_a_script() {
        let html = |url: &str| {
            let all = json!({"frameworks": [{"id": "F", "name": "<b>spark</b>", "state": "connected", "webui_url": url}]});
            FrameworksPage::new(frame(), &serde_json::from_value(all).unwrap(), 0.0).render().unwrap()
        };
        let good = html("http://spark.example:4040/?a=1&b=2");
        assert!(good.contains(r#"href="http://spark.example:4040/?a=1&#38;b=2""#), "{good}");
        assert!(good.contains("noopener") && !good.contains("<b>spark"));
        assert!(!html("javascript:alert(1)").contains("javascript:"));
    }
}
