//! Encodings, scalars, variables and the short syntax.

use serde_json::json;

use super::{Case, yaml};
use crate::{is_compose, parse, translate};

#[test]
fn encodings_and_line_endings_do_not_matter() {
    let text = "services:\r\n  a:\r\n    image:\tgrün\r\n    command:\r\n    - |\r\n      x\r\n      y\r\n";
    let marked = format!("\u{feff}{text}");
    let utf16 =
        |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
    for bytes in
        [marked.clone().into_bytes(), utf16(&marked, u16::to_le_bytes), utf16(&marked, u16::to_be_bytes)]
    {
        let expected = json!({"image": "grün", "command": ["x\ny\n"], "networks": {"default": null}});
        assert_eq!(Case::new(bytes).at("/services/a"), expected);
    }

    for (bytes, line) in [(utf16(text, u16::to_le_bytes), 1), ([text.as_bytes(), b"# gr\xfcn\n"].concat(), 8)]
    {
        let errors = Case::new(bytes).errors();
        assert!(
            errors.contains(&format!(":{line}")) && errors.contains("save the file as UTF-8"),
            "{errors}"
        );
    }
}

#[test]
fn scalars_use_compose_types() {
    let read = yaml(
        "[no, 22:22, 022, 08, 0x1F, 1_000, 1.10, -2, TRUE, ~, '1', !!str 1, 1.2.3, 99999999999999999999]",
    );
    let expected = json!([
        "no",
        "22:22",
        18,
        8,
        31,
        1000,
        1.1,
        -2,
        true,
        null,
        "1",
        "1",
        "1.2.3",
        "99999999999999999999"
    ]);
    assert_eq!(read, expected);
    let merged = yaml("[&a {x: 1, y: 1}, &b {y: 2, z: 2}, {x: 3, <<: [*a, *b]}]");
    assert_eq!(merged[2], json!({"x": 3, "y": 1, "z": 2}));
}

#[test]
fn invalid_yaml_that_compose_accepts_is_read() {
    assert_eq!(yaml("ä: 'b'#c\nd: [-, e, -]#f"), json!({"ä": "b", "d": ["-", "e", "-"]}));
}

#[test]
fn json_values_keep_their_line_numbers() {
    let documents =
        parse("a.json", b"{\n\t\"a\": [\n\t\t1,\n\t\t{\"b\":\"\\ud83d\\ude00\\/\"}\n\t]\n}").unwrap();
    assert_eq!(documents[0].to_json(), json!({"a": [1, {"b": "😀/"}]}));
    for (pointer, at) in [("/a/0", "a.json:3"), ("a[1].b", "a.json:4"), ("/a(7)/b", "a.json:2")] {
        assert_eq!(documents[0].nearest(pointer).at.to_string(), at);
    }
}

#[test]
fn variables_are_substituted_once() {
    let words = "'$SET.x', '${EMPTY:-d}', '${EMPTY-d}', '${NO:-${NO-{d}}}', '${SET:+p}', '${EMPTY:+p}', '${SET:-${NO?}}', \
                 '$$SET', '5$', '$1', '$DOLLAR', '<$NO$NO>'";
    let case = Case::service(&format!("command: [{words}]")).file(".env", "SET=file\nEMPTY=");
    let case = case.variable("SET", "s").variable("DOLLAR", "$SET");
    let expected = json!(["s.x", "d", "", "{d}", "p", "", "s", "$$SET", "5$$", "$$1", "$$SET", "<>"]);
    assert_eq!(case.at("/services/a/command"), expected);
    assert_eq!(case.warnings(), "compose.yaml:1: the variable NO is not set; using an empty string");
}

#[test]
fn removal_needs_no_env_file_and_no_variable_of_a_secret() {
    let mut case = Case::new(
        "{services: {a: {image: a, env_file: .env, secrets: [s]}}, secrets: {s: {environment: S}}}",
    );
    assert!(case.errors().contains("failed to read /shop/.env"));

    case.options.starts_nothing = true;
    let project = case.load().unwrap();
    for is_for_removal in [false, true] {
        let options = translate::Options { is_for_removal, ..translate::Options::default() };
        assert_eq!(translate::translate(&project, &options).is_ok(), is_for_removal);
    }
}

#[test]
fn environment_overrides_env_files() {
    let lines = "\u{feff}# x\r\nexport A = two words # x\r\nB='$A\\n'\nC=\"$A\\t\\\"\\$A\nx\" # x\nD: p#q\nHOME\nNO\nOWN=file";
    let keys = "env_file: [one, {path: two, format: raw}, {path: none, required: false}], environment: [OWN=own, UNSET]";
    let case = Case::service(keys).file("one", lines).file("two", "RAW=\"$A\"");
    let expected = json!({
        "A": "two words", "B": "$$A\\n", "C": "two words\t\"$$A\nx", "D": "p#q", "HOME": "/home/user",
        "OWN": "own", "RAW": "\"$$A\"", "UNSET": null,
    });
    assert_eq!(case.at("/services/a/environment"), expected);
}

#[test]
fn short_syntax_expands_to_long_syntax() {
    for (key, short, long) in [
        ("command", r#""a 'b c' \"\" d\\ e $$(f g)""#, "[a, b c, '', d e, $$(f g)]"),
        ("entrypoint", "''", "[]"),
        ("dns", "192.0.2.1", "[192.0.2.1]"),
        ("labels", "[a=b=c, d]", "{a: b=c, d: ''}"),
        ("extra_hosts", "{b: '[::1]', a: [192.0.2.1]}", "[a=192.0.2.1, 'b=::1']"),
        (
            "healthcheck",
            "{test: x, interval: 90s, timeout: .5s}",
            "{test: [CMD-SHELL, x], interval: 1m30s, timeout: 500ms}",
        ),
        ("mem_limit", "1.5 GiB", "'1610612736'"),
        ("read_only", "'yes'", "true"),
        ("ulimits", "{a: '1', b: {soft: -1, hard: 2}}", "{a: 1, b: {soft: -1, hard: 2}}"),
        ("ports", "['[::1]::53/UDP']", "[{host_ip: '::1', target: 53, protocol: udp, mode: ingress}]"),
        ("ports", "[1-2:3]", "[{published: 1-2, target: 3, protocol: tcp, mode: ingress}]"),
        (
            "volumes",
            "['../x/:/y/:ro,z']",
            "[{type: bind, source: /x, target: /y, read_only: true, bind: {selinux: z}}]",
        ),
        ("volumes", "[~/x:/y]", "[{type: bind, source: /home/user/x, target: /y, bind: {}}]"),
        ("volumes", "[/y]", "[{type: volume, target: /y, volume: {}}]"),
        ("devices", "[/dev/a]", "[{source: /dev/a, target: /dev/a, permissions: rwm}]"),
    ] {
        assert_eq!(
            Case::service(&format!("{key}: {short}")).at(&format!("/services/a/{key}")),
            yaml(long),
            "{short}"
        );
    }
    assert_eq!(Case::service("ports: [10-11:20-21]").at("/services/a/ports/1/published"), "11");
}

#[test]
fn declared_resources_get_their_names_and_absolute_paths() {
    let case = Case::new(
        "services: {a: {image: a, volumes: ['v:/v', 'w:/w'], secrets: [s]}}
volumes: {v: {driver: local, driver_opts: {o: bind, device: ./v}}, w: {external: {name: old}}}
secrets: {s: {file: s.txt}}",
    );
    assert_eq!(case.at("/volumes/v/driver_opts/device"), "/shop/v");
    assert_eq!(case.at("/volumes/w"), json!({"external": true, "name": "old"}));
    assert_eq!(case.at("/secrets/s"), json!({"file": "/shop/s.txt", "name": "shop_s"}));
    assert_eq!(case.at("/services/a/secrets/0/target"), "/run/secrets/s");
}

#[test]
fn a_command_ends_at_a_shell_operator_with_a_warning() {
    let case = Case::service("command: migrate && serve");
    assert_eq!(case.at("/services/a/command"), json!(["migrate"]));
    assert!(case.warnings().contains("services.a.command: everything from the unquoted & on is ignored"));
}

#[test]
fn version_1_is_upgraded() {
    let text = "db: {image: a, net: host, log_driver: none, volumes: ['data:/data']}";
    let case = Case::new(text);
    assert_eq!(case.at("/services/db/network_mode"), "host");
    assert_eq!(case.at("/services/db/logging/driver"), "none");
    assert_eq!(case.at("/volumes/data/name"), "shop_data");
    assert!(case.warnings().contains("version 1"));
    assert!(is_compose(&parse("", text.as_bytes()).unwrap()[0]));
    assert!(!is_compose(&parse("", b"{id: a, container: {image: a}}").unwrap()[0]));
}

#[test]
fn the_dialect_of_mesos_compose_is_read_with_warnings() {
    let case = Case::service(
        "network: default, network_mode: user, ports: [80/http], deploy: {resources: {limits: {memory: 2}}}",
    );
    assert_eq!(case.at("/services/a/deploy/resources/limits/memory"), "2097152");
    assert_eq!(case.at("/services/a/ports/0/protocol"), "tcp");
    assert_eq!(case.warnings().lines().count(), 4);
}
