//! Finds out whether a definition of the old cluster would run on tepui, and how it would differ. It changes nothing.
//!
//! The schedulers validate it in a dry run, an agent looks up its images, and the agents that could get its tasks apply the
//! checks of a launch.

use std::collections::{BTreeMap, BTreeSet};

use api::admission::{Needs, Refusal};
use api::definition::{Definition, JobDefinition};
use client::room::{Demand, Places, Room};
use client::{Agent, Chronos, Diff, Marathon, Master, Optional as _, Rejected, RoleQuotas};
use command_line::print::{self, TextTable, visible};
use futures_util::future::join_all;
use model::image_pull::{PullRequest, may_hold_credentials};
use serde_json::json;
use stack::MAX_PARALLEL;
use stack::logic::volumes::records::Records;
use stack::read::image_lookup::resolve_all;

use super::exported::VolumeSet;
use super::mounts::Mounts;
use super::{docker_defaults, docker_labels, placement};

/// The schedulers of tepui. Only the one for the inspected kind must be given.
#[derive(Clone, Copy, Default)]
pub(super) struct Schedulers<'a> {
    pub marathon: Option<&'a Marathon>,
    pub chronos: Option<&'a Chronos>,
}

#[derive(Debug)]
pub(super) struct Verdict {
    /// The definition to create.
    pub definition: Definition,
    /// The role that Marathon would give it.
    pub role: String,
    /// The ids of the agents that can run it.
    pub agents: BTreeSet<String>,
    /// Why another agent, which the scheduler could choose too, refuses it.
    pub other_refusals: Vec<String>,
    /// Where its instances would run; `None` until all of them are placed.
    pub places: Option<Places>,
    /// Why the scheduler refuses it.
    pub refusals: Vec<String>,
    /// Why it wouldn't start.
    pub blockers: Vec<String>,
    /// The agents' flags that would lift all blockers; empty if they aren't enough.
    pub flags: BTreeSet<String>,
    /// How it would behave differently.
    pub differences: Vec<String>,
    /// What was added to the definition.
    pub notes: Vec<String>,
    /// The fields in which it differs from the definition that tepui has, if it has one.
    pub changed_fields: Vec<String>,
    /// Its named volumes that don't exist.
    pub empty_volumes: Vec<String>,
}

/// The agents' answers about one workload.
#[derive(Default)]
struct Admission {
    is_accepted: bool,
    /// The ids of the agents that refuse it.
    refusing: BTreeSet<String>,
    /// The host with the fewest refusals.
    closest: Option<(String, Vec<Refusal>)>,
    /// Why an agent that accepts the workload refuses Docker's defaults.
    without_defaults: Option<Refusal>,
}

pub(super) struct Inspector<'a> {
    schedulers: Schedulers<'a>,
    /// `None` if it can't be reached, which leaves only the schedulers' checks.
    master: Option<Master>,
    /// The agents that take tasks.
    pub agents: Vec<Agent>,
    quotas: RoleQuotas,
    /// The ids of the agents that have each named volume.
    volumes: BTreeMap<String, BTreeSet<String>>,
}

/// A definition to inspect.
pub(super) struct Subject {
    pub definition: Definition,
    pub adds_docker_defaults: bool,
}

impl Verdict {
    pub fn new(definition: Definition) -> Verdict {
        Verdict {
            definition,
            role: "*".to_owned(),
            agents: BTreeSet::new(),
            places: None,
            refusals: Vec::new(),
            other_refusals: Vec::new(),
            blockers: Vec::new(),
            flags: BTreeSet::new(),
            differences: Vec::new(),
            notes: Vec::new(),
            changed_fields: Vec::new(),
            empty_volumes: Vec::new(),
        }
    }

    /// The number of instances that need room now. A job has none, since its runs can wait.
    pub fn count(&self) -> u32 {
        if self.definition.job().is_some() { 0 } else { self.definition.count().number().unwrap_or(1) }
    }

    pub fn demand(&self) -> Demand {
        Demand::of(&self.definition, &self.role)
    }

    /// Adds a blocker that no agent's flag lifts.
    pub fn block(&mut self, why: String) {
        self.blockers.push(why);
        self.flags.clear();
    }

    /// Takes room for its instances. If no agent can run it, it has a blocker already.
    pub fn place(&mut self, room: &mut Room<'_>) {
        if self.agents.is_empty() || !self.refusals.is_empty() {
            return;
        }
        match room.place(&self.demand(), self.count(), &self.agents) {
            Ok(places) => self.places = Some(places),
            Err(why) => self.block(why.to_string()),
        }
    }

    pub fn is_blocked(&self) -> bool {
        !self.refusals.is_empty() || !self.blockers.is_empty()
    }

    pub fn result(&self) -> &'static str {
        if self.is_blocked() {
            "blocked"
        } else if self.differences.is_empty() && self.other_refusals.is_empty() {
            "ready"
        } else {
            "differs"
        }
    }

    /// All findings, the worst first.
    pub fn reasons(&self) -> Vec<String> {
        let notes = if self.is_blocked() { &[][..] } else { &self.notes };
        [&self.refusals, &self.blockers, &self.differences, &self.other_refusals, notes]
            .into_iter()
            .flatten()
            .cloned()
            .collect()
    }

    /// Prints the findings as notes that name the workload.
    pub fn report(&self) {
        let prefix = format!("{}: ", self.definition.id());
        for reason in self.reasons() {
            print::note(visible(&format!("{prefix}{}", reason.trim_start_matches(&prefix))));
        }
    }

    /// Adds what is known about the persistent volumes on the old cluster.
    pub fn add_volumes(&mut self, sets: &[VolumeSet]) {
        let hosts: BTreeSet<&str> = sets.iter().map(|set| set.host.as_str()).collect();
        let place = match Vec::from_iter(hosts).join(", ") {
            hosts if hosts.is_empty() => hosts,
            hosts => format!(" on {hosts}"),
        };
        self.differences
            .push(format!("it has persistent volumes{place}, whose data must be copied while it is stopped"));
    }
}

/// A row of the tables that the commands print.
#[derive(serde::Serialize)]
pub(super) struct Row {
    pub id: String,
    pub result: &'static str,
    pub reason: String,
}

impl Row {
    pub fn new(id: &str, result: &'static str, reasons: &[String]) -> Row {
        let words = reasons.join(" | ");
        Row { id: id.to_owned(), result, reason: words.split_whitespace().collect::<Vec<_>>().join(" ") }
    }

    pub fn print_all(rows: &[Row]) -> std::io::Result<()> {
        let mut table = TextTable::new(&["ID", "RESULT", "REASON"]).with_whole_last_column();
        for Row { id, result, reason } in rows {
            table.row([id.clone(), (*result).to_owned(), reason.clone()]);
        }
        table.print()
    }
}

impl<'a> Inspector<'a> {
    pub async fn new(schedulers: Schedulers<'a>, master: Master) -> anyhow::Result<Inspector<'a>> {
        let mut agents = master.agents().await?;
        agents.retain(|agent| agent.active && !agent.deactivated);
        let records = Box::pin(Records::fetch(&master)).await?;
        agents.retain(|agent| !records.list.down.contains(&agent.id));
        let mut volumes: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for record in records.all() {
            volumes.entry(record.path.clone()).or_default().insert(record.agent_id.clone());
        }
        // A user who may not see the quotas learns of them when an instance waits.
        let quotas = master.get("/roles").await.if_available()?.unwrap_or_default();
        Ok(Inspector { schedulers, master: Some(master), agents, quotas, volumes })
    }

    pub fn room(&self) -> Room<'_> {
        Room::new(&self.agents, &self.quotas)
    }

    /// An inspector for the import commands, which know only their scheduler and ask it for its master.
    /// If that fails, it warns and skips the agents' checks.
    pub async fn of_scheduler(schedulers: Schedulers<'a>) -> Inspector<'a> {
        let connect = async {
            let registration = match (schedulers.marathon, schedulers.chronos) {
                (Some(marathon), _) => marathon.registration(None).await?,
                (_, Some(chronos)) => chronos.registration(None).await?,
                _ => anyhow::bail!("no scheduler"),
            };
            Inspector::new(schedulers, registration.master).await
        };
        Box::pin(connect).await.unwrap_or_else(|error| {
            print::note(format_args!("warning: the agents are not checked: {error:#}"));
            Inspector {
                schedulers,
                master: None,
                agents: Vec::new(),
                quotas: RoleQuotas::default(),
                volumes: BTreeMap::new(),
            }
        })
    }

    /// Returns a verdict for each subject. It first finds the candidate agents, then asks them about all subjects at
    /// once, and finally looks up each subject's images and makes its dry run.
    pub async fn inspect(&self, subjects: Vec<Subject>) -> anyhow::Result<Vec<Verdict>> {
        let mut verdicts = Vec::new();
        let mut plans = Vec::new();
        for Subject { definition, adds_docker_defaults } in subjects {
            let mut count = definition.count().number().unwrap_or(1).max(1);
            let mut verdict = self.first_verdict(definition);
            let candidates = match self.candidates(&verdict.definition) {
                Ok(candidates) => {
                    verdict.agents = candidates.iter().map(|agent| agent.id.clone()).collect();
                    candidates
                }
                Err(why) => {
                    verdict.blockers.push(why);
                    // Marathon would only repeat that reason.
                    count = 0;
                    // All agents are still asked, so that the user learns of all blockers at once.
                    self.agents.iter().collect()
                }
            };

            let widened = if adds_docker_defaults { docker_defaults::add(&verdict.definition) } else { None };
            let agents = candidates.into_iter().map(|agent| agent.id.as_str()).collect();
            plans.push(Questions { needs: placement::needs(&verdict.definition), widened, agents, count });
            verdicts.push(verdict);
        }

        let admissions = Box::pin(self.ask_agents(&plans)).await;
        for ((verdict, plan), admission) in verdicts.iter_mut().zip(plans).zip(admissions) {
            let lookup_errors = Box::pin(self.look_up_images(verdict, &plan)).await;
            apply_admission(verdict, plan.widened, admission);
            Box::pin(self.dry_run(verdict, plan.count, &lookup_errors)).await?;
        }
        Ok(verdicts)
    }

    /// The agents that could get the tasks; none without a master. A single instance follows its named volumes.
    fn candidates(&self, definition: &Definition) -> Result<Vec<&Agent>, String> {
        if self.master.is_none() {
            return Ok(Vec::new());
        }
        let mut agents = placement::candidates(definition, &self.agents)?;
        for path in Mounts::of(definition).named_volumes {
            if definition.count().number() == Some(1)
                && let Some(holders) = self.volumes.get(&path)
            {
                agents.retain(|agent| holders.contains(&agent.id));
                if agents.is_empty() {
                    return Err(format!(
                        "no agent that suits it has the volume {path}; see `tepui volume move`"
                    ));
                }
            }
        }
        Ok(agents)
    }

    /// The differences that the definition itself shows.
    fn first_verdict(&self, definition: Definition) -> Verdict {
        let mut differences = Vec::new();
        let Mounts { written_host_paths: host_paths, named_volumes: mut empty_volumes, .. } =
            Mounts::of(&definition);
        if !host_paths.is_empty() {
            differences.push(format!("a move doesn't copy the host path {}", host_paths.join(", ")));
        }

        empty_volumes.retain(|path| !self.volumes.contains_key(path));
        differences.extend(
            empty_volumes.iter().map(|path| {
                format!("the volume {path} would start empty; fill it with `tepui volume import`")
            }),
        );

        if definition.job().is_some_and(|job| job.parents.items().len() > 1) {
            differences.push("after a move it waits for a new run of each parent".to_owned());
        }
        let is_direct = |job: &&JobDefinition| job.shell.get() == Some(&false) && !definition.is_docker();
        if let Some(first_argument) =
            definition.job().filter(is_direct).and_then(|job| job.arguments.items().first())
        {
            // Mesos: without a shell, the arguments begin with the program's name.
            differences.push(format!(
                "'{first_argument}' was the program's name under Mesos, and is its first argument here"
            ));
        }

        let notes = Vec::from_iter(docker_labels::note_on_user(&definition));
        Verdict { differences, notes, empty_volumes, ..Verdict::new(definition) }
    }

    /// Asks the agents in batches, and returns one `Admission` for each plan. Agents that fail only cause a warning.
    async fn ask_agents(&self, plans: &[Questions<'_>]) -> Vec<Admission> {
        let mut admissions: Vec<Admission> = plans.iter().map(|_| Admission::default()).collect();
        let Some(master) = &self.master else { return admissions };
        let mut failed_agents = BTreeMap::new();
        for agents in self.agents.chunks(MAX_PARALLEL) {
            let answers = join_all(agents.iter().map(|agent| ask_agent(master, agent, plans))).await;
            for (agent, answer) in agents.iter().zip(answers) {
                match answer {
                    Ok(agent_answers) => agent_answers
                        .into_iter()
                        .for_each(|answer| admissions[answer.index].add(agent, answer)),
                    Err(error) => drop(failed_agents.insert(&agent.hostname, error)),
                }
            }
        }
        if let Some((host, error)) = failed_agents.first_key_value() {
            let count = failed_agents.len();
            print::note(visible(&format!(
                "warning: {count} of the agents are not checked, such as {host}: {error}"
            )));
        }
        admissions
    }

    /// Adds the images that can't be looked up to the verdict. Returns the agents' error messages.
    async fn look_up_images(&self, verdict: &mut Verdict, plan: &Questions<'_>) -> Vec<String> {
        let Some(master) = &self.master else { return Vec::new() };
        let images =
            placement::images(&verdict.definition).into_iter().filter(|(image, _)| !image.is_empty());
        let request = |(image, secret)| PullRequest {
            image,
            secret,
            path: plan.needs.path.clone(),
            agents: plan.agents.iter().take(1).map(|id| (*id).to_owned()).collect(),
            resolve_only: true,
            ..PullRequest::default()
        };
        let requests: Vec<PullRequest> = images.map(request).collect();

        let mut messages = Vec::new();
        for (request, resolution) in requests.iter().zip(resolve_all(master, &requests).await) {
            if resolution.image.is_some() || resolution.message.is_empty() {
                continue;
            }

            let text = format!("can't look up the image {}: {}", request.image, resolution.message);
            // Only a launch fetches the files, which may have the credentials.
            let has_files = plan.needs.uris.iter().any(|uri| may_hold_credentials(uri, None));
            if plan.needs.is_docker && has_files && resolution.is_unauthorized {
                verdict
                    .differences
                    .push(format!("it starts only if its files have registry credentials: {text}"));
            } else {
                verdict.blockers.push(text);
            }
            messages.push(resolution.message);
        }
        messages
    }

    /// Adds the scheduler's findings, without those that repeat `lookup_errors`.
    pub async fn dry_run(
        &self,
        verdict: &mut Verdict,
        count: u32,
        lookup_errors: &[String],
    ) -> anyhow::Result<()> {
        let mut definition = verdict.definition.clone();
        set_count(&mut definition, count);
        let result = match (&definition, self.schedulers) {
            (Definition::Job(job), Schedulers { chronos: Some(chronos), .. }) => {
                chronos.dry_run(&job.to_json()).await?
            }
            (_, Schedulers { marathon: Some(marathon), .. }) => {
                let list = if let Definition::Pod(_) = definition { "pods" } else { "apps" };
                let plan = marathon.dry_run_start(&json!({list: [definition]})).await?;
                plan.map(|plan| plan.apps.into_iter().chain(plan.pods).next().unwrap_or_default())
            }
            _ => return Ok(()),
        };

        let is_new = |text: &String| !lookup_errors.iter().any(|lookup_error| text.contains(lookup_error));
        match result {
            Ok(Diff { changes, warnings, blocker, .. }) => {
                let role = changes.iter().flatten().find(|change| change.field == "role");
                if let Some(role) = role.and_then(|change| change.new.as_str()) {
                    role.clone_into(&mut verdict.role);
                }
                verdict.changed_fields = changes.into_iter().flatten().map(|change| change.field).collect();
                verdict.differences.extend(warnings.into_iter().filter(is_new));
                if let Some(why) = blocker.filter(|why| !verdict.blockers.contains(why)) {
                    verdict.block(why);
                    verdict.agents.clear();
                }
            }
            // Marathon 1.9 adds its own role to each definition, so a rejected role is removed and the dry run repeated.
            Err(errors)
                if errors.iter().any(|error| error.path.ends_with("/role")) && remove_role(verdict) =>
            {
                return Box::pin(self.dry_run(verdict, count, lookup_errors)).await;
            }
            Err(errors) => {
                verdict.refusals.extend(errors.iter().map(describe_rejection).filter(is_new));
                verdict.flags.clear();
            }
        }
        Ok(())
    }
}

/// Removes the definition's role and records that as a difference. Returns false if the definition has no role.
fn remove_role(verdict: &mut Verdict) -> bool {
    let other_keys = match &mut verdict.definition {
        Definition::App(app) => app.unknown.as_mut(),
        Definition::Pod(pod) => pod.unknown.as_mut(),
        Definition::Job(_) | Definition::Network(_) => None,
    };
    let Some(role) = other_keys.and_then(|keys| keys.as_object_mut()?.remove("role")) else { return false };
    verdict
        .differences
        .push(format!("it can't have the role {role} here, and gets the default for its path"));
    true
}

/// Sets the number of instances of an app or a pod.
pub(super) fn set_count(definition: &mut Definition, count: u32) {
    match definition {
        Definition::App(app) => app.instances = i64::from(count).into(),
        Definition::Pod(pod) => {
            let scaling = pod.scaling.edit();
            scaling.instances = i64::from(count).into();
            // Marathon requires the kind.
            scaling.unknown.get_or_insert_with(|| json!({"kind": "fixed"}));
        }
        Definition::Job(_) | Definition::Network(_) => {}
    }
}

/// Formats a rejection, with the field's path relative to the definition.
fn describe_rejection(rejected: &Rejected) -> String {
    match rejected.path.trim_start_matches("/apps(0)").trim_start_matches("/pods(0)") {
        "" | "/" => rejected.text.clone(),
        path if path.ends_with("/acceptedResourceRoles") => format!(
            "{path}: {}; replace it by a constraint on an agent's --attributes, and move that definition with --edited",
            rejected.text.trim_end_matches('.')
        ),
        path => format!("{path}: {}", rejected.text),
    }
}

/// What to ask the agents about a workload.
struct Questions<'a> {
    needs: Needs,
    /// The definition with Docker's defaults.
    widened: Option<Definition>,
    /// The ids of the agents that could get its tasks.
    agents: BTreeSet<&'a str>,
    /// The number of instances that Marathon should try to place.
    count: u32,
}

struct Answer {
    /// Index of the [`Questions`].
    index: usize,
    refusals: Vec<Refusal>,
    with_defaults: Vec<Refusal>,
}

/// Asks one agent about all plans that it is a candidate for. A plan with Docker's defaults takes a second entry in the
/// request and in the response.
async fn ask_agent(master: &Master, agent: &Agent, plans: &[Questions<'_>]) -> client::Result<Vec<Answer>> {
    let agent_plans = || plans.iter().enumerate().filter(|(_, plan)| plan.agents.contains(agent.id.as_str()));
    let pair = |(_, plan): (usize, &Questions<'_>)| {
        [Some(plan.needs.clone()), plan.widened.as_ref().map(Needs::of_privileges)].into_iter().flatten()
    };
    let needs: Vec<Needs> = agent_plans().flat_map(pair).collect();
    let mut refusal_lists = master.client_for(agent)?.admission(&needs).await?.into_iter();
    let answer = |(index, plan): (usize, &Questions<'_>)| {
        let refusals = refusal_lists.next().unwrap_or_default();
        let with_defaults = plan.widened.as_ref().and_then(|_| refusal_lists.next()).unwrap_or_default();
        Answer { index, refusals, with_defaults }
    };
    Ok(agent_plans().map(answer).collect())
}

impl Admission {
    /// Records one agent's answer: that it accepts the workload, or else its refusals if they are the fewest so far.
    fn add(&mut self, agent: &Agent, answer: Answer) {
        if answer.refusals.is_empty() {
            self.is_accepted = true;
            self.without_defaults = self.without_defaults.take().or(answer.with_defaults.into_iter().next());
            return;
        }
        self.refusing.insert(agent.id.clone());
        if self.closest.as_ref().is_none_or(|(_, fewest)| answer.refusals.len() < fewest.len()) {
            self.closest = Some((agent.hostname.clone(), answer.refusals));
        }
    }
}

/// Adds the agents' refusals to the verdict, and adopts the `widened` definition if the agents accept Docker's defaults.
fn apply_admission(verdict: &mut Verdict, widened: Option<Definition>, admission: Admission) {
    verdict.agents.retain(|id| !admission.refusing.contains(id));
    if let Some((host, refusals)) = admission.closest {
        let texts = refusals.iter().map(|refusal| format!("on {host}: {}", refusal.text));
        if !admission.is_accepted {
            if verdict.blockers.is_empty() && refusals.iter().all(|refusal| !refusal.flag.is_empty()) {
                verdict.flags = refusals.iter().map(|refusal| refusal.flag.clone()).collect();
            }
            verdict.blockers.extend(texts);
            return;
        }
        // The schedulers don't know the agents' rules, so tasks land there too.
        verdict.other_refusals = texts.map(|text| format!("it fails {text}")).collect();
    }

    let Some(widened) = widened else { return };
    let names = docker_defaults::NAMES;
    match admission.without_defaults {
        None if admission.is_accepted => {
            verdict.definition = widened;
            verdict.notes.push(format!("{names} are added to its parameters"));
        }
        Some(refusal) if !refusal.flag.is_empty() => {
            verdict
                .differences
                .push(format!("it lacks {names}, which the agents' --{} forbids", refusal.flag));
        }
        _ => verdict.differences.push(format!("it lacks {names}")),
    }
}
