//! `/ui/stacks` and `/ui/stack/{name}`: the stacks of `tepui apply`. A stack consists of all that has its label.

use std::collections::{BTreeMap, BTreeSet};

use askama::Template;
use axum::extract::Path;
use axum::response::Response;
use client::delegated::RequestError;
use http::StatusCode;
use model::overview::{ALL_STACKS, Apps, Jobs, Networks, OverlayNetwork, STACK_LABEL, StackCounts};
use model::stacks::StackRecord;
use model::text::shell_word;
use model::volumes::VolumeList;

use super::app_log::MergedLog;
use super::app_state::{self, ticks};
use super::stack_details::{self, Details};
use super::stack_restore::{resume_link, undo_link};
use super::{
    Pager, ROWS, agent_link, app_link, app_problems, backups_link, job_link, jobs, link, moments_link,
    rollback_link, stack_link,
};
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
pub struct Summary {
    pub apps: StackCounts,
    jobs: StackCounts,
    /// Whether the ingress fails the requests of an app that Marathon takes for fine.
    fails_requests: bool,
}

impl Summary {
    /// The summary of each stack that the counts of the schedulers have.
    pub fn by_stack(apps: &Apps, jobs: &Jobs, failing: &BTreeSet<String>) -> BTreeMap<String, Summary> {
        let mut by_stack = BTreeMap::<String, Summary>::new();
        for (name, counts) in &apps.stacks {
            let summary = by_stack.entry(name.clone()).or_default();
            summary.apps = counts.clone();
            summary.fails_requests = failing.contains(name);
        }
        for (name, counts) in &jobs.stacks {
            by_stack.entry(name.clone()).or_default().jobs = counts.clone();
        }
        by_stack
    }

    /// How many instances run, as a sentence.
    fn instances(&self) -> String {
        let StackCounts { instances, running, stopping, .. } = self.apps;
        let mut sentences = Vec::new();
        if instances > 0 {
            sentences.push(format!(
                "{} of {} run.",
                count(running),
                counted(instances, "instance", "instances")
            ));
        }
        if stopping > 0 {
            sentences.push(format!("{} yet to end.", counted(stopping, "instance has", "instances have")));
        }
        sentences.join(" ")
    }

    pub fn status(&self) -> Status {
        match self.apps.attention + self.jobs.attention {
            0 if self.fails_requests => Status::new(Look::Bad, "Requests failing"),
            0 if self.apps.deploying > 0 => Status::new(Look::Run, "Deploying"),
            0 if self.apps.stopping > 0 => Status::new(Look::Run, "Stopping"),
            0 if self.apps.instances == 0 && self.apps.suspended > 0 => Status::new(Look::Off, "Stopped"),
            0 if self.apps.all == 0 => Status::new(Look::Off, "No apps"),
            // All apps have finished.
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
        Ok((frame, Members { apps: apps?, jobs: jobs.unwrap_or_default() }))
    }

    fn summaries(&self, failing: &BTreeSet<String>) -> BTreeMap<String, Summary> {
        Summary::by_stack(&self.apps, &self.jobs, failing)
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
    let (members, problems) =
        tokio::join!(Members::read(&request, ALL_STACKS, "0"), Box::pin(app_problems::read(&request)));
    match members {
        Ok((mut frame, members)) => {
            let failing = Box::pin(problems.failing_stacks(&request)).await;
            let by_stack = members.summaries(&frame.optional_part("Failing requests", failing));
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
    /// The paths of the named volumes, each with the ids of its workloads.
    volumes: BTreeMap<String, Vec<String>>,
    log: MergedLog,
    /// The page of a rollback or restore that this user has begun.
    activity: Option<String>,
    now: f64,
}

impl StackPage {
    /// A command of the CLI for this stack.
    fn command(&self, verb: &str) -> Prose {
        prose::command(&format!("tepui {verb} -p {}", shell_word(&self.frame.title)))
    }

    fn has_next_run(&self) -> bool {
        self.members.jobs.jobs.iter().any(|job| job.next.is_some())
    }

    /// The number of members that are not listed.
    fn unlisted(&self) -> usize {
        let Members { apps, jobs } = &self.members;
        (apps.found + jobs.found).saturating_sub(apps.apps.len() + jobs.jobs.len())
    }
}

/// The named volumes that a stack owns or that its apps use, each with those apps.
fn volumes_of(list: &VolumeList, record: &StackRecord, apps: &Apps) -> BTreeMap<String, Vec<String>> {
    let ids: BTreeSet<&String> = apps.apps.iter().map(|app| &app.id).collect();
    let mut volumes = BTreeMap::<String, Vec<String>>::new();
    for volume in &list.volumes {
        let users = volume.record.workloads.union(&volume.users).filter(|id| ids.contains(id));
        let users: Vec<String> = users.cloned().collect();
        if !users.is_empty() || record.settings.volumes.contains(&volume.record.path) {
            volumes.entry(volume.record.path.clone()).or_default().extend(users);
        }
    }
    volumes
}

async fn read(request: &PageRequest, name: &str) -> Result<StackPage, RequestError> {
    let master = request.master();
    let (members, networks, volumes, problems) = tokio::join!(
        Members::read(request, name, MAX_MEMBERS),
        master.get::<Networks>("/networks"),
        master.get::<VolumeList>("/volumes"),
        Box::pin(app_problems::read(request))
    );
    let (mut frame, mut members) = members?;
    problems.mark(&mut members.apps.apps);

    let networks = networks.inspect_err(|why| frame.add_missing("The networks can't be shown", why));
    let mut networks = networks.unwrap_or_default().networks;
    networks.retain(|network| network.labels.get(STACK_LABEL).is_some_and(|stack| stack == name));

    let failing = frame.optional_part("Failing requests", Box::pin(problems.failing_stacks(request)).await);
    let summary = members.summaries(&failing).remove(name);
    // The record outlasts the apps and jobs, and so do their logs.
    let record = Box::pin(stack_details::record(request, name)).await;
    if summary.is_none() && record.is_none() {
        let why = format!("No stack that you may see is named {name}.");
        return Err(RequestError::Refused(StatusCode::NOT_FOUND, why));
    }

    let summary = summary.unwrap_or_default();
    let apps = stack_details::apps(request, name).await?;
    let record = record.unwrap_or_default();
    let volumes = frame.optional_part("The volumes", volumes);
    let mut details = Details::new(&apps, &record);
    details.waits = super::stack_hosts::find_waits(&apps, &volumes, &problems, &frame.roles);
    details.losses = super::stack_hosts::find_losses(&record, &problems, &frame.roles);
    let volumes = volumes_of(&volumes, &record, &members.apps);
    if frame.roles.may_edit(name)
        && details.changed_by.is_none()
        && record.last_result.is_some()
        && !record.releases.is_empty()
    {
        match Box::pin(stack_details::standing(request, &record)).await {
            Ok(standing) => details.standing = Some(standing),
            Err(why) => frame.add_missing("The release to roll back to is unknown", &why),
        }
    }

    match Box::pin(stack_details::urls(request, name)).await {
        Ok(urls) => details.urls = urls,
        Err(why) => frame.add_missing("The URLs can't be shown", &why),
    }

    let log = Box::pin(stack_details::log(request, name, &apps, &members.apps, &members.jobs)).await;
    let activity = request.console.activities.link_of_running(&stack_link(name), &request.logins.name);
    Ok(StackPage { frame, summary, members, networks, details, volumes, log, activity, now: time::now() })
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
    fn a_stack_whose_requests_fail_is_not_running() {
        let counts = json!({"all": 1, "instances": 1, "running": 1});
        let apps = from_value(json!({"stacks": {"shop": counts, "blog": counts}})).unwrap();
        let summaries = Summary::by_stack(&apps, &Jobs::default(), &BTreeSet::from(["shop".to_owned()]));

        assert_eq!(
            ["shop", "blog"].map(|name| summaries[name].status().text),
            ["Requests failing", "Running"]
        );
    }

    #[test]
    fn a_stack_shows_its_members_and_their_problems_as_text() {
        let evil = "\"><script>alert(1)</script>";
        let db = json!({"id": "/shop/db", "state": "crashing", "headline": evil});
        let stacks = json!({evil: {"all": 1, "attention": 1}});
        let members = Members {
            apps: from_value(json!({"apps": [db], "found": 3, "stacks": stacks})).unwrap(),
            jobs: from_value(json!({"jobs": [{"name": evil}], "found": 1, "stacks": stacks})).unwrap(),
        };
        let stacks = members.summaries(&BTreeSet::new()).into_iter().collect();
        let list = StacksPage { frame: frame(), stacks, pager: Pager::default() }.render().unwrap();
        assert!(list.contains("2 need attention") && list.contains("/ui/stack/%22%3E"), "{list}");
        let summary = members.summaries(&BTreeSet::new()).remove(evil).unwrap();
        let labels = json!({"tepui.publish": "18080", "tepui.requested_port": "8080"});
        let web =
            json!({"id": evil, "container": {"portMappings": [{"containerPort": 80, "labels": labels}]}});
        let result = json!({"is_success": false, "message": evil, "user": "anna", "time": 0.0});
        let earlier = json!({"is_success": true, "message": "applied", "user": evil, "commit": "0123456789", "release": 7});
        let record = json!({"last_result": result, "earlier_results": [earlier]});
        let details = Details::new(&[client::view(&web)], &from_value(record).unwrap());
        let log = MergedLog::default();
        let list_of_volumes = json!({"volumes": [{"path": evil, "users": ["/shop/db"]}, {"path": "/other"}]});
        let volumes =
            volumes_of(&from_value(list_of_volumes).unwrap(), &StackRecord::default(), &members.apps);
        assert_eq!(volumes, BTreeMap::from([(evil.to_owned(), vec!["/shop/db".to_owned()])]));
        let networks = Vec::new();
        let page = StackPage {
            frame: frame(),
            summary,
            members,
            networks,
            details,
            volumes,
            log,
            activity: None,
            now: 0.0,
        };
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
