//! `/ui/stacks` and `/ui/stack/{name}`: the stacks of `tepui apply`. A stack consists of all that has its label.

use std::collections::BTreeMap;

use askama::Template;
use axum::extract::Path;
use axum::response::Response;
use client::delegated::RequestError;
use http::StatusCode;
use model::overview::{ALL_STACKS, Apps, Jobs, Networks, OverlayNetwork, STACK_LABEL, StackCounts};
use model::text::shell_word;

use super::app_log::MergedLog;
use super::app_state::{self, ticks};
use super::stack_details::{self, Details};
use super::{Pager, ROWS, app_link, app_problems, job_link, jobs, link, stack_link};
use crate::amounts::{count, counted, megabytes, number};
use crate::frame::{Frame, NavItem, error_page, page};
use crate::parts::{Look, Status, Ticks, Time};
use crate::prose::{self, Prose};
use crate::session::PageRequest;
use crate::time;

/// Maximum number of apps, and of jobs, on a stack's page.
const MAX_MEMBERS: &str = "300";

/// The numbers of a stack's members.
#[derive(Default)]
struct Summary {
    apps: StackCounts,
    jobs: StackCounts,
}

impl Summary {
    fn status(&self) -> Status {
        match self.apps.attention + self.jobs.attention {
            0 if self.apps.deploying > 0 => Status::new(Look::Run, "Deploying"),
            0 if self.apps.all == 0 => Status::new(Look::Off, "No apps"),
            // All apps are suspended or have finished.
            0 if self.apps.instances == 0 => Status::new(Look::Off, "Not running"),
            0 if self.apps.running < self.apps.instances => Status::new(Look::Run, "Starting"),
            0 => Status::new(Look::Ok, "Running"),
            problems => Status::new(Look::Bad, counted(problems, "needs attention", "need attention")),
        }
    }
}

/// The apps and jobs of one stack or of all.
struct Members {
    apps: Apps,
    jobs: Jobs,
}

impl Members {
    /// Reads up to `limit` apps and jobs of `stack`, and the page's layout, which gets a note if the jobs can't be read.
    async fn read(request: &PageRequest, stack: &str, limit: &str) -> Result<(Frame, Members), RequestError> {
        let filter = [("stack", stack), ("limit", limit)];
        let title = if stack == ALL_STACKS { "Stacks" } else { stack };
        let as_data = format!("GET {}", link("/overview/apps", &filter));
        let (mut frame, apps, jobs) = tokio::join!(
            Frame::load(request, NavItem::Stacks, title, as_data),
            app_state::read(request, &filter),
            jobs::read(request, &filter),
        );
        if frame.has_jobs
            && let Err(why) = &jobs
        {
            frame.add_missing("The jobs can't be shown", why);
        }
        // A scheduler of an earlier version ignores the filter, and counts no stacks.
        let apps = Some(apps?).filter(|apps| !apps.stacks.is_empty()).unwrap_or_default();
        let jobs = jobs.ok().filter(|jobs| !jobs.stacks.is_empty()).unwrap_or_default();
        Ok((frame, Members { apps, jobs }))
    }

    fn summaries(&self) -> BTreeMap<String, Summary> {
        let mut by_stack = BTreeMap::<String, Summary>::new();
        for (name, counts) in &self.apps.stacks {
            by_stack.entry(name.clone()).or_default().apps = counts.clone();
        }
        for (name, counts) in &self.jobs.stacks {
            by_stack.entry(name.clone()).or_default().jobs = counts.clone();
        }
        by_stack
    }
}

#[derive(Template)]
#[template(path = "stacks.html")]
struct StacksPage {
    frame: Frame,
    stacks: Vec<(String, Summary)>,
    pager: Pager,
}

pub async fn list(request: PageRequest) -> Response {
    // A limit of 0 fetches only the counts.
    match Members::read(&request, ALL_STACKS, "0").await {
        Ok((frame, members)) => {
            let by_stack = members.summaries();
            let total = by_stack.len();
            let offset =
                request.parameter("offset").and_then(|text| text.parse().ok()).unwrap_or(0).min(total);
            let stacks: Vec<_> = by_stack.into_iter().skip(offset).take(ROWS).collect();
            let pager = Pager::new(offset, stacks.len(), total, "/ui/stacks");
            page(StatusCode::OK, &StacksPage { frame, stacks, pager })
        }
        Err(why) => error_page(&request, NavItem::Stacks, "list of stacks", &why),
    }
}

#[derive(Template)]
#[template(path = "stack.html")]
struct StackPage {
    frame: Frame,
    summary: Summary,
    members: Members,
    networks: Vec<OverlayNetwork>,
    details: Details,
    log: MergedLog,
    now: f64,
}

impl StackPage {
    /// The command that returns to a release, or without a number to the last good one.
    fn rollback(&self, release: Option<u64>) -> Prose {
        let number = release.map(|number| format!(" {number}")).unwrap_or_default();
        prose::command(&format!("tepui rollback -p {}{number}", shell_word(&self.frame.title)))
    }

    /// A command of the CLI for this stack.
    fn command(&self, verb: &str) -> Prose {
        prose::command(&format!("tepui {verb} -p {}", shell_word(&self.frame.title)))
    }

    /// Names the release, since a rollback without a number may undo the last one.
    fn rollback_to_last_good(&self) -> Prose {
        let has_rejected = self.details.releases.get(1).is_some_and(|release| release.is_rolled_back);
        let runs_newest = self.details.history.first().is_some_and(|result| result.is_success);
        let good = self.details.releases.iter().skip(1).find(|release| release.is_trusted());
        self.rollback(if has_rejected && runs_newest { good.map(|release| release.number) } else { None })
    }

    /// The named volumes, each with the apps that mount it.
    fn volumes(&self) -> BTreeMap<&str, Vec<&str>> {
        let mut volumes = BTreeMap::<&str, Vec<&str>>::new();
        for app in &self.members.apps.apps {
            for name in &app.named_volumes {
                let users = volumes.entry(name).or_default();
                users.push(&app.id);
                users.dedup();
            }
        }
        volumes
    }

    /// The number of members that are not listed.
    fn unlisted(&self) -> usize {
        let Members { apps, jobs } = &self.members;
        (apps.found + jobs.found).saturating_sub(apps.apps.len() + jobs.jobs.len())
    }
}

async fn read(request: &PageRequest, name: &str) -> Result<StackPage, RequestError> {
    let master = request.master();
    let (members, networks, problems) = tokio::join!(
        Members::read(request, name, MAX_MEMBERS),
        master.get::<Networks>("/networks"),
        Box::pin(app_problems::read(request))
    );
    let (mut frame, mut members) = members?;
    problems.mark(&mut members.apps.apps);

    let networks = networks.inspect_err(|why| frame.add_missing("The networks can't be shown", why));
    let mut networks = networks.unwrap_or_default().networks;
    networks.retain(|network| network.labels.get(STACK_LABEL).is_some_and(|stack| stack == name));

    let summary = members.summaries().remove(name);
    // The record outlasts the apps and jobs, and so do their logs.
    let record = Box::pin(stack_details::record(request, name)).await;
    if summary.is_none() && record.is_none() {
        let why = format!("No stack that you may see is named {name}.");
        return Err(RequestError::Refused(StatusCode::NOT_FOUND, why));
    }

    let summary = summary.unwrap_or_default();
    let apps = stack_details::apps(request, name).await?;
    let mut details = Details::new(&apps, &record.unwrap_or_default());
    match Box::pin(stack_details::urls(request, &apps)).await {
        Ok(urls) => details.urls = urls,
        Err(why) => frame.add_missing("The URLs can't be shown", &why),
    }

    let log = Box::pin(stack_details::log(request, name, &apps, &members.apps, &members.jobs)).await;
    Ok(StackPage { frame, summary, members, networks, details, log, now: time::now() })
}

pub async fn show(request: PageRequest, Path(name): Path<String>) -> Response {
    match Box::pin(read(&request, &name)).await {
        Ok(stack_page) => page(StatusCode::OK, &stack_page),
        Err(why) => error_page(&request, NavItem::Stacks, "stack", &why),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::frame::tests::frame;

    #[test]
    fn a_stack_shows_its_members_and_their_problems_as_text() {
        let evil = "\"><script>alert(1)</script>";
        let db =
            json!({"id": "/shop/db", "state": "crashing", "headline": evil, "named_volumes": [evil, evil]});
        let stacks = json!({evil: {"all": 1, "attention": 1}});
        let members = Members {
            apps: from_value(json!({"apps": [db], "found": 3, "stacks": stacks})).unwrap(),
            jobs: from_value(json!({"jobs": [{"name": evil}], "found": 1, "stacks": stacks})).unwrap(),
        };
        let stacks = members.summaries().into_iter().collect();
        let list = StacksPage { frame: frame(), stacks, pager: Pager::default() }.render().unwrap();
        assert!(list.contains("2 need attention") && list.contains("/ui/stack/%22%3E"), "{list}");
        let summary = members.summaries().remove(evil).unwrap();
        let labels = json!({"tepui.publish": "18080", "tepui.requested_port": "8080"});
        let web =
            json!({"id": evil, "container": {"portMappings": [{"containerPort": 80, "labels": labels}]}});
        let result = json!({"is_success": false, "message": evil, "user": "anna", "time": 0.0});
        let earlier = json!({"is_success": true, "message": "applied", "user": evil, "commit": "0123456789", "release": 7});
        let record = json!({"last_result": result, "earlier_results": [earlier]});
        let details = Details::new(&[client::view(&web)], &from_value(record).unwrap());
        let log = MergedLog::default();
        let page =
            StackPage { frame: frame(), summary, members, networks: Vec::new(), details, log, now: 0.0 };
        assert_eq!(page.volumes()[evil], ["/shop/db"]);
        let html = page.render().unwrap();
        for text in [
            "Crash loop",
            "2 more",
            "18080/tcp",
            "8080 was unavailable",
            "every agent",
            "by anna, failed",
            ">0123456<",
            "\"Release\">7<",
        ] {
            assert!(html.contains(text), "{text}: {html}");
        }
        assert!(!html.contains("<script>") && !list.contains("<script>"));
    }
}
