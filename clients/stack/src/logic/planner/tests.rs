//! Whole plans, without a cluster.

use client::{Diff, Rejected, StackDiff, view};
use compose::stack::Kind;
use compose::translate::{self, translate};
use model::image_pull::Resolution;
use model::stacks::StackRecord;
use serde_json::json;

use super::dry_run::{DiskFull, DryRun, Replies};
use super::facts::{Facts, Halt, Question, Step};
use super::findings::Findings;
use super::options::Options;
use super::plan::Plan;
use super::prepare;
use super::probes::{Addresses, Probe};
use super::snapshot::{Deployed, Key};
use super::source::Source;
use crate::fixtures;
use crate::logic::definitions::deployed;
use crate::logic::files::secrets;

const SHOP: &str =
    "services:\n  db: {image: 'db:1', volumes: ['data:/data']}\n  web: {image: 'web:1'}\nvolumes: {data: {}}";

/// Answers the planner's questions, and notes their kinds.
pub(super) struct Cluster {
    pub(super) facts: Facts,
    asked: Vec<&'static str>,
    profiles: Vec<String>,
    pub(super) registry: Resolution,
    /// The master's key for digests.
    pub(super) key: Option<&'static str>,
    pub(super) marathon: fn(&DryRun) -> Result<Replies, DiskFull>,
}

fn find_no_changes(run: &DryRun) -> Result<Replies, DiskFull> {
    let apps = vec![Diff::default(); run.apps.len()];
    Ok(Replies { workloads: Ok(StackDiff { apps, ..StackDiff::default() }), jobs: Vec::new() })
}

impl Cluster {
    pub(super) fn new() -> Cluster {
        let mut facts = Facts {
            name: "shop".to_owned(),
            has_agents: true,
            is_joined: true,
            agents: vec![fixtures::agent("a1", 4096, &[])],
            ..Facts::default()
        };
        facts.answers.permissions = Some(Default::default());
        facts.answers.stack_records = Some(Vec::new());
        let registry = view(&json!({"image": {"digest": "sha256:1", "platform": "linux/amd64"}}));
        Cluster {
            facts,
            asked: Vec::new(),
            profiles: Vec::new(),
            registry,
            key: Some("key"),
            marathon: find_no_changes,
        }
    }

    /// A cluster that has carried out the plan of this project.
    pub(super) fn running(yaml: &str) -> Cluster {
        let (plan, _) = Cluster::new().plan(yaml, &Options::default()).unwrap();
        let mut cluster = Cluster::new();
        cluster.facts.record = StackRecord { settings: plan.settings, ..StackRecord::default() };

        let snapshot = &mut cluster.facts.snapshot;
        let (apps, others): (Vec<_>, Vec<_>) =
            plan.stack.objects.into_iter().partition(|object| object.kind == Kind::App);
        snapshot.add(apps.iter().map(|app| app.definition.to_json()).collect(), Default::default(), &[]);
        for object in others {
            snapshot
                .objects
                .insert(Key::of(&object), Deployed { definition: object.definition, volumes: None });
        }
        cluster
    }

    pub(super) fn plan(&mut self, yaml: &str, options: &Options) -> anyhow::Result<(Plan, Findings)> {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("compose.yaml"), yaml).unwrap();
        let files = compose::Options {
            directory: directory.path().to_owned(),
            name: Some("shop".to_owned()),
            profiles: self.profiles.clone(),
            ..compose::Options::default()
        };
        let mut project = compose::load(&files).unwrap();
        compose::traefik::stand_in(&mut project);
        let settings = self.facts.record.settings.clone();
        let project =
            crate::logic::network::routes::with_applied_traefik(&project, &settings, &self.facts.snapshot)
                .unwrap_or(project);
        let source = Source::Compose(Box::new(project));

        self.decide(Some(&source), |facts| prepare::plan(facts, &source, options))
    }

    /// Repeats a decision until it has no question.
    pub(super) fn decide<T>(
        &mut self,
        source: Option<&Source>,
        mut step: impl FnMut(&Facts) -> Step<T>,
    ) -> anyhow::Result<T> {
        while self.asked.len() < 30 {
            match step(&self.facts) {
                Ok(result) => return Ok(result),
                Err(Halt::Fail(error)) => return Err(error),
                Err(Halt::Ask(question)) => {
                    let kind = self.answer(source, question);
                    self.asked.push(kind);
                }
            }
        }
        panic!("the questions don't end: {:?}", self.asked)
    }

    /// Begins another command, which asks again about what may have changed.
    pub(super) fn forget_answers(&mut self) {
        self.asked.clear();
        self.facts.answers.translations = Default::default();
        self.facts.answers.dry_runs = Default::default();
        self.facts.answers.source_digests = Default::default();
    }

    fn answer(&mut self, source: Option<&Source>, question: Question) -> &'static str {
        let Facts { answers, probes, snapshot, .. } = &mut self.facts;
        match question {
            Question::Translation(options) => {
                let project = source.and_then(Source::project).unwrap();
                let deployed = deployed::copies(project, snapshot);
                let stack = translate(project, &translate::Options { deployed, ..*options.clone() });
                answers.translations.insert(*options, stack);
                "translation"
            }
            Question::Images(lookups) => {
                let found = lookups
                    .requests
                    .iter()
                    .map(|request| (request.image.clone(), self.registry.clone()))
                    .collect();
                answers.images.insert(lookups, Some(found));
                "images"
            }
            Question::SourceDigests(hashes) => {
                let keyed = |key| {
                    hashes.iter().map(|hash| secrets::hash(format!("{key}{hash}").as_bytes())).collect()
                };
                let digests = self.key.map(keyed);
                answers.source_digests.insert(hashes, digests);
                "digests"
            }
            Question::DryRun(run) => {
                let replies = (self.marathon)(&run);
                answers.dry_runs.insert(*run, replies);
                "dry run"
            }
            Question::Probe(probe) => {
                match *probe {
                    Probe::Addresses => {
                        probes.addresses = Some(Addresses { vip_range: String::new(), agents: Vec::new() });
                    }
                    Probe::Ingress => probes.ingress = Some(Default::default()),
                    Probe::Ports(question) => probes.ports.insert(question, Vec::new()),
                    Probe::Apps => probes.apps = Some(Vec::new()),
                    Probe::Capacity(_) => probes.capacity = Some(Default::default()),
                    other => panic!("unexpected {other:?}"),
                }
                "probe"
            }
            other => panic!("unexpected {other:?}"),
        }
    }
}

pub(super) fn errors(findings: &Findings) -> String {
    findings.errors.iter().map(|error| format!("{error}\n")).collect()
}

fn services(count: usize) -> String {
    let lines: String =
        (0..count).map(|number| format!("  s{number}: {{image: 'app:{number}'}}\n")).collect();
    format!("services:\n{lines}")
}

#[test]
fn new_project_gets_its_volume_network_and_pinned_images() {
    let (plan, findings) = Cluster::new().plan(SHOP, &Options::default()).unwrap();
    assert_eq!(errors(&findings), "");
    assert_eq!(
        plan.describe(),
        "+ volume /shop/data on a1\n+ app /shop/db\n+ app /shop/web\n+ network shop\n"
    );
    assert!(plan.settings.volumes.contains("/shop/data"));

    let db = plan.stack.objects[0].definition.app().unwrap();
    assert_eq!(db.resolved_image("db:1").unwrap().digest, "sha256:1");
}

#[test]
fn unchanged_project_needs_one_translation_and_one_dry_run() {
    let mut cluster = Cluster::running(&services(3));
    let (plan, findings) = cluster.plan(&services(3), &Options::default()).unwrap();
    assert_eq!(errors(&findings) + &plan.describe(), "");
    assert_eq!(cluster.asked, ["translation", "dry run", "digests"]);
}

#[test]
fn a_count_ends_when_it_leaves_the_file_but_outlasts_its_flag() {
    let plain = "services: {web: {image: a}}";
    let mut cluster = Cluster::running("services: {web: {image: a, scale: 3}}");
    let mut deploy = |scale: Option<u32>| {
        let mut options = Options::default();
        options.selection.scale.extend(scale.map(|count| ("web".to_owned(), count)));
        cluster.forget_answers();
        let (plan, _) = cluster.plan(plain, &options).unwrap();
        cluster.facts.record.settings = plan.settings;
        plan.stack.objects[0].definition.count().number()
    };

    assert_eq!(deploy(None), Some(1));
    // The cluster keeps its three instances, as if the flag had set them.
    assert_eq!(deploy(Some(3)), Some(3));
    assert_eq!(deploy(None), Some(3));
}

#[test]
fn a_deploy_names_its_new_workers_without_dependents() {
    let yaml =
        "services: {db: {image: a}, mail: {image: a, depends_on: [db]}, web: {image: a, expose: [80]}}";
    let named = |mut cluster: Cluster| -> Vec<String> {
        let (_, findings) = cluster.plan(yaml, &Options::default()).unwrap();
        let notes =
            findings.notes.iter().filter_map(|note| note.message.strip_prefix("no restart policy for "));
        notes.map(str::to_owned).collect()
    };

    assert_eq!(named(Cluster::new()), ["mail: each may stay down once it exits; set restart"]);
    assert!(named(Cluster::running(yaml)).is_empty());
}

#[test]
fn switching_the_profile_of_an_optional_dependency_changes_no_definition() {
    let yaml = "services:
      web: {image: a, scale: 1, depends_on: {cache: {condition: service_started, required: false}}}
      cache: {image: a, profiles: [extra]}";
    let web = |cluster: &mut Cluster, profile: &str| {
        cluster.forget_answers();
        cluster.profiles = vec![profile.to_owned()];
        let objects = cluster.plan(yaml, &Options::default()).unwrap().0.stack.objects;
        objects.into_iter().find(|object| object.id == "/shop/web").unwrap().definition
    };

    for (first, second) in [("other", "extra"), ("extra", "other")] {
        let mut cluster = Cluster::new();
        let deployed = web(&mut cluster, first);
        assert_eq!(deployed.app().unwrap().dependencies.items().len(), usize::from(first == "extra"));

        cluster.facts.snapshot.add(vec![deployed.to_json()], Default::default(), &[]);
        assert_eq!(web(&mut cluster, second).to_json(), deployed.to_json());
    }
}

#[test]
fn a_skipped_service_that_becomes_a_job_is_no_orphan() {
    let before = "services:\n  web: {image: a}\n  init: {image: a}";
    let after = format!(
        "{before}\n  api: {{image: a, depends_on: {{init: {{condition: service_completed_successfully}}}}}}"
    );
    let mut options = Options { prune: true, ..Options::default() };
    options.selection.named = vec!["web".to_owned()];

    let (plan, _) = Cluster::running(before).plan(&after, &options).unwrap();
    assert!(plan.removal.is_empty() && plan.former_kinds.is_empty(), "{}", plan.describe());
}

#[test]
fn ingress_stands_in_only_for_a_traefik_that_is_not_deployed() {
    let with = |keys: &str| format!("{}  proxy: {{image: 'traefik:3', {keys}}}", services(1));
    let yaml =
        with("command: --providers.docker, ports: ['80:80'], volumes: ['/run/docker.sock:/run/docker.sock']");

    let (plan, findings) = Cluster::new().plan(&yaml, &Options::default()).unwrap();
    assert_eq!(errors(&findings) + &plan.describe(), "+ app /shop/s0\n+ network shop\n");
    assert_eq!(plan.remarks, ["shop: the ingress stands in for the Traefik service proxy"]);

    let (_, findings) = Cluster::running(&with("command: --api")).plan(&yaml, &Options::default()).unwrap();
    assert!(errors(&findings).contains("`tepui compose -p shop down proxy`"));

    for (priority, is_refused) in [(1, false), (100, true)] {
        let router = "traefik.http.routers";
        let yaml = format!(
            "{yaml}\n  a: {{image: a, labels: ['{router}.a.rule=Host(`x`)', {router}.a.priority={priority}]}}\n  \
             b: {{image: b, labels: ['{router}.b.rule=Host(`x`) && PathPrefix(`/admin`)']}}"
        );
        let (_, findings) = Cluster::new().plan(&yaml, &Options::default()).unwrap();
        assert_eq!(errors(&findings).contains("it prefers traefik.http.routers.b"), is_refused);
    }
}

#[test]
fn settings_of_a_traefik_stay_once_applied_whatever_the_profiles() {
    let admin =
        "services:\n  admin: {image: a, expose: [80], labels: ['traefik.http.routers.a.rule=Host(`x`)']}\n";
    let with = |keys: &str| {
        format!(
            "{admin}  proxy: {{image: 'traefik:3', command: --providers.docker.exposedbydefault=false, \
             ports: ['80:80'], volumes: ['/run/docker.sock:/run/docker.sock'], {keys}}}"
        )
    };
    let active = with("profiles: []");
    let inactive = with("profiles: [proxy]");
    // Whether the page is public, and whether the record names the Traefik.
    let outcome = |mut cluster: Cluster, yaml: &str| {
        let (plan, _) = cluster.plan(yaml, &Options::default()).unwrap();
        let mut definitions = plan.stack.objects.iter().map(|object| &object.definition);
        let is_public =
            definitions.any(|definition| definition.label("traefik.http.routers.a.rule").is_some());
        (is_public, plan.settings.legacy.contains_key(routing::STAND_IN_KEY))
    };

    assert_eq!(outcome(Cluster::new(), &inactive), (true, false));
    assert_eq!(outcome(Cluster::running(&inactive), &inactive), (true, false));
    assert_eq!(outcome(Cluster::running(&active), &inactive), (false, true));
    assert_eq!(outcome(Cluster::running(&active), admin), (true, false));

    let mut after_down = Cluster::new();
    after_down.facts.record = Cluster::running(&active).facts.record;
    assert_eq!(outcome(after_down, &inactive), (false, true));

    let mut unrecorded = Cluster::running(&active);
    unrecorded.facts.record.settings.legacy.remove(routing::STAND_IN_KEY);
    assert_eq!(outcome(unrecorded, &inactive), (false, true));
}

#[test]
fn more_services_need_no_more_questions() {
    let [few, many] = [2, 20].map(|count| {
        let mut cluster = Cluster::new();
        cluster.plan(&services(count), &Options::default()).unwrap();
        cluster.asked
    });
    assert_eq!(few, many);
}

#[test]
fn dropped_service_is_removed_only_with_prune() {
    for (prune, expected) in [(false, ""), (true, "- app /shop/s2\n")] {
        let options = Options { prune, ..Options::default() };
        let (plan, _) = Cluster::running(&services(3)).plan(&services(2), &options).unwrap();
        assert_eq!(plan.describe(), expected);
    }
}

#[test]
fn scaling_to_zero_suspends_a_schedule() {
    let yaml = "services: {report: {image: 'app:1', x-tepui-schedule: '@daily'}}";
    for count in [0, 1] {
        let mut options = Options::default();
        options.selection.scale.insert("report".to_owned(), count);
        let (plan, _) = Cluster::new().plan(yaml, &options).unwrap();
        assert_eq!(plan.stack.objects[0].definition.is_stopped(), count == 0);
    }
}

#[test]
fn service_that_gains_or_loses_a_schedule_works_until_it_is_replaced() {
    let project = |keys: &str| format!("services: {{mailer: {{image: 'app:1', {keys}}}}}");
    let plan = |old: &str, new: &str| {
        Cluster::running(&project(old)).plan(&project(new), &Options::default()).unwrap().0
    };
    let schedule = "x-tepui-schedule: '@daily'";

    for (old, new, id, former) in [
        ("", schedule, "shop-mailer", Key::new(Kind::App, "/shop/mailer")),
        (schedule, "", "/shop/mailer", Key::new(Kind::Job, "shop-mailer")),
    ] {
        let plan = plan(old, new);
        assert_eq!(plan.handovers[id], former);
        assert!(plan.deleted_first().next().is_none() && plan.predecessors.is_empty());
    }

    assert_eq!(plan("", "deploy: {mode: replicated-job}").deleted_first().count(), 1);
}

#[test]
fn app_that_gains_a_schedule_stops_before_another_takes_its_volume() {
    let scheduled = SHOP
        .replace("volumes: ['data:/data']", "x-tepui-schedule: '@daily'")
        .replace("web: {", "store: {volumes: ['data:/data'], ");
    let (plan, _) = Cluster::running(SHOP).plan(&scheduled, &Options::default()).unwrap();
    assert!(
        plan.describe().contains("~ app /shop/db: stops before /shop/store starts"),
        "{}",
        plan.describe()
    );
}

#[test]
fn external_volume_must_exist() {
    let yaml = SHOP.replace("data: {}", "data: {external: true}");
    let (plan, findings) = Cluster::new().plan(&yaml, &Options::default()).unwrap();
    assert!(plan.volumes.is_empty());
    assert!(errors(&findings).contains("/data"), "{findings:?}");
}

#[test]
fn registry_outage_refuses_only_the_new_image() {
    let mut cluster = Cluster::running(&services(2));
    cluster.registry = Resolution { message: "down".to_owned(), is_outage: true, ..Resolution::default() };
    let (_, findings) = cluster.plan(&services(3), &Options::default()).unwrap();
    assert_eq!(findings.errors.len(), 1);
    assert!(errors(&findings).contains("compose.yaml:4"), "{findings:?}");
}

#[test]
fn rejection_names_the_line_of_its_service() {
    let mut cluster = Cluster::new();
    cluster.marathon = |_| {
        let error = Rejected {
            path: "/apps(1)/mem".to_owned(),
            id: String::new(),
            text: "too small".to_owned(),
            code: None,
        };
        Ok(Replies { workloads: Err(vec![error]), jobs: Vec::new() })
    };
    let (_, findings) = cluster.plan(SHOP, &Options::default()).unwrap();
    assert!(errors(&findings).ends_with("compose.yaml:3: app /shop/web: mem: too small\n"), "{findings:?}");
}

#[test]
fn full_disk_refuses_only_the_selected_services() {
    let mut cluster = Cluster::new();
    cluster.marathon =
        |run| if run.apps.len() > 1 { Err(DiskFull("full".to_owned())) } else { find_no_changes(run) };
    let mut options = Options::default();
    assert_eq!(cluster.plan(&services(2), &options).unwrap_err().to_string(), "full");

    options.selection.named = vec!["s1".to_owned()];
    let (plan, _) = cluster.plan(&services(2), &options).unwrap();
    assert_eq!(plan.describe(), "+ app /shop/s1\n+ network shop\n");
}

#[test]
fn stack_of_another_project_needs_adoption() {
    let mut cluster = Cluster::running(&services(2));
    cluster.facts.origin = view(&json!({"repository": "git/a", "directory": "/a", "services": ["a"]}));
    cluster.facts.record.origin = view(&json!({"repository": "git/b", "directory": "/b", "services": ["b"]}));

    let error = cluster.plan(&services(2), &Options::default()).unwrap_err();
    assert!(error.to_string().contains("belongs to another project"));
    assert!(cluster.plan(&services(2), &Options { adopt: true, ..Options::default() }).is_ok());
}
