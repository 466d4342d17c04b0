//! `/ui/apps`: list of apps with their state.

use std::collections::BTreeMap;

use askama::Template;
use axum::response::Response;
use http::StatusCode;
use model::overview::{AppRow, Apps};

use super::app_state::{self, ticks};
use super::{Pager, Search, app_link, app_problems, chips, link};
use crate::amounts::{count, counted, megabytes, number};
use crate::frame::{Frame, NavItem, error_page, page};
use crate::parts::Time;
use crate::session::PageRequest;
use crate::time;

#[derive(Template)]
#[template(path = "apps.html")]
pub struct AppsPage<'a> {
    frame: Frame,
    summary: String,
    search: Search,
    /// Apps by group path, which ends with a slash.
    groups: BTreeMap<String, Vec<&'a AppRow>>,
    now: f64,
    has_none: bool,
    pager: Pager,
}

pub async fn show(request: PageRequest) -> Response {
    let parameter = |name| request.parameter(name).unwrap_or_default();
    let search = parameter("q");
    let state = parameter("state");
    let parameters = [("q", search), ("state", state), ("offset", parameter("offset"))];
    match app_state::read(&request, &parameters).await {
        Ok(mut apps) => {
            let data = format!("GET {}", link("/overview/apps", &parameters));
            let (frame, problems) = tokio::join!(
                Frame::load(&request, NavItem::Apps, "Apps", data),
                Box::pin(app_problems::read(&request))
            );
            problems.mark(&mut apps.apps);
            page(StatusCode::OK, &AppsPage::new(frame, &apps, search, state, time::now()))
        }
        Err(why) => error_page(&request, NavItem::Apps, "list of apps", &why),
    }
}

impl<'a> AppsPage<'a> {
    pub fn new(mut frame: Frame, apps: &'a Apps, search: &str, selected_state: &str, now: f64) -> Self {
        let mut groups = BTreeMap::<String, Vec<&AppRow>>::new();
        for app in &apps.apps {
            let group = app.id.rsplit_once('/').map_or("", |(group, _)| group);
            groups.entry(format!("{group}/")).or_default().push(app);
        }

        let counts = &apps.counts;
        frame.failing_apps = counts.attention;
        let in_state = |state: &str| link("/ui/apps", &[("q", search), ("state", state)]);
        let states = [
            ("", "All", counts.all),
            ("attention", "Needs attention", counts.attention),
            ("deploying", "Deploying", counts.deploying),
            ("suspended", "Suspended", counts.suspended),
        ];

        AppsPage {
            frame,
            summary: format!(
                "{} of {} run.",
                count(apps.running),
                counted(apps.instances, "instance", "instances")
            ),
            search: Search {
                rows: "apps",
                hint: "Path, image, state",
                text: search.to_owned(),
                kept: vec![("state", selected_state.to_owned())],
                chips: chips(selected_state, &states, in_state),
            },
            pager: Pager::new(apps.offset, apps.apps.len(), apps.found, &in_state(selected_state)),
            groups,
            now,
            has_none: counts.all == 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::frame::tests::frame;

    fn shown(apps: Value) -> String {
        let apps = serde_json::from_value(apps).unwrap();
        AppsPage::new(frame(), &apps, "shop", "", 0.0).render().unwrap()
    }

    #[test]
    fn apps_are_grouped_and_names_are_escaped() {
        let app = |id: &str, image: &str| json!({"id": id, "instances": 1, "running": 1, "image": image});
        let apps = [app("/shop/web", "nginx:1"), app("/shop/db", "<i>x</i>"), app("/ops/log", "nginx:2")];
        let html = shown(json!({
            "counts": {"all": 3, "attention": 1}, "instances": 3, "running": 3, "found": 3, "apps": apps,
        }));
        assert!(
            html.contains("3 of 3 instances run.") && html.contains(">/shop/<") && !html.contains("<i>x")
        );
        assert!(html.contains("/ui/apps?q=shop&#38;state=attention") && html.contains("Needs attention 1"));
    }

    #[test]
    fn a_page_of_many_apps_is_small() {
        let id = |at: usize| format!("/a-group-with-a-long-name-{at}/an-app-with-a-long-name-{at:04}");
        let apps: Vec<Value> = (0..100)
            .map(|at| json!({"id": id(at), "image": "registry.example.com:5000/team/image:1.2.3", "version": "2026-11-12T09:42:07.123Z"}))
            .collect();
        let html = shown(json!({"counts": {"all": 5000}, "found": 5000, "offset": 4900, "apps": apps}));
        assert!(html.contains("4901 to 5000 of 5000") && html.len() < 300_000, "{}", html.len());
    }
}
