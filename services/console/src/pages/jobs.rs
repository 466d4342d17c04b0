//! `/ui/jobs`: list of jobs with their last and next runs, and the timing of dependent jobs.

use askama::Template;
use axum::response::Response;
use client::delegated::RequestError;
use http::StatusCode;
use model::overview::{ChainedJob, JobRow, Jobs};

use super::{Pager, Search, chips, job_link, link, task_link};
use crate::amounts::{count, counted, share, width};
use crate::frame::{Frame, NavItem, error_page, page};
use crate::parts::{Look, Status, Ticks, Time};
use crate::session::PageRequest;
use crate::time;

/// Time span of a job in a chain, as a segment of a bar.
struct Span {
    name: String,
    href: String,
    after: String,
    from: String,
    width: String,
    text: String,
}

#[derive(Template)]
#[template(path = "jobs.html")]
pub struct JobsPage<'a> {
    frame: Frame,
    summary: String,
    search: Search,
    jobs: &'a Jobs,
    now: f64,
    pager: Pager,
    chain: Vec<Span>,
    /// Times at the start, middle and end of the chain.
    clocks: [String; 3],
}

/// Requests the state of jobs from Chronos.
pub async fn read(request: &PageRequest, parameters: &[(&str, &str)]) -> Result<Jobs, RequestError> {
    request.chronos()?.get(&link("/overview/jobs", parameters)).await
}

pub async fn show(request: PageRequest) -> Response {
    let parameter = |name| request.parameter(name).unwrap_or_default();
    let search = parameter("q");
    let state = parameter("state");
    let parameters = [("q", search), ("state", state), ("offset", parameter("offset"))];
    match read(&request, &parameters).await {
        Ok(jobs) => {
            let data = format!("GET {}", link("/overview/jobs", &parameters));
            let frame = Frame::load(&request, NavItem::Jobs, "Jobs", data).await;
            page(StatusCode::OK, &JobsPage::new(frame, &jobs, search, state, time::now()))
        }
        Err(why) => error_page(&request, NavItem::Jobs, "list of jobs", &why),
    }
}

impl<'a> JobsPage<'a> {
    pub fn new(mut frame: Frame, jobs: &'a Jobs, search: &str, selected_state: &str, now: f64) -> Self {
        let counts = &jobs.counts;
        frame.failing_jobs = counts.attention;

        let in_state = |state: &str| link("/ui/jobs", &[("q", search), ("state", state)]);
        let states = [
            ("", "All", counts.all),
            ("attention", "Needs attention", counts.attention),
            ("running", "Running", counts.running),
            ("disabled", "Switched off", counts.disabled),
        ];

        let (begin, end) = jobs.chain.iter().fold((f64::MAX, 0.0_f64), |(begin, end), job| {
            (begin.min(job.starts), end.max(job.starts + job.takes))
        });
        // Jobs that have never run count with a duration of zero.
        let length = (end - begin).max(60.0);
        // Characters of `HH:MM:SS` to show. In a short chain, times without seconds would be equal.
        let clock_length = if length < 300.0 { 8 } else { 5 };

        JobsPage {
            frame,
            summary: format!(
                "{} of {} running.",
                count(counts.running),
                counted(counts.all, "job is", "jobs are")
            ),
            search: Search {
                rows: "jobs",
                hint: "Name, command, state",
                text: search.to_owned(),
                kept: vec![("state", selected_state.to_owned())],
                chips: chips(selected_state, &states, in_state),
            },
            jobs,
            now,
            pager: Pager::new(jobs.offset, jobs.jobs.len(), jobs.found, &in_state(selected_state)),
            chain: jobs.chain.iter().map(|job| span(job, begin, length)).collect(),
            clocks: [0.0, 0.5, 1.0].map(|part| time::clock(begin + part * length)[..clock_length].to_owned()),
        }
    }

    fn task_link(&self, task: &str) -> String {
        task_link(self.jobs.framework_id.as_deref().unwrap_or_default(), task)
    }
}

pub fn state(job: &JobRow, now: f64) -> Status {
    let since = job.since.map(|since| time::words(now - since)).unwrap_or_default();
    let (look, word) = match job.state.as_str() {
        "running" => (Look::Run, format!("Running, {since}")),
        "disabled" => (Look::Off, "Switched off".to_owned()),
        "failing" if job.failures > 1 => (Look::Bad, format!("Failed {} times", count(job.failures))),
        "failing" => (Look::Bad, "Failed".to_owned()),
        "missed" => (Look::Warn, "Missed".to_owned()),
        "waiting" => (Look::Wait, format!("Waiting, {since}")),
        // A run that is open, but not in the queue, waits for its next attempt.
        _ if job.runs.last().is_some_and(|run| run == "waiting") => {
            (Look::Wait, "Waiting to retry".to_owned())
        }
        "succeeded" => (Look::Ok, "Succeeded".to_owned()),
        _ => (Look::Off, "Not run yet".to_owned()),
    };
    Status::new(look, word)
}

/// Describes a job's schedule, such as `every 15 min`. Cron expressions stay unchanged.
pub fn starts(schedule: &str, time_zone: &str, parents: &[String]) -> String {
    if !parents.is_empty() {
        return format!("after {}", parents.join(" and "));
    }
    // A number after the R limits the number of runs.
    let period =
        schedule.strip_prefix("R/").and_then(|rest| rest.rsplit_once("/P")).map(|(_, period)| period);
    let unit = |(text, unit): &(&str, &str)| {
        let (prefix, suffix) = text.split_once('#')?;
        let number: u32 = period?.strip_prefix(prefix)?.strip_suffix(suffix)?.parse().ok()?;
        Some(format!("every {number} {unit}"))
    };
    // Patterns of ISO 8601 periods, in which `#` stands for the number.
    let units = [("T#S", "s"), ("T#M", "min"), ("T#H", "h"), ("#D", "d"), ("#W", "weeks"), ("#M", "months")];
    let text = units.iter().find_map(unit).unwrap_or_else(|| schedule.to_owned());
    if time_zone.is_empty() { text } else { format!("{text} ({time_zone})") }
}

/// A job's bar on a timeline that starts at `begin` and lasts `length` seconds. Times are cut to `HH:MM`.
fn span(job: &ChainedJob, begin: f64, length: f64) -> Span {
    let start = job.starts;
    let end = start + job.takes;
    Span {
        name: job.name.clone(),
        href: job_link(&job.name),
        after: if job.parents.is_empty() {
            time::clock(start)[..5].to_owned()
        } else {
            job.parents.join(", ")
        },
        from: width(share(start - begin, length)),
        // Short spans get a minimum width to be visible.
        width: width(share(job.takes, length).max(0.01)),
        text: format!("about {} to {}", &time::clock(start)[..5], &time::clock(end)[..5]),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::frame::tests::frame;

    #[test]
    fn jobs_show_their_status_and_names_are_escaped() {
        let evil = "<script>alert(1)</script>";
        let job = json!({
            "name": "import", "state": "failing", "failures": 3, "schedule": "R/2026-11-12T09:45:00.000Z/PT15M", "next": 180.0,
            "runs": ["succeeded", "failed", "failed"], "takes": 20.0,
        });
        let follower = json!({"name": "clean", "parents": ["import"], "starts": 200.0, "takes": 100.0});
        let jobs = json!({
            "framework_id": "F", "counts": {"all": 1, "attention": 1}, "found": 1, "jobs": [job],
            "next": {"job": "import", "due": 180.0},
            "failure": {"job": "import", "at": 10.0, "message": evil, "task": {"id": evil, "host": evil}},
            "chain": [{"name": "import", "starts": 180.0, "takes": 20.0}, follower],
        });
        let jobs = serde_json::from_value(jobs).unwrap();
        let html = JobsPage::new(frame(), &jobs, "", "", 60.0).render().unwrap();
        for text in [
            "Failed 3 times",
            "every 15 min",
            "in 2 minutes",
            "1 succeeded, 2 failed",
            "about 00:03 to 00:05",
        ] {
            assert!(html.contains(text), "{text}: {html}");
        }
        assert!(!html.contains(evil), "{html}");
    }

    #[test]
    fn simple_schedules_are_described_in_words() {
        let words = |schedule: &str| starts(schedule, "", &[]);
        assert_eq!(words("R/2026-11-12T09:45:00.000Z/P1D"), "every 1 d");
        assert_eq!(words("30 2 * * *"), "30 2 * * *");
        assert_eq!(words("R1/2026-11-12T09:45:00.000Z/PT1H"), "R1/2026-11-12T09:45:00.000Z/PT1H");
        let odd = "R5/2026-11-12T09:45:00.000Z/P1DT2H";
        assert_eq!(starts(odd, "Europe/Berlin", &[]), format!("{odd} (Europe/Berlin)"));
        assert_eq!(starts("", "", &["a".to_owned(), "b".to_owned()]), "after a and b");
    }
}
