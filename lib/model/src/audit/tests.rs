//! Tests of the search's filter, of the paths of entries, and of merging.

use wire::query::Query;

use super::*;

const NOW: i64 = 1_800_000_000_000;

fn parse(query: &str) -> Result<AuditFilter, InvalidInput> {
    let query = Query::parse(query);
    AuditFilter::parse(&|name| query.get(name), NOW)
}

/// An allowed entry from `who|action|target|summary`.
fn entry(text: &str) -> AuditEntry {
    let part = |index| text.split('|').nth(index).filter(|part| !part.is_empty()).map(str::to_owned);
    AuditEntry {
        time: format_millis(NOW - 60_000),
        who: part(0),
        action: part(1).unwrap(),
        target: part(2),
        summary: part(3),
        allowed: true,
        ..AuditEntry::default()
    }
}

fn is_found(query: &str, entry: &AuditEntry) -> bool {
    parse(query).unwrap().select(entry.clone(), &Some).is_some()
}

#[test]
fn paths_of_earlier_entries_are_read_from_summary_target_and_url() {
    for (text, expected) in [
        ("|LAUNCH_NESTED_CONTAINER_SESSION|c1.c2|run a command in /shop/web", "/shop/web"),
        ("|LAUNCH_NESTED_CONTAINER_SESSION|c1.c2|run a command in /shop report", "/shop report"),
        ("|POST /api/forward|c1|forward to /shop/db:5432", "/shop/db"),
        ("|PUT /v2/groups/|/, /shop/a, /blog/b and 3 more", "/blog/b,/shop/a"),
        ("|PUT /v2/apps/shop/../blog/b|/blog/b", "/blog/b"),
        ("|POST /v2/apps//shop/web/restart", "/shop/web"),
        ("|DELETE /v2/apps/shop%2Fweb/tasks/t1", "/shop/web"),
        ("|DELETE /v2/pods/shop/p::instances", "/shop/p"),
        ("|PUT /secrets/shop/password", "/shop/password"),
        ("|PATCH /access/tokens||create login 1 for anna edit /shop, invited by ops", "/shop"),
        ("|POST /access|grant team:shop view /blog", "/blog"),
        ("|POST /access|grant anna admin /", ""),
        (r#"|POST /access|policy /blog: {"host_paths":["a /shop"]}"#, "/blog"),
        (r#"|POST /access|team shop: add ["anna"], remove []"#, "/shop"),
        (r#"|POST /access/teams|update team shop add=["anna"]"#, "/shop"),
        ("|UPDATE_QUOTA|shop, eng/web", "/eng/web,/shop"),
        ("|POST /volumes|move /shop/data, move shop_db#data#1f", "/shop/data,/shop/db"),
        ("|POST /volumes|backup target /shop/backups", ""),
        ("tepui:server|KILL|f1, shop_web.instance-1f._app.1", "/shop/web"),
        ("bob|KILL|f1, shop_web.instance-1f._app.1", ""),
        ("bob|SUBSCRIBE|f1, my /shop|register a framework at /blog", "/blog"),
        ("|SIGN_IN|/shop", ""),
    ] {
        assert_eq!(paths::of(&entry(text)).join(","), expected, "{text}");
    }
    let job = AuditEntry { server: "chronos".to_owned(), ..entry("|PUT /scheduler/job/x|team shop") };
    assert!(paths::of(&job).is_empty());
}

#[test]
fn filter_matches_user_path_time_and_words() {
    let change = entry("anna|PUT /v2/apps/shop/web|/shop/web");
    let exactly = format!("since={0}&until={0}", change.time);
    for query in
        ["", "user=anna", "path=shop/", "path=/shop/web", "path=/", "since=2m", "until=30s", &exactly]
    {
        assert!(is_found(query, &change), "{query}");
    }
    for query in ["user=ann", "path=/sho", "path=/shop/web/x", "since=30s", "until=2m", "state=refused"] {
        assert!(!is_found(query, &change), "{query}");
    }
    assert!(is_found("q=ANNA+put", &change) && !is_found("q=anna+delete", &change));
}

#[test]
fn routine_calls_are_hidden_by_default() {
    for (text, is_shown) in [
        ("tepui:server|ACCEPT|f1, t1|launch /shop/web", false),
        ("anna|ACCEPT|f1, t1|run a one-off container at /shop", true),
        ("marathon|KILL|f1, t1", false),
        ("tepui:server|SUBSCRIBE|f1, marathon", false),
        ("anna|SUBSCRIBE|f1, tepui run: sh", false),
        ("anna|SUBSCRIBE|f1, Spark", true),
        ("anna|TEARDOWN|f1", true),
        ("tepui:server|POST /claims|/shop/web", false),
        ("anna|POST /claims|release host:shop.example", true),
        ("tepui:server|POST /cluster/tokens|agent token 1", true),
        ("anna|ATTACH_CONTAINER_INPUT|c1.c2|send input to /shop/web", false),
        ("anna|ATTACH_CONTAINER_INPUT|c1.c2|attach to /shop/web", true),
    ] {
        let refused = AuditEntry { allowed: false, ..entry(text) };
        assert_eq!(is_found("", &entry(text)), is_shown, "{text}");
        assert!(is_found("state=all", &entry(text)) && is_found("", &refused), "{text}");
    }
    assert!(!is_found("", &AuditEntry { status: Some(202), ..entry("anna|TEARDOWN|f1") }));
}

#[test]
fn filters_are_checked_and_survive_a_query() {
    let long = format!("user={}", "x".repeat(MAX_TEXT + 1));
    for query in
        ["since=soon", "limit=0", "limit=1001", "path=/shop/*", "since=1h&until=2h", "state=x", &long]
    {
        assert!(parse(query).is_err(), "{query}");
    }
    for query in ["", "user=a%26b&path=shop&since=9999weeks&until=1e30&q=x+y&state=all&limit=7"] {
        let filter = parse(query).unwrap();
        assert_eq!(parse(&filter.to_query()).unwrap(), filter);
    }
}

#[test]
fn merged_results_are_limited_and_name_what_is_missing() {
    let filter = parse("user=anna&limit=2").unwrap();
    let source =
        |host: &str, component| LogSource { host: host.to_owned(), address: String::new(), component };
    let at = |second: i64, text| AuditMatch {
        entry: AuditEntry { time: format_millis(second * 1000), ..entry(text) },
        ..AuditMatch::default()
    };
    let mut all = AuditResults::default();
    let entries = vec![at(3, "anna|third"), at(1, "anna|first")];
    all.add(&source("m1", "master"), Ok(AuditResults { entries, ..all.clone() }), &filter);
    assert!(!all.has_more);
    let entries = vec![at(2, "anna|second")];
    all.add(&source("a1", "agent"), Ok(AuditResults { entries, ..AuditResults::default() }), &filter);
    for component in ["master", "marathon"] {
        all.add(&source("m2", component), Err(SearchFailure::NoAnswer), &filter);
    }
    let rows: Vec<_> = all.entries.iter().map(|found| found.host.as_str()).collect();
    assert_eq!((rows, all.has_more), (vec!["m1", "a1"], true));
    let missing: Vec<String> = all.missing.iter().map(ToString::to_string).collect();
    assert_eq!(missing, ["m2 (master, marathon): doesn't answer, so its entries are missing"]);
}
