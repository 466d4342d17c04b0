//! Sequences of deploys from checkouts that lack variables or files.

use std::collections::BTreeMap;

use compose::translate::{self, translate};
use model::overview::FieldChange;
use model::stacks::{Origin, StackRecord};

use super::*;
use crate::logic::images::kept_images::after_apply;
use crate::logic::planner::losses;
use crate::logic::planner::plan::Action;
use crate::logic::planner::snapshot::{Deployed, Key};

const DB: &str = "image: db, environment: {PASSWORD: '${SECRET}'}";
const RULE: &str = "traefik.http.routers.a.rule: 'Host(`a.example`)'";
const GUARD: &str = "traefik.http.routers.a.middlewares";
const OFFICE: &str = "traefik.http.middlewares.office.ipallowlist.sourcerange";
const LOGIN: &str =
    "traefik.http.middlewares.login.basicauth.users: 'ann:$$apr1$$saltsalt$$6BwcdpRros16.J9J/tHRr/'";

/// The files and the command of a deploy. Each is made from a new directory.
#[derive(Clone, Default)]
struct Checkout {
    files: BTreeMap<&'static str, String>,
    load: compose::Options,
    options: Options,
}

fn app(keys: &str) -> String {
    format!("services: {{app: {{{keys}}}}}\nvolumes: {{dev: {{}}, prod: {{}}}}")
}

fn site(labels: &str) -> String {
    app(&format!("image: a, expose: [80], labels: {{{RULE}, {OFFICE}: 10.0.0.0/8, {LOGIN}, {labels}}}"))
}

impl Checkout {
    fn new(yaml: &str) -> Checkout {
        Checkout::default().file("compose.yaml", yaml)
    }

    fn file(&self, name: &'static str, text: &str) -> Checkout {
        let mut checkout = self.clone();
        checkout.files.insert(name, text.to_owned());
        checkout
    }

    fn env(&self, text: &str) -> Checkout {
        self.file(".env", text)
    }

    fn shell(&self, name: &str, value: &str) -> Checkout {
        let mut checkout = self.clone();
        checkout.load.environment.insert(name.to_owned(), value.to_owned());
        checkout
    }

    /// With a second `-f`.
    fn overlay(&self, name: &'static str, text: &str) -> Checkout {
        let mut checkout = self.file(name, text);
        checkout.load.files = vec!["compose.yaml".into(), name.into()];
        checkout
    }

    fn with(&self, change: impl FnOnce(&mut Checkout)) -> Checkout {
        let mut checkout = self.clone();
        change(&mut checkout);
        checkout
    }

    fn only(&self, service: &str) -> Checkout {
        self.with(|checkout| checkout.options.selection.named = vec![service.to_owned()])
    }

    fn accepting(&self, flag: &str) -> Checkout {
        self.with(|checkout| checkout.options.accepted = flag.parse().unwrap())
    }

    fn read(&self) -> (Project, Plan) {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("shop");
        for (name, text) in &self.files {
            let path = directory.join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }

        let project = compose::load(&compose::Options { directory, ..self.load.clone() }).unwrap();
        let mut options = translate::Options::default();
        options.build.has_cluster_registry = true;
        let stack = translate(&project, &options).unwrap();
        (project, Plan { stack, ..Plan::default() })
    }
}

struct Cluster(Facts);

impl Cluster {
    fn running(checkout: &Checkout) -> Cluster {
        let mut cluster = Cluster(Facts::default());
        assert_eq!(cluster.deploy(checkout), "");
        cluster
    }

    fn record(&mut self) -> &mut StackRecord {
        &mut self.0.record
    }

    fn after_down(checkout: &Checkout) -> Cluster {
        let mut cluster = Cluster::running(checkout);
        cluster.0.snapshot.objects.clear();
        cluster
    }

    fn unrecorded(checkout: &Checkout) -> Cluster {
        let mut cluster = Cluster::running(checkout);
        cluster.record().settings.inputs = None;
        cluster
    }

    /// The plan, and the items of `--accept` that it lacks.
    fn plan(&self, checkout: &Checkout) -> (Plan, String) {
        let (project, mut plan) = checkout.read();
        let selection = &checkout.options.selection;
        let snapshot = &self.0.snapshot;
        let action = |object: &Object| match snapshot.find(object) {
            None => Action::Create,
            Some(deployed) if deployed.definition == object.definition => Action::Keep,
            Some(_) => Action::Update(vec![FieldChange::default()]),
        };
        plan.actions = plan.stack.objects.iter().map(action).collect();
        selection.adapt(&mut plan, &project, snapshot, &mut Findings::default()).unwrap();

        let mut findings = Findings::default();
        check(&self.0, Some(&project), &mut plan, &checkout.options, &mut findings);
        losses::judge(&mut findings, &checkout.options.accepted);
        let items = findings.errors.iter().filter_map(|error| {
            Some(error.message.strip_suffix(" accepts this")?.split_once("--accept=")?.1)
        });
        (plan, items.collect::<Vec<_>>().join(" "))
    }

    /// Carries out the plan, unless it is refused.
    fn deploy(&mut self, checkout: &Checkout) -> String {
        let (plan, refused) = self.plan(checkout);
        if refused.is_empty() {
            self.record().settings = after_apply(&plan);
            for (object, _) in plan.steps().filter(|(_, action)| action.is_change()) {
                let deployed = Deployed { definition: object.definition.clone(), volumes: None };
                self.0.snapshot.objects.insert(Key::of(object), deployed);
            }
        }
        refused
    }
}

fn refused(last: &Checkout, next: &Checkout) -> String {
    Cluster::running(last).deploy(next)
}

/// The same project with an unrelated change of `app`.
fn edited(checkout: &Checkout) -> Checkout {
    checkout.file("compose.override.yaml", "services: {app: {environment: {EDIT: 1}}}")
}

#[test]
fn variable_without_a_default_keeps_its_value() {
    let base = "services: {base: {image: a, environment: [SECRET]}}";
    for fresh in [
        Checkout::new(&app(DB)),
        Checkout::new(&app("image: a, environment: [SECRET]")),
        Checkout::new(&app("image: a, environment: {SECRET: }")),
        Checkout::new(&app("image: a, environment: ['URL=pg://me:${SECRET}@db']")),
        Checkout::new(&app("image: a, command: 'serve --login=$SECRET'")),
        Checkout::new(&app("image: a, labels: ['key=${SECRET}']")),
        Checkout::new(&app("image: a, env_file: app.env")).file("app.env", "A=${SECRET}"),
        Checkout::new(&app("image: a, env_file: app.env")).file("app.env", "SECRET"),
        Checkout::new(&app("extends: {file: base.yaml, service: base}")).file("base.yaml", base),
        Checkout::new("include: [sub/base.yaml]").file("sub/base.yaml", base),
        Checkout::new(&format!("x-a: &a {{{DB}, x-tepui-schedule: '0 3 * * *'}}\nservices: {{app: *a}}")),
    ] {
        for last in [fresh.env("SECRET=tangerine"), fresh.shell("SECRET", "tangerine")] {
            for mut cluster in
                [Cluster::running(&last), Cluster::after_down(&last), Cluster::unrecorded(&last)]
            {
                assert_eq!(cluster.deploy(&fresh), "unset:SECRET", "{:?}", fresh.files);
                assert_eq!(cluster.deploy(&fresh.accepting("unset:SECRET")), "");
                assert_eq!(cluster.deploy(&fresh), "");
            }
        }
    }
}

#[test]
fn variables_of_configs_and_env_files_count() {
    let config = "configs: {c: {content: 'key=${SECRET}'}}";
    let fresh = Checkout::new(&format!("{}\n{config}", app("image: a, configs: [c]")));
    let mut cluster = Cluster::after_down(&fresh.shell("SECRET", "a"));
    assert_eq!(cluster.deploy(&fresh), "unset:SECRET");

    let last = cluster.record().settings.inputs.as_deref();
    assert_eq!(find_unset_in_files(&fresh.read().0, "app", last), Some("SECRET"));
    assert_eq!(find_unset_in_files(&fresh.shell("SECRET", "b").read().0, "app", last), None);

    let fresh = Checkout::new(&app(DB)).env("SECRET=${VAULT}");
    assert_eq!(refused(&fresh.shell("VAULT", "a"), &fresh), "unset:VAULT");

    let fresh = Checkout::new(&app(DB)).file("prod.env", "SECRET=a");
    let last = fresh.with(|checkout| checkout.load.env_files = vec!["prod.env".into()]);
    assert_eq!(refused(&last, &fresh), "unset:SECRET");
}

#[test]
fn included_project_has_its_own_variables() {
    let fresh = Checkout::new(&format!("include: [db/compose.yaml]\n{}", app(DB)))
        .file("db/compose.yaml", "services: {db: {image: a, environment: {A: '${SECRET:-dev}'}}}");
    let last = fresh.file("db/.env", "SECRET=a");

    assert_eq!(refused(&last, &edited(&last)), "");
    assert_eq!(refused(&last, &fresh.env("OTHER=1")), "unset:SECRET");
}

#[test]
fn variables_of_a_build_count_only_if_it_runs() {
    for build in ["args: [TOKEN]", "args: {A: '${TOKEN}'}", "secrets: [npm]"] {
        let yaml = app(&format!("build: {{context: ., {build}}}")) + "\nsecrets: {npm: {environment: TOKEN}}";
        let fresh = Checkout::new(&yaml).file("Dockerfile", "FROM a");
        let mut cluster = Cluster::running(&fresh.shell("TOKEN", "a"));

        let no_build = edited(&fresh).with(|checkout| checkout.options.building.is_wanted = Some(false));
        assert_eq!(cluster.deploy(&no_build), "", "{build}");
        assert_eq!(cluster.deploy(&fresh), "unset:TOKEN", "{build}");
    }
}

#[test]
fn default_is_refused_only_for_a_critical_value_from_an_env_file() {
    let allow_list = format!("labels: {{{OFFICE}: '${{X:-10.0.0.0/8}}'}}");
    for (keys, value, expected) in [
        ("volumes: ['${X:-dev}:/data']", "prod", "unset:X"),
        ("ports: ['${X:-10.0.0.1}:3000:80']", "127.0.0.1", "unset:X"),
        ("environment: {DB_PASSWORD: '${X:-dev}'}", "tangerine", "unset:X"),
        ("environment: {URL: '${X:-sqlite}'}", "pg://me:pw@db", "unset:X"),
        (allow_list.as_str(), "10.1.1.0/24", "unset:X"),
        (
            "expose: [80], labels: {traefik.http.routers.a.rule: 'Host(`${X:-a.localhost}`)'}",
            "a.example",
            "unset:X",
        ),
        ("volumes: ['${X:-dev}:/data']", "dev", ""),
        ("ports: ['127.0.0.1:${X:-3000}:80']", "4000", ""),
        ("environment: {LOG: '${X:-info}'}", "debug", ""),
        ("environment: ['${X:+DEBUG=1}']", "1", ""),
    ] {
        let fresh = Checkout::new(&app(&format!("image: a, {keys}")));
        let last = fresh.env(&format!("X={value}"));

        assert_eq!(refused(&last, &edited(&fresh)), expected, "{keys}");
        assert_eq!(refused(&fresh.shell("X", value), &fresh), "", "{keys}");

        let mut from_laptop = Cluster::running(&last);
        "/laptop".clone_into(&mut from_laptop.0.origin.directory);
        assert_eq!(from_laptop.deploy(&fresh.env("OTHER=1")), expected, "{keys}");
    }
}

#[test]
fn edit_of_the_env_file_returns_to_any_default_but_a_password() {
    let fresh =
        Checkout::new(&app("image: a, volumes: ['${DATA:-dev}:/data'], environment: ['P=${PASSWORD:-dev}']"));
    let last = fresh.env("DATA=prod\nPASSWORD=tangerine");

    assert_eq!(refused(&last, &fresh.env("PASSWORD=tangerine")), "");
    assert_eq!(refused(&last, &fresh.env("DATA=prod\nPASWORD=tangerine")), "unset:PASSWORD");
}

#[test]
fn pipeline_that_loses_its_password_gets_no_default() {
    let fresh =
        Checkout::new(&app("image: a, environment: ['P=${DB_PASSWORD:-dev}', 'A=${GIT_AUTHOR:-unknown}']"));
    let last = fresh.shell("DB_PASSWORD", "tangerine").shell("GIT_AUTHOR", "ana");

    assert_eq!(refused(&last, &fresh), "unset:DB_PASSWORD");
}

#[test]
fn misspelt_variable_does_not_empty_a_password() {
    let last = Checkout::new(&app(DB)).env("SECRET=tangerine");

    assert_eq!(
        refused(&last, &last.file("compose.yaml", &app(&DB.replace("SECRET", "SECRT")))),
        "unset:SECRT"
    );
}

#[test]
fn database_stays_on_its_volume() {
    let by_name = "services: {app: {image: a, volumes: ['data:/data']}}\nvolumes: {data: {external: true, name: '${X:-dev}'}}";
    for yaml in [app("image: a, volumes: ['${X:-dev}:/data']"), by_name.to_owned()] {
        let fresh = Checkout::new(&yaml);
        let last = fresh.env("X=prod");
        let mut after_pipeline = Cluster::running(&last);
        assert_eq!(after_pipeline.deploy(&fresh.shell("X", "prod")), "");

        for mut cluster in [Cluster::after_down(&last), Cluster::unrecorded(&last), after_pipeline] {
            assert_eq!(cluster.deploy(&fresh), "unset:X", "{yaml}");
        }
    }
}

#[test]
fn optional_env_file_may_be_missing_unless_it_had_a_password() {
    let fresh = Checkout::new(&app("image: a, env_file: [{path: app.env, required: false}]"));
    let last = fresh.file("app.env", "DEBUG=1\nAPI_TOKEN=a");
    for mut cluster in [Cluster::running(&last), Cluster::after_down(&last), Cluster::unrecorded(&last)] {
        assert_eq!(cluster.deploy(&fresh), "unset:API_TOKEN");
        assert_eq!(cluster.deploy(&fresh.file("app.env", "DEBUG=1")), "");
        assert_eq!(cluster.deploy(&fresh), "");
    }
}

#[test]
fn ordinary_changes_of_variables_pass() {
    let fresh = Checkout::new(&app(DB));
    let last = fresh.env("SECRET=tangerine");
    let optional =
        "image: db, environment: ['PASSWORD=${SECRET}', 'NEW=${NEW}', FLAG, 'COMMIT=${GIT_COMMIT:-unknown}']";
    let extended = last.file("compose.yaml", &app(optional));
    for mut cluster in [Cluster::running(&last), Cluster::unrecorded(&last)] {
        for (step, next) in [
            fresh.shell("SECRET", "tangerine"),
            fresh.env("SECRET=changed"),
            extended.shell("GIT_COMMIT", "abc"),
            extended.clone(),
            fresh.env("SECRET="),
            edited(&fresh),
            last.clone(),
            Checkout::new(&app("image: db")),
            fresh.clone(),
        ]
        .iter()
        .enumerate()
        {
            assert_eq!(cluster.deploy(next), "", "{step}");
        }
    }

    assert_eq!(Cluster::unrecorded(&extended).deploy(&edited(&extended)), "");
    let overridden =
        fresh.overlay("prod.yaml", "services: {app: {image: b, environment: {PASSWORD: tangerine}}}");
    assert_eq!(refused(&last, &overridden), "");
}

#[test]
fn record_has_names_and_no_values() {
    let yaml = site(&format!("{GUARD}: '${{X}}'")).replace("a.example", "${HOST}").replace("image: a", DB);
    let last =
        Checkout::new(&yaml).env("X=office\nHOST=hidden.example\nUNUSED=1").shell("SECRET", "tangerine");

    let record = serde_json::json!(Cluster::running(&last).record().settings.inputs);

    assert_eq!(record["variables"], serde_json::json!({"HOST": ".env", "SECRET": "", "X": ".env"}));
    assert!(["office", "hidden", "tangerine"].iter().all(|value| !record.to_string().contains(value)));
}

#[test]
fn partial_deploy_judges_its_services_and_remembers_the_others() {
    let fresh = Checkout::new(&format!("services: {{app: {{image: a}}, db: {{{DB}}}}}"));
    let last = fresh.env("SECRET=a");
    for mut cluster in [Cluster::running(&last), Cluster::unrecorded(&last)] {
        assert_eq!(cluster.deploy(&edited(&fresh).only("app")), "");
        assert_eq!(cluster.deploy(&fresh.with(|checkout| checkout.options.selection.no_recreate = true)), "");
        assert_eq!(cluster.deploy(&fresh), "unset:SECRET");
    }

    let fresh = Checkout::new(&format!("services: {{app: {{image: a}}, db: {{{DB}, profiles: [db]}}}}"));
    let active = fresh.shell("COMPOSE_PROFILES", "db");
    let mut cluster = Cluster::running(&active.env("SECRET=a"));
    assert_eq!([cluster.deploy(&fresh), cluster.deploy(&active)], ["", "unset:SECRET"]);
}

#[test]
fn one_off_container_needs_the_values_of_its_service() {
    let fresh = Checkout::new(&app(&format!("{DB}, ports: ['${{BIND}}:3000:80']")));
    let run = fresh.only("app").with(|checkout| {
        checkout.options.is_one_off = true;
        checkout.options.selection.no_recreate = true;
    });

    assert_eq!(refused(&fresh.env("SECRET=a\nBIND=127.0.0.1"), &run), "unset:SECRET");
}

#[test]
fn failed_deploy_neither_forgets_a_value_nor_demands_one_that_never_ran() {
    let fresh = Checkout::new(&app("image: a, environment: [SECRET, DEBUG]"));
    let mut cluster = Cluster::running(&fresh.env("SECRET=a"));

    let (failed, _) = cluster.plan(&fresh.shell("DEBUG", "1").accepting("unset:SECRET"));
    cluster.record().settings = failed.settings;

    assert_eq!(cluster.deploy(&fresh), "unset:SECRET");
    assert_eq!(cluster.deploy(&edited(&fresh.env("SECRET=a"))), "");
}

#[test]
fn inputs_of_another_project_do_not_count() {
    let fresh = Checkout::new(&app(DB));
    let mut cluster = Cluster::after_down(&fresh.env("SECRET=a"));
    let origin = |repository: &str| Origin { repository: repository.to_owned(), ..Origin::default() };
    cluster.record().deleted_origin = Some(Box::new(origin("a")));
    cluster.0.origin = origin("b");

    assert_eq!(cluster.deploy(&fresh), "");
}

#[test]
fn missing_variable_opens_nothing() {
    for (yaml, value) in [
        (site(&format!("{GUARD}: '${{X:-}}'")), "office"),
        (site(&format!("{GUARD}: '${{X:-office}}'")), "office,login"),
        (site(&format!("{GUARD}: office")).replace("10.0.0.0/8", "'${X:-0.0.0.0/0}'"), "10.0.0.0/8"),
        (app("image: a, ports: ['${X:-0.0.0.0}:3000:80']"), "127.0.0.1"),
        (app("image: a, ports: ['${X:-}::80']"), "127.0.0.1"),
    ] {
        let fresh = Checkout::new(&yaml);
        let last = fresh.shell("X", value);
        for mut cluster in [Cluster::running(&last), Cluster::after_down(&last)] {
            assert_eq!(cluster.deploy(&fresh), "open:app", "{yaml}");
            assert_eq!(cluster.deploy(&fresh.shell("X", "")), "", "{yaml}");
        }
    }

    let fresh = Checkout::new(&site(&format!("{GUARD}: '${{X}}'")));
    assert_eq!(Cluster::unrecorded(&fresh.env("X=office")).deploy(&fresh), "unset:X open:app");

    let fresh = fresh.env("X=").file("prod.env", "X=office");
    let last = fresh.with(|checkout| checkout.load.env_files = vec!["prod.env".into()]);
    assert_eq!(refused(&last, &fresh), "unset:X open:app");
}

#[test]
fn forgotten_env_file_is_not_replaced_by_that_for_development() {
    let fresh = Checkout::new(&app(DB)).env("SECRET=dev").file("prod.env", "SECRET=a");
    let mut cluster =
        Cluster::running(&fresh.with(|checkout| checkout.load.env_files = vec!["prod.env".into()]));
    assert_eq!(cluster.deploy(&fresh), "unset:SECRET");
    assert_eq!(cluster.plan(&edited(&fresh.env("SECRET=a"))).1, "");

    cluster.0.origin.directory = "/another/laptop".to_owned();
    assert_eq!(cluster.deploy(&fresh), "unset:SECRET");
    assert_eq!(cluster.deploy(&edited(&fresh.env("SECRET=a"))), "");
}

#[test]
fn forgotten_file_costs_no_password_and_no_data() {
    let fresh = Checkout::new(&app("image: a, volumes: ['dev:/data'], environment: {PASSWORD: dev}"));
    for (keys, expected) in [
        ("environment: {PASSWORD: tangerine}", "unset:PASSWORD"),
        ("volumes: ['prod:/data']", "volume:/shop/prod"),
        ("command: [redis-server, --requirepass, tangerine]", "open:app"),
        ("expose: [80], labels: {traefik.http.routers.a.rule: 'Host(`a.example`)'}", "host:app"),
        ("environment: {LOG: debug}, volumes: ['./src:/src']", ""),
    ] {
        let fresh = fresh.file("src/main.py", "");
        for last in [fresh.overlay("prod.yaml", &app(keys)), fresh.file("compose.override.yaml", &app(keys))]
        {
            assert_eq!(refused(&last, &fresh), expected, "{keys}");
            assert_eq!(refused(&last, &fresh.overlay("other.yaml", &app("image: b"))), "");
        }
    }
}

#[test]
fn forgotten_file_costs_no_volume_after_down() {
    let fresh = Checkout::new(&app("image: a"));
    let last = fresh.overlay("prod.yaml", &app("volumes: ['prod:/data']"));
    let mut cluster = Cluster::after_down(&last);
    cluster.record().settings.volumes.insert("/shop/prod".to_owned());
    assert_eq!(cluster.plan(&fresh).1, "", "the volume was deleted");

    cluster.0.snapshot.volumes.insert("/shop/prod".to_owned());
    assert_eq!(cluster.plan(&fresh).1, "volume:/shop/prod");
    assert_eq!(cluster.plan(&last).1, "");
}

#[test]
fn forgotten_file_opens_nothing() {
    let admin = "traefik.http.routers.b.rule: Host(`a.example`) && PathPrefix(`/admin`), traefik.http.routers.b.middlewares: login";
    let with_port = app("image: a, ports: ['3000:80']");
    for (base, keys) in [
        (site(""), format!("labels: {{{GUARD}: office}}")),
        (site(""), format!("labels: {{{GUARD}: login, {}}}", RULE.replace("a.example", "b.example"))),
        (site(""), format!("labels: {{{admin}}}")),
        (with_port.clone(), "ports: !override ['127.0.0.1:3000:80']".to_owned()),
    ] {
        let fresh = Checkout::new(&base);
        let prod = app(&keys);
        for last in [fresh.overlay("prod.yaml", &prod), fresh.file("compose.override.yaml", &prod)] {
            for mut cluster in [Cluster::running(&last), Cluster::after_down(&last)] {
                assert_eq!(cluster.deploy(&fresh), "open:app", "{keys}");
                assert_eq!(cluster.deploy(&fresh.overlay("other.yaml", &prod)), "");
                assert_eq!(cluster.deploy(&fresh.accepting("open:app")), "");
            }
        }
    }

    let fresh = Checkout::new(&with_port);
    assert_eq!(refused(&fresh.overlay("prod.yaml", &app("ports: !reset []")), &fresh), "open:app");
}

#[test]
fn partial_deploy_without_a_file_does_not_forget_it() {
    let fresh = Checkout::new(&site("").replace("services: {", "services: {db: {image: db}, "));
    let mut cluster =
        Cluster::running(&fresh.overlay("prod.yaml", &app(&format!("labels: {{{GUARD}: login}}"))));

    assert_eq!([cluster.deploy(&fresh.only("db")), cluster.deploy(&fresh)], ["", "open:app"]);
}

#[test]
fn an_edit_makes_a_site_public() {
    let keys =
        "image: a, ports: ['127.0.0.1:3000:80'], environment: ['A=${SECRET}', 'B=${GIT_COMMIT:-unknown}']";
    let private = site(&format!("{GUARD}: office")).replace("image: a", keys).replace("a.example", "${HOST}");
    let public = private.replace("middlewares: office", "middlewares: ''").replace("127.0.0.1:", "");
    let last = Checkout::new(&private).env("SECRET=a\nHOST=a.example").shell("GIT_COMMIT", "abc");
    let pipeline = Checkout::new(&public).shell("SECRET", "a").shell("HOST", "a.example");

    for mut cluster in [Cluster::running(&last), Cluster::after_down(&last), Cluster::unrecorded(&last)] {
        assert_eq!(cluster.deploy(&pipeline), "");
    }
}

#[test]
fn restricted_port_or_route_may_go_with_its_file() {
    let fresh = Checkout::new(&site("").replace("image: a", "image: a, ports: ['3000:80']"));
    let debug = "ports: ['127.0.0.1:9229:9229'], labels: {traefik.http.routers.b.rule: Host(`debug.example`), \
                 traefik.http.routers.b.middlewares: login}";

    assert_eq!(refused(&fresh.overlay("debug.yaml", &app(debug)), &fresh), "");
}

#[test]
fn huge_project_still_fits_into_its_record() {
    let names = (0..2000).map(|number| format!("SETTING_NUMBER_{number}"));
    let lines: String = names.clone().map(|name| name + "=1\n").collect();
    let fresh = Checkout::new(&app(&format!(
        "image: a, environment: [SECRET, {}]",
        Vec::from_iter(names).join(", ")
    )));

    assert_eq!(refused(&fresh.env(&(lines + "SECRET=a")), &fresh), "unset:SECRET");
}
