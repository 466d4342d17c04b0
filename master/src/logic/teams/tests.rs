//! Tests of teams with a whole master and its registry. `ops` is admin of the cluster, and `anna` of the team `shop`.

use std::sync::Arc;
use std::time::Duration;

use model::Moment;
use model::volumes::transfers::{Member, VolumeRef};
use security::access::TokenChange;
use security::{Caller, SecretsKeys};
use serde_json::{Value, json};

use super::*;
use crate::logic::secrets::Resolver;
use crate::logic::{
    BackupChange, CallId, Effect, Event, GrantsRequest, LinkId, RegistryState, SecretChange, StoredSecret,
    fixture,
};

struct Cluster {
    state: State,
    now: Moment,
    registry: RegistryState,
}

fn call(who: &str, action: OperatorAction) -> Event {
    let caller = Caller { principal: Some(who.to_owned()), ..Caller::default() };
    Event::Operator { call: CallId(1), caller, action }
}

fn team(change: Value) -> OperatorAction {
    OperatorAction::Team(Box::new(TeamRequest {
        change: serde_json::from_value(change).unwrap(),
        logins: Vec::new(),
        followers: BTreeSet::new(),
        has_anonymous_followers: false,
        force: false,
        is_checked: true,
    }))
}

fn access(change: Value) -> OperatorAction {
    let change = serde_json::from_value(change).unwrap();
    OperatorAction::Grants(Box::new(GrantsRequest { change, logins: Vec::new(), force: false, team: None }))
}

fn grant(who: &str, path: &str) -> OperatorAction {
    access(json!({"grant": {"who": who, "role": "edit", "path": path}}))
}

fn create_shop() -> OperatorAction {
    team(json!({"create": {"name": "shop", "admins": ["anna"], "quota": {"cpus": 2}}}))
}

impl Cluster {
    fn elect(registry: RegistryState) -> Cluster {
        let now = Moment::ZERO;
        let mut cluster = Cluster { state: State::new(fixture::settings(), 1, now), now, registry };
        cluster.state.secrets.keys = Arc::new(Ok(Arc::new(SecretsKeys::parse(&"a".repeat(32)).unwrap())));
        cluster.run(vec![Event::Elected(cluster.registry.clone().into())]);
        cluster
    }

    fn new() -> Cluster {
        let mut cluster = Cluster::elect(RegistryState::default());
        cluster.operate("ops", create_shop()).unwrap();
        cluster
    }

    /// A cluster without teams, in which `dora` has been allowed to edit `/old`.
    fn without_teams(is_server: bool) -> Cluster {
        let row = |who, role, path| json!({"who": who, "role": role, "path": path});
        let record = json!({"version": 9, "grants": [row("ops", "admin", "/"), row("dora", "edit", "/old")]});
        let grants = Arc::new(serde_json::from_value(record).unwrap());
        let mut cluster = Cluster::elect(RegistryState { grants, ..RegistryState::default() });
        let cluster_id = is_server.then(|| "cluster".to_owned());
        cluster.state.settings = crate::logic::Settings { cluster_id, ..fixture::settings() }.into();
        cluster
    }

    /// Applies events, and then stores their writes in order. Returns the answers.
    fn run(&mut self, events: Vec<Event>) -> Vec<Result<(), String>> {
        let mut queue = std::collections::VecDeque::from(events);
        let mut answers = Vec::new();
        while let Some(event) = queue.pop_front() {
            let mut effects = Vec::new();
            self.now = self.now.after(Duration::from_millis(1));
            self.state.step(self.now, event, &mut effects);
            self.state.check_invariants().unwrap();
            for effect in effects {
                match effect {
                    Effect::Persist { write_id, change } => {
                        self.registry.apply(&change);
                        queue.push_back(Event::Persisted { write_id, done: true });
                    }
                    Effect::Answer { outcome, .. } => answers.push(outcome.map_err(|why| why.to_string())),
                    _ => {}
                }
            }
        }
        answers
    }

    fn operate(&mut self, who: &str, action: OperatorAction) -> Result<(), String> {
        self.run(vec![call(who, action)]).remove(0)
    }

    #[track_caller]
    fn assert_refused(&mut self, who: &str, action: OperatorAction, part: &str) {
        let before = self.registry.clone();
        let why = self.operate(who, action).unwrap_err();
        assert!(why.contains(part), "{why}");
        assert_eq!(self.registry, before);
    }

    fn may_edit(&self, who: &str, path: &str) -> bool {
        self.state.policy.may(&Subject::named(who), Action::EditApp, &Object::at(Path::of(path)))
    }

    /// Stores a secret with credentials under this key of `auths`.
    fn set_login(&mut self, path: &str, key: &str) {
        let value = json!({"auths": {key: {}}}).to_string();
        let sealed = self.state.secrets.keys.as_deref().unwrap().seal(path, value.as_bytes()).unwrap();
        let secret = Some(Arc::new(StoredSecret {
            sealed,
            changed: self.now.wall,
            changed_by: String::new(),
            revision: String::new(),
        }));
        self.operate("ops", OperatorAction::Secret(SecretChange { path: path.parse().unwrap(), secret }))
            .unwrap();
    }

    /// The keys of the credentials with which a workload pulls an image.
    fn logins(&self, image: &str, path: &str) -> Vec<String> {
        let mut resolver = Resolver::new(&self.state.secrets, &self.state.policy.grants);
        let data = resolver.registry_login(image, &Path::of(path)).unwrap_or_default().data;
        let config: Value = serde_json::from_slice(&data).unwrap_or_default();
        config["auths"].as_object().into_iter().flat_map(|auths| auths.keys().cloned()).collect()
    }
}

#[test]
fn deleting_a_team_or_reusing_its_name_needs_a_check_for_leftovers() {
    let mut cluster = Cluster::new();
    for change in [json!({"delete": {"name": "shop"}}), json!({"create": {"name": "shop"}})] {
        let OperatorAction::Team(mut request) = team(change.clone()) else { unreachable!() };
        request.is_checked = false;
        cluster.assert_refused("ops", OperatorAction::Team(request), "checked=true");
        cluster.operate("ops", team(change)).unwrap();
    }
}

#[test]
fn reopening_a_cluster_with_teams_is_reported() {
    let mut cluster = Cluster::new();
    assert!(restrict::problems(&cluster.state).is_empty());
    cluster
        .operate("ops", access(json!({"grant": {"who": "everyone", "role": "admin", "path": "/"}})))
        .unwrap();
    assert_eq!(restrict::problems(&cluster.state).len(), 1);
}

#[test]
fn refused_changes_leave_no_part_of_a_team() {
    let mut cluster = Cluster::new();
    for (settings, part) in [
        (json!({"name": "bank", "quota": {"cpus": 1}, "subnet": "127.0.0.0/24"}), "loopback"),
        (json!({"name": "bank", "quota": {"cpus": -1}}), "Invalid QuotaConfig"),
        (json!({"name": "bank", "quota": {"cpus": 1}, "add": ["everyone"]}), "can't be a member"),
        (json!({"name": ""}), "not a valid team name"),
    ] {
        cluster.assert_refused("ops", team(json!({"create": settings})), part);
    }
    cluster.assert_refused("ops", team(json!({"delete": {"name": ""}})), "there is no team");
}

#[test]
fn concurrent_calls_get_different_subnets() {
    let mut cluster = Cluster::new();
    let create = |name| call("ops", team(json!({"create": {"name": name}})));
    let answers = cluster.run(vec![create("a"), create("b"), call("ops", grant("carl", "/c")), create("a")]);
    assert_eq!(answers, vec![Ok(()); 4]);
    let subnets: BTreeSet<String> =
        cluster.registry.networks.values().map(|it| it.subnet.to_string()).collect();
    assert_eq!(subnets.len(), 4);
}

#[test]
fn a_namesake_inherits_no_rights_claims_or_secrets() {
    let mut cluster = Cluster::new();
    let first = cluster.registry.grants.team_id(&Path::of("/shop/web")).unwrap().clone();
    cluster.operate("anna", grant("ci", "/shop/web")).unwrap();
    let share =
        serde_json::from_value(json!({"share": {"name": "host:a.example", "path": "/shop"}})).unwrap();
    cluster.operate("ops", OperatorAction::Claims(share)).unwrap();
    cluster.set_login("/shop/registry-login.r.example", "old");
    cluster.operate("ops", team(json!({"delete": {"name": "shop"}}))).unwrap();
    let RegistryState { roles, networks, claims, .. } = &cluster.registry;
    assert!(roles.is_empty() && networks.is_empty() && claims.is_empty());
    for (who, path) in [("carl", "/shop/web"), ("team:shop", "/shop")] {
        cluster.assert_refused("ops", grant(who, path), "tepui team create shop");
    }

    cluster.operate("ops", team(json!({"create": {"name": "shop"}}))).unwrap();
    assert!(!cluster.may_edit("anna", "/shop") && !cluster.may_edit("ci", "/shop/web"));
    let OperatorAction::Grants(mut invitation) = grant("carl", "/shop") else { unreachable!() };
    cluster.operate("ops", OperatorAction::CheckGrants(invitation.clone())).unwrap();
    assert!(!cluster.may_edit("carl", "/shop"));
    invitation.team = Some(first);
    cluster.assert_refused("ops", OperatorAction::CheckGrants(invitation.clone()), "has been deleted");
    cluster.assert_refused("ops", OperatorAction::Grants(invitation), "has been deleted");
    assert!(cluster.logins("r.example/web", "/shop").is_empty());
    cluster.operate("ops", team(json!({"create": {"name": "shop", "adopt_secrets": true}}))).unwrap();
    assert_eq!(cluster.logins("r.example/web", "/shop"), ["old"]);
}

#[test]
fn deletion_waits_for_absent_agents() {
    let mut cluster = Cluster::new();
    cluster
        .run(vec![Event::AgentRegisters { link: LinkId(1), registration: fixture::registration(1).into() }]);
    let mut next = Cluster::elect(cluster.registry);
    next.assert_refused("ops", team(json!({"delete": {"name": "shop"}})), "agents that don't respond");
}

#[test]
fn team_admins_manage_only_their_members() {
    let mut cluster = Cluster::new();
    let update = |settings: Value| team(json!({"update": settings}));
    cluster.operate("ops", team(json!({"create": {"name": "bank"}}))).unwrap();
    cluster.operate("anna", update(json!({"name": "shop", "add": ["carl"]}))).unwrap();
    for (who, settings) in [
        ("carl", json!({"name": "shop", "add": ["dora"]})),
        ("anna", json!({"name": "bank", "add": ["anna"]})),
        ("anna", json!({"name": "shop", "clear_quota": true})),
        ("anna", json!({"name": "shop", "allow": ["privileged"]})),
    ] {
        cluster.assert_refused(who, update(settings), "is not allowed");
    }
    cluster.assert_refused(
        "anna",
        access(json!({"revoke": {"who": "carl", "path": "/shop"}})),
        "--remove=carl",
    );
    for user in ["carl", "invited"] {
        cluster.operate("anna", grant(user, "/shop/web")).unwrap();
        cluster.operate("anna", update(json!({"name": "shop", "remove": [user]}))).unwrap();
        assert!(!cluster.may_edit(user, "/shop/web"));
    }
    // An admin who is no member must not gain the team's roles at other paths.
    cluster.operate("ops", grant("team:shop", "/bank")).unwrap();
    cluster
        .operate("ops", access(json!({"grant": {"who": "eve", "role": "admin", "path": "/shop"}})))
        .unwrap();
    cluster.assert_refused("eve", update(json!({"name": "shop", "add": ["eve"]})), "edit at /bank");
}

#[test]
fn a_team_admin_cannot_disturb_other_teams() {
    let mut cluster = Cluster::new();
    cluster.operate("ops", team(json!({"create": {"name": "bank", "add": ["ben"]}}))).unwrap();
    let join = team(json!({"update": {"name": "shop", "add": ["ben"]}}));
    for action in [join, grant("ben", "/shop/a"), grant("everyone", "/shop"), grant("team:bank", "/shop")] {
        cluster.operate("anna", action).unwrap();
        let ben = Subject::named("ben");
        let roles = cluster.state.policy.rights(ben.clone()).roles();
        assert_eq!(cluster.registry.grants.default_paths(&ben, &roles), [Path::of("/bank")]);
    }
    let mut outcomes =
        (0..100).map(|number| cluster.operate("anna", grant(&format!("{number:0200}"), "/shop")));
    assert!(outcomes.find_map(Result::err).unwrap().contains("a team's limit"));
    cluster.operate("anna", access(json!({"revoke": {"who": "everyone", "path": "/shop"}}))).unwrap();
    cluster.operate("ops", team(json!({"create": {"name": "blog"}}))).unwrap();
}

#[test]
fn new_grants_are_restricted_and_older_ones_are_reported() {
    let row = |who, role, path| json!({"who": who, "role": role, "path": path});
    let rows = [row("ops", "admin", "/"), row("dora", "edit", "/old"), row("team:shop", "edit", "/shop")];
    let released = json!({"version": 9, "grants": rows, "policies": {"/shop": {}}}).to_string();
    let grants = Arc::new(AccessRecord::from_json(released.as_bytes()).unwrap());
    assert!(grants.team_id(&Path::of("/shop")).unwrap().is_adopted());
    let mut cluster = Cluster::elect(RegistryState { grants, ..RegistryState::default() });

    cluster.operate("ops", grant("carl", "/shops")).unwrap();
    let policy = &cluster.registry.grants.policies[&Path::of("/shops")];
    assert!(policy.allow.is_empty() && cluster.registry.networks.contains_key(&policy.networks[0]));
    assert_eq!(restrict::problems(&cluster.state).len(), 1);
    cluster.assert_refused(
        "ops",
        grant("carl", "/old/web"),
        "would also restrict the grant 'dora edit /old'",
    );
    cluster.assert_refused("dora", access(json!({"unrestricted": {"path": "/old"}})), "is not allowed");
    cluster.operate("ops", access(json!({"unrestricted": {"path": "/old"}}))).unwrap();
    cluster.operate("ops", grant("carl", "/old/web")).unwrap();
    assert!(cluster.registry.grants.restrictions_at(&Path::of("/old/web")).is_none());
    assert!(restrict::problems(&cluster.state).is_empty());
}

#[test]
fn a_server_without_teams_restricts_new_grants_and_keeps_older_ones() {
    let mut cluster = Cluster::without_teams(true);
    cluster.operate("ops", grant("kim", "/blog")).unwrap();
    assert_eq!(cluster.registry.grants.policies[&Path::of("/blog")].networks, ["blog"]);

    let renewal = TokenChange::Create {
        id: "1f".to_owned(),
        grant: serde_json::from_value(json!({"who": "dora", "role": "edit", "path": "/old"})).unwrap(),
        until: u64::MAX,
        maker: None,
        key: String::new(),
    };
    let request = GrantsRequest { change: renewal.at(0), logins: Vec::new(), force: false, team: None };
    cluster.operate("ops", OperatorAction::Grants(request.into())).unwrap();
    cluster.operate("ops", grant("marathon", "/")).unwrap();
    assert_eq!(Vec::from_iter(cluster.registry.grants.policies.keys()), [&Path::of("/blog")]);

    let [problem] = restrict::problems(&cluster.state).try_into().unwrap();
    assert!(problem.to_string().contains("dora edit /old"), "{problem}");
}

#[test]
fn a_grant_does_not_restrict_a_deployed_stack() {
    let mut cluster = Cluster::without_teams(true);
    let stack = json!({"name": "blog", "last_result": {"is_success": true}});
    cluster.state.stacks.insert("blog".to_owned(), serde_json::from_value(stack).unwrap());
    cluster.assert_refused("ops", grant("kim", "/blog"), "would also restrict the stack blog");
}

#[test]
fn a_separate_master_without_teams_restricts_no_grant() {
    let mut cluster = Cluster::without_teams(false);
    cluster.operate("ops", grant("kim", "/blog")).unwrap();
    assert!(cluster.registry.grants.policies.is_empty() && restrict::problems(&cluster.state).is_empty());
}

#[test]
fn deleting_a_policy_makes_nobody_root() {
    let mut cluster = Cluster::new();
    let policy = |path, policy| access(json!({"policy": {"path": path, "policy": policy}}));
    cluster.assert_refused("ops", policy("/shop", Value::Null), "policy set /shop --unrestricted");
    for path in ["/shop/web", "/unused"] {
        cluster.operate("ops", policy(path, json!({}))).unwrap();
        cluster.operate("ops", policy(path, Value::Null)).unwrap();
    }
}

#[test]
fn a_team_outlasts_its_policy_and_its_grants() {
    let mut cluster = Cluster::new();
    cluster.set_login("/shop/registry-login.r.example", "kept");
    cluster.operate("ops", access(json!({"unrestricted": {"path": "/shop"}}))).unwrap();
    for who in ["team:shop", "anna"] {
        cluster.operate("ops", access(json!({"revoke": {"who": who, "path": "/shop"}}))).unwrap();
    }
    assert_eq!(cluster.logins("r.example/web", "/shop"), ["kept"]);
    assert!(cluster.registry.grants.team_paths().contains(&Path::of("/shop")));

    cluster.operate("ops", team(json!({"delete": {"name": "shop"}}))).unwrap();
    assert!(cluster.logins("r.example/web", "/shop").is_empty());
}

#[test]
fn images_get_the_nearest_credentials_of_their_registry() {
    let mut cluster = Cluster::new();
    cluster.set_login("/registry-login.docker.io", "hub");
    cluster.set_login("/shop/registry-login.r.example_5000", "shop");
    cluster.set_login("/shop/eu/registry-login.r.example_5000", "eu");
    for (image, path, expected) in [
        ("R.example:5000/web:1", "/shop", "shop"),
        ("r.example:5000/web", "/shop/eu/web", "eu"),
        ("r.example:5000/web", "/shopping", ""),
        ("r.example/web", "/shop", ""),
        ("index.docker.io/a/b", "/bank", "hub"),
        ("a/b", "/shop/web", "hub shop"),
    ] {
        assert_eq!(cluster.logins(image, path).join(" "), expected, "{image} at {path}");
    }
}

#[test]
fn backups_keep_a_team_and_its_schedules_end_with_it() {
    let mut cluster = Cluster::new();
    let volume = VolumeRef { role: "shop".to_owned(), name: "/shop/data".to_owned() };
    let began = BackupChange::Began(vec![Member {
        volume: volume.clone(),
        copy: "1".to_owned(),
        ..Member::default()
    }]);
    let schedule =
        |path| BackupChange::Schedule(Path::of(path), crate::logic::Coverage::Schedule(Default::default()));
    for change in [schedule("/shop/data"), schedule("/shopping"), began] {
        cluster.operate("ops", OperatorAction::Backups(change.into())).unwrap();
    }
    let delete = || team(json!({"delete": {"name": "shop"}}));
    assert!(cluster.operate("ops", delete()).unwrap_err().contains("backups of /shop/data"));
    cluster.operate("ops", OperatorAction::Backups(BackupChange::Purged(volume).into())).unwrap();
    cluster.operate("ops", delete()).unwrap();
    assert_eq!(Vec::from_iter(cluster.registry.volumes.backups.keys()), ["schedule /shopping"]);
}
