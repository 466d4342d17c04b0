//! Runs the scripted scenarios in `scenarios/*.txt`, and compares the results with the golden text there. `UPDATE=1
//! cargo nextest run -p simulation` rewrites the results.

use std::fs;
use std::path::Path;

use crate::scenario::Scenario;

/// Runs a scenario. Returns its text with the actual results.
fn run(scenario: &str) -> String {
    let mut runner = Scenario::new();
    runner.take_lines();
    let mut text = String::new();
    for line in scenario.lines() {
        if let Some(command) = line.strip_prefix("> ") {
            text += line;
            text.push('\n');
            runner.command(command.trim());
            for actual in runner.take_lines() {
                text += &actual;
                text.push('\n');
            }
        } else if line.starts_with('#') || line.is_empty() {
            text += line;
            text.push('\n');
        }
    }
    text
}

#[test]
fn scenarios_match_their_golden_text() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
    let update = std::env::var_os("UPDATE").is_some();
    let mut files: Vec<_> = fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    assert!(files.len() >= 20, "only {} stories in {}", files.len(), directory.display());
    let mut wrong = Vec::new();
    for path in &files {
        let expected = fs::read_to_string(path).unwrap();
        let actual = run(&expected);
        if update && expected != actual {
            fs::write(path, &actual).unwrap();
        } else if expected != actual {
            wrong.push(format!("{}\n{}", path.display(), difference(&expected, &actual)));
        }
    }
    assert!(wrong.is_empty(), "{}\nUPDATE=1 rewrites them", wrong.join("\n\n"));
}

fn difference(expected: &str, actual: &str) -> String {
    let (old, new): (Vec<_>, Vec<_>) = (expected.lines().collect(), actual.lines().collect());
    let same = old.iter().zip(&new).take_while(|(a, b)| a == b).count();
    let part = |lines: &[&str], sign: &str| {
        lines.iter().skip(same).take(8).map(|line| format!("{sign} {line}")).collect::<Vec<_>>().join("\n")
    };
    format!("line {}:\n{}\n{}", same + 1, part(&old, "-"), part(&new, "+"))
}
