//! Reads the routes and operator calls of master and agent from their source code, so that no test can forget a new one.

use std::fs;

use crate::OrFail;
use crate::docs::repository;

/// Paths of all routes of `master` or `agent`.
#[track_caller]
pub fn paths_of(server: &str) -> Vec<String> {
    let file = repository().join(server).join("src/api/routes.rs");
    let text = fs::read_to_string(&file).or_fail(file.display());
    let table = text.split_once("const ROUTES").and_then(|(_, rest)| rest.split_once("];"));
    let (table, _) = table.or_fail(format!("the table in {}", file.display()));
    let paths: Vec<String> = table
        .lines()
        .filter_map(|line| line.trim().strip_prefix("(\"")?.split_once('"'))
        .map(|(path, _)| format!("/{path}"))
        .collect();
    let rows = table.matches("Route::").count();
    assert!(
        rows > 10 && paths.len() == rows,
        "{} of {rows} rows of {} are read",
        paths.len(),
        file.display()
    );
    paths
}

/// The names of the calls in `master.proto` or `agent.proto`.
#[track_caller]
pub fn calls_of(server: &str) -> Vec<String> {
    let text = fs::read_to_string(repository().join(format!("lib/wire/proto/mesos/v1/{server}.proto")))
        .or_fail(server);
    let call = text.split_once("message Call").and_then(|(_, rest)| rest.split_once("enum Type {"));
    let (names, _) = call.and_then(|(_, rest)| rest.split_once('}')).or_fail("the types of calls");
    let names = names.lines().filter_map(|line| Some(line.split_once(" = ")?.0.trim().to_owned()));
    let names: Vec<String> = names.filter(|name| name != "UNKNOWN" && !name.starts_with("//")).collect();
    assert!(names.len() > 20, "{names:?}");
    names
}
