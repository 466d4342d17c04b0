//! Tests the admission of changes: workload policies and their defaults, `enforceRole`, and the limits of teams.

use std::sync::Arc;

use marathon::api::Refusal;
use marathon::api::admission::{Admission, limit_problems, policy_problems};
use marathon::api::change::{self, Update};
use marathon::api::schema::Cluster;
use marathon::logic::{Change, Effect, Event, Offer, PathId, Quotas, Request, Spec, View};
use marathon::messages::task_info;
use model::TaskState;
use model::problems::{self, Problem, ProblemKind};
use scheduling::teams::{MAX_TEAM_BYTES, MAX_TEAM_DEFINITIONS, MAX_TEAM_INSTANCES};
use security::access::{AccessPolicy, AccessRecord, Grant, Path, Role, Rule, Subject, Who, WorkloadPolicy};
use serde_json::{Value, json};

use crate::scheduler::{Scheduler, cluster, launches};

/// A closed cluster. `ops` is admin, and `anna` edits `/shop`.
struct Fixture {
    scheduler: Scheduler,
    grants: AccessRecord,
    quotas: Quotas,
    client: &'static str,
}

impl Fixture {
    fn without_policy() -> Fixture {
        let mut grants = AccessRecord::default();
        grants.rows[0].who = Who::Name("ops".to_owned());
        grants.rows.push(Grant {
            who: Who::Name("anna".to_owned()),
            role: Role::Edit,
            path: Path::of("/shop"),
        });
        Fixture { scheduler: Scheduler::new(), grants, quotas: Quotas::new(), client: "anna" }
    }

    fn new() -> Fixture {
        let mut fixture = Fixture::without_policy();
        fixture.set_policy(&[]);
        fixture
    }

    fn set_policy(&mut self, allow: &[Rule]) {
        let policy = WorkloadPolicy {
            allow: allow.iter().copied().collect(),
            networks: vec!["shop".to_owned()],
            role: Some("shop".to_owned()),
        };
        self.grants.policies.insert(Path::of("/shop"), policy);
    }

    /// Makes, admits and applies a change. The error is the body of the refusal.
    fn submit(
        &mut self,
        make: impl Fn(&View, &Cluster) -> Result<Change, Refusal>,
    ) -> Result<Vec<Effect>, String> {
        let view = self.scheduler.view();
        let grants = Arc::new(self.grants.clone());
        let rights = AccessPolicy { acls: None, grants: grants.clone() }.rights(Subject::named(self.client));
        let admission =
            Admission { view: &view, grants: &self.grants, rights: &rights, quotas: &self.quotas };
        let text = |refusal: Refusal| refusal.body.to_string();
        let mut change = make(&view, &Cluster { grants, ..cluster() }).map_err(text)?;
        admission.admit(&mut change).map_err(text)?;
        let (answer, effects) = self.scheduler.request(Request::Change(Change { force: true, ..change }));
        answer.map(|_| effects).map_err(|error| text(error.into()))
    }

    fn put(&mut self, id: &str, body: &Value) -> Result<Vec<Effect>, String> {
        let update = Update { partial: true, create: true };
        self.submit(|view, cluster| change::update_app(view, cluster, &PathId::new(id), body, update))
    }

    fn put_pod(&mut self, body: &Value) -> Result<Vec<Effect>, String> {
        self.submit(|view, cluster| change::update_pod(view, cluster, &PathId::new("/shop/pod"), body))
    }

    fn put_group(&mut self, body: &Value) -> Result<Vec<Effect>, String> {
        self.submit(|view, cluster| change::update_group(view, cluster, None, body))
    }

    fn spec(&self, id: &str) -> Spec {
        Spec::clone(&self.scheduler.view().run_spec(&PathId::new(id)).unwrap().1.spec)
    }
}

/// An app with an image and these fields.
fn app(fields: Value) -> Value {
    let mut app = json!({"id": "web", "container": {"docker": {"image": "web"}}});
    app.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    app
}

fn pod(container: Value) -> Value {
    let mut pod =
        json!({"id": "/shop/pod", "containers": [{"name": "a", "resources": {"cpus": 0.1, "mem": 32}}]});
    pod["containers"][0].as_object_mut().unwrap().extend(container.as_object().unwrap().clone());
    pod
}

#[track_caller]
fn assert_refused(result: Result<Vec<Effect>, String>, words: &str) {
    let why = result.map(drop).unwrap_err();
    assert!(why.contains(words), "{why}");
}

#[test]
fn policy_violations_are_rejected_until_an_admin_allows_them() {
    let docker = |more: Value| {
        let mut docker = more;
        docker["image"] = "web".into();
        json!({"container": {"docker": docker}})
    };
    let volumes = json!([{"hostPath": "/etc", "containerPath": "/host", "mode": "RO"}]);
    let publish = |port: u16| json!({"containerPort": port, "labels": {"tepui.publish": port.to_string()}});
    let ports: Vec<Value> = (7000..=7100).map(publish).collect();
    for (fields, rule) in [
        (json!({"cmd": "serve", "container": null}), Rule::NoImage),
        (json!({"networks": [{"mode": "host"}]}), Rule::HostNetwork),
        (docker(json!({"network": "HOST"})), Rule::HostNetwork),
        (docker(json!({"network": "BRIDGE"})), Rule::OtherNetworks),
        (json!({"networks": [{"name": "blue"}]}), Rule::OtherNetworks),
        (docker(json!({"privileged": true})), Rule::Privileged),
        (docker(json!({"parameters": [{"key": "cap-add", "value": "SYS_ADMIN"}]})), Rule::Capabilities),
        (json!({"container": {"docker": {"image": "web"}, "volumes": volumes}}), Rule::HostPaths),
        (json!({"fetch": [{"uri": "http://localhost/a"}]}), Rule::AgentLoopback),
        (json!({"mem": 0}), Rule::BeyondQuota),
        (json!({"container": {"docker": {"image": "web"}, "portMappings": ports}}), Rule::BeyondQuota),
        (json!({"resourceLimits": {"mem": "unlimited"}}), Rule::BeyondQuota),
    ] {
        let mut fixture = Fixture::new();
        let app = app(fields);
        let remedy = format!("tepui policy set /shop --allow={rule}");
        assert_refused(fixture.put("/shop/web", &app), &remedy);
        assert_refused(fixture.put_group(&json!({"id": "/shop", "apps": [app]})), &remedy);
        fixture.set_policy(&[rule, Rule::HostUsers]);
        fixture.put("/shop/web", &app).unwrap();
    }
    let mut fixture = Fixture::new();
    assert_refused(fixture.put_pod(&pod(json!({"exec": {"command": {"shell": "true"}}}))), "rule no-image");
    let limited =
        |mem: u32| pod(json!({"image": {"kind": "DOCKER", "id": "web"}, "resourceLimits": {"mem": mem}}));
    assert_refused(fixture.put_pod(&limited(33)), "rule beyond-quota");
    fixture.put_pod(&limited(32)).unwrap();
    fixture.client = "ops";
    assert_refused(fixture.put("/bank/web", &app(json!({"networks": [{"name": "shop"}]}))), "another team");
}

#[test]
fn apps_get_the_network_and_role_of_their_team() {
    let mut fixture = Fixture::new();
    let ports = json!([{"name": "http", "labels": {"VIP_0": "/shop/web:80"}}]);
    let web = app(json!({"portDefinitions": ports, "readinessChecks": [{"portName": "http"}]}));
    let effects = fixture.put("/shop/web", &web).unwrap();
    assert!(
        effects.iter().any(|effect| matches!(effect, Effect::UseRoles(roles) if *roles == ["*", "shop"]))
    );
    let offer = fixture.scheduler.one_offer(0, "cpus:4;mem:4000;ports:[31007-31007]");
    let offers = Event::Offers(vec![Offer { role: "shop".to_owned(), ..offer }]);
    let task = task_info(&launches(&fixture.scheduler.step(offers))[0]);
    let container = task.container.unwrap();
    assert_eq!(container.network_infos[0].name(), "shop");
    let mapping = &container.docker.unwrap().port_mappings[0];
    assert_eq!([mapping.host_port, mapping.container_port], [31007; 2]);
    let variables = task.command.unwrap().environment.unwrap().variables;
    assert!(variables.iter().any(|variable| variable.name == "PORT0" && variable.value() == "31007"));
    assert!(format!("{:?}", task.discovery).contains("VIP_0"));

    let first = fixture.spec("/shop/web");
    for same in [web, json!({"instances": 2}), app(json!({}))] {
        fixture.put("/shop/web", &same).unwrap();
        assert_eq!(fixture.spec("/shop/web"), first, "{same}");
    }
    fixture.put("/shop/web", &json!({"portDefinitions": [{"name": "http"}, {"name": "admin"}]})).unwrap();
    assert_eq!(fixture.spec("/shop/web").port_mappings()[1].name.as_deref(), Some("admin"));

    fixture.put("/shop/nameless", &app(json!({"networks": [{"mode": "container"}]}))).unwrap();
    assert_eq!(fixture.spec("/shop/nameless").networks, first.networks);
    fixture.put_pod(&pod(json!({"image": {"id": "web"}, "endpoints": [{"name": "http"}]}))).unwrap();
    let pod = fixture.spec("/shop/pod");
    assert!(pod.networks == first.networks && pod.role == first.role && pod.is_port_on_host(0));
}

#[test]
fn members_cannot_choose_another_role() {
    let mut fixture = Fixture::new();
    for fields in
        [json!({"role": "*"}), json!({"role": "shop/mine"}), json!({"acceptedResourceRoles": ["bank"]})]
    {
        assert_refused(fixture.put("/shop/web", &app(fields)), "must run in the role shop");
    }
    let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": 100}});
    fixture.put("/shop/db", &json!({"container": {"docker": {"image": "db"}, "volumes": [volume]}})).unwrap();
    assert_eq!(fixture.spec("/shop/db").role.as_deref(), Some("shop"));
}

#[test]
fn apps_older_than_their_policy_can_only_shrink() {
    let mut fixture = Fixture::without_policy();
    let id = PathId::new("/shop/web");
    let old = json!({"cmd": "serve", "instances": 3, "portDefinitions": [{"port": 0}]});
    fixture.put("/shop/web", &old).unwrap();
    let mut old_pod = pod(json!({"exec": {"command": {"shell": "true"}}}));
    fixture.put_pod(&old_pod).unwrap();
    let before = fixture.spec("/shop/web");
    let version = fixture.scheduler.view().app(&id).unwrap().1.version;
    fixture.set_policy(&[]);

    assert_refused(fixture.put("/shop/web", &json!({"instances": 4})), "rule no-image");
    assert_refused(fixture.put("/shop/web", &json!({"instances": 1, "cpus": 2})), "rule no-image");
    assert_refused(fixture.submit(|view, _| change::restart_app(view, &id)), "rule no-image");
    fixture.put("/shop/web", &json!({"instances": 2, "portDefinitions": [{"port": 0}]})).unwrap();
    old_pod["scaling"] = json!({"instances": 0});
    fixture.put_pod(&old_pod).unwrap();
    fixture.put_group(&json!({"id": "/shop", "scaleBy": 0})).unwrap();
    assert_eq!(fixture.spec("/shop/web"), before);
    assert_refused(fixture.put("/shop/web", &json!({"version": version})), "rule no-image");
    fixture.submit(|view, _| change::delete_app(view, &id)).unwrap();
}

#[test]
fn workloads_older_than_their_policy_are_problems_until_submitted_again() {
    let mut fixture = Fixture::without_policy();
    let problems = |fixture: &Fixture| -> Vec<String> {
        policy_problems(&fixture.scheduler.view(), &fixture.grants, &[])
            .iter()
            .map(ToString::to_string)
            .collect()
    };
    let web = app(json!({"id": "/shop/web", "labels": {"tepui.stack": "shop"}}));
    let pod = pod(json!({"image": {"kind": "DOCKER", "id": "web"}}));
    fixture.put("/shop/web", &web).unwrap();
    fixture.put("/shop/idle", &app(json!({"id": "/shop/idle", "instances": 0}))).unwrap();
    fixture.put_pod(&pod).unwrap();
    assert!(problems(&fixture).is_empty());

    fixture.set_policy(&[]);
    let [pod_problem, app_problem] = problems(&fixture).try_into().unwrap();
    assert!(
        pod_problem.starts_with("pod /shop/pod: ") && pod_problem.contains("`tepui app update /shop/pod"),
        "{pod_problem}"
    );
    assert!(
        app_problem.contains("host's network") && app_problem.contains("`tepui apply` for the stack shop"),
        "{app_problem}"
    );

    fixture.set_policy(&[Rule::HostNetwork]);
    assert!(problems(&fixture)[1].contains("it is not in the role shop"));

    fixture.set_policy(&[]);
    let update = Update { partial: false, create: false };
    let id = PathId::new("/shop/web");
    fixture.submit(|view, cluster| change::update_app(view, cluster, &id, &web, update)).unwrap();
    fixture.put_pod(&pod).unwrap();
    assert_eq!(problems(&fixture), [""; 0]);
}

#[test]
fn restart_and_status_name_the_cure_that_works() {
    let mut fixture = Fixture::without_policy();
    let labels = json!({"tepui.stack": "shop"});
    let volume = json!({"containerPath": "/data", "hostPath": "/srv/shop/data", "mode": "RW"});
    let container = json!({"docker": {"image": "db"}, "volumes": [volume]});
    fixture.put("/shop/db", &json!({"id": "/shop/db", "labels": labels, "container": container})).unwrap();
    fixture.put("/shop/web", &app(json!({"id": "/shop/web", "labels": labels}))).unwrap();
    fixture.set_policy(&[]);

    let down = Problem::warning(ProblemKind::AppDown, problems::Subject::new("app", "/shop/db"), "down", "");
    let [db, web] = policy_problems(&fixture.scheduler.view(), &fixture.grants, &[down]).try_into().unwrap();
    assert!(db.is_critical() && db.remedy.contains("/shop --unrestricted"), "{db}");
    assert!(!web.is_critical() && web.remedy.contains("`tepui apply`"), "{web}");

    for (id, problem) in [("/shop/db", db), ("/shop/web", web)] {
        let refusal = fixture.submit(|view, _| change::restart_app(view, &PathId::new(id))).unwrap_err();
        assert!(refusal.contains(&problem.remedy) && !refusal.contains("--allow"), "{refusal}");
    }
}

#[test]
fn volume_role_conflict_is_reported_with_a_remedy() {
    let mut fixture = Fixture::without_policy();
    let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": 10}});
    let old = json!({"container": {"docker": {"image": "db"}, "volumes": [volume]}});
    fixture.put("/shop/db", &old).unwrap();
    let role = fixture.scheduler.view().settings.role_of(&fixture.spec("/shop/db")).clone();
    fixture.set_policy(&[Rule::HostNetwork]);
    let change = json!({"mem": 200});
    assert_refused(fixture.put("/shop/db", &json!({"role": "shop"})), "its volumes are reserved");
    assert_refused(fixture.put("/shop/db", &change), &format!("tepui policy set /shop/db --role={role}"));
    let exempt = WorkloadPolicy { role: Some(role), ..fixture.grants.policies[&Path::of("/shop")].clone() };
    fixture.grants.policies.insert(Path::of("/shop/db"), exempt);
    fixture.put("/shop/db", &change).unwrap();
}

#[test]
fn health_checks_of_marathon_reach_only_the_ports_of_the_task() {
    let mut fixture = Fixture::new();
    fixture.set_policy(&[Rule::OtherNetworks]);
    let checking = |mode: &str, port: u16| {
        let mappings = json!([{"containerPort": 80, "hostPort": 31000}]);
        let container = json!({"docker": {"image": "web"}, "portMappings": mappings});
        json!({"container": container, "networks": [{"mode": mode}], "healthChecks": [{"port": port}]})
    };
    assert_refused(fixture.put("/shop/a", &checking("container/bridge", 5051)), "rule agent-loopback");
    fixture.put("/shop/a", &checking("container/bridge", 31000)).unwrap();
    // In the team's network the agent makes the check, inside the container.
    fixture.put("/shop/b", &checking("container", 5051)).unwrap();
    let spec = fixture.spec("/shop/b");
    assert!(spec.is_checked_by_agent(&spec.health_checks[0]));
}

#[test]
fn only_admins_can_disable_enforce_role() {
    let mut fixture = Fixture::without_policy();
    let shop = PathId::new("/shop");
    fixture.put("/shop/old", &json!({"cmd": "serve"})).unwrap();
    fixture.put_group(&json!({"id": "/shop", "enforceRole": true})).unwrap();
    fixture.quotas.insert("shop".to_owned(), Default::default());
    let off = json!({"id": "/shop", "enforceRole": false});
    let why = "Only an admin of the cluster";
    assert_refused(fixture.put_group(&off), why);
    assert_refused(fixture.put_group(&json!({"id": "/", "groups": []})), why);
    assert_refused(fixture.submit(|view, cluster| change::patch_group(view, cluster, &shop, &off)), why);
    assert_refused(fixture.submit(|view, _| change::delete_group(view, &shop)), why);

    fixture.put("/shop/old", &json!({"instances": 9})).unwrap();
    assert_eq!(fixture.spec("/shop/old").role.as_deref(), Some("shop"), "it grows within the quota");
    fixture.client = "ops";
    fixture.put_group(&off).unwrap();
}

#[test]
fn an_automatic_rollback_keeps_enforce_role() {
    let mut scheduler = Scheduler::new();
    let web = |cmd: &str| json!({"id": "web", "cmd": cmd, "labels": {"TEPUI_DEPLOYMENT_FAILURES": "0"}});
    scheduler.put_group(json!({"id": "/shop", "apps": [web("run 1")]})).unwrap();
    scheduler.finish_deployment();
    scheduler.put_group(json!({"id": "/shop", "enforceRole": true, "apps": [web("run 2")]})).unwrap();
    let launch = scheduler.offer(&["cpus:4;mem:4000;ports:[31000-32000]"]).remove(0);
    scheduler.report(&launch.id, TaskState::Failed);
    let view = scheduler.view();
    assert_eq!(view.app(&launch.id.app).unwrap().1.spec.cmd.as_deref(), Some("run 1"));
    assert!(view.groups.get(&PathId::new("/shop")).unwrap().enforce_role);
}

#[test]
fn only_admins_roll_enforce_role_back() {
    let mut fixture = Fixture::without_policy();
    fixture.put_group(&json!({"id": "/shop", "enforceRole": true, "apps": [app(json!({}))]})).unwrap();
    let deployment = *fixture.scheduler.view().deployments.keys().next().unwrap();
    assert_refused(fixture.submit(|view, _| Ok(change::rollback(view, &deployment))), "Only an admin");
}

#[test]
fn a_team_cannot_fill_the_store() {
    let mut fixture = Fixture::new();
    assert_refused(
        fixture.put("/shop/web", &app(json!({"instances": MAX_TEAM_INSTANCES + 1}))),
        "10000 instances",
    );
    let groups: Vec<Value> = (0..=MAX_TEAM_DEFINITIONS).map(|i| json!({"id": format!("g{i}")})).collect();
    assert_refused(
        fixture.put_group(&json!({"id": "/shop", "groups": groups})),
        "1000 apps, pods and groups",
    );
    let large = app(json!({"env": {"A": "a".repeat(MAX_TEAM_BYTES)}}));
    assert_refused(fixture.put("/shop/web", &large), "32 MiB");
    fixture.client = "ops";
    fixture.put("/shop/web", &app(json!({"instances": MAX_TEAM_INSTANCES + 1}))).unwrap();
    let warnings = |fixture: &Fixture| -> Vec<String> {
        limit_problems(&fixture.scheduler.view(), &fixture.grants).iter().map(ToString::to_string).collect()
    };
    assert_eq!(
        warnings(&fixture),
        ["path /shop: the number of instances is 10001, and the limit is 10000; delete some"]
    );
    fixture.client = "anna";
    fixture.put("/shop/web", &json!({"instances": 1})).unwrap();
    assert_eq!(warnings(&fixture), [""; 0]);
}
