//! `/ui/frameworks`: frameworks, roles and offers with their resources. With `?id=`, the tasks of one framework.

use api::labels::DETACHED_RUN;
use askama::Template;
use axum::response::Response;
use http::StatusCode;
use model::overview::{Amounts, Framework, Frameworks, Tasks};

use super::task::TaskRow;
use super::{Pager, agent_link, framework_link, is_web_url, link};
use crate::amounts::{count, counted, megabytes, number, width};
use crate::frame::{Frame, NavItem, error_page, page};
use crate::parts::{Look, Status, Time};
use crate::session::PageRequest;
use crate::time;

/// Label of the frameworks that `tepui run --detach` starts.
const DETACHED: (&str, Option<&str>) = (DETACHED_RUN.0, Some(DETACHED_RUN.1));

#[derive(Template)]
#[template(path = "frameworks.html")]
pub struct FrameworksPage {
    frame: Frame,
    all: Frameworks,
    now: f64,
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
        return show_framework(&request, id).await;
    }
    match request.master().get("/overview/frameworks").await {
        Ok(frameworks) => {
            let data = "GET /overview/frameworks".to_owned();
            let frame = Frame::load(&request, NavItem::Frameworks, "Frameworks", data).await;
            page(StatusCode::OK, &FrameworksPage { frame, all: frameworks, now: time::now() })
        }
        Err(why) => error_page(&request, NavItem::Frameworks, "list of frameworks", &why),
    }
}

async fn show_framework(request: &PageRequest, id: &str) -> Response {
    let state = request.parameter("state").unwrap_or_default();
    let offset = request.parameter("offset").unwrap_or_default();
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

fn summary(amounts: &Amounts) -> String {
    format!("{} cpus, {}", number(amounts.cpus), megabytes(amounts.mem))
}

fn status(framework: &Framework) -> Status {
    match framework.state.as_str() {
        "connected" => Status::new(Look::Ok, "Connected"),
        "recovered" => Status::new(Look::Unknown, "Not reconnected yet"),
        // No scheduler is expected to reconnect: the task was started with `--detach`.
        _ if framework.labels.iter().any(|label| (&*label.name, label.value.as_deref()) == DETACHED) => {
            Status::new(Look::Off, "Detached")
        }
        _ => Status::new(Look::Warn, "Disconnected"),
    }
}

fn offers(framework: &Framework) -> String {
    match (framework.offers, framework.suppressed.len()) {
        (0, suppressed) if suppressed > 0 && suppressed == framework.roles.len() => "Suppressed".to_owned(),
        (0, _) => "None".to_owned(),
        (offers, _) => count(offers),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::frame::tests::frame;

    #[test]
    fn detached_task_is_not_shown_as_a_problem() {
        let status = |label: &str| {
            let framework =
                json!({"state": "disconnected", "labels": [{"name": "tepui.run", "value": label}]});
            super::status(&serde_json::from_value(framework).unwrap()).to_string()
        };
        assert!(status("detached").contains("Detached") && status("x").contains("Disconnected"));
    }

    #[test]
    fn framework_url_cannot_inject_a_script() {
        let html = |url: &str| {
            let all = json!({"frameworks": [{"id": "F", "name": "<b>spark</b>", "state": "connected", "webui_url": url}]});
            FrameworksPage { frame: frame(), all: serde_json::from_value(all).unwrap(), now: 0.0 }
                .render()
                .unwrap()
        };
        let good = html("http://spark.example:4040/?a=1&b=2");
        assert!(good.contains(r#"href="http://spark.example:4040/?a=1&#38;b=2""#), "{good}");
        assert!(good.contains("noopener") && !good.contains("<b>spark"));
        assert!(!html("javascript:alert(1)").contains("javascript:"));
    }
}
