//! Checks integration/parity.tsv, the list of behaviours that Mesos' own tests cover: each of our tests that it names exists,
//! enough of the applicable behaviours are covered, and integration/parity.md shows the same numbers. `UPDATE=1 cargo nextest
//! run -p integration parity::` rewrites that page.
#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use integration::facts;

/// Minimum percentage of the applicable behaviours that our tests cover.
const MIN_PERCENT: usize = 60;
const HEAD: &str = "file\ttest\tverdict\tassertion\tours, or why not";

/// The parts of the product and the files of Mesos' tests that belong to them. The last part takes the rest.
const AREAS: &[(&str, &[&str])] = &[
    (
        "scheduler HTTP API",
        &[
            "scheduler_http_api_tests",
            "scheduler_tests",
            "http_fault_tolerance_tests",
            "master/update_framework_tests",
            "teardown_tests",
        ],
    ),
    (
        "operator API and JSON endpoints",
        &[
            "api_tests",
            "agent_container_api_tests",
            "logging_tests",
            "metrics_tests",
            "role_tests",
            "common/http_tests",
            "master_load_tests",
        ],
    ),
    (
        "master",
        &[
            "master_tests",
            "master_validation_tests",
            "fault_tolerance_tests",
            "common_validation_tests",
            "protobuf_utils_tests",
            "upgrade_tests",
        ],
    ),
    (
        "partitions, reconciliation, registry",
        &[
            "partition_tests",
            "reconciliation_tests",
            "master_slave_reconciliation_tests",
            "registrar_tests",
            "operation_reconciliation_tests",
        ],
    ),
    (
        "allocator",
        &["hierarchical_allocator_tests", "master_allocator_tests", "resource_offers_tests", "sorter_tests"],
    ),
    (
        "resources, values, attributes",
        &["resources_tests", "resource_quantities_tests", "values_tests", "attributes_tests"],
    ),
    (
        "agent",
        &[
            "slave_tests",
            "slave_validation_tests",
            "slave_compatibility_tests",
            "paths_tests",
            "gc_tests",
            "disk_quota_tests",
            "container_logger_tests",
            "protobuf_io_tests",
        ],
    ),
    (
        "recovery and status updates",
        &["slave_recovery_tests", "task_status_update_manager_tests", "command_executor_tests"],
    ),
    ("files and RecordIO", &["files_tests", "common/recordio_tests"]),
    (
        "images",
        &[
            "containerizer/provisioner_docker_tests",
            "containerizer/provisioner_backend_tests",
            "containerizer/docker_spec_tests",
            "containerizer/oci_spec_tests",
            "containerizer/runtime_isolator_tests",
        ],
    ),
    ("containers and isolators", &["containerizer/"]),
    (
        "high availability",
        &[
            "group_tests",
            "master_contender_detector_tests",
            "registrar_zookeeper_tests",
            "zookeeper_tests",
            "zookeeper_url_tests",
        ],
    ),
    ("later features, and what tepui won't have", &[""]),
];

struct Row {
    file: String,
    test: String,
    verdict: Verdict,
    ours: String,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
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

#[derive(Default, Clone, Copy)]
struct Count {
    pinned: usize,
    open: usize,
    later: usize,
    no: usize,
}

impl Count {
    fn add(&mut self, verdict: Verdict) {
        *match verdict {
            Verdict::Pinned => &mut self.pinned,
            Verdict::Open => &mut self.open,
            Verdict::Later => &mut self.later,
            Verdict::No => &mut self.no,
        } += 1;
    }

    fn applies(self) -> usize {
        self.pinned + self.open
    }

    fn percent(self) -> usize {
        (100 * self.pinned).checked_div(self.applies()).unwrap_or(100)
    }
}

fn count<'a>(rows: impl IntoIterator<Item = &'a Row>) -> Count {
    let mut count = Count::default();
    rows.into_iter().for_each(|row| count.add(row.verdict));
    count
}

fn area(file: &str) -> usize {
    let fits = |names: &[&str]| {
        names.iter().any(|name| {
            file == format!("{name}.cpp")
                || (name.ends_with('/') || name.is_empty()) && file.starts_with(name)
        })
    };
    AREAS.iter().position(|(_, names)| fits(names)).unwrap()
}

#[test]
fn enough_applicable_mesos_tests_are_covered() {
    let rows = rows();
    let all = count(&rows);
    println!(
        "{} of {} tests of Mesos apply, {} are pinned: {} %",
        all.applies(),
        rows.len(),
        all.pinned,
        all.percent()
    );
    assert!(all.percent() >= MIN_PERCENT, "{} %", all.percent());
}

/// The text of integration/parity.md.
fn page(rows: &[Row]) -> String {
    let all = count(rows);
    let mut page = format!(
        "# Parity with Mesos' own tests\n\n\
         Mesos has {} tests. [parity.tsv](parity.tsv) lists each with what it asserts and the tepui test that checks the same,\n\
         or why there is none. `integration/tests/all/parity.rs` generates this page from the list, and checks that the named\n\
         tests exist.\n\n\
         **{} apply to the current features; {} of them are covered ({} %).** {} belong to features that are not there yet, and\n\
         {} to internals of Mesos (C++, libprocess, modules, v0 drivers) or to features that tepui won't have (Docker, appc, …).\n\n\
         | part | tests | apply | covered | % | later | no |\n|---|---|---|---|---|---|---|\n",
        rows.len(),
        all.applies(),
        all.pinned,
        all.percent(),
        all.later,
        all.no,
    );
    for (number, (name, _)) in AREAS.iter().enumerate() {
        let own: Vec<&Row> = rows.iter().filter(|row| area(&row.file) == number).collect();
        let count = count(own.iter().copied());
        let percent = if count.applies() == 0 { "-".to_owned() } else { count.percent().to_string() };
        writeln!(
            page,
            "| {name} | {} | {} | {} | {percent} | {} | {} |",
            own.len(),
            count.applies(),
            count.pinned,
            count.later,
            count.no
        )
        .unwrap();
    }
    page += "\n## Not covered yet\n";
    let mut file = "";
    for row in rows.iter().filter(|row| row.verdict == Verdict::Open) {
        if row.file != file {
            file = &row.file;
            write!(page, "\n**{file}**\n").unwrap();
        }
        writeln!(page, "- {}: {}", row.test, row.ours).unwrap();
    }
    page += "\n## Tests of later features\n\n| feature | tests |\n|---|---|\n";
    let mut parts: BTreeMap<&str, usize> = BTreeMap::new();
    for row in rows.iter().filter(|row| row.verdict == Verdict::Later) {
        *parts.entry(&row.ours).or_default() += 1;
    }
    for (part, tests) in parts {
        writeln!(page, "| {part} | {tests} |").unwrap();
    }
    page
}

#[test]
fn the_page_matches_the_list() {
    let path = root().join("integration/parity.md");
    let page = page(&rows());
    if std::env::var_os("UPDATE").is_some() {
        fs::write(&path, &page).unwrap();
    }
    let written = fs::read_to_string(&path).unwrap_or_default();
    assert!(
        written == page,
        "integration/parity.md does not match integration/parity.tsv; UPDATE=1 rewrites it"
    );
}
