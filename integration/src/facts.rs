//! Reads the compatibility tables in `integration/facts`.

use std::fs;

use crate::OrFail;
use crate::docs::repository;

/// The rows of a table with these columns. Fails the test if the table is missing, empty or malformed.
#[track_caller]
pub fn rows<const N: usize>(name: &str, columns: [&str; N]) -> Vec<[String; N]> {
    let path = repository().join("integration/facts").join(name);
    let text = fs::read_to_string(&path).or_fail(format!("reading {}", path.display()));
    let mut lines = text.lines();
    assert_eq!(lines.next(), Some(columns.join("\t").as_str()), "the header of {name}");
    let parse = |line: &str| {
        let cells: Vec<String> = line.split('\t').map(str::to_owned).collect();
        <[String; N]>::try_from(cells).or_fail(format!("a row of {name} must have {N} columns"))
    };
    let rows: Vec<[String; N]> = lines.map(parse).collect();
    assert!(!rows.is_empty(), "{name} has no rows");
    rows
}

/// The names that a table with the columns `daemon` and `name` lists for `master` or `agent`.
#[track_caller]
pub fn names_of(table: &str, daemon: &str) -> Vec<String> {
    let mut names = Vec::new();
    for [owner, name] in rows(table, ["daemon", "name"]) {
        assert!(["master", "agent", "both"].contains(&owner.as_str()), "{table}: unknown daemon '{owner}'");
        if owner == daemon || owner == "both" {
            names.push(name);
        }
    }
    names
}
