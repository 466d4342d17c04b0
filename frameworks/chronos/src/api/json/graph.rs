//! The dependency graph in formats for other programs, and the job list of the web page.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde_json::{Value, json};

use super::history::outcome_words;
use crate::logic::{JobName, JobState, View};

impl JobState {
    /// Chronos' text for the result of the last run.
    fn status(&self) -> &'static str {
        // `None` compares as less than any time, so an error without a success is a failure too.
        match (self.record.last_success, self.record.last_error) {
            (None, None) => "fresh",
            (success, error) if error > success => "failure",
            _ => "success",
        }
    }
}

impl View {
    /// Chronos' text for a job's current state: `idle`, `queued` or `2 running`.
    fn activity(&self, name: &JobName, job: &JobState) -> String {
        match job.record.runs.iter().filter(|run| run.task.is_some()).count() {
            0 if self.waiting.contains(name) => "queued".to_owned(),
            0 => "idle".to_owned(),
            running => format!("{running} running"),
        }
    }

    /// `GET /graph/csv`: a line for each job, then one for each dependency.
    pub fn graph_csv(&self) -> String {
        let mut text = String::new();
        for (name, job) in self.jobs.iter() {
            let _ = writeln!(text, "node,{name},{},{}", job.status(), self.activity(name, job));
        }
        for (parent, child) in self.links() {
            let _ = writeln!(text, "link,{parent},{child}");
        }
        // chronos-python treats an empty response as a failure.
        if text.is_empty() { "\n".to_owned() } else { text }
    }

    /// `GET /graph/dot`: for Graphviz.
    pub fn graph_dot(&self) -> String {
        let numbers: BTreeMap<&JobName, usize> = self.jobs.keys().zip(1..).collect();
        let mut text = "digraph G {\n".to_owned();
        for (name, number) in &numbers {
            let _ = writeln!(text, "  {number} [ label=\"{name}\" ];");
        }
        for (parent, child) in self.links() {
            if let (Some(parent), Some(child)) = (numbers.get(parent), numbers.get(child)) {
                let _ = writeln!(text, "  {parent} -> {child};");
            }
        }
        text.push_str("}\n");
        text
    }

    /// Pairs of a job and one that depends on it.
    fn links(&self) -> impl Iterator<Item = (&JobName, &JobName)> {
        self.jobs.iter().flat_map(|(name, job)| job.spec.parents().map(move |parent| (parent, name)))
    }

    /// `GET /jobs/summary`. Chronos' summary has neither the next run nor missed runs.
    pub fn summary_json(&self) -> Value {
        let jobs = self.jobs.iter().map(|(name, job)| {
            json!({
                "name": name.as_str(),
                "status": job.status(),
                "state": self.activity(name, job),
                "schedule": job.schedule_text().unwrap_or_default().0,
                "parents": job.spec.parents().map(JobName::as_str).collect::<Vec<_>>(),
                "disabled": job.record.disabled || job.is_finished(),
                "next": job.next_due().map(|due| due.to_string()),
                "last": job.outcomes().next().map(|last| outcome_words(last.outcome).0),
            })
        });
        json!({"jobs": jobs.collect::<Vec<_>>()})
    }
}
