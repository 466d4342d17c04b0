//! Prints how definitions are read: `read_definition app|group FILE…` prints a line of JSON for each file, with the
//! status of the response, and either the apps as they are stored or the errors.

use std::process::ExitCode;

use marathon::api::Refusal;
use marathon::api::change::{create_app, create_group};
use marathon::api::json::Embed;
use marathon::api::schema::{Cluster, read_body};
use marathon::logic::{Effect, Event, PathId, Request, Settings, State};
use model::Moment;
use serde_json::{Value, json};

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let (is_group, files) = match args.split_first() {
        Some((kind, files)) if kind == "app" || kind == "group" => (kind == "group", files),
        _ => {
            eprintln!("usage: read_definition app|group FILE…");
            return ExitCode::from(2);
        }
    };
    for file in files {
        let answer = match std::fs::read(file) {
            Ok(body) => answer(&body, is_group).unwrap_or_else(
                |Refusal { status, body, .. }| json!({"file": file, "status": status, "answer": body}),
            ),
            Err(error) => json!({"file": file, "error": error.to_string()}),
        };
        println!("{answer}");
    }
    ExitCode::SUCCESS
}

/// Creates the app or group in an empty cluster whose agents have all features.
fn answer(body: &[u8], is_group: bool) -> Result<Value, Refusal> {
    let cluster = Cluster { role: "*".to_owned(), ..Cluster::default() };
    let mut state = State::new(Settings::default(), 1);
    let (view, body) = (state.view(), read_body(body)?);
    let change = if is_group {
        create_group(&view, &cluster, None, &body)?
    } else {
        create_app(&view, &cluster, &body)?
    };
    let (now, mut out) = (Moment::ZERO, Vec::new());
    state.step(now, Event::Request(1, Request::Change(change)), &mut out);
    for effect in out {
        if let Effect::Respond(_, Err(error)) = effect {
            return Err(error.into());
        }
    }
    let view = state.view();
    let root = PathId::root();
    let apps = view.apps_below(&root);
    let apps: Vec<Value> = apps.filter_map(|(id, ..)| view.app_json(now, id, Embed::default())).collect();
    Ok(json!({"status": 201, "apps": apps}))
}
