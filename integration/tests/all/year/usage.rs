//! What the hosts use after each round of the year, and whether it still grows.

use std::collections::BTreeMap;

use integration::{FreshHost, OrFail};

/// The most that the end of the year may use, in percent of half time.
const MAX_PERCENT: u64 = 120;

/// What is measured on both hosts, each with a shell line that prints it. Files that vanish meanwhile are left out.
const OF_EACH_HOST: [(&str, &str); 6] = [
    ("heap in kB", "awk '/^RssAnon/ { print $2 }' /proc/$(cat pid)/status"),
    ("descriptors", "ls /proc/$(cat pid)/fd | wc -l"),
    ("mounts", "wc -l </proc/$(cat pid)/mountinfo"),
    ("inodes", "df --output=iused /var/lib/tepui | tail -n 1"),
    ("inodes in /run", "df --output=iused /run | tail -n 1"),
    ("disk in kB", "du -sk --exclude='audit.log*' /var/lib/tepui | cut -f 1"),
];
/// The images would hide the growth of the server's other data.
const RECORDS: &str =
    "du -sk --exclude='audit.log*' --exclude=blobs --exclude=reserve /var/lib/tepui | cut -f 1";

/// By the name of each figure, its value after each round.
#[derive(Default)]
pub struct Usage(BTreeMap<String, Vec<u64>>);

/// History is removed in batches, so a single value could be anywhere in that cycle.
fn peak_of_last_rounds(values: &[u64], rounds: usize) -> u64 {
    values.iter().rev().take(rounds).copied().max().or_fail("a measurement")
}

impl Usage {
    pub fn measure(&mut self, server: &FreshHost, agent: &FreshHost) {
        for (name, host) in [("server", server), ("agent", agent)] {
            let mut figures = OF_EACH_HOST.to_vec();
            if name == "server" {
                figures.push(("records in kB", RECORDS));
            }
            let lines: Vec<&str> = figures.iter().map(|(_, line)| *line).collect();
            let output = host.run(&lines.join("; "));
            assert_eq!(output.lines().count(), figures.len(), "{output}");
            for ((figure, _), value) in figures.iter().zip(output.lines()) {
                let values = self.0.entry(format!("{name}'s {figure}")).or_default();
                values.push(value.trim().parse().or_fail(value));
            }
        }
    }

    pub fn describe_last(&self) -> String {
        let figures =
            self.0.iter().map(|(name, values)| format!("{name} {}", peak_of_last_rounds(values, 1)));
        figures.collect::<Vec<_>>().join(", ")
    }

    /// Compares the peaks of the fifths of the year that end at half time and at its end.
    pub fn assert_growth_has_stopped(&self) {
        let mut growing = Vec::new();
        for (name, values) in &self.0 {
            let rounds = values.len() / 5;
            let half_time = peak_of_last_rounds(&values[..values.len() / 2], rounds);
            let end = peak_of_last_rounds(values, rounds);
            println!("{name}: {half_time} at half time, {end} at the end");
            if end * 100 > half_time * MAX_PERCENT {
                growing.push(name);
            }
        }
        assert!(growing.is_empty(), "above {MAX_PERCENT} % of half time: {growing:?}");
    }
}
