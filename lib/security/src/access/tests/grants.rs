//! Roles at paths, tokens, and how they combine with an ACL file.

use serde_json::{Value, json};
use wire::v1;

use crate::access::{
    AccessChange, AccessPolicy, AccessRecord, Acls, Action, Object, PATH_LABEL, Path, Role, Subject,
    TokenScope,
};

fn change(grants: &AccessRecord, change: Value) -> Result<AccessRecord, String> {
    let change: AccessChange = serde_json::from_value(change).map_err(|error| error.to_string())?;
    grants.change(&change, &Subject::default(), &["ops", "anna"].map(str::to_owned))
}

fn grant(who: &str, role: &str, path: &str) -> Value {
    json!({"grant": {"who": who, "role": role, "path": path}})
}

fn revoke(who: &str, path: &str) -> Value {
    json!({"revoke": {"who": who, "path": path}})
}

fn shop() -> AccessPolicy {
    let changes = [
        grant("ops", "admin", "/"),
        grant("marathon", "edit", "/"),
        grant("anna", "edit", "shop/"),
        grant("team:web", "view", "/shop/web"),
        json!({"team": {"name": "web", "add": ["ben"]}}),
        revoke("everyone", "/"),
    ];
    let grants =
        changes.into_iter().fold(AccessRecord::default(), |grants, next| change(&grants, next).unwrap());
    AccessPolicy { acls: None, grants: grants.into() }
}

fn may(subject: &Subject, action: Action, path: &str) -> bool {
    let (policy, object) = (shop(), Object::named("root", Path::of(path)));
    let allowed = policy.may(subject, action, &object);
    assert_eq!(policy.rights(subject.clone()).may(action, &object), allowed);
    allowed
}

fn token(name: &str, claims: &Value) -> Subject {
    Subject { scope: TokenScope::of_claims(claims.as_object().unwrap()).unwrap(), ..Subject::named(name) }
}

#[test]
fn role_applies_to_its_path_and_descendants() {
    for (name, action, path, allowed) in [
        ("anna", Action::EditApp, "/shop", true),
        ("anna", Action::LaunchSessionAsUser, "/shop/web/front", true),
        ("anna", Action::EditApp, "/shopping", false),
        ("anna", Action::EditApp, "/", false),
        ("anna", Action::ChangeGrants, "/shop", false),
        ("anna", Action::ViewServers, "/shop", false),
        ("anna", Action::ViewCluster, "/", true),
        ("ben", Action::AccessSandbox, "/shop/web", true),
        ("ben", Action::LaunchSessionAsUser, "/shop/web", false),
        ("ben", Action::ViewApp, "/shop", false),
        ("marathon", Action::RunTask, "/shop/web", true),
        ("marathon", Action::DrainAgent, "/", false),
        ("ops", Action::DrainAgent, "/", true),
        ("stranger", Action::ViewCluster, "/", false),
        ("stranger", Action::RegisterAgent, "/", true),
    ] {
        assert_eq!(may(&Subject::named(name), action, path), allowed, "{name} {action:?} {path}");
    }
    let ben = shop().rights(Subject::named("ben"));
    assert!(ben.shows(&Path::of("/shop")) && ben.shows(&Path::root()) && !ben.shows(&Path::of("/shop/db")));
}

#[test]
fn task_path_comes_from_label_role_or_principal() {
    for (label, role, principal, path) in [
        (Some("/shop/web"), "eng", Some("marathon"), "/shop/web"),
        (None, "eng/web", Some("spark"), "/eng/web"),
        (None, "*", Some("spark"), "/spark"),
        (None, "*", None, "/"),
        (Some("/shop/../bank"), "*", Some("spark"), "/"),
    ] {
        let label = label.map(|path| v1::Label { key: PATH_LABEL.to_owned(), value: Some(path.to_owned()) });
        let labels = v1::Labels { labels: label.into_iter().collect() };
        assert_eq!(Path::of_task(Some(&labels), role, principal).as_str(), path);
    }
}

#[test]
fn everything_is_allowed_by_default() {
    assert!(AccessPolicy::default().rights(Subject::default()).may_all(Action::ALL));
    assert!(AccessPolicy::default().is_open() && !shop().is_open());
}

#[test]
fn last_admin_cannot_be_removed() {
    let first = AccessRecord::default();
    assert!(change(&first, revoke("everyone", "/")).unwrap_err().contains("tepui access grant NAME admin"));
    let misspelled = change(&first, grant("opps", "admin", "/")).unwrap();
    assert!(change(&misspelled, revoke("everyone", "/")).is_err());
    assert!(change(&shop().grants, grant("ops", "edit", "/")).is_err());
}

#[test]
fn invalid_changes_are_refused() {
    for (invalid, message) in [
        (revoke("anna", "/shop/web"), "no grant at exactly /shop/web"),
        (grant("anna", "view", "/shop/*"), "is not a valid path"),
        (grant("team:", "view", "/"), "a name has"),
        (json!({"team": {"name": "web", "add": ["team:db"]}}), "can't be a member"),
        (json!({"team": {"name": "web", "remove": ["anna"]}}), "is not a member"),
    ] {
        let error = change(&shop().grants, invalid).unwrap_err();
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn the_record_has_a_stable_json_form() {
    let json = r#"{"version":0,"grants":[{"who":"everyone","role":"admin","path":"/"}],"teams":{}}"#;
    assert_eq!(AccessRecord::default().to_json(), json.as_bytes());
    assert_eq!(AccessRecord::from_json(&shop().grants.to_json()).unwrap(), *shop().grants);
    let json = json.replace("{}", r#"{},"policies":{"/shop":{"allow":[],"networks":[],"role":null}}"#);
    let record = AccessRecord::from_json(json.as_bytes()).unwrap();
    assert_eq!(record.to_json(), json.as_bytes());
    assert_eq!(record.reopened().policies, record.policies);
}

#[test]
fn token_scopes_only_narrow_access_and_groups_map_to_teams() {
    let robot = token("anna", &json!({"access": [["view", "/shop/web"]]}));
    assert!(may(&robot, Action::ViewApp, "/shop/web"));
    assert!(!may(&robot, Action::EditApp, "/shop/web") && !may(&robot, Action::ViewApp, "/shop/db"));
    let rights = shop().rights(robot);
    assert!(rights.shows(&Path::of("/shop")));
    assert_eq!(rights.roles(), [(Role::View, Path::of("/shop/web"))]);
    assert!(!may(&token("anna", &json!({"access": [["admin", "/"]]})), Action::EditApp, "/bank"));
    assert!(may(&token("carl", &json!({"groups": ["web"]})), Action::ViewApp, "/shop/web"));
    assert!(TokenScope::of_claims(json!({"access": "all"}).as_object().unwrap()).is_err());
}

#[test]
fn refusals_name_the_attempt_in_plain_words() {
    let policy = shop();
    let refuse = |action| policy.require(&Subject::named("stranger"), action, &Object::at(Path::of("/bank")));
    let refusals: Vec<_> = Action::ALL.iter().filter_map(|action| refuse(*action).err()).collect();
    assert_eq!(refusals.len(), Action::ALL.len() - 1, "only agents need no role");
    for denied in refusals {
        assert!(!denied.to_string().contains('_'), "{denied}");
    }
    assert_eq!(
        refuse(Action::EditApp).unwrap_err().attempting("push this image").without_path().to_string(),
        "stranger is not allowed to push this image: this needs the role edit at another path"
    );
}

#[test]
fn both_the_acl_file_and_the_grants_must_allow() {
    let file = r#"{"run_tasks": [{"principals": {"values": ["marathon", "anna"]}, "users": {"values": ["nobody"]}},
                                 {"principals": {"type": "ANY"}, "users": {"type": "NONE"}}]}"#;
    let policy = AccessPolicy { acls: Some(Acls::parse(file).unwrap().0.into()), ..shop() };
    let run = |subject: &Subject, user| {
        policy.require(subject, Action::RunTask, &Object::user(user, Path::of("/bank")))
    };
    assert_eq!(run(&Subject::named("marathon"), "nobody"), Ok(()));
    assert_eq!(
        run(&Subject::named("marathon"), "root").unwrap_err().to_string(),
        "marathon is not allowed to run this task: rule run_tasks[1] of the ACL file forbids it"
    );
    assert_eq!(
        run(&Subject::named("anna"), "nobody").unwrap_err().to_string(),
        "anna is not allowed to run this task: this needs the role edit at /bank"
    );
    // A principal without a login passes the file, but has no grants.
    let claimed = Subject { claimed: Some("marathon".to_owned()), ..Subject::default() };
    assert!(run(&claimed, "nobody").unwrap_err().needs_login);
}
