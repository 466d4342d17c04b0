//! Tests of the removal of dead tokens and their grants, and of the warnings before a limit.

use serde_json::json;

use crate::access::{
    AccessChange, AccessRecord, Grant, Invitation, Lapse, Path, Redemption, Role, Subject, TeamChange,
    TeamSettings, TokenChange, Who,
};

const DAY: u64 = 86_400;

/// A cluster with the admin `ops`, and the teams `shop` and `bank` with the admin `anna`.
struct Cluster {
    record: AccessRecord,
    now: u64,
}

fn grant(name: &str, team: &str) -> Grant {
    Grant { who: Who::Name(name.to_owned()), role: Role::Edit, path: Path::of(team) }
}

impl Cluster {
    fn new() -> Cluster {
        let mut record = AccessRecord::closed();
        record.apply(&AccessChange::Grant(Grant { role: Role::Admin, ..grant("ops", "/") })).unwrap();
        for name in ["shop", "bank"] {
            let admins = Some(["anna".to_owned()].into());
            let settings = TeamSettings { name: name.to_owned(), admins, ..TeamSettings::default() };
            record.apply_team(&TeamChange::Create(settings), model::Timestamp::ZERO).unwrap();
        }
        record.update_team_records(model::Timestamp::from_micros(0));
        Cluster { record, now: DAY }
    }

    fn change(&mut self, author: &str, change: &AccessChange) -> Result<(), String> {
        let mut draft = self.record.clone();
        draft.apply(change)?;
        self.record = self.record.commit_at(draft, &Subject::named(author), &[], self.now)?;
        Ok(())
    }

    /// Creates a token that is valid for a day.
    fn create(&mut self, author: &str, id: &str, grant: Grant) -> Result<(), String> {
        let maker = self.record.maker(&Subject::named(author), None);
        let until = self.now + DAY;
        let change = TokenChange::Create { id: id.to_owned(), grant, until, maker, key: String::new() };
        self.change(author, &change.at(self.now))
    }

    fn revoke(&mut self, author: &str, id: &str) {
        self.change(author, &TokenChange::Revoke { id: id.to_owned() }.at(self.now)).unwrap();
    }

    fn invitation(&self, name: &str) -> Invitation {
        let path = Path::root();
        let origin = self.record.origin(None, &path, self.now);
        Invitation { name: name.to_owned(), role: None, is_default_role: false, path, origin }
    }

    fn has_grant(&self, name: &str) -> bool {
        self.record.roles_by_name().contains_key(name)
    }

    fn warnings(&self) -> Vec<String> {
        self.record.limit_problems(self.now).iter().map(ToString::to_string).collect()
    }
}

#[test]
fn a_grant_goes_with_its_last_token_unless_somebody_has_made_it_separately() {
    let mut cluster = Cluster::new();
    cluster.change("ops", &AccessChange::Grant(grant("before", "shop"))).unwrap();
    for (id, name) in [("1", "ci"), ("2", "ci"), ("3", "before"), ("4", "after")] {
        cluster.create("anna", id, grant(name, "shop")).unwrap();
    }
    cluster.change("ops", &AccessChange::Grant(grant("after", "shop"))).unwrap();
    for id in ["1", "3", "4"] {
        cluster.revoke("anna", id);
    }
    assert_eq!(["ci", "before", "after"].map(|name| cluster.has_grant(name)), [true; 3]);
    cluster.revoke("anna", "2");
    assert!(!cluster.has_grant("ci"));

    cluster.create("ops", "5", Grant { role: Role::Admin, ..grant("robot", "/") }).unwrap();
    cluster.revoke("robot", "5");
    assert!(!cluster.has_grant("robot"));
}

#[test]
fn a_clock_that_jumps_and_returns_erases_no_token_grant_or_revocation() {
    let mut cluster = Cluster::new();
    cluster.create("anna", "kept", grant("ci", "shop")).unwrap();
    let revoke_ben = TokenChange::RevokeUser { name: "ben".to_owned() };
    cluster.change("ops", &revoke_ben.clone().at(DAY)).unwrap();
    cluster.now = 1000 * DAY;
    cluster.create("anna", "future", grant("other", "shop")).unwrap();
    cluster.change("ops", &revoke_ben.at(0)).unwrap();
    cluster.now = DAY + 1;
    cluster.create("anna", "later", grant("third", "shop")).unwrap();
    assert!(cluster.record.tokens.get("kept").is_some() && cluster.has_grant("ci"));
    assert_eq!(cluster.record.tokens.get("later").unwrap().created(), DAY + 1);
    assert_eq!(json!(cluster.record.tokens)["cutoffs"]["ben"]["time"], DAY);
}

#[test]
fn a_team_with_a_new_token_each_day_evicts_its_own_oldest_and_is_never_warned() {
    let mut cluster = Cluster::new();
    cluster.create("anna", "bank", grant("bank-ci", "bank")).unwrap();
    for day in 0..170 {
        cluster.now += DAY;
        let name = format!("ci{day}");
        cluster.create("anna", &name, grant(&name, "shop")).unwrap();
    }
    assert_eq!(["bank-ci", "ci0", "ci100"].map(|name| cluster.has_grant(name)), [true, false, true]);
    assert_eq!(cluster.warnings(), [""; 0]);
}

#[test]
fn dead_grants_make_room_for_new_ones_and_the_limit_is_announced_before_a_refusal() {
    let mut cluster = Cluster::new();
    let long = |number: u32| format!("{number:0200}");
    for number in 0..10 {
        cluster.create("anna", &long(number), grant(&long(number), "shop")).unwrap();
        cluster.now += 1;
    }
    cluster.now += DAY;
    cluster.create("anna", "current", grant("current", "shop")).unwrap();
    let mut has_warned = false;
    for number in 10.. {
        if let Err(refusal) = cluster.change("anna", &AccessChange::Grant(grant(&long(number), "shop"))) {
            assert!(refusal.contains("a team's limit"), "{refusal}");
            break;
        }
        let left: Vec<bool> = (0..10).map(|number| cluster.has_grant(&long(number))).collect();
        assert!(left.is_sorted(), "the oldest goes first: {left:?}");
        has_warned = cluster.warnings().concat().starts_with("path /shop: grants and members take");
    }
    assert!(has_warned && cluster.has_grant("current") && !cluster.has_grant(&long(9)));
}

#[test]
fn the_limit_of_tokens_is_announced_before_a_refusal_and_expired_ones_make_room() {
    let mut cluster = Cluster::new();
    let mut ids = (0..).map(|number: u32| format!("{number:030000}"));
    let mut warnings = Vec::new();
    while cluster.create("ops", &ids.next().unwrap(), grant("ci", "other")).is_ok() {
        warnings = cluster.warnings();
    }
    assert!(warnings.concat().starts_with("logins and tokens take"), "{warnings:?}");
    cluster.now += DAY;
    assert_eq!(cluster.warnings(), [""; 0]);
    cluster.create("anna", "new", grant("shop-ci", "shop")).unwrap();
}

#[test]
fn an_invitation_cannot_take_the_name_of_a_ci_token_until_that_has_expired() {
    let mut cluster = Cluster::new();
    cluster.create("anna", "1", grant("ci", "shop")).unwrap();
    let invitation = cluster.invitation("ci");
    let check = |cluster: &Cluster| cluster.record.check_invitation(&invitation, cluster.now);
    assert_eq!(check(&cluster), Err(Lapse::ProgramName("ci".to_owned())));
    cluster.now += DAY;
    let redemption =
        Redemption { id: "2".to_owned(), invitation: invitation.clone(), is_repeated: false, key: None };
    cluster.change("ops", &TokenChange::Redeem(redemption).at(cluster.now)).unwrap();
    cluster.revoke("ops", "1");
    assert!(cluster.has_grant("ci"), "the person keeps the role");
    cluster.create("ops", "3", grant("ci", "shop")).unwrap();
    assert_eq!(check(&cluster), Ok(None), "a person with a token of her own can be invited again");
}
