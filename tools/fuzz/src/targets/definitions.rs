//! Definitions of apps, pods and groups, as users send them to the Marathon scheduler.

use marathon::api::Refusal;
use marathon::api::change::{Update, create_app, create_pod, update_app, update_group, update_pod};
use marathon::api::json::Embed;
use marathon::api::schema::{Cluster, read_body};
use marathon::logic::{Change, Effect, Event, PathId, Request, Settings, State, View};
use model::Moment;

use super::choice;

/// The first byte `g` selects a group, `p` a pod, any other byte an app. The definition is either accepted or refused with an
/// error for the user. An accepted one can be read through the API, and sending that response back changes nothing.
pub(crate) fn definition(data: &[u8]) {
    let Some((kind, body)) = choice(data) else { return };
    let cluster = Cluster {
        role: "*".to_owned(),
        default_network: Some("blue".to_owned()),
        networks: None,
        ..Cluster::default()
    };

    let mut state = State::new(Settings::default(), 1);
    match change(&state.view(), &cluster, kind, body) {
        Ok(change) => apply(&mut state, change),
        Err(refusal) => {
            assert!([400, 404, 409, 422].contains(&refusal.status), "{refusal:?}");
            assert!(refusal.body["message"].is_string(), "{refusal:?}");
        }
    }

    let view = state.view();
    for (id, _, goal) in view.apps_below(&PathId::root()) {
        let answer = view.app_json(Moment::ZERO, id, Embed::SINGLE).expect("the app is there");
        let same = update_app(&view, &cluster, id, &answer, Update { partial: true, create: false });
        let target = same.expect("an answer can be sent back").apps.remove(id).and_then(|app| app.target);
        let target = target.expect("the app stays");
        assert_eq!((&target.spec, target.count), (&*goal.spec, goal.count), "{answer}");
    }

    for (id, _, goal) in view.pods_below(&PathId::root()) {
        let answer = view.pod_json(id, goal);
        let same = update_pod(&view, &cluster, id, &answer).expect("an answer can be sent back");
        let target = same.apps.into_values().next().and_then(|pod| pod.target).expect("the pod stays");
        assert_eq!((&target.spec, target.count), (&*goal.spec, goal.count), "{answer}");
    }
}

fn change(view: &View, cluster: &Cluster, kind: usize, body: &[u8]) -> Result<Change, Refusal> {
    let body = read_body(body)?;
    match u8::try_from(kind) {
        Ok(b'g') => update_group(view, cluster, None, &body),
        Ok(b'p') => create_pod(view, cluster, &body),
        _ => create_app(view, cluster, &body),
    }
}

/// The scheduler's logic may still refuse the change.
fn apply(state: &mut State, change: Change) {
    let mut effects = Vec::new();
    state.step(Moment::ZERO, Event::Request(1, Request::Change(change)), &mut effects);
    assert!(effects.iter().any(|effect| matches!(effect, Effect::Respond(1, _))), "each request is answered");
}
