//! Tests of tokens in outdated copies, after a restore, and at their limits. The cluster service has a property test of
//! their rights.

use serde_json::{Map, Value, json};

use crate::access::{AccessPolicy, AccessRecord, Grant, Path, Role, Subject, TokenChange, Who};
use crate::jwt::Key;

const NOW: u64 = 1000;

fn create(record: &mut AccessRecord, id: &str, maker: Option<&str>) -> Result<Map<String, Value>, String> {
    let grant = Grant { who: Who::Name(id.to_owned()), role: Role::Admin, path: Path::of("shop") };
    let maker = maker.and_then(|name| record.maker(&Subject::named(name), Some(name.to_owned())));
    record.apply(
        &TokenChange::Create { id: id.to_owned(), grant, until: 2 * NOW, maker, key: String::new() }.at(NOW),
    )?;
    Ok(record.tokens.get(id).unwrap().claims(id))
}

fn untracked(name: &str, issued: Option<u64>) -> Map<String, Value> {
    json!({ "sub": name, "iat": issued }).as_object().unwrap().clone()
}

fn admits(record: &AccessRecord, claims: &Map<String, Value>) -> bool {
    record.admit_token(Key::principal_of(claims).unwrap(), claims, NOW).is_ok()
}

#[test]
fn a_copy_admits_tokens_that_are_newer_than_itself() {
    let mut record = AccessRecord::closed();
    create(&mut record, "a", None).unwrap();
    let copy = record.clone();
    let token = create(&mut record, "b", None).unwrap();
    record.apply(&TokenChange::Revoke { id: "b".to_owned() }.at(NOW)).unwrap();
    assert!(admits(&copy, &token) && !admits(&record, &token));
}

#[test]
fn untracked_tokens_are_revoked_by_name_and_time() {
    let mut record = AccessRecord::closed();
    record.apply(&TokenChange::RevokeUser { name: "anna".to_owned() }.at(NOW)).unwrap();
    assert!(!admits(&record, &untracked("anna", None)) && !admits(&record, &untracked("anna", Some(NOW))));
    assert!(admits(&record, &untracked("anna", Some(NOW + 1))) && admits(&record, &untracked("ben", None)));
}

#[test]
fn a_restore_adopts_revocations_but_no_tokens() {
    let mut record = AccessRecord::closed();
    let [own_token, other, lost] = ["own", "other", "lost"].map(|id| create(&mut record, id, None).unwrap());
    let mut restored = record.clone();
    let later = create(&mut record, "later", None).unwrap();
    record.apply(&TokenChange::Revoke { id: "lost".to_owned() }.at(NOW)).unwrap();
    record.apply(&TokenChange::RevokeUser { name: "anna".to_owned() }.at(NOW)).unwrap();
    assert!(!restored.tokens.adopt_revocations(&record.tokens), "agents revoke nothing without a restore");

    restored.tokens.mark_restored(NOW);
    let new = create(&mut restored, "new", None).unwrap();
    assert!(restored.tokens.adopt_revocations(&record.tokens));
    let all = [own_token, new, other, untracked("ben", None), lost, later, untracked("anna", None)];
    let admitted = |record: &AccessRecord| all.each_ref().map(|claims| admits(record, claims));
    assert_eq!(admitted(&restored), [true, true, true, true, false, false, false]);
    restored.apply(&TokenChange::RevokeRestored { except: Some("own".to_owned()) }.at(NOW)).unwrap();
    assert_eq!(admitted(&restored), [true, true, false, false, false, false, false]);
}

#[test]
fn a_team_cannot_fill_the_record_or_free_a_token_from_its_maker() {
    let mut record = AccessRecord::closed();
    create(&mut record, "lead", None).unwrap();
    let refusal = (0..200).find_map(|n| create(&mut record, &format!("ci{n}"), Some("lead")).err());
    assert!(refusal.unwrap().contains("a team's limit"));
    create(&mut record, "by-root", None).unwrap();
    let maker = record.maker(&Subject::named("ci0"), Some("ci0".to_owned()));
    assert!(record.apply(&TokenChange::Adopt { id: "ci0".to_owned(), maker }.at(NOW)).is_err());
}

#[test]
fn expired_tokens_are_listed_unless_they_are_replaced() {
    let mut record = AccessRecord::closed();
    create(&mut record, "a", None).unwrap();
    create(&mut record, "b", None).unwrap();
    let grant = Grant { who: Who::Name("a".to_owned()), role: Role::Edit, path: Path::of("shop") };
    let until = 1000 * NOW;
    let next = TokenChange::Create { id: "a2".to_owned(), grant, until, maker: None, key: String::new() };
    record.apply(&next.at(3 * NOW)).unwrap();
    let listed = |now| record.tokens.listed(now).map(|(id, _)| id.as_str()).collect::<Vec<_>>();
    assert_eq!(listed(3 * NOW), ["a2", "b"]);
    assert_eq!(listed(2 * NOW + 70 * 86_400), ["a2", "b"]);
}

#[test]
fn a_restored_key_counts_as_revived_until_it_is_retired_again() {
    let retire = |record: &mut AccessRecord, time| record.apply(&TokenChange::RetireKey { time }.at(time));
    let mut copy = AccessRecord::closed();
    retire(&mut copy, NOW - 2).unwrap();
    let mut restored = copy.clone();
    restored.tokens.mark_restored(NOW);
    assert!(!restored.tokens.adopt_revocations(&copy.tokens), "the backup knows this retirement");
    retire(&mut copy, NOW - 1).unwrap();
    assert!(restored.tokens.adopt_revocations(&copy.tokens) && restored.tokens.has_revived_key());
    retire(&mut restored, NOW + 9).unwrap();
    assert!(!restored.tokens.adopt_revocations(&copy.tokens) && !restored.tokens.has_revived_key());
}

#[test]
fn a_team_admin_manages_the_unlimited_logins_of_those_who_are_only_in_the_team() {
    let grants = [("anna", "admin", "/shop"), ("carl", "edit", "/shop/web"), ("dora", "edit", "/shop")];
    let grants = grants.into_iter().chain([("dora", "view", "/bank")]);
    let grants: Vec<Value> =
        grants.map(|(who, role, path)| json!({"who": who, "role": role, "path": path})).collect();
    let login = |name| json!({"kind": "login", "name": name, "serial": 1, "until": 2 * NOW});
    let issued = json!({"carl": login("carl"), "dora": login("dora"), "new": login("new")});
    let record = json!({"version": 2, "grants": grants, "tokens": {"issued": issued}});
    let policy =
        AccessPolicy { acls: None, grants: serde_json::from_value::<AccessRecord>(record).unwrap().into() };
    let anna = Subject::named("anna");
    for (name, is_managed) in [("carl", true), ("dora", false), ("new", false)] {
        assert_eq!(policy.manages_token(&anna, policy.grants.tokens.get(name).unwrap()), is_managed);
        assert_eq!(policy.manages_name(&anna, name, NOW), is_managed);
    }
}
