//! Tests changes of secrets with the master's state, and what launches get.

use model::secrets::{SecretTarget, SecretUse, redact_task_info};
use model::{Moment, TaskState, Timestamp};
use security::access::Path;
use wire::v1;

use super::*;
use crate::logic::{Effect, Event, OperatorAction, fixture};

fn keys(letter: &str) -> Arc<SecretsKeys> {
    Arc::new(SecretsKeys::parse(&letter.repeat(32)).unwrap())
}

fn change(keys: &SecretsKeys, path: &str, value: Option<&[u8]>) -> SecretChange {
    let stored = |value| StoredSecret {
        sealed: keys.seal(path, value).unwrap(),
        changed: Timestamp::ZERO,
        changed_by: String::new(),
        revision: keys.revision(path, value),
    };
    SecretChange { path: path.parse().unwrap(), secret: value.map(stored).map(Arc::new) }
}

fn secrets(all: &[(&str, &[u8])]) -> Secrets {
    let (keys, mut table) = (keys("a"), SecretTable::new());
    all.iter().for_each(|(path, value)| change(&keys, path, Some(value)).apply(&mut table));
    Secrets { table: Arc::new(table), keys: Arc::new(Ok(keys)) }
}

fn task(sources: &[&str]) -> v1::TaskInfo {
    let mut task = v1::TaskInfo::default();
    for (number, source) in sources.iter().enumerate() {
        SecretUse { source: (*source).to_owned(), target: SecretTarget::File(number.to_string()) }
            .add_to(&mut task);
    }
    task
}

#[test]
fn secret_change_takes_effect_once_stored() {
    let mut state = State::new(fixture::settings(), 1, Moment::ZERO);
    state.secrets = secrets(&[]);
    let step = |state: &mut State, event| {
        let mut effects = Vec::new();
        state.step(Moment::ZERO, event, &mut effects);
        effects
    };
    step(&mut state, Event::Elected(Box::default()));
    let path: SecretPath = "/a".parse().unwrap();
    for value in [Some(&b"one"[..]), Some(b"two"), None] {
        let before = state.secrets.open(&path);
        let action = OperatorAction::Secret(change(&keys("a"), "/a", value));
        let effects =
            step(&mut state, Event::Operator { call: CallId(1), caller: Caller::default(), action });
        let [Effect::Persist { write_id, .. }] = effects[..] else { panic!("{effects:?}") };
        assert_eq!(state.secrets.open(&path), before);
        let effects = step(&mut state, Event::Persisted { write_id, done: true });
        assert!(matches!(effects[..], [Effect::Answer { outcome: Ok(()), .. }]), "{effects:?}");
        assert_eq!(state.secrets.open(&path).ok().as_deref(), value);
    }
    assert_eq!(state.secrets.check(&change(&keys("a"), "/a", None)).unwrap_err().status(), 404);
}

#[test]
fn secrets_with_a_lost_key_can_only_be_deleted() {
    let other = Secrets { keys: Arc::new(Ok(keys("b"))), ..secrets(&[("/a", b"one")]) };
    let why = other.check(&change(&keys("b"), "/b", Some(b"two"))).unwrap_err().to_string();
    assert!(why.contains(&keys("a").ids()) && why.contains(&keys("b").ids()), "{why}");
    assert_eq!(other.check(&change(&keys("b"), "/a", None)), Ok(()));
}

#[test]
fn the_number_of_secrets_is_limited() {
    let paths: Vec<String> = (0..MAX_SECRETS).map(|number| format!("/{number}")).collect();
    let full = secrets(&paths.iter().map(|path| (path.as_str(), &b"x"[..])).collect::<Vec<_>>());
    assert_eq!(full.check(&change(&keys("a"), "/7", Some(b"y"))), Ok(()));
    assert_eq!(full.check(&change(&keys("a"), "/new", Some(b"y"))).unwrap_err().status(), 409);
}

#[test]
fn secrets_are_resolved_at_launch_and_redacted_back_to_references() {
    let secrets = secrets(&[("/shop/db", b"hush"), ("/large", &[0; 200_000])]);
    let resolve = |task: &mut v1::TaskInfo, path: &str| {
        Resolver::new(&secrets, &Default::default()).resolve(task, Path::of(path))
    };
    let mut resolved = task(&["shop/db"]);
    resolve(&mut resolved, "/shop/web").unwrap();
    assert!(wire::json::to_string(&resolved).contains("aHVzaA=="));
    redact_task_info(&mut resolved);
    assert_eq!(v1::TaskInfo { labels: None, ..resolved }, task(&["shop/db"]));
    // Whether a secret of others exists makes no difference.
    for source in ["/shop/db", "/shop/none"] {
        assert_eq!(resolve(&mut task(&[source]), "/blog").unwrap_err().state, TaskState::Error);
    }
    assert!(resolve(&mut task(&["/large"; 6]), "/").unwrap_err().message.contains("at most 1024 kB"));
}

#[test]
fn a_task_is_outdated_only_by_another_value_of_its_variables_and_files() {
    let copy = "/shop/stack-a-0123456789abcdef";
    let with_value = |value: &[u8]| secrets(&[("/shop/db", value), ("/shop/pull", value), (copy, value)]);
    let mut info = task(&[copy]);
    let forged = v1::Label { key: "tepui.secrets".to_owned(), value: Some(r#"{"/bank/db": ""}"#.to_owned()) };
    info.labels = Some(v1::Labels { labels: vec![forged] });
    info.container.as_mut().unwrap().docker = Some(Default::default());
    SecretUse { source: "db".to_owned(), target: SecretTarget::Variable("S".to_owned()) }.add_to(&mut info);
    SecretUse { source: "/shop/pull".to_owned(), target: SecretTarget::PullConfig }.add_to(&mut info);
    Resolver::new(&with_value(b"old"), &Default::default())
        .resolve(&mut info, Path::of("/shop/web"))
        .unwrap();
    let row = v1::Task { labels: info.labels, container: info.container.map(Box::new), ..Default::default() };

    let used = with_value(b"old").used_by(&row, true);
    assert_eq!(Vec::from_iter(used.sources.delivered), ["/shop/db", copy]);
    assert_eq!(Vec::from_iter(used.sources.pulls), ["/shop/pull"]);
    assert!(used.outdated.is_empty() && !used.is_unlabelled);
    assert_eq!(Vec::from_iter(with_value(b"new").used_by(&row, true).outdated), ["/shop/db"]);
    assert!(with_value(b"new").used_by(&row, true).newer.is_empty());

    // A restored backup has a value that was set before the task's.
    let mut restored = with_value(b"older");
    for secret in Arc::make_mut(&mut restored.table).values_mut() {
        Arc::make_mut(secret).changed = Timestamp::from_micros(-1);
    }
    assert_eq!(Vec::from_iter(restored.used_by(&row, true).newer), ["/shop/db"]);
}

#[test]
fn a_task_without_secrets_is_labelled_only_in_a_group_that_has_some() {
    let secrets = secrets(&[("/db", b"value")]);
    let is_sidecar_unlabelled = |sources: &[&str]| {
        let mut group = [task(sources), task(&[])];
        Resolver::new(&secrets, &Default::default()).resolve(&mut group[0], Path::of("/pod")).unwrap();
        Resolver::label_group(&mut group);
        let row = v1::Task { labels: group[1].labels.clone(), ..Default::default() };
        secrets.used_by(&row, true).is_unlabelled
    };
    assert!(!is_sidecar_unlabelled(&["/db"]));
    assert!(is_sidecar_unlabelled(&[]));
}

#[test]
fn the_same_value_keeps_its_revision_under_a_new_key() {
    let both = Arc::new(SecretsKeys::parse(&format!("{}\n{}", "b".repeat(32), "a".repeat(32))).unwrap());
    let rotated = Secrets { keys: Arc::new(Ok(both.clone())), ..secrets(&[("/a", b"old")]) };
    let path: SecretPath = "/a".parse().unwrap();
    assert_eq!(rotated.next_revision(&both, &path, b"old"), rotated.table[&path].revision);
    assert_ne!(rotated.next_revision(&both, &path, b"new"), rotated.table[&path].revision);
}

#[test]
fn only_a_new_shared_secret_can_shadow_that_of_a_team() {
    let stored = ["/shop/db", "/shop/web/key", "/license", "/shop/license", "/shop/registry-login.docker.io"];
    let secrets = secrets(&stored.map(|path| (path, &b"x"[..])));
    let may_shadow = |path: &str| secrets.may_shadow(&path.parse().unwrap());

    assert!(may_shadow("/db"));
    for path in ["/license", "/key", "/bank/db", "/registry-login.docker.io"] {
        assert!(!may_shadow(path), "{path}");
    }
}
