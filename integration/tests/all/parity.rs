//! Checks integration/parity.tsv, the list of behaviours that Mesos' own tests cover: each of our tests that it names exists,
//! and enough of the applicable behaviours are covered.
#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use integration::facts;

/// Minimum percentage of the applicable behaviours that our tests cover.
const MIN_PERCENT: usize = 60;
const HEAD: &str = "file\ttest\tverdict\tassertion\tours, or why not";

struct Row {
    file: String,
    test: String,
    verdict: Verdict,
    ours: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// One of our tests covers it.
    Pinned,
    /// It applies, but none of our tests covers it.
    Open,
    /// It belongs to a part of the product that doesn't exist yet.
    Later,
    /// It concerns Mesos' internals, or a feature that isn't wanted here.
    No,
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

fn rows() -> Vec<Row> {
    let text = fs::read_to_string(root().join("integration/parity.tsv")).unwrap();
    let mut lines = text.lines();
    assert_eq!(lines.next(), Some(HEAD));
    lines.map(row).collect()
}

fn row(line: &str) -> Row {
    let columns: Vec<&str> = line.split('\t').collect();
    let [file, test, verdict, assertion, ours] = columns[..] else { panic!("five columns: {line}") };
    let verdict = match verdict {
        "pinned" => Verdict::Pinned,
        "open" => Verdict::Open,
        "later" => Verdict::Later,
        "no" => Verdict::No,
        _ => panic!("no verdict: {line}"),
    };
    assert!(!assertion.is_empty() && !ours.is_empty(), "{line}");
    Row { file: file.to_owned(), test: test.to_owned(), verdict, ours: ours.to_owned() }
}

/// The directory of a crate that the list names.
fn directory(of: &str) -> PathBuf {
    match of {
        "sdk" => root().join("frameworks/sdk"),
        "commands" => root().join("clients/commands"),
        "simulation" => root().join("tests"),
        "command_line" | "coordination" | "model" | "security" | "serving" | "wire" => {
            root().join("lib").join(of)
        }
        _ => root().join(of),
    }
}

#[test]
fn the_list_has_every_test_of_mesos_once_and_in_order() {
    let names = facts::rows("tests.tsv", ["file", "test"]);
    let rows = rows();
    let ours = rows.iter().map(|row| format!("{}\t{}", row.file, row.test));
    let wrong: Vec<String> = names
        .iter()
        .map(|row| row.join("\t"))
        .zip(ours)
        .filter(|(theirs, ours)| theirs != ours)
        .map(|(theirs, ours)| format!("{theirs} is {ours} here"))
        .collect();
    assert!(wrong.is_empty(), "{}", wrong.iter().take(10).cloned().collect::<Vec<_>>().join("\n"));
    assert_eq!(rows.len(), names.len());
}

/// The names of all test functions below a directory, and of the scenarios of the agent's own test harness.
fn tests_below(directory: &Path) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut directories = vec![directory.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in
            fs::read_dir(&directory).unwrap_or_else(|error| panic!("{}: {error}", directory.display()))
        {
            let path = entry.unwrap().path();
            if path.is_dir() {
                directories.push(path);
            } else if path.extension().is_some_and(|ending| ending == "rs") {
                found.extend(tests_in(&fs::read_to_string(&path).unwrap()));
            }
        }
    }
    found
}

fn tests_in(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut marked = false;
    for line in text.lines().map(str::trim) {
        if let Some((scenario, _)) = line.strip_prefix("(\"").and_then(|line| line.split_once("\", |world| "))
        {
            found.push(scenario.to_owned());
        }
        if line.starts_with("#[test]") || line.starts_with("#[tokio::test") {
            marked = true;
        } else if marked && !line.starts_with("#[") && !line.starts_with("//") {
            marked = false;
            let name = line.trim_start_matches("async ").strip_prefix("fn ");
            found.extend(name.and_then(|rest| rest.split('(').next()).map(str::to_owned));
        }
    }
    found
}

#[test]
fn every_test_in_the_list_exists() {
    let mut known: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let mut missing = Vec::new();
    for row in rows().iter().filter(|row| row.verdict == Verdict::Pinned) {
        for name in row.ours.split(' ') {
            let (of, test) = name.split_once("::").unwrap_or_else(|| panic!("crate::test: {name}"));
            let exists = match of {
                "scenario" => root().join(format!("tests/scenarios/{test}.txt")).is_file(),
                of => {
                    known.entry(of.to_owned()).or_insert_with(|| tests_below(&directory(of))).contains(test)
                }
            };
            if !exists {
                missing.push(format!("{} of {}: there is no {name}", row.test, row.file));
            }
        }
    }
    assert!(
        missing.is_empty(),
        "name the tests that cover them now, or write `open`:\n  {}",
        missing.join("\n  ")
    );
}

#[test]
fn enough_applicable_mesos_tests_are_covered() {
    let rows = rows();
    let count = |verdict| rows.iter().filter(|row| row.verdict == verdict).count();
    let pinned = count(Verdict::Pinned);
    let applicable = pinned + count(Verdict::Open);
    assert!(100 * pinned >= MIN_PERCENT * applicable, "{pinned} of {applicable}");
}
