//! Components that pages share: states, bars, times. Each renders its own HTML and escapes its values.

use askama::Template;
use askama::filters::HtmlSafe;

use crate::amounts::{count, count_share, megabytes, megabytes_of, number, number_of, share, width};
use crate::time;

/// Shape and colour of a state. The text next to it has the same meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Look {
    Ok,
    Run,
    Wait,
    Warn,
    Bad,
    Off,
    Unknown,
}

impl Look {
    fn class(self) -> &'static str {
        match self {
            Look::Ok => "ok",
            Look::Run => "run",
            Look::Wait => "wait",
            Look::Warn => "warn",
            Look::Bad => "bad",
            Look::Off => "off",
            Look::Unknown => "unk",
        }
    }
}

/// A state with shape, colour and text.
#[derive(Clone, Debug, Template)]
#[template(
    ext = "html",
    source = r#"<span class="st {{ look.class() }}">{% if text.contains('`') %}<span>{{ crate::prose::message(text) }}</span>{% else %}{{ text }}{% endif %}</span>"#
)]
pub struct Status {
    pub look: Look,
    pub text: String,
}

impl HtmlSafe for Status {}

impl Status {
    pub fn new(look: Look, text: impl Into<String>) -> Status {
        Status { look, text: text.into() }
    }

    /// Converts the state of a task.
    pub fn of_task(state: &str, healthy: Option<bool>) -> Status {
        let (look, text) = match (state, healthy) {
            ("TASK_RUNNING", Some(true)) => (Look::Ok, "Healthy"),
            ("TASK_RUNNING", Some(false)) => (Look::Bad, "Unhealthy"),
            ("TASK_RUNNING", None) => (Look::Ok, "Running"),
            ("TASK_STAGING", _) => (Look::Run, "Preparing"),
            ("TASK_STARTING", _) => (Look::Run, "Starting"),
            ("TASK_KILLING", _) => (Look::Run, "Stopping"),
            ("TASK_FINISHED", _) => (Look::Off, "Finished"),
            ("TASK_KILLED", _) => (Look::Off, "Killed"),
            ("TASK_FAILED", _) => (Look::Bad, "Failed"),
            ("TASK_ERROR", _) => (Look::Bad, "Refused"),
            ("TASK_LOST" | "TASK_DROPPED" | "TASK_GONE" | "TASK_GONE_BY_OPERATOR", _) => (Look::Bad, "Lost"),
            ("TASK_UNREACHABLE", _) => (Look::Unknown, "Unreachable"),
            _ => (Look::Unknown, "Unknown"),
        };
        Status::new(look, text)
    }
}

/// A relative time: `31 minutes ago`, or only `31 minutes` in a column with a heading.
#[derive(Clone, Debug, Template)]
#[template(
    ext = "html",
    source = r#"<time datetime="{{ exact }}"{% if is_age %} data-age{% endif %}>{{ words }}</time>"#
)]
pub struct Time {
    exact: String,
    is_age: bool,
    words: String,
}

impl HtmlSafe for Time {}

impl Time {
    pub fn ago(at: f64, now: f64) -> Time {
        let words = time::words(now - at);
        let words = if at > now { format!("in {words}") } else { format!("{words} ago") };
        Time { exact: time::iso(at), is_age: false, words }
    }

    /// Formats a timestamp of Marathon or Chronos with [`Time::ago`] or [`Time::age`].
    pub fn parse(text: &str, format: fn(f64, f64) -> Time, now: f64) -> Option<Time> {
        time::parse(text).map(|at| format(at, now))
    }

    pub fn unknown() -> Time {
        Time { exact: String::new(), is_age: false, words: "unknown".to_owned() }
    }

    /// The time since `at` without "ago", such as `31 min`.
    pub fn age(at: f64, now: f64) -> Time {
        Time { exact: time::iso(at), is_age: true, words: time::words(now - at) }
    }
}

/// Utilisation of a resource.
#[derive(Clone, Debug, Template)]
#[template(
    ext = "html",
    source = r#"<div class="use"><svg class="bar" aria-hidden="true"><rect class="{{ class }}" width="{{ width }}"/></svg><span>{{ text }}</span></div>"#
)]
pub struct UsageBar {
    class: &'static str,
    width: String,
    text: String,
}

impl HtmlSafe for UsageBar {}

impl UsageBar {
    fn new(part: f64, whole: f64, text: String) -> UsageBar {
        UsageBar { class: "s2", width: width(share(part, whole)), text }
    }

    pub fn cpus(part: f64, whole: f64) -> UsageBar {
        UsageBar::new(part, whole, number_of(part, whole))
    }

    /// The load average of a host. The bar is highlighted if processes wait for a CPU.
    pub fn load(load: f64, cpus: f64) -> UsageBar {
        let noun = if cpus > 1.0 { "CPUs" } else { "CPU" };
        let bar = UsageBar::new(load.min(cpus), cpus, format!("{} on {} {noun}", number(load), number(cpus)));
        if load > cpus { UsageBar { class: "hot", ..bar } } else { bar }
    }

    /// Memory or disk, in MB.
    pub fn megabytes(part: f64, whole: f64) -> UsageBar {
        UsageBar::new(part, whole, megabytes_of(part, whole))
    }

    /// A disk by its free space, in MB. The rest includes the file system's reserve, so `df` shows less as used.
    pub fn disk(free: f64, total: f64) -> UsageBar {
        UsageBar {
            text: format!("{} free", megabytes(free)),
            ..UsageBar::limited_megabytes(total - free, total)
        }
    }

    /// Memory or disk with a limit. The bar is highlighted if it is almost full.
    pub fn limited_megabytes(part: f64, limit: f64) -> UsageBar {
        let class = if share(part, limit) > 0.95 { "hot" } else { "s2" };
        UsageBar { class, ..UsageBar::megabytes(part, limit) }
    }
}

/// Instances as one tick each, or as a bar if there are more than twenty.
#[derive(Clone, Debug, Template)]
#[template(
    ext = "html",
    source = r#"{% if is_bar %}<svg class="bar health" role="img" aria-label="{{ label }}">{% for bar in bars %}<rect class="{{ bar.0 }}" x="{{ bar.1 }}" width="{{ bar.2 }}"/>{% endfor %}</svg>{% else if !ticks.is_empty() %}<span class="ticks" role="img" aria-label="{{ label }}">{% for class in ticks %}<i class="{{ class }}"></i>{% endfor %}</span>{% endif %}"#
)]
pub struct Ticks {
    is_bar: bool,
    label: String,
    ticks: Vec<&'static str>,
    bars: Vec<(&'static str, String, String)>,
}

impl HtmlSafe for Ticks {}

/// Maximum number of ticks that can be counted at a glance.
const MAX_TICKS: usize = 20;

impl Ticks {
    pub fn new(healthy: usize, starting: usize, unhealthy: usize, missing: usize) -> Ticks {
        // Each group has its count, its word, and the CSS classes for a tick and for a bar.
        let groups = [
            (healthy, "running", "", "h-ok"),
            (starting, "starting", "run", "h-run"),
            (unhealthy, "unhealthy", "bad", "h-bad"),
            (missing, "missing", "wait", "h-wait"),
        ];

        let total = healthy + starting + unhealthy + missing;
        let non_empty = groups.iter().filter(|(number, ..)| *number > 0);
        let counts: Vec<String> =
            non_empty.map(|(number, word, ..)| format!("{} {word}", count(*number))).collect();
        let label = counts.join(", ");

        let is_bar = total > MAX_TICKS;
        let mut ticks = Vec::new();
        let mut bars = Vec::new();
        let mut preceding = 0;
        for (number, _, tick, bar) in groups {
            if is_bar {
                bars.push((bar, width(count_share(preceding, total)), width(count_share(number, total))));
                preceding += number;
            } else {
                ticks.extend(std::iter::repeat_n(tick, number));
            }
        }
        Ticks { is_bar, label, ticks, bars }
    }

    /// The last runs of a job, newest on the right.
    pub fn of_runs(runs: &[String]) -> Ticks {
        const KINDS: [(&str, &str); 7] = [
            ("succeeded", ""),
            ("failed", "bad"),
            ("lost", "bad"),
            ("missed", "off"),
            ("killed", "off"),
            ("running", "run"),
            ("waiting", "wait"),
        ];
        let class =
            |run: &String| KINDS.iter().find(|(name, _)| name == run).map_or("off", |(_, class)| *class);

        let counts = KINDS.iter().filter_map(|(name, _)| {
            let number = runs.iter().filter(|run| run == name).count();
            (number > 0).then(|| format!("{number} {name}"))
        });
        let counts = counts.collect::<Vec<_>>().join(", ");

        Ticks {
            is_bar: false,
            label: if runs.is_empty() {
                "no runs".to_owned()
            } else {
                format!("last {} runs: {counts}", runs.len())
            },
            ticks: runs.iter().map(class).collect(),
            bars: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn untrusted_text_is_escaped() {
        let status = Status::new(Look::Bad, "<script>alert('x')</script>\"").to_string();
        assert!(status.starts_with(r#"<span class="st bad">&#60;script&#62;"#), "{status}");
        assert_eq!(status.matches('<').count(), 2);
    }

    #[test]
    fn many_instances_are_drawn_as_a_bar() {
        let few = Ticks::new(2, 1, 1, 0).to_string();
        assert!(few.contains(r#"aria-label="2 running, 1 starting, 1 unhealthy""#), "{few}");
        assert_eq!(few.matches("<i ").count(), 4);
        let many = Ticks::new(30, 0, 0, 10).to_string();
        assert!(many.contains(r#"<rect class="h-ok" x="0%" width="75%"/>"#), "{many}");
        assert!(many.contains(r#"<rect class="h-wait" x="75%" width="25%"/>"#), "{many}");
    }

    #[test]
    fn times_include_a_machine_readable_value() {
        let time = Time::ago(1_794_476_527.0, 1_794_476_587.0 + 60.0).to_string();
        assert_eq!(time, r#"<time datetime="2026-11-12T09:42:07Z">2 minutes ago</time>"#);
        assert!(Time::age(0.0, 5.0).to_string().contains(" data-age>5 seconds<"));
    }
}
