//! Definitions of jobs, as users send them to the Chronos scheduler.

use std::collections::BTreeMap;

use chronos::api::Refusal;
use chronos::api::schema::{Defaults, read_body, read_job};
use chronos::logic::{Effect, Event, JobName, Request, Settings, State, StoredState, Time};
use serde_json::Value;

/// A day in July 2026.
const NOW: Time = Time::from_millis(1_782_900_000_000);

/// A job is either accepted or refused with an error for the user. An accepted one can be read through the API, and
/// sending that response back changes nothing. The next leader can read all records.
pub(crate) fn job(data: &[u8]) {
    let (mut state, mut effects) = (State::new(Settings::default()), Vec::new());
    let stored = StoredState { epoch: 1, ..StoredState::default() };
    state.step(
        model::Moment::from_micros(NOW.millis() * 1000),
        Event::Elected(Box::new(stored)),
        &mut effects,
    );
    let name = match read_body(data).and_then(|body| put(&mut state, &body, &mut effects)) {
        Ok(name) => name,
        Err(refusal) => {
            assert_eq!(refusal.status, 400, "{refusal:?}");
            return;
        }
    };
    let answer = shown(&state, &name);
    put(&mut state, &answer, &mut effects).expect("an answer can be sent back");
    assert_eq!(shown(&state, &name), answer);
    read_records(&effects);
}

fn put(state: &mut State, body: &Value, effects: &mut Vec<Effect>) -> Result<JobName, Refusal> {
    let (name, definition) = read_job(body, &Defaults::default(), NOW)?;
    let request = Request::Put(name.clone(), Box::new(definition));
    state.step(model::Moment::from_micros(NOW.millis() * 1000), Event::Request(1, request), effects);
    let answer = effects.iter().rev().find_map(|effect| match effect {
        Effect::Respond(_, answer) => Some(answer.clone()),
        _ => None,
    });
    answer.expect("each request is answered")?;
    Ok(name)
}

fn shown(state: &State, name: &JobName) -> Value {
    let view = state.view();
    view.job_json(name, view.jobs.get(name).expect("the job is there"))
}

/// Written records can be read again and are the same.
fn read_records(effects: &[Effect]) {
    let (mut written, mut disk) = (StoredState::default(), BTreeMap::new());
    for effect in effects {
        let Effect::Store(change) = effect else { continue };
        match change.content() {
            Some(content) => drop(disk.insert(change.key(), content)),
            None => drop(disk.remove(&change.key())),
        }
        written.apply(change.clone());
    }
    let records = disk.iter().map(|(key, content)| (key.as_str(), content.as_slice()));
    assert_eq!(StoredState::read(written.epoch, records), Ok(written));
}
