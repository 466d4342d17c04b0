//! Commands don't take a failed read for an answer; see `lib/client/src/reads.rs`.

use super::*;

const CLIENTS: [&str; 5] =
    ["cli/src/", "clients/commands/src/", "lib/client/src/", "lib/command_line/src/", "clients/stack/src/"];
/// Code that copies streams of bytes, where an error means that the other side has closed.
const STREAMS: [&str; 2] =
    ["clients/commands/src/container_io/", "clients/commands/src/run/session/streams.rs"];
/// Calls whose own error is not that of a request.
const NO_REQUESTS: [&str; 6] =
    ["timeout(", "timeout_at(", ".leader()", ".changed()", "sender.send(", "spawn_blocking("];
const DISCARDS: [&str; 6] = ["ok()", "unwrap_or(", "unwrap_or_default(", "is_ok", "is_err()", "map_or"];

/// The statements that drop the error of what they await, without their spaces.
fn discards(text: &str) -> Vec<String> {
    let mut code = String::new();
    for (_, line) in product(text) {
        let outside_strings: String = line.split('"').step_by(2).collect();
        code.extend(outside_strings.split("//").next().unwrap_or_default().split_whitespace());
    }
    code.split([';', '{', '}']).filter(|statement| is_discard(statement)).map(str::to_owned).collect()
}

fn is_discard(statement: &str) -> bool {
    if NO_REQUESTS.iter().any(|call| statement.contains(call)) {
        return statement.contains(".await.ok()?.ok()");
    }

    let mut calls = statement.split(".await.").skip(1);
    let mut conditions = statement.trim_end_matches("else").split("&&");
    calls.any(|call| {
        call.starts_with("unwrap_or_else(|_|") || DISCARDS.iter().any(|name| call.starts_with(name))
    }) || conditions.any(|condition| condition.contains("letOk(") && condition.ends_with(".await"))
}

#[test]
fn discards_are_recognised() {
    for code in [
        "master.get(\"/{id}\")\n    .await\n    .unwrap_or_default();",
        "let Ok(apps) = read().await else { return };",
        "if let Ok(app) = read().await && app.runs {}",
        "timeout(LIMIT, read()).await.ok()?.ok()",
    ] {
        assert_eq!(discards(code).len(), 1, "{code}");
    }
    for code in
        ["read().await.if_supported()?.unwrap_or_default();", "decoration(read().await) // .await.ok()"]
    {
        assert!(discards(code).is_empty(), "{code}");
    }
}

#[test]
fn clients_discard_no_failed_reads() {
    let mut violations = Vec::new();
    for (name, text) in sources() {
        let is_in = |prefixes: &[&str]| prefixes.iter().any(|prefix| name.starts_with(prefix));
        if is_in(&CLIENTS) && !is_in(&STREAMS) && !is_test(&name) {
            violations.extend(discards(&text).iter().map(|statement| format!("{name}: {statement}")));
        }
    }
    fail_if_any(
        "pass the error on, or use `client::Optional`, `warn_if_unknown` or `client::decoration`",
        &violations,
    );
}
