//! Tests the jobs of teams: workload policies and their defaults, roles, and limits.

use chronos::api::admission::Admission;
use chronos::api::schema::{Defaults, read_job};
use chronos::logic::{Effect, Event, Request, Time};
use chronos::messages::task_info;
use scheduling::Offer;
use scheduling::teams::MAX_TEAM_DEFINITIONS;
use security::access::{AccessPolicy, AccessRecord, Grant, Path, Role, Subject, Who, WorkloadPolicy};
use serde_json::{Value, json};

use crate::scheduler::{Scheduler, job, launches};

/// Decides as the API does for `anna`, who edits `/shop`, which has the policy of a team.
fn as_member<T>(chronos: &Scheduler, decide: impl FnOnce(&Admission<'_>) -> T) -> T {
    let mut grants = AccessRecord::default();
    grants.rows[0].who = Who::Name("ops".to_owned());
    grants.rows.push(Grant { who: Who::Name("anna".to_owned()), role: Role::Edit, path: Path::of("/shop") });
    let policy = WorkloadPolicy {
        networks: vec!["shop".to_owned()],
        role: Some("shop".to_owned()),
        ..WorkloadPolicy::default()
    };
    grants.policies.insert(Path::of("/shop"), policy);
    let rights = AccessPolicy { acls: None, grants: grants.clone().into() }.rights(Subject::named("anna"));
    decide(&Admission { view: &chronos.view(), grants: &grants, rights: &rights })
}

fn submit(chronos: &mut Scheduler, body: &Value) -> Result<Vec<Effect>, String> {
    let (name, mut definition) =
        read_job(body, &Defaults::default(), Time::from_millis(chronos.now)).unwrap();
    as_member(chronos, |admission| admission.admit(&name, &mut definition, body))
        .map_err(|why| why.message)?;
    Ok(chronos.request(Request::Put(name, Box::new(definition))).1)
}

fn with_container(container: Value) -> Value {
    json!({"name": "report", "group": "/shop", "command": "true", "container": container})
}

#[test]
fn jobs_run_in_the_network_and_role_of_their_team() {
    for container in [
        json!({"image": "tools"}),
        json!({"image": "tools", "network": "USER"}),
        json!({"image": "tools", "type": "MESOS"}),
        json!({"image": "tools", "networkInfos": [{"portMappings": [{"containerPort": 80}]}]}),
    ] {
        let mut chronos = Scheduler::new();
        assert_eq!(as_member(&chronos, |anna| anna.default_group(&job("report"))).as_deref(), Some("/shop"));
        let subscribes = |effects: &[Effect]| {
            effects.iter().any(|effect| matches!(effect, Effect::UseRoles(roles) if *roles == ["*", "shop"]))
        };
        assert!(subscribes(&submit(&mut chronos, &with_container(container)).unwrap()));
        let shown = chronos.show("report");
        let before = chronos.job("report").spec.task.container.clone();
        submit(&mut chronos, &shown).unwrap();
        assert_eq!(chronos.job("report").spec.task.container, before);

        assert!(subscribes(&chronos.fail_over()));
        let effects = chronos.wait(2);
        assert!(
            effects.iter().any(|effect| matches!(effect, Effect::ReviveRoles(roles) if *roles == ["shop"]))
        );
        assert!(chronos.offer().is_empty(), "the role * has no quota");
        let offer = chronos.one_offer("S1", "cpus:1;mem:1000;disk:1000;ports:[8080-8081]");
        let launched =
            launches(&chronos.step(Event::Offers(vec![Offer { role: "shop".to_owned(), ..offer }])));
        assert_eq!(task_info(&launched[0]).container.unwrap().network_infos[0].name(), "shop");
    }
}

#[test]
fn jobs_that_violate_their_policy_are_refused() {
    let mut chronos = Scheduler::new();
    for (container, rule) in [
        (Value::Null, "no-image"),
        (json!({"image": "tools", "network": "HOST"}), "host-network"),
        (json!({"image": "tools", "network": "BRIDGE"}), "other-networks"),
        (json!({"image": "tools", "networkName": "blue"}), "other-networks"),
        (
            json!({"image": "tools", "volumes": [{"hostPath": "/etc", "containerPath": "/host"}]}),
            "host-paths",
        ),
    ] {
        let why = submit(&mut chronos, &with_container(container)).map(drop).unwrap_err();
        assert!(why.contains(&format!("tepui policy set /shop --allow={rule}")), "{why}");
    }
}

#[test]
fn creating_a_job_replaces_only_one_of_the_same_group() {
    let mut chronos = Scheduler::new();
    for (name, group) in [("backup", "/shop/prod"), ("shop.report", "/shop"), ("tidy", "")] {
        chronos.put(name, json!({"group": group, "schedule": "@daily"}));
    }
    let rights = AccessPolicy::default().rights(Subject::named("ops"));
    let admin = Admission { view: &chronos.view(), grants: &AccessRecord::default(), rights: &rights };
    let replaces = |client: &Admission<'_>, name: &str, group: Option<&str>| {
        client.require_same_group(&job(name), &job(name), group).is_ok()
    };

    for group in [None, Some("/blog"), Some("/shop/staging")] {
        assert!(!replaces(&admin, "backup", group), "{group:?}");
    }
    assert!(!replaces(&admin, "tidy", Some("/shop")));
    assert!(replaces(&admin, "backup", Some("/shop/prod")) && replaces(&admin, "shop.report", None));
    assert!(replaces(&admin, "tidy", None) && replaces(&admin, "new", Some("/blog")));
    assert!(as_member(&chronos, |anna| replaces(anna, "backup", None)));
    // Chronos' own clients send no group, and update by name.
    assert_eq!(admin.default_group(&job("backup")).as_deref(), Some("/shop/prod"));
}

#[test]
fn mount_targets_are_validated_in_a_cluster_without_policies() {
    let chronos = Scheduler::new();
    let rights = AccessPolicy::default().rights(Subject::named("ops"));
    let admit = |target: &str| {
        let volumes = json!([{"hostPath": "/srv", "containerPath": target}]);
        let body = with_container(json!({"image": "tools", "volumes": volumes}));
        let (name, mut definition) =
            read_job(&body, &Defaults::default(), Time::from_millis(chronos.now)).unwrap();
        let admission =
            Admission { view: &chronos.view(), grants: &AccessRecord::default(), rights: &rights };
        admission.admit(&name, &mut definition, &body).map_err(|why| why.message)
    };

    admit("/sys").unwrap();
    assert!(admit("/proc/sys").unwrap_err().contains("can't be mounted at '/proc/sys'"));
}

#[test]
fn a_job_older_than_its_policy_can_be_disabled_but_not_run_or_moved() {
    let mut chronos = Scheduler::new();
    chronos.put("old", json!({"group": "/shop", "schedule": "@daily"}));
    let run = as_member(&chronos, |anna| anna.check_run(&job("old"), &chronos.job("old"), &[]));
    assert!(run.unwrap_err().message.contains("rule no-image"));
    let mut shown = chronos.show("old");
    assert!(submit(&mut chronos, &shown).is_err());
    shown["disabled"] = true.into();
    submit(&mut chronos, &shown).unwrap();
    shown["group"] = "/shop/nightly".into();
    assert!(submit(&mut chronos, &shown).is_err());
}

#[test]
fn a_job_older_than_its_policy_is_a_problem_until_submitted_again() {
    let mut chronos = Scheduler::new();
    let labels = json!({"tepui.stack": "shop"});
    let never = "R0/2000-01-01T00:00:00Z/PT1H";
    chronos.put("migrate", json!({"group": "/shop", "schedule": never, "labels": labels}));
    chronos.put("off", json!({"group": "/shop", "schedule": "@daily", "disabled": true}));
    chronos.put("report", json!({"group": "/shop", "schedule": "@daily", "labels": labels}));

    let [problem] = as_member(&chronos, |anna| anna.policy_problems()).try_into().unwrap();
    assert_eq!(problem.path.as_deref(), Some("/shop/report"));
    assert!(problem.remedy.contains("obeys the rule no-image"), "{problem}");

    let container = json!({"image": "tools", "network": "BRIDGE"});
    chronos.put(
        "report",
        json!({"group": "/shop", "schedule": "@daily", "labels": labels, "container": container}),
    );
    let [problem] = as_member(&chronos, |anna| anna.policy_problems()).try_into().unwrap();
    assert!(problem.remedy.contains("`tepui apply`"), "{problem}");

    submit(&mut chronos, &with_container(json!({"image": "tools"}))).unwrap();
    assert_eq!(as_member(&chronos, |anna| anna.policy_problems()), []);
}

#[test]
fn a_team_cannot_fill_the_store_with_jobs_or_runs() {
    let mut chronos = Scheduler::new();
    let mut report = with_container(json!({"image": "tools"}));
    submit(&mut chronos, &report).unwrap();
    let run = |chronos: &Scheduler, argument: String| {
        as_member(chronos, |anna| anna.check_run(&job("report"), &chronos.job("report"), &[argument])).is_ok()
    };
    assert!(run(&chronos, "a".repeat(4000)) && !run(&chronos, "a".repeat(5000)));
    (0..100).for_each(|_| drop(chronos.request(Request::Run(job("report"), None))));
    assert!(!run(&chronos, String::new()));
    assert_eq!(as_member(&chronos, |anna| anna.limit_problems()), []);
    (1..MAX_TEAM_DEFINITIONS).for_each(|i| drop(chronos.put(&format!("j{i}"), json!({"group": "/shop"}))));
    submit(&mut chronos, &report).unwrap();
    let warnings = as_member(&chronos, |anna| anna.limit_problems());
    assert_eq!(warnings[0].cause, "the number of jobs is 1000, and the limit is 1000");
    report["name"] = "one-more".into();
    assert!(submit(&mut chronos, &report).map(drop).unwrap_err().contains("more than 1000 jobs"));
}
