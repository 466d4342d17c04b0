//! Tests of tokens in outdated copies, after a restore, and at their limits. The cluster service has a property test of
//! their rights.

use serde_json::{Map, Value, json};

use crate::access::{AccessRecord, Grant, Path, Role, Subject, TokenChange, Who};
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
    let [own, other, lost] = ["own", "other", "lost"].map(|id| create(&mut record, id, None).unwrap());
    let mut restored = record.clone();
    let later = create(&mut record, "later", None).unwrap();
    record.apply(&TokenChange::Revoke { id: "lost".to_owned() }.at(NOW)).unwrap();
    record.apply(&TokenChange::RevokeUser { name: "anna".to_owned() }.at(NOW)).unwrap();
    assert!(!restored.tokens.adopt_revocations(&record.tokens), "agents revoke nothing without a restore");

    restored.tokens.mark_restored(NOW);
    let new = create(&mut restored, "new", None).unwrap();
    assert!(restored.tokens.adopt_revocations(&record.tokens));
    let all = [own, new, other, untracked("ben", None), lost, later, untracked("anna", None)];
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
