//! Tests the rules that neither the compiler nor clippy can enforce: dependencies between crates, pure logic, sizes of
//! files, and style.
#![allow(clippy::unwrap_used)]

mod dependencies;
mod owners;
mod reads;
mod style;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// Directories whose code does no input or output.
const PURE: &[&str] = &[
    "master/src/logic",
    "master/src/allocator",
    "agent/src/logic",
    "lib/api/src",
    "lib/model/src",
    "frameworks/sdk/src/session",
    "frameworks/scheduling/src/json",
    "frameworks/scheduling/src/effect.rs",
    "frameworks/scheduling/src/event.rs",
    "frameworks/scheduling/src/offer.rs",
    "frameworks/scheduling/src/offer_demand.rs",
    "frameworks/scheduling/src/time.rs",
    "frameworks/marathon/src/logic",
    "frameworks/marathon/src/api/json",
    "frameworks/marathon/src/api/schema",
    "frameworks/chronos/src/logic",
    "frameworks/chronos/src/api/json",
    "frameworks/chronos/src/api/schema",
    "lib/discovery/src/logic",
    "services/dns/src/logic",
    "services/ensemble/src/logic",
    "lib/routing/src",
    "lib/client/src/room",
    "clients/stack/src/logic",
];

/// Code that would make logic impure, and the reason.
const IMPURE: &[(&str, &str)] = &[
    ("tokio", "logic doesn't wait"),
    ("async ", "logic doesn't wait"),
    ("print::note", "logic does no I/O"),
    ("print::line", "logic does no I/O"),
    ("print::text", "logic does no I/O"),
    ("std::fs", "logic does no I/O"),
    ("std::net", "logic does no I/O"),
    ("std::process", "logic does no I/O"),
    ("std::thread", "logic has no threads"),
    ("std::env", "logic has no environment"),
    ("Instant::now", "time is an argument"),
    (".elapsed()", "time is an argument"),
    ("Timestamp::now", "time is an argument"),
    ("Zoned::now", "time is an argument"),
    ("SystemTime", "time is an argument"),
    ("HashMap", "its order depends on a random seed"),
    ("HashSet", "its order depends on a random seed"),
    ("getrandom", "randomness is seeded"),
];

/// For the code of one file. Blank lines and comments are free, since counting them would reward density.
const MAX_LINES: usize = 600;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("integration lies in the workspace").to_owned()
}

/// The workspace's crates, as `cargo metadata` describes them.
fn packages() -> Vec<Value> {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    let output = command.args(["metadata", "--format-version=1", "--no-deps"]).current_dir(root()).output();
    let mut described: Value = serde_json::from_slice(&output.unwrap().stdout).unwrap();
    let Value::Array(packages) = described["packages"].take() else { panic!("{described}") };
    packages
}

fn text<'a>(of: &'a Value, name: &str) -> &'a str {
    of[name].as_str().unwrap_or_default()
}

fn all<'a>(of: &'a Value, name: &str) -> impl Iterator<Item = &'a Value> {
    of[name].as_array().into_iter().flatten()
}

/// The directory of a file in that description, relative to the root, with a slash at its end.
fn directory(of: &Value, file: &str) -> String {
    let directory = Path::new(text(of, file)).parent().expect("a file has a directory");
    format!("{}/", directory.strip_prefix(root()).unwrap().display())
}

/// All source files of the workspace, with paths relative to the root.
fn sources() -> Vec<(String, String)> {
    let root = root();
    let mut found = Vec::new();
    let mut directories: Vec<PathBuf> =
        packages().iter().map(|package| root.join(directory(package, "manifest_path"))).collect();
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(&directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() && path.file_name().is_some_and(|n| n != "target") {
                directories.push(path);
            } else if path.extension().is_some_and(|e| e == "rs") {
                let name = path.strip_prefix(&root).unwrap().to_string_lossy().into_owned();
                found.push((name, fs::read_to_string(&path).unwrap()));
            }
        }
    }
    found.sort();
    found.dedup();
    assert!(found.len() > 50, "the rules must see the sources");
    found
}

/// The numbered lines of a file without its `#[cfg(test)]` items. rustfmt ends an item at the indentation of its attribute.
fn product(text: &str) -> Vec<(usize, &str)> {
    let mut lines = Vec::new();
    let mut test_item_indent = None;
    for (number, line) in (1..).zip(text.lines()) {
        let code = line.trim_start();
        let indent = line.len() - code.len();
        if let Some(item_indent) = test_item_indent {
            if indent == item_indent && !code.starts_with("//") && code.ends_with([';', '}', ',']) {
                test_item_indent = None;
            }
        } else if code == "#[cfg(test)]" {
            test_item_indent = Some(indent);
        } else {
            lines.push((number, line));
        }
    }
    lines
}

#[test]
fn only_test_items_are_exempt_from_the_rules() {
    let text = "#[cfg(test)]\nmod fixture;\nfn step() {\n    #[cfg(test)]\n    audit();\n}\n\
                #[cfg(test)]\nmod tests {\n    fn a() {\n    }\n}\nfn last() {}\n";
    assert_eq!(product(text), [(3, "fn step() {"), (6, "}"), (12, "fn last() {}")]);
}

fn is_test(name: &str) -> bool {
    name.contains("/tests/")
        || name.ends_with("/tests.rs")
        || name.starts_with("tests/")
        || name.starts_with("integration/")
}

fn fail_if_any(what: &str, violations: &[String]) {
    assert!(violations.is_empty(), "{what}:\n  {}", violations.join("\n  "));
}

/// Finds tests in libraries and programs for which cargo builds no test program. They would never run, unless another
/// test program includes their file.
#[test]
fn every_test_is_run() {
    let sources = sources();
    let mut violations = Vec::new();
    for package in packages() {
        let tests = format!("{}tests/", directory(&package, "manifest_path"));
        let built = |target: &&Value| all(target, "kind").any(|kind| kind == "lib" || kind == "bin");
        let untested = all(&package, "targets").filter(built).filter(|target| target["test"] == false);
        for source_dir in untested.map(|target| directory(target, "src_path")) {
            let marked = sources
                .iter()
                .filter(|(name, text)| name.starts_with(&source_dir) && text.contains("#[test]"));
            for (name, _) in marked {
                let (_, file) = name.split_once("/src/").unwrap_or(("", name));
                let include = format!("#[path = \"../../src/{file}\"]");
                if !sources.iter().any(|(name, text)| name.starts_with(&tests) && text.contains(&include)) {
                    violations.push(name.clone());
                }
            }
        }
    }
    fail_if_any("tests that no test program has", &violations);
}

/// rustdoc takes seconds to find that a crate has no examples, so such crates have `doctest = false`.
#[test]
fn exactly_the_crates_with_examples_have_doc_tests() {
    let sources = sources();
    let has_example = |text: &str| {
        let lines = text.lines().map(str::trim);
        let fences = lines.filter(|line| line.starts_with("/// ```") || line.starts_with("//! ```"));
        fences.step_by(2).any(|opening| !opening.ends_with("```text"))
    };

    let mut violations = Vec::new();
    for package in packages() {
        let source_dir = format!("{}src/", directory(&package, "manifest_path"));
        let has_examples =
            sources.iter().any(|(name, text)| name.starts_with(&source_dir) && has_example(text));
        if has_examples != all(&package, "targets").any(|target| target["doctest"] == true) {
            violations.push(format!("{}: doctest must be {has_examples}", text(&package, "name")));
        }
    }
    fail_if_any("wrong settings under [lib]", &violations);
}

/// nextest doesn't mind a name that matches nothing, so a renamed test would drop out of `make test`.
#[test]
fn the_main_path_names_tests_that_exist() {
    let script = fs::read_to_string(root().join("tools/scripts/test.sh")).unwrap();
    let paths: Vec<&str> = script.split("test(=").skip(1).filter_map(|rest| rest.split(')').next()).collect();
    assert!(paths.len() > 5, "the rule must see the main path");

    let listing = Command::new(std::env::current_exe().unwrap()).arg("--list").output().unwrap();
    let listing = String::from_utf8(listing.stdout).unwrap();
    for path in paths {
        assert!(
            listing.lines().any(|line| line.strip_suffix(": test") == Some(path)),
            "the test {path} does not exist"
        );
    }
}

#[test]
fn logic_is_pure() {
    let mut violations = Vec::new();
    for (name, text) in sources() {
        if !PURE.iter().any(|directory| name.starts_with(directory)) || is_test(&name) {
            continue;
        }
        for (number, line) in product(&text) {
            let code = line.split("//").next().unwrap_or(line);
            for (token, why) in IMPURE {
                if code.contains(token) {
                    violations.push(format!("{name}:{number} has {token}: {why}"));
                }
            }
        }
    }
    fail_if_any("impure logic", &violations);
}

#[test]
fn tasks_are_spawned_through_one_crate() {
    const GENERIC: &[&str] =
        &["tokio::spawn", "tokio::task::spawn", "tokio::task::Join", "tokio::task::{", "TokioExecutor"];
    let mut violations = Vec::new();
    for (name, text) in sources() {
        let is_exempt =
            name.starts_with("lib/background/") || name.starts_with("tools/") || name.contains("/examples/");
        if is_exempt || is_test(&name) || name.ends_with("/test_servers.rs") {
            continue;
        }
        for (number, line) in product(&text) {
            if GENERIC.iter().any(|token| line.contains(token)) {
                violations.push(format!("{name}:{number}: {}", line.trim()));
            }
        }
    }
    fail_if_any("tasks that are compiled anew for each future; use the crate `background`", &violations);
}

#[test]
fn the_masters_tables_import_no_handler() {
    const ALLOWED: &[&str] = &["crate::logic::ids::", "crate::logic::identity::", "crate::allocator::"];
    let mut tables = sources();
    tables.retain(|(name, _)| name.starts_with("master/src/logic/tables/") && !is_test(name));
    assert!(tables.len() > 5, "the rule must see the tables");
    let mut violations = Vec::new();
    for (name, text) in &tables {
        let parent = if name.ends_with("/mod.rs") { "super::" } else { "super::super" };
        for (number, line) in product(text) {
            let code = line.split("//").next().unwrap_or(line);
            let mut paths = code.match_indices("crate::").map(|(at, _)| &code[at..]);
            // `pub(in crate::logic)` is a visibility, not an import.
            let is_import = |path: &&str| !path.starts_with("crate::logic)");
            if code.contains(parent)
                || paths.any(|path| is_import(&path) && !ALLOWED.iter().any(|ok| path.starts_with(ok)))
            {
                violations.push(format!("{name}:{number}: {}", code.trim()));
            }
        }
    }
    fail_if_any("tables that depend on handlers", &violations);
}

/// The names that a file imports through `prefix`, alone or in a list.
fn imported_names(text: &str, prefix: &str) -> Vec<String> {
    let code: String =
        product(text).iter().map(|(_, line)| line.split("//").next().unwrap_or(line)).collect();
    let mut names = Vec::new();
    for rest in code.split(prefix).skip(1) {
        let paths = match rest.strip_prefix('{') {
            Some(list) => list.split('}').next().unwrap().split(',').collect(),
            None => vec![rest],
        };
        let first =
            |path: &str| path.trim().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
        names.extend(paths.into_iter().map(first).filter(|name: &String| !name.is_empty()));
    }
    names
}

#[test]
fn the_containerizer_has_no_import_cycle() {
    let mut imports: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (name, text) in sources() {
        let Some(path) = name.strip_prefix("agent/src/service/containerizer/") else { continue };
        if path == "mod.rs" || path.ends_with("tests.rs") {
            continue;
        }
        let is_nested = path.contains('/') && !path.ends_with("/mod.rs");
        let prefix = if is_nested { "super::super::" } else { "super::" };
        let module = path.split(['/', '.']).next().unwrap();
        imports.entry(module.to_owned()).or_default().extend(imported_names(&text, prefix));
    }
    assert!(imports["steps"].len() > 5, "the rule must see the imports");
    // An item of mod.rs is never resolved, since mod.rs imports every module.
    let mut resolved = BTreeSet::new();
    while let Some(module) = imports.keys().find(|module| imports[*module].is_subset(&resolved)).cloned() {
        imports.remove(&module);
        resolved.insert(module);
    }
    let violations: Vec<_> =
        imports.iter().map(|(module, uses)| format!("{module}: {:?}", uses - &resolved)).collect();
    fail_if_any("modules that are in an import cycle or depend on one", &violations);
}

/// The workspace denies unsafe code, but a module could allow it again.
#[test]
fn only_the_runtime_may_allow_unsafe_code() {
    let mut roots = sources();
    roots.retain(|(name, _)| name.ends_with("src/lib.rs") || name.ends_with("src/main.rs"));
    roots.retain(|(_, text)| !text.contains("#![forbid(unsafe_code)]"));
    assert_eq!(Vec::from_iter(roots.iter().map(|(name, _)| name)), ["runtime/src/lib.rs"]);
}

#[test]
fn every_file_begins_with_a_description() {
    let undocumented: Vec<String> = sources()
        .into_iter()
        .filter(|(_, text)| !text.lines().any(|line| line.starts_with("//!")))
        .map(|(name, _)| name)
        .collect();
    fail_if_any("files without a first line that says what they are for", &undocumented);
}

fn count_code_lines(text: &str) -> usize {
    let lines = product(text).into_iter().map(|(_, line)| line.trim_start());
    lines.filter(|line| !line.is_empty() && !line.starts_with("//")).count()
}

#[test]
fn blank_lines_and_comments_are_not_code() {
    assert_eq!(count_code_lines("//! A.\n\n/// B.\nfn a() {\n    // C.\n    b(); // D.\n\n}\n"), 3);
}

#[test]
fn files_stay_short() {
    let mut violations = Vec::new();
    for (name, text) in sources() {
        let lines = count_code_lines(&text);
        if lines > MAX_LINES {
            violations.push(format!("{name}: {lines} lines of code"));
        }
    }
    fail_if_any("too long", &violations);
}

#[test]
fn tests_are_not_disabled_and_read_no_files_beside_the_repository() {
    let mut violations = Vec::new();
    for (name, text) in sources().into_iter().filter(|(name, _)| name != "integration/tests/all/rules/mod.rs")
    {
        for (number, line) in (1..).zip(text.lines()) {
            // `make test-system` runs the tests that are ignored for what they need.
            let is_disabled =
                line.trim_start().starts_with("#[ignore") && !line.contains("#[ignore = \"needs ");
            if is_disabled || ["SKIPPED:", "FIXME", "../shared"].iter().any(|token| line.contains(token)) {
                violations.push(format!("{name}:{number}: {}", line.trim()));
            }
        }
    }
    fail_if_any("checks that can't fail; see CONTRIBUTING.md", &violations);
}

#[test]
fn the_release_profile_is_optimised() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let table = |name: &str| {
        let rest = manifest.split_once(&format!("[{name}]\n")).unwrap().1;
        rest.split("\n[").next().unwrap()
    };
    assert!(table("profile.release").contains("lto = \"thin\""));
    for name in ["profile.release", "profile.release.package"] {
        assert!(!table(name).contains("opt-level = 0"), "[{name}] leaves code unoptimised");
    }
    assert_eq!(table("profile.dist").split("\n\n").next(), Some(r#"inherits = "release""#));
}

#[test]
fn each_promise_of_the_threat_model_names_tests_that_exist() {
    let page = fs::read_to_string(root().join("docs/security/threat-model.md")).unwrap();
    let model = page.split("\n## ").nth(1).filter(|section| section.starts_with("Guarantees")).unwrap();
    let sources = sources();
    let exists = |name: &str| {
        // The agent's container tests are rows of a table, and property tests have parameters.
        let forms = [format!("fn {name}("), format!("(\"{name}\", |world|")];
        sources.iter().any(|(_, text)| forms.iter().any(|form| text.contains(form)))
    };
    let promises: Vec<&str> = model.lines().filter_map(|line| line.strip_prefix("- ")).collect();
    assert!(promises.len() > 10, "the test must see the promises");
    let is_covered = |promise: &str| {
        let mut rows = include_str!("guarantees.txt").lines().filter_map(|row| row.rsplit_once(" | "));
        rows.any(|(text, tests)| text == promise && tests.split(", ").all(exists))
    };
    let uncovered: Vec<String> =
        promises.into_iter().filter(|row| !is_covered(row)).map(str::to_owned).collect();
    fail_if_any("promises without their tests", &uncovered);
}
