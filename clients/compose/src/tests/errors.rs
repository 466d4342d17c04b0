//! Invalid projects and the limits.

use super::Case;

#[test]
fn all_errors_are_reported_once_with_file_and_line() {
    let text = "services:
  a:
    imgae: a
    depends_on: [b, c]
    env_file: a.env
  b:
    image: ${TAG:?choose one}
    links: [a]
    volumes:
      - $DATA:/data
      - data:/other
    mem_limit: much
    mem_limit: 1g";
    let expected = r#"a.env:3: the closing quote is missing
compose.yaml:3: services.a: unknown key "imgae"; did you mean "image"?
compose.yaml:4: services.a: depends on the undefined service "c"
compose.yaml:7: the required variable TAG has no value: choose one
compose.yaml:8: dependency cycle: a -> b -> a
compose.yaml:10: services.b.volumes: expected [SOURCE:]TARGET[:OPTIONS], found ":/data" (the variable "DATA" is not set)
compose.yaml:11: services.b: undefined volume "data"; declare it under the top-level key volumes, or start a path with ./
compose.yaml:12: services.b.mem_limit: expected a size such as 512m or 2g, found "much"
compose.yaml:13: the key "mem_limit" is already defined on line 12"#;
    assert_eq!(Case::new(text).file("a.env", "A='1\n2'\nB=\"secret").errors(), expected);
}

fn assert_one_error(case: &Case, part: &str) {
    let errors = case.errors();
    assert!(errors.contains(part) && errors.lines().count() == 1, "expected {part}: {errors}");
}

#[test]
fn each_mistake_gives_one_message() {
    for (keys, part) in [
        ("ports: ['70000:80']", "ports up to 65535"),
        ("ports: [1-2:3-5]", "equal length"),
        ("ports: ['localhost:1:1']", "an IP address"),
        ("ports: [{published: 1}]", "\"target\" is missing"),
        ("ports: 80", "expected a list"),
        ("environment: [a: b]", "NAME=VALUE"),
        ("command: a 'b", "closing ' is missing"),
        ("user: '${a b}'", "invalid variable"),
        ("healthcheck: {test: [curl]}", "CMD-SHELL"),
        ("stop_grace_period: 10", "a duration"),
        ("network_mode: host, networks: [default]", "are mutually exclusive"),
        ("container_name: a, scale: 2", "container_name"),
        ("cpus: 1, deploy: {resources: {limits: {cpus: 2}}}", "differ"),
        ("secrets: [s]", "undefined secret"),
        ("env_file: none", "failed to read /shop/none"),
        ("extends: b", "no service \"b\""),
        ("extends: {file: none, service: b}", "failed to read /shop/none"),
        ("mesos: {}", "mesos-compose"),
    ] {
        assert_one_error(&Case::service(keys), part);
    }
    for (text, part) in [
        (&b""[..], "compose.yaml: the file defines no services"),
        (b"[]", "expected a mapping"),
        (b"services:\n\ta:\n\t\timage: a", "not tabs"),
        (b"services:\n  a:\n    image: gr\xfcn", "compose.yaml:3: the text is not valid"),
        (b"services: {a: {image: a, links: [b]}, b: {profiles: [p]}}", "no active profile"),
        (b"services: {a: }", "\"image\" is missing"),
        (b"services: {a b: {image: a}}", "invalid name"),
        (b"services: &a {a: *a}", "its own anchor"),
        (b"{services: {a: {image: a, volumes: ['v:/v']}}, volumes: [v]}", "volumes: expected a mapping"),
        (b"include: ['https://example.com/a.yaml']", "remote files"),
    ] {
        assert_one_error(&Case::new(text), part);
    }
}

#[test]
fn no_break_spaces_and_json_comments_are_named_as_the_cause() {
    for (text, part) in [
        ("services:\n  a:\u{a0}\n    image: a", ":2: invalid syntax: a no-break space"),
        ("services:\u{a0}\n\n  a:\n    image: a", ":1: invalid syntax: a no-break space"),
        ("services:\n  a:\n    user: b\n    image:\u{202f}a", ":4: invalid syntax: a no-break space"),
        ("services:\n  a:\n    image:\u{a0}a", "; a no-break space"),
        ("services:\n  a:\n    image\u{a0}: a", "; a no-break space"),
        ("// a\n{\"services\": {}}", ":1: invalid syntax: JSON has no comments"),
        ("{\n\"services\": {} // a\n}", ":2: invalid syntax: JSON has no comments"),
        ("{\"services\": {},\n/* a */\n\"name\": \"a\"}", "; JSON has no comments"),
        // Neither is the cause here.
        ("x-a: 'a:\u{a0}b // c'\nservices: a: b", ":2: invalid syntax: mapping values"),
    ] {
        assert_one_error(&Case::new(text), part);
    }
}

fn lines(count: usize, line: fn(usize, usize) -> String) -> String {
    (0..count).map(|index| line(index, index + 1) + "\n").collect()
}

#[test]
fn cycles_and_deep_nesting_are_refused() {
    let case = Case::new("include: [b.yaml]").file("b.yaml", "\ninclude: [./compose.yaml]");
    assert_eq!(case.errors(), "b.yaml:2: include forms a cycle: compose.yaml -> b.yaml -> compose.yaml");
    assert_one_error(&Case::new("services: {a: {extends: b}, b: {extends: a}}"), "cycle: a -> b -> a");
    assert_one_error(&Case::service("extends: {file: compose.yaml, service: a}"), "cycle: a -> a");
    for text in [
        "[".repeat(100) + &"]".repeat(100),
        "a0: &a0 1\n".to_owned() + &lines(100, |this, next| format!("a{next}: &a{next} [*a{this}]")),
        format!("name: {}{}", "${A:-".repeat(100), "}".repeat(100)),
        "services:\n".to_owned() + &lines(100, |this, next| format!("  s{this}: {{extends: s{next}}}")),
    ] {
        assert!(Case::new(text).errors().contains("more than 64 levels deep"));
    }
}

#[test]
fn small_mappings_count_against_the_memory_limit() {
    // Each list doubles the one before it, to 130,000 mappings in all.
    let aliases = lines(16, |this, next| format!("x-{next}: &a{next} [*a{this}, *a{this}]"));
    assert_one_error(&Case::new(format!("x-0: &a0 {{a: b}}\n{aliases}")), "too large");
}

#[test]
fn exponential_growth_is_refused() {
    let seed = "x".repeat(10_000);
    let aliases = lines(40, |this, next| format!("a{next}: &a{next} [*a{this}, *a{this}]"));
    assert_one_error(&Case::new(format!("a0: &a0 {seed}\n{aliases}")), "too large");
    assert_one_error(
        &Case::service("").file(".env", format!("A={seed}\n{}", "A=$A$A\n".repeat(40))),
        "too large",
    );
    let mut case = Case::new("include: ['0']").file("20", "services: {}");
    for level in 0..20 {
        case = case.file(&level.to_string(), format!("include: ['{0}', '{0}']", level + 1));
    }
    assert_one_error(&case, "too many includes");
    assert_one_error(&Case::new(vec![b' '; crate::MAX_FILE_SIZE + 1]), "larger than 16 MB");
}
