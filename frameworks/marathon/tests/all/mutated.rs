//! Fuzz test: sends real definitions with odd values in random places, and texts that were cut or written in another
//! way. Each gets a response, which names the mistake if there is one.

use marathon::api::Refusal;
use marathon::api::change::{Update, create_app, create_pod, update_app, update_apps, update_group};
use marathon::api::schema::{Cluster, read_body};
use marathon::logic::{Change, PathId, Request, View};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use serde_json::{Value, json};

use crate::samples;
use crate::scheduler::{Scheduler, cluster};

/// The sample definitions that are valid JSON.
fn definitions() -> Vec<Value> {
    let bodies = samples::all().into_iter().map(|sample| read_body(&sample.body));
    bodies.filter_map(Result::ok).collect()
}

fn odd_values() -> Vec<Value> {
    let deep = (0..100).fold(json!(1), |inner, _| json!([inner]));
    let texts = [
        "",
        " ",
        "NaN",
        "-Infinity",
        "-1",
        "1e999",
        "0x10",
        "true",
        "/",
        "..",
        "\0",
        "a\nb",
        "${A}",
        "\u{202e}é",
    ];
    let others = [
        json!(null),
        json!(false),
        json!(0),
        json!(-1),
        json!(0.5),
        json!(1e308),
        json!(u64::MAX),
        json!(i64::MIN),
        json!([]),
        json!([null]),
        json!([[], {}]),
        json!({}),
        json!({"": null}),
        json!({"id": {"id": []}}),
        json!("long ".repeat(5000)),
        deep,
    ];
    texts.into_iter().map(Value::from).chain(others).collect()
}

/// JSON pointers to all parts of a value.
fn places(value: &Value, path: &str, found: &mut Vec<String>) {
    found.push(path.to_owned());
    match value {
        Value::Array(items) => {
            items.iter().enumerate().for_each(|(i, item)| places(item, &format!("{path}/{i}"), found));
        }
        Value::Object(fields) => {
            for (key, field) in fields {
                places(field, &format!("{path}/{}", key.replace('~', "~0").replace('/', "~1")), found);
            }
        }
        _ => {}
    }
}

fn put(value: &mut Value, place: &Index, odd: Value) {
    let mut found = Vec::new();
    places(value, "", &mut found);
    let path: &String = place.get(&found);
    *value.pointer_mut(path).unwrap() = odd;
}

type Way<'a> = &'a dyn Fn(&View) -> Result<Change, Refusal>;

/// Sends a body in all requests that accept definitions, and applies accepted changes.
fn send(scheduler: &mut Scheduler, cluster: &Cluster, body: &Value) {
    let put = Update { partial: true, create: true };
    let known = PathId::new("/known");
    let ways: [Way<'_>; 6] = [
        &|view| create_app(view, cluster, body),
        &|view| update_app(view, cluster, &known, body, put),
        &|view| update_app(view, cluster, &known, body, Update { partial: false, ..put }),
        &|view| update_apps(view, cluster, body, put),
        &|view| update_group(view, cluster, None, body),
        &|view| create_pod(view, cluster, body),
    ];
    for way in ways {
        match way(&scheduler.view()) {
            Ok(change) => drop(scheduler.request(Request::Change(Change { force: true, ..change }))),
            Err(refusal) => {
                assert!([404, 422].contains(&refusal.status), "{refusal:?} to {body}");
                let details = refusal.body["details"].as_array();
                let is_named = |detail: &Value| {
                    let starts = detail["path"].as_str().is_some_and(|path| path.starts_with(['/', '(']));
                    starts && detail["errors"].as_array().is_some_and(|errors| !errors.is_empty())
                };
                assert!(
                    refusal.status == 404 || details.is_some_and(|all| all.iter().all(is_named)),
                    "{refusal:?}"
                );
            }
        }
    }
}

fn scheduler() -> Scheduler {
    let mut scheduler = Scheduler::new();
    scheduler.post(json!({"id": "/known", "cmd": "run 1", "instances": 2})).unwrap();
    scheduler
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn unusual_values_are_accepted_or_reported(
        definition in select(definitions()),
        changes in proptest::collection::vec((any::<Index>(), select(odd_values())), 1..4),
    ) {
        let mut body = definition;
        for (place, odd) in changes {
            put(&mut body, &place, odd);
        }
        send(&mut scheduler(), &cluster(), &body);
    }

    #[test]
    fn truncated_json_is_accepted_or_reported_with_its_position(
        body in select(samples::all().into_iter().map(|sample| sample.body).collect::<Vec<_>>()),
        (start, end) in (any::<Index>(), any::<Index>()),
        inserted in select(vec![&b""[..], b",", b"}", b"\"", b"\\", b"\xff", b"\0", b"//", b"1e999", b"{\"id\":"]),
    ) {
        let (start, end) = (start.index(body.len() + 1), end.index(body.len() + 1));
        let text = [&body[..start.min(end)], inserted, &body[start.max(end)..]].concat();
        match read_body(&text) {
            Ok(body) => send(&mut scheduler(), &cluster(), &body),
            Err(refusal) => {
                let details = refusal.body["details"].as_str().unwrap_or_default();
                prop_assert!(refusal.status == 400 && (details.starts_with("line ") || details.contains("empty")));
            }
        }
    }

    #[test]
    fn equivalent_json_gives_the_same_app(definition in select(definitions()), way in 0..6) {
        let clean = serde_json::to_string_pretty(&definition).unwrap();
        let utf16 = |order: fn(u16) -> [u8; 2]| clean.encode_utf16().flat_map(order).collect::<Vec<u8>>();
        let text = match way {
            0 => clean.replace('\n', "\r\n").into_bytes(),
            1 => format!("\u{feff}{clean}").into_bytes(),
            2 => [&[0xFF, 0xFE][..], &utf16(u16::to_le_bytes)].concat(),
            3 => [&[0xFE, 0xFF][..], &utf16(u16::to_be_bytes)].concat(),
            4 => format!("\n\t {clean} \n\n").into_bytes(),
            _ => clean.replacen('{', "{\"id\": \"/first\", \"id\": 5,", usize::from(definition.get("id").is_some())).into_bytes(),
        };
        prop_assert_eq!(read_body(&text), Ok(definition));
    }
}
