//! The plan of an `apply`, and the decisions that compare a stack with the cluster. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use api::definition::Definition;
use client::Deployment;
use client::masking::{Passwords, is_secret};
use client::text::visible;
use compose::stack::{Kind, Object, Stack};
use model::networks::REPLICA_ADDRESSES;
use model::overview::FieldChange;
use model::replicas::is_per_replica;
use model::secrets::copies::without_digest;
use model::stack_inputs::StackInputs;
use model::stacks::{Origin, StackSettings};
use model::volumes::VolumeRecord;
use serde_json::Value;

use super::findings::Findings;
use super::job_order::JobOrder;
use super::removal::{Removal, Stop};
use super::snapshot::{Key, Snapshot};
use crate::logic::files::additions::{self, Addition};
use crate::logic::files::project_files::FileChanges;
use crate::logic::files::secrets::NewSecret;
use crate::logic::health::broken::Broken;
use crate::logic::health::status;
use crate::logic::network::default_route::NewClaim;
use crate::logic::network::separation::Transition;
use crate::logic::network::separation::widening::Widening;
use crate::logic::order::writers::Writer;
use crate::logic::placement::PlacedVolume;
use crate::logic::volumes::fills::Fill;
use crate::logic::volumes::renewal::Renewal;
use crate::logic::volumes::schedules::ScheduleChange;
use crate::logic::volumes::succession::Predecessor;

/// What happens to an object of the stack.
#[derive(Clone, Debug)]
pub enum Action {
    Keep,
    Create,
    Update(Vec<FieldChange>),
    /// Run an unchanged one-shot job that hasn't succeeded.
    Rerun,
}

impl Action {
    /// Whether the definition is sent.
    pub fn is_change(&self) -> bool {
        matches!(self, Action::Create | Action::Update(_))
    }

    pub fn changes_image(&self) -> bool {
        let Action::Update(changes) = self else { return false };
        changes
            .iter()
            .any(|change| change.field.ends_with(".image") || change.field.starts_with("digest of "))
    }

    /// Whether a service switches to `--in_place`, or to another directory. No rollback undoes that.
    pub fn changes_place(&self) -> bool {
        let Action::Update(changes) = self else { return false };
        changes.iter().any(|change| change.field.strip_prefix("labels.") == Some(api::labels::IN_PLACE_LABEL))
    }

    /// Whether instances get a new definition, as opposed to being scaled.
    pub fn replaces(&self) -> bool {
        match self {
            Action::Update(changes) => changes
                .iter()
                .any(|change| !matches!(change.field.as_str(), "instances" | "scaling.instances")),
            other => other.is_change(),
        }
    }
}

#[derive(Debug, Default)]
pub struct Plan {
    pub stack: Stack,
    /// One for each object.
    pub actions: Vec<Action>,
    /// The indexes of the jobs, with parents before their children.
    pub job_order: Vec<usize>,
    pub volumes: Vec<PlacedVolume>,
    /// The volumes of replicas that start over.
    pub given_up: Vec<VolumeRecord>,
    /// Whether no agent suits all members of a placement set.
    pub lacks_agent: bool,
    pub fills: Vec<Fill>,
    pub renewal: Renewal,
    pub files: Vec<FileChanges>,
    /// The actions of their services are [`Action::Keep`], although those get new definitions.
    pub additions: Vec<Addition>,
    pub schedules: Vec<ScheduleChange>,
    pub secrets: Vec<NewSecret>,
    pub new_claim: Option<NewClaim>,
    pub separation: Transition,
    /// The ports of the ingress that reach each app through a default route, by its id.
    pub default_routes: BTreeMap<String, Vec<u16>>,
    /// Whether a deployment of the stack is running already. It is awaited, or replaced if its definitions change.
    pub is_resumed: bool,
    /// Apps and pods to be pruned that are part of that deployment. They are stopped first, so that they can't block it.
    pub blockers: Vec<Stop>,
    /// Apps to be pruned whose volume or port another app takes over. They must have ended before it starts.
    pub predecessors: Vec<Predecessor>,
    /// The old versions that stop before one-shot jobs run.
    pub writers: Vec<Writer>,
    pub removal: Removal,
    /// The former apps of services that are jobs now, and the reverse, and the scheduled services that a rollback
    /// removes.
    pub former_kinds: Vec<Key>,
    /// The former kinds of services that gain or lose a schedule, by the id of their replacement. Each works until that is
    /// sent, so that a failed deploy leaves one of the two.
    pub handovers: BTreeMap<String, Key>,
    /// The ids of the objects that the command isn't about.
    pub skipped: BTreeSet<String>,
    /// The ids of the stopped apps that start with their deployed definitions. Their actions are [`Action::Keep`].
    pub only_started: BTreeSet<String>,
    /// By the id of a Compose service, the ids of those that it requires. Definitions don't tell that of jobs.
    pub dependencies: BTreeMap<String, BTreeSet<String>>,
    /// It is read after the planning, which may take minutes.
    pub broken: Broken,
    /// In a rollback, the apps that fail as a whole. A trial of their new instances would protect nothing.
    pub down: BTreeSet<String>,
    /// The indexes of the apps and pods with [unrecognized](crate::logic::definitions::unrecognized) instances.
    pub unrecognized: Vec<usize>,
    /// The roles of one-shot jobs, and of the apps and pods that get a new one.
    pub roles: BTreeMap<String, String>,
    /// What the stack's record gets.
    pub origin: Origin,
    pub settings: StackSettings,
    /// Replaces [`StackSettings::inputs`] once the plan is carried out.
    pub inputs: Option<Box<StackInputs>>,
    /// Texts that [`Plan::describe`] must not print.
    pub passwords: Passwords,
    /// Whether `passwords` may lack some. A rollback doesn't know the variables that the last apply has interpolated.
    pub guesses_passwords: bool,
    pub is_rollback: bool,
    pub is_compose: bool,
    /// Lines for the user that are neither changes nor problems.
    pub remarks: Vec<String>,
    /// The ids of the agents that were down when the plan was made; `None` if that wasn't read.
    pub silent_agents: Option<Vec<String>>,
}

impl Plan {
    pub fn steps(&self) -> impl Iterator<Item = (&Object, &Action)> {
        self.stack.objects.iter().zip(&self.actions)
    }

    /// Whether an object can be deployed even if other services fail: it has no dependencies, and the plan replaces no
    /// version, as after `down`.
    pub fn is_independent(&self, object: &Object) -> bool {
        self.dependencies.get(&object.id).is_none_or(BTreeSet::is_empty)
            && !self.actions.iter().any(|action| matches!(action, Action::Update(_)))
    }

    /// The former kinds that are deleted before anything is deployed.
    pub fn deleted_first(&self) -> impl Iterator<Item = &Key> {
        self.former_kinds.iter().filter(|key| self.handovers.values().all(|kept| kept != *key))
    }

    pub fn has_changes(&self) -> bool {
        let has_action = self.actions.iter().any(|action| !matches!(action, Action::Keep));
        has_action
            || !self.only_started.is_empty()
            || !self.former_kinds.is_empty()
            || !self.volumes.is_empty()
            || !self.given_up.is_empty()
            || !self.additions.is_empty()
            || !self.schedules.is_empty()
            || !self.secrets.is_empty()
            || !self.removal.is_empty()
    }

    /// Whether a change is the translation's bookkeeping, which stands for no line of the Compose file.
    fn is_internal(&self, change: &FieldChange) -> bool {
        let is_internal_label = change.field.strip_prefix("labels.tepui.").is_some_and(|name| {
            !["stack", "stack.networks", "aliases", "endpoint_mode"].contains(&name)
                && !name.starts_with("default_route.")
        });
        (self.is_compose && is_internal_label) || is_replica_addresses(change)
    }

    /// A line for each change.
    pub fn describe(&self) -> String {
        let mut lines: Vec<String> = self
            .volumes
            .iter()
            .map(|volume| format!("+ volume {} on {}", volume.path, volume.host))
            .collect();
        let replace = |old: &VolumeRecord| {
            format!("~ volume {}: starts empty, in place of that on {}", old.path, old.host)
        };
        lines.extend(self.given_up.iter().map(replace));
        lines.extend(
            self.renewal.volumes.iter().map(|volume| {
                format!("~ volume {}: starts over, and its data goes to the trash", volume.path)
            }),
        );
        lines.extend(additions::describe(&self.additions));
        // Services that share a volume have the same changes.
        lines.extend(self.files.iter().flat_map(FileChanges::describe).collect::<BTreeSet<String>>());
        lines.extend(self.schedules.iter().map(ScheduleChange::describe));
        lines.extend(self.secrets.iter().map(|secret| format!("+ secret {}", secret.path)));
        lines.extend(self.new_claim.iter().map(NewClaim::describe));
        lines.extend(self.separation.widenings.iter().map(Widening::describe));
        lines.extend(self.former_kinds.iter().map(|key| format!("- {key}")));

        for (object, action) in self.steps() {
            let key = Key::of(object);
            match action {
                Action::Keep if self.only_started.contains(&object.id) => {
                    lines.push(format!("~ {key}: starts without its changes"));
                }
                Action::Keep => {}
                Action::Create => {
                    lines.push(format!("+ {key}"));
                    // An import needs these names, which may contain a hash.
                    lines.extend(object.definition.volumes().iter().filter_map(|mount| {
                        let name = mount.external_name().filter(|name| is_per_replica(name, &object.id))?;
                        Some(format!("    anonymous volume /{name} at {}", mount.container_path.as_str()))
                    }));
                }
                Action::Rerun => lines.push(format!("~ {key}: runs, because it hasn't succeeded yet")),
                Action::Update(changes) => {
                    lines.push(format!("~ {key}"));
                    let has_only_internal = changes.iter().all(|change| self.is_internal(change));
                    let shown =
                        changes.iter().filter(|change| has_only_internal || !self.is_internal(change));
                    lines.extend(shown.map(|change| {
                        format!("    {}", describe_change(change, &self.passwords, self.guesses_passwords))
                    }));
                }
            }
        }

        lines.extend(self.predecessors.iter().map(|Predecessor { stop, successor, .. }| {
            format!("~ {}: stops before {successor} starts, to free its volumes and ports", stop.key)
        }));
        lines.iter().map(|line| visible(line) + "\n").collect::<String>() + &self.removal.describe()
    }
}

/// Whether a change only adds or removes the internal label with a service's addresses, as a new update order does.
fn is_replica_addresses(change: &FieldChange) -> bool {
    let FieldChange { field, old, new, .. } = change;
    let is_only_label = |value: &Value| {
        value.as_object().is_some_and(|labels| labels.len() == 1 && labels.contains_key(REPLICA_ADDRESSES))
    };
    field.starts_with("networks[")
        && (old.is_null() || new.is_null())
        && (field.contains(REPLICA_ADDRESSES) || is_only_label(old) || is_only_label(new))
}

/// One line for a changed field. It omits the values if only a file's content differs, or if they may hold a password.
fn describe_change(change: &FieldChange, passwords: &Passwords, guesses_passwords: bool) -> String {
    let field = &change.field;
    if field == crate::logic::definitions::restarts::RESTART_FIELD {
        return format!("{field} {}", change.new.as_str().unwrap_or_default());
    }
    let entry = |value: &Value| {
        let text = value.as_str()?;
        without_digest(text).or(compose::build::packed_repository(text)).map(str::to_owned)
    };
    if entry(&change.old).is_some_and(|old| Some(old) == entry(&change.new)) {
        return format!("{field}: content changed");
    }
    if passwords.may_be_in(change) || (guesses_passwords && mentions_secret(change)) {
        return format!("{field}: changed");
    }
    status::shorten_digests(&status::change(change))
}

/// Whether a change has a word such as `--requirepass`, other than in the name of an image or a mount.
fn mentions_secret(change: &FieldChange) -> bool {
    let is_name = ["container.docker.image", "digest of ", "mount "]
        .iter()
        .any(|start| change.field.starts_with(start));
    !is_name && is_secret(&format!("{} {} {}", change.field, change.old, change.new))
}

/// Refuses to change apps, pods and jobs that don't belong to the stack, unless they are adopted.
pub fn check_ownership(stack: &Stack, snapshot: &Snapshot, adopts: bool, findings: &mut Findings) {
    for object in stack.objects.iter().filter(|object| object.kind != Kind::Network) {
        let key = Key::of(object);
        let owner = match snapshot.find(object).map(|deployed| deployed.owner()) {
            Some(Some(owner_name)) if owner_name != stack.name => format!("the stack {owner_name}"),
            Some(None) => "no stack".to_owned(),
            _ => continue,
        };
        if !adopts {
            let why = format!(
                "{key} exists and belongs to {owner}; --adopt moves it into the stack {}",
                stack.name
            );
            findings.errors.push(object.location.problem(why));
        }
    }
}

/// Gives apps and pods without a number of instances their current one, so that `apply` doesn't undo scaling. As
/// under Docker, a Compose service that was scaled to 0 starts again.
pub fn keep_counts(stack: &mut Stack, snapshot: &Snapshot) {
    for object in &mut stack.objects {
        let Some(count) = snapshot.find(object).map(|deployed| deployed.count()) else { continue };
        let is_service = object.definition.label(api::labels::STACK_FORMAT_LABEL).is_some();
        let field = match &mut object.definition {
            Definition::App(app) => &mut app.instances,
            // A `scaling` of the wrong type is left alone, so that Marathon reports it.
            Definition::Pod(pod) if pod.scaling.get().is_some() || !pod.scaling.is_set() => {
                &mut pod.scaling.edit().instances
            }
            _ => continue,
        };
        if !field.is_set() {
            *field = if is_service && count == 0.into() { 1.into() } else { count.into() };
        }
    }
}

/// The action for an object, from the result of its dry run.
pub fn action(object: &Object, snapshot: &Snapshot, changes: Vec<FieldChange>) -> Action {
    let Some(deployed) = snapshot.find(object) else { return Action::Create };
    let has_succeeded = deployed
        .definition
        .job()
        .is_some_and(|job| job.success_count != 0.into() && job.errors_since_last_success == 0.into());
    if !changes.is_empty() {
        Action::Update(changes)
    } else if object.one_shot && !has_succeeded {
        Action::Rerun
    } else {
        Action::Keep
    }
}

/// The request for a job. A changed one-shot job forgets its successes, so that an interrupted `apply` still runs it.
pub fn job_body(job: &Object) -> Value {
    let mut body = job.definition.job().cloned().unwrap_or_default();
    if job.one_shot {
        body.success_count = 0.into();
    }
    body.to_json()
}

/// The trimmed names of a job's parents; none for a definition of another kind.
pub fn parents(job: &Definition) -> impl Iterator<Item = &str> {
    let names = job.job().into_iter().flat_map(|job| job.parents.items()).map(String::as_str);
    names.map(str::trim).filter(|name| !name.is_empty())
}

/// Sorts jobs so that parents come before their children. The second list has the jobs in or after a cycle.
pub fn sort_jobs<'a>(jobs: &BTreeMap<&'a str, &Definition>) -> (Vec<&'a str>, Vec<&'a str>) {
    let links: Vec<(&str, Vec<&str>)> =
        jobs.iter().map(|(name, job)| (*name, parents(job).collect())).collect();
    let JobOrder { sorted, cyclic } = JobOrder::new(&links);
    let names: Vec<&'a str> = jobs.keys().copied().collect();
    let names_at = |positions: Vec<usize>| positions.into_iter().map(|position| names[position]).collect();
    (names_at(sorted), names_at(cyclic))
}

/// The indexes of the stack's jobs in the order in which Chronos accepts them. `removed` can't be parents.
pub fn order_jobs(
    stack: &Stack,
    snapshot: &Snapshot,
    removed: &[Key],
    findings: &mut Findings,
) -> Vec<usize> {
    let stack_jobs = stack.objects.iter().enumerate().filter(|(_, object)| object.kind == Kind::Job);
    let indexes: BTreeMap<&str, usize> = stack_jobs.map(|(index, job)| (job.id.as_str(), index)).collect();
    let deployed_jobs =
        snapshot.objects.iter().filter(|(key, _)| key.kind == Kind::Job && !removed.contains(key));
    let mut jobs: BTreeMap<&str, &Definition> =
        deployed_jobs.map(|(key, job)| (key.id.as_str(), &job.definition)).collect();
    jobs.extend(indexes.iter().map(|(name, index)| (*name, &stack.objects[*index].definition)));
    let (sorted, cyclic) = sort_jobs(&jobs);

    for job in indexes.values().map(|index| &stack.objects[*index]) {
        let mut refuse =
            |why: String| findings.errors.push(job.location.problem(format!("job {}: {why}", job.id)));
        for parent in parents(&job.definition).filter(|parent| !jobs.contains_key(parent)) {
            refuse(format!("its parent {parent} doesn't exist, or is being pruned"));
        }
        if cyclic.contains(&job.id.as_str()) {
            refuse("its parents form a cycle".to_owned());
        }
    }
    sorted.iter().filter_map(|name| indexes.get(name).copied()).collect()
}

/// The stack's objects that are no longer in the files. The `spared` ones never are.
pub fn leftovers(stack: &Stack, snapshot: &Snapshot, spared: &BTreeSet<Key>) -> Vec<Key> {
    let defined: BTreeSet<Key> = stack.objects.iter().map(Key::of).collect();
    snapshot
        .owned_by(&stack.name)
        .filter(|key| !defined.contains(key) && !spared.contains(key))
        .cloned()
        .collect()
}

/// The running deployments of the stack's apps and pods.
pub fn running<'a>(stack: &Stack, snapshot: &'a Snapshot) -> Vec<&'a Deployment> {
    let ids: BTreeSet<&String> = stack.objects.iter().map(|object| &object.id).collect();
    snapshot
        .deployments
        .iter()
        .filter(|deployment| deployment.affected().any(|id| ids.contains(id)))
        .collect()
}

/// Refuses to replace a running deployment that also changes apps of others.
pub fn check_deployments(plan: &Plan, snapshot: &Snapshot, findings: &mut Findings) {
    let defined: BTreeSet<&String> = plan.stack.objects.iter().map(|object| &object.id).collect();
    let is_foreign = |id: &&String| {
        let owner = snapshot.at_path(id).map(|(_, deployed)| deployed.owner());
        !defined.contains(id) && owner.is_some_and(|owner| owner != Some(&plan.stack.name))
    };
    for deployment in running(&plan.stack, snapshot) {
        let changed =
            plan.steps().find(|(object, action)| action.is_change() && deployment.affects(&object.id));
        if let (Some((object, _)), Some(foreign_id)) = (changed, deployment.affected().find(is_foreign)) {
            findings.errors.push(object.location.problem(format!(
                "{} is locked by the deployment {}, which also changes {foreign_id}; wait for it, or undo it with `tepui \
                 app rollback {foreign_id}`",
                object.id, deployment.id
            )));
        }
    }
}

#[cfg(test)]
mod tests {
    use client::view;
    use serde_json::json;

    use super::*;
    use crate::fixtures::{snapshot, stack};

    fn messages(findings: &Findings) -> Vec<&str> {
        findings.errors.iter().map(|error| error.message.as_str()).collect()
    }

    #[test]
    fn foreign_objects_need_adoption_and_are_not_pruned() {
        let stack = stack(json!([{"id": "/a"}, {"id": "/b"}, {"id": "/c"}, {"id": "/new"}]));
        let snapshot = snapshot(json!([
            {"id": "/a"}, {"id": "/b", "labels": {}}, {"id": "/c", "labels": {"tepui.stack": "blog"}},
            {"id": "/old"}, {"id": "/debug"}, {"id": "/other", "labels": {}},
        ]));
        let mut findings = Findings::default();
        check_ownership(&stack, &snapshot, true, &mut findings);
        check_ownership(&stack, &snapshot, false, &mut findings);
        assert_eq!(
            messages(&findings),
            [
                "app /b exists and belongs to no stack; --adopt moves it into the stack shop",
                "app /c exists and belongs to the stack blog; --adopt moves it into the stack shop",
            ]
        );
        let disabled = [Key::new(Kind::App, "/debug")].into();
        assert_eq!(leftovers(&stack, &snapshot, &disabled), [Key::new(Kind::App, "/old")]);
    }

    #[test]
    fn omitted_instance_count_is_preserved() {
        let mut stack = stack(json!([
            {"id": "/a"}, {"id": "/b", "instances": 1}, {"id": "/c"}, {"id": "/d"}, {"id": "/p", "containers": []},
        ]));
        let snapshot = snapshot(json!([
            {"id": "/a", "instances": 5}, {"id": "/b", "instances": 5},
            {"id": "/c", "instances": 3, "labels": {"TEPUI_INSTANCES": "all"}},
            {"id": "/d", "instances": 0, "labels": {"tepui.stack.stopped": "2"}},
            {"id": "/p", "instances": 4, "containers": []},
        ]));
        keep_counts(&mut stack, &snapshot);
        let counts: Vec<_> = stack.objects[..4].iter().map(|app| app.definition.count()).collect();
        assert_eq!(json!(counts), json!([5, 1, "all", 2]));
        assert_eq!(stack.objects[4].definition.to_json()["scaling"], json!({"instances": 4}));
    }

    #[test]
    fn only_a_compose_service_without_a_count_returns_from_zero() {
        let mut stack = stack(json!([{"id": "/a"}, {"id": "/b", "instances": 0}, {"id": "/c"}]));
        for service in &mut stack.objects[..2] {
            service.definition.set_label(api::labels::STACK_FORMAT_LABEL, "2");
        }
        let deployed = ["/a", "/b", "/c"].map(|id| json!({"id": id, "instances": 0}));
        keep_counts(&mut stack, &snapshot(json!(deployed)));
        let counts: Vec<_> = stack.objects.iter().map(|app| app.definition.count()).collect();
        assert_eq!(json!(counts), json!([1, 0, 0]));
    }

    #[test]
    fn a_one_shot_job_runs_until_it_has_succeeded() {
        let job = Object { one_shot: true, ..stack(json!([{"name": "migrate"}])).objects.remove(0) };
        let reruns = |successes: u32, errors: u32| {
            let deployed =
                json!({"name": "migrate", "successCount": successes, "errorsSinceLastSuccess": errors});
            matches!(action(&job, &snapshot(json!([deployed])), Vec::new()), Action::Rerun)
        };
        assert_eq!([reruns(0, 0), reruns(1, 1), reruns(1, 0)], [true, true, false]);
    }

    #[test]
    fn parent_jobs_are_submitted_first_and_must_exist() {
        let stack = stack(json!([
            {"name": "a", "parents": ["b", "old"]}, {"name": "b"},
            {"name": "c", "parents": ["gone"]}, {"name": "d", "parents": ["loop"]},
        ]));
        let snapshot =
            snapshot(json!([{"name": "old"}, {"name": "gone"}, {"name": "loop", "parents": ["d"]}]));
        let mut findings = Findings::default();
        assert_eq!(order_jobs(&stack, &snapshot, &[Key::new(Kind::Job, "gone")], &mut findings), [1, 2, 0]);
        assert_eq!(
            messages(&findings),
            ["job c: its parent gone doesn't exist, or is being pruned", "job d: its parents form a cycle"]
        );
    }

    #[test]
    fn only_deployments_of_the_stack_are_replaced() {
        let is_refused = |action: Action, other: &str| {
            let mut snapshot =
                snapshot(json!([{"id": "/a"}, {"id": "/old"}, {"id": "/other", "labels": {}}]));
            snapshot.deployments = view(&json!([{"id": "d1", "affectedApps": ["/a", other]}]));
            let plan = Plan { stack: stack(json!([{"id": "/a"}])), actions: vec![action], ..Plan::default() };
            let mut findings = Findings::default();
            check_deployments(&plan, &snapshot, &mut findings);
            !findings.errors.is_empty()
        };
        assert!(is_refused(Action::Update(Vec::new()), "/other"));
        assert!(!is_refused(Action::Update(Vec::new()), "/old"));
        assert!(!is_refused(Action::Keep, "/other"));
    }

    #[test]
    fn contents_and_variables_are_not_printed() {
        let shown = |field: &str, old: &str, new: &str| {
            let change = FieldChange { field: field.to_owned(), old: json!(old), new: json!(new) };
            describe_change(&change, &Passwords::of(&json!({"env": {"PASSWORD": "hunter2"}})), false)
        };
        let old = "/shop/stack-a.conf-0123456789abcdef";
        assert_eq!(shown("source", old, "/shop/stack-a.conf-fedcba9876543210"), "source: content changed");
        assert_eq!(shown("environment.PASSWORD", "a", "b"), "environment.PASSWORD: changed");
        assert_eq!(shown("cmd", "a", "b"), "cmd: a -> b");
        assert!(!shown("labels.traefik.http.middlewares.a.basicAuth.users", "", "ann:hash").contains("ann:"));
        assert_eq!(shown("cmd", "redis -a hunter1", "redis -a hunter2"), "cmd: changed");
        assert_eq!(shown("env.DB", "", "host=a password=b"), "env.DB: (not shown) -> (not shown)");
    }

    #[test]
    fn without_the_variables_of_a_project_passwords_are_guessed() {
        let shown = |field: &str, old: Value, new: Value| {
            describe_change(&FieldChange { field: field.to_owned(), old, new }, &Passwords::default(), true)
        };
        assert_eq!(shown("args", json!(["--requirepass", "hunter2"]), Value::Null), "args: changed");
        assert_eq!(shown("labels.basicauth", json!("a"), json!("me:x")), "labels.basicauth: changed");
        assert_eq!(shown("env.EDITION", json!("2"), json!("1")), "env.EDITION: 2 -> 1");
        assert_eq!(shown("mem", json!(64), json!(32)), "mem: 64 -> 32");
        assert_eq!(
            shown("container.docker.image", json!("auth"), json!("a")),
            "container.docker.image: auth -> a"
        );
    }
}
