//! The entries of the cluster's list of problems, which `tepui status`, the console and the metric `tepui_problems` show.
//!
//! The component that sees a problem describes it, and all others pass it on unchanged. Kinds and subject types are
//! open sets, so that a reader also shows the problems of a newer version.

mod kind;
mod paths;
mod unreadiness;

use core::net::IpAddr;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::{self, Display};

use serde::{Deserialize, Serialize};

pub use kind::ProblemKind;
pub use paths::{MAX_FAILED_PROBES, OverlayRoute, PathFault};
pub use unreadiness::Unreadiness;

/// The route at which master, Marathon and Chronos list their problems.
pub const PROBLEMS_PATH: &str = "/overview/problems";

/// The largest accepted difference between the clocks of two hosts, in seconds.
pub const MAX_CLOCK_SKEW: u64 = 300;

/// How much a problem matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Nothing has failed, but something is not protected. It changes no exit code and no metric.
    Advice,
    /// The failure of a single workload. `tepui status` fails only with `--strict`.
    Warning,
    /// An outage of the cluster or of a host, or a risk to data. `tepui status` always fails.
    #[serde(other)]
    Critical,
}

impl Severity {
    /// Its name in JSON and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Severity::Advice => "advice",
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        }
    }
}

/// The object that has a problem.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub struct Subject {
    /// A noun in lower case, such as `app`, `volume` or `agent`.
    #[serde(rename = "type")]
    pub noun: String,
    /// The name that commands accept; empty for the cluster.
    pub name: String,
}

impl Subject {
    /// An object with a name, such as `Subject::new("app", "/shop/web")`.
    pub fn new(noun: &str, name: impl Display) -> Subject {
        Subject { noun: noun.to_owned(), name: name.to_string() }
    }

    /// The cluster as a whole.
    pub fn cluster() -> Subject {
        Subject::new("cluster", "")
    }

    /// The host of the reporting process. The receiver adds its name with [`Problem::seen_on`].
    pub fn this_host() -> Subject {
        Subject::new("host", "")
    }
}

impl Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.name.is_empty() { f.write_str(&self.noun) } else { write!(f, "{} {}", self.noun, self.name) }
    }
}

/// Something that needs attention. It is printed as `SUBJECT: CAUSE; REMEDY`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Problem {
    /// What it is about.
    pub kind: ProblemKind,
    /// How much it matters.
    pub severity: Severity,
    /// The object that has it.
    pub subject: Subject,
    /// What is wrong and why: a clause without a final period.
    pub cause: String,
    /// What to do: an imperative clause, with the exact command if there is one.
    pub remedy: String,
    /// Users who may view this path see the problem. Without it, only those who may view the cluster do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The hosts that report it, unless the subject is that host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// The id of the agent that it concerns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent_id: Option<String>,
    /// The two hosts between which traffic fails, or the one host that causes it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<IpAddr>,
}

impl Problem {
    /// A problem of [`Severity::Warning`].
    pub fn warning(
        kind: ProblemKind,
        subject: Subject,
        cause: impl Display,
        remedy: impl Display,
    ) -> Problem {
        let clause = |text: &dyn Display| text.to_string().trim().trim_end_matches('.').to_owned();
        Problem {
            kind,
            severity: Severity::Warning,
            subject,
            cause: clause(&cause),
            remedy: clause(&remedy),
            path: None,
            hosts: Vec::new(),
            agent_id: None,
            addresses: Vec::new(),
        }
    }

    /// An entry of [`Severity::Advice`].
    pub fn advice(kind: ProblemKind, subject: Subject, cause: impl Display, remedy: impl Display) -> Problem {
        Problem { severity: Severity::Advice, ..Problem::warning(kind, subject, cause, remedy) }
    }

    /// A problem of [`Severity::Critical`].
    pub fn critical(
        kind: ProblemKind,
        subject: Subject,
        cause: impl Display,
        remedy: impl Display,
    ) -> Problem {
        Problem { severity: Severity::Critical, ..Problem::warning(kind, subject, cause, remedy) }
    }

    /// A workload has a task on a host whose agent doesn't answer. Master and Marathon each know some of these.
    pub fn task_cut_off(workload: impl Display, host: &str) -> Problem {
        let cause = "the agent of one of its tasks doesn't answer";
        let remedy = "have that host started; only a task without volumes is replaced elsewhere";
        Problem::warning(ProblemKind::TaskCutOff, Subject::new("workload", workload), cause, remedy)
            .seen_on(host)
    }

    /// The problem of a host whose clock differs too much from that of `peer`. The times are Unix seconds.
    pub fn clock_skew(host_time: u64, peer_time: u64, peer: &str) -> Option<Problem> {
        let difference = host_time.abs_diff(peer_time);
        if difference <= MAX_CLOCK_SKEW {
            return None;
        }
        // Rounds to the nearest minute.
        let amount = crate::time::rounded_duration(difference.saturating_add(30));
        let direction = if host_time > peer_time { "ahead of" } else { "behind" };
        let cause = format!(
            "its clock is {amount} {direction} {peer}, so certificates may be refused and backups get wrong dates"
        );
        Some(Problem::warning(ProblemKind::ClockSkew, Subject::this_host(), cause, "run NTP on both hosts"))
    }

    /// Also shows the problem to users who may view a path or role, such as `/shop/web` or `shop`.
    #[must_use]
    pub fn owned_by(self, path: impl Display) -> Problem {
        Problem { path: Some(format!("/{}", path.to_string().trim_start_matches('/'))), ..self }
    }

    /// Names the agent that the problem concerns.
    #[must_use]
    pub fn on_agent(self, id: impl Display) -> Problem {
        Problem { agent_id: Some(id.to_string()), ..self }
    }

    /// Sets [`Problem::addresses`], by which a list tells the symptoms of a broken path from its cause.
    #[must_use]
    pub fn at_addresses(self, addresses: &[IpAddr]) -> Problem {
        Problem { addresses: addresses.to_vec(), ..self }
    }

    /// Records the reporting host: as the subject's name if that is [`Subject::this_host`], else as the only entry of `hosts`.
    #[must_use]
    pub fn seen_on(mut self, host: &str) -> Problem {
        self.hosts.clear();
        if self.subject == Subject::this_host() {
            host.clone_into(&mut self.subject.name);
        } else {
            self.hosts.push(host.to_owned());
        }
        self
    }

    /// Whether `tepui status` fails without `--strict`.
    pub fn is_critical(&self) -> bool {
        self.severity == Severity::Critical
    }

    /// Whether `tepui status` succeeds even with `--strict`.
    pub fn is_advice(&self) -> bool {
        self.severity == Severity::Advice
    }

    /// Cause, hosts and remedy, without the subject.
    pub fn details(&self) -> String {
        let hosts = match self.hosts.as_slice() {
            [] => String::new(),
            few if few.len() <= 3 => format!(" (on {})", few.join(", ")),
            [first, others @ ..] => format!(" (on {first} and {} more hosts)", others.len()),
        };
        let separator = if self.remedy.is_empty() { "" } else { "; " };
        format!("{}{hosts}{separator}{}", self.cause, self.remedy)
    }

    /// The order of a list, most severe first. Problems with equal keys are duplicates, so `hosts` is left out.
    fn sort_key(&self) -> (Reverse<Severity>, &str, &Subject, [&str; 2], Option<&str>) {
        (
            Reverse(self.severity),
            self.kind.as_str(),
            &self.subject,
            [self.cause.as_str(), self.remedy.as_str()],
            self.path.as_deref(),
        )
    }
}

impl Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.subject != Subject::cluster() {
            write!(f, "{}: ", self.subject)?;
        }
        f.write_str(&self.details())
    }
}

/// Response of [`PROBLEMS_PATH`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(from = "SplitList", into = "SplitList")]
pub struct ProblemList {
    /// Critical problems first and advice last, then by kind and subject.
    pub problems: Vec<Problem>,
}

/// The JSON of a list. Advice has its own key, so that a script which reads `problems` sees only failures.
#[derive(Deserialize, Serialize)]
struct SplitList {
    problems: Vec<Problem>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    advice: Vec<Problem>,
}

impl From<ProblemList> for SplitList {
    fn from(list: ProblemList) -> SplitList {
        let (advice, problems) = list.problems.into_iter().partition(Problem::is_advice);
        SplitList { problems, advice }
    }
}

impl From<SplitList> for ProblemList {
    fn from(list: SplitList) -> ProblemList {
        ProblemList { problems: [list.problems, list.advice].concat() }
    }
}

/// Removes the problems of a workload that quote why the disk guard stopped it. They are its scheduler's view of the same
/// event, and advise a restart that the agent would refuse. A failure with another cause stays.
fn remove_echoes(problems: &mut Vec<Problem>) {
    let is_stop = |problem: &Problem| problem.kind == ProblemKind::DiskWriterStopped;
    let mut causes = BTreeMap::<Option<String>, Vec<String>>::new();
    for stop in problems.iter().filter(|problem| is_stop(problem)) {
        causes.entry(stop.path.clone()).or_default().push(stop.cause.clone());
    }

    problems.retain(|problem| {
        let mut stops = causes.get(&problem.path).into_iter().flatten();
        is_stop(problem) || !stops.any(|cause| problem.cause.contains(cause.as_str()))
    });
}

/// Sorts the problems, and merges those that several hosts or components report.
impl FromIterator<Problem> for ProblemList {
    fn from_iter<I: IntoIterator<Item = Problem>>(problems: I) -> ProblemList {
        let mut problems: Vec<Problem> = problems.into_iter().collect();
        remove_echoes(&mut problems);
        paths::hide_symptoms(&mut problems);
        problems.sort_by(|a, b| a.sort_key().cmp(&b.sort_key()));
        problems.dedup_by(|next, kept| {
            let is_same = next.sort_key() == kept.sort_key();
            if is_same {
                kept.hosts.append(&mut next.hosts);
            }
            is_same
        });
        for problem in &mut problems {
            problem.hosts.sort();
            problem.hosts.dedup();
        }
        ProblemList { problems }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_merges_reports_and_puts_critical_problems_first() {
        let route = Problem::warning(
            ProblemKind::Unknown("bad_route".to_owned()),
            Subject::new("app", "/web"),
            "no port.",
            "add one",
        );
        let disk =
            Problem::critical(ProblemKind::DiskFull, Subject::this_host(), "the disk is full", "free space");
        let seen = |host| [route.clone().seen_on(host), disk.clone().seen_on(host)];
        let list: ProblemList = ["b", "a", "b"].into_iter().flat_map(seen).collect();
        let lines: Vec<String> = list.problems.iter().map(Problem::to_string).collect();
        let expected = [
            "host a: the disk is full; free space",
            "host b: the disk is full; free space",
            "app /web: no port (on a, b); add one",
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn stopped_writer_hides_only_its_own_echo() {
        let problem = |kind: ProblemKind, path: &str, cause: &str| {
            Problem::warning(kind, Subject::new("app", path), cause, "").owned_by(path)
        };
        let list = ProblemList::from_iter([
            problem(ProblemKind::DiskWriterStopped, "/a", "it filled the disk"),
            problem(ProblemKind::AppDown, "/a", "down (it filled the disk)"),
            problem(ProblemKind::AppDown, "/b", "down (it filled the disk)"),
            problem(ProblemKind::AppFailing, "/a", "it crashes"),
        ]);

        let lines: Vec<String> = list.problems.iter().map(Problem::to_string).collect();
        assert_eq!(
            lines,
            ["app /b: down (it filled the disk)", "app /a: it crashes", "app /a: it filled the disk"]
        );
    }

    #[test]
    fn advice_has_its_own_key() {
        let all = [Problem::advice, Problem::warning]
            .map(|new| new(ProblemKind::Unknown("kind".to_owned()), Subject::cluster(), "cause", ""));
        let list = ProblemList::from_iter(all);
        let json = serde_json::to_value(&list).unwrap();
        assert_eq!(json["problems"].as_array().unwrap().len(), 1);
        assert_eq!(json["problems"][0]["severity"], "warning");
        assert_eq!(serde_json::from_value::<ProblemList>(json).unwrap(), list);
    }

    #[test]
    fn severity_of_a_newer_version_counts_as_critical() {
        assert_eq!(serde_json::from_str::<Severity>("\"fatal\"").unwrap(), Severity::Critical);
    }

    #[test]
    fn clocks_may_differ_by_five_minutes() {
        let cause = |time| Problem::clock_skew(time, 1_000_000, "the master's").map(|problem| problem.cause);
        assert_eq!([999_700, 1_000_300].map(cause), [None, None]);
        assert!(cause(1_000_599).unwrap().starts_with("its clock is 10 minutes ahead of the master's,"));
        assert!(cause(1_000_000 - 3 * 86_400 + 1).unwrap().starts_with("its clock is 3 days behind"));
    }
}
