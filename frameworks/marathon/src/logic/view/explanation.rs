//! Explains the state of an app in sentences that the CLI and the web console show unchanged.

use api::PathId;
use core::net::Ipv4Addr;
use std::collections::BTreeMap;
use std::time::Duration;

use model::{AgentId, Milli, Moment};
use sdk::explanation::{Explanation, ExplanationRow, Mismatch};

use super::queue::CheckedOffer;
use super::replicas::describe_holds;
use crate::logic::addresses::{addresses_from, free_places};
use crate::logic::amounts::whole;
use crate::logic::event::Agent;
use crate::logic::place::accepted_amounts;
use crate::logic::roles::limited_role;
use crate::logic::spec::{Constraint, Spec};
use crate::logic::state::{AppState, Goal, InstanceState, LastOffer, View};
use crate::logic::unfit::Unfit;

/// Offers arrive within this time, unless the master withholds them.
const OFFER_DELAY: Duration = Duration::from_secs(10);
/// Up to this number agents are listed one by one, otherwise counted by reason.
const MAX_AGENTS: usize = 60;
pub(super) const MAX_INSTANCES: usize = 20;
const UNKNOWN_ROOM: &str =
    "it hasn't reported its free resources lately; it may be down, deactivated or full";

/// `1 instance waits`, `2 instances wait`.
pub(super) fn instances(count: u32, singular: &str, plural: &str) -> String {
    if count == 1 { format!("1 instance {singular}") } else { format!("{count} instances {plural}") }
}

/// What the headline of an explanation says, for callers that extend or replace it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Gist {
    CrashLoop,
    NothingWaits,
    Other,
}

impl View {
    /// Explains an app's state, problems first. `with_offers` adds for each agent why instances can't run there, which
    /// takes time in a large cluster.
    pub fn explanation(&self, now: Moment, id: &PathId, with_offers: bool) -> Explanation {
        self.explain_with_gist(now, id, with_offers).0
    }

    /// Like [`View::explanation`], and also tells which kind of headline was chosen.
    pub(super) fn explain_with_gist(
        &self,
        now: Moment,
        id: &PathId,
        with_offers: bool,
    ) -> (Explanation, Gist) {
        let Some((app, goal)) = self.run_spec(id) else { return (Explanation::default(), Gist::Other) };
        let mut gist = Gist::Other;
        let counts = self.task_counts(now, id);
        let waiting = app.missing.map_or(0, |(count, _)| count);
        let delay = app.backoff.until.since(now);
        let active = app.record.active.as_ref().unwrap_or(goal);
        let restored = || {
            let problem = self.restore_problem(id)?;
            Some(Explanation::new(problem.cause).with_remedy(format!("To resolve this: {}.", problem.remedy)))
        };

        let explained = if counts.tasks_unhealthy > 0 {
            self.unhealthy(id, counts.tasks_unhealthy)
        } else if self.is_held(id)
            && let Some(explained) = restored()
        {
            explained
        } else if let Some(explained) = self.explain_refusal(id).or_else(|| self.awaiting_image(id)) {
            explained
        } else if waiting > 0 && !delay.is_zero() {
            delayed(id, app, waiting, delay.as_secs())
        } else if let Some(explained) = self.explain_writer(id, active, waiting) {
            explained
        } else if let Some(explained) = self.without_agent(now, id, &active.spec) {
            explained
        } else if app.is_crash_looping(now)
            && app.missing.is_none_or(|(_, since)| now.since(since) <= OFFER_DELAY)
        {
            let desired = goal.count.number().unwrap_or(app.agents);
            let running = counts.tasks_running;
            gist = Gist::CrashLoop;
            Explanation::new(format!(
                "is in a crash loop; {running} of {desired} instances run at the moment"
            ))
        } else if waiting > 0 {
            let without_address = self.without_address(id, app, active, waiting);
            without_address.unwrap_or_else(|| self.unplaced(now, id, app, &active.spec, with_offers))
        } else if let Some(others) = self.held_back_by(id, app) {
            Explanation::new(format!("waits until the apps that it depends on run: {others}"))
        } else if let Some(explained) = self.explain_ports(id) {
            explained
        } else if counts.tasks_staged > 0 {
            self.starting(id, counts.tasks_staged)
        } else if app.record.exits.finished() > 0 {
            let finished = app.record.exits.finished();
            Explanation::new(format!(
                "{finished} of its instances have exited, and its restart policy doesn't restart them"
            ))
            .with_remedy(format!(
                "`tepui app logs {id}` shows their output, and `tepui app restart {id}` starts them again."
            ))
        } else if let Some(explained) = restored().or_else(|| self.explain_move(now, id)) {
            explained
        } else {
            match goal.count.number().unwrap_or(app.agents) {
                0 if goal.count.number().is_none() => {
                    Explanation::new("it runs on every agent that fits, and none does")
                        .with_remedy(format!("Compare `tepui app show {id}` with `tepui agents list`."))
                }
                0 => Explanation::new("suspended, scaled to 0 instances")
                    .with_remedy(format!("`tepui app scale {id} 1` starts one.")),
                desired => {
                    gist = Gist::NothingWaits;
                    Explanation::new(format!(
                        "nothing waits, {} of {desired} instances run",
                        counts.tasks_running
                    ))
                }
            }
        };

        let is_delayed = counts.tasks_unhealthy == 0 && waiting > 0 && !delay.is_zero();
        let explained = if is_delayed { explained } else { with_restarts(explained, now, id, app) };
        let stand_ins = self.progress_of_stand_ins(id);
        let explained = stand_ins.iter().fold(explained, |explained, stand_in| {
            explained.with_remedy(format!("A stand-in on {} {}.", stand_in.host, stand_in.describe()))
        });
        if !with_offers {
            return (explained, gist);
        }

        let avoided = self.failing_agents.avoided(now, &self.instances);
        (avoided.texts(id).fold(explained, Explanation::with_remedy), gist)
    }

    /// Whether instances wait for their role's quota or for persistent volumes, which declined offers don't show.
    pub fn waits_for_quota_or_volumes(&self, now: Moment, id: &PathId) -> bool {
        let Some((app, goal)) = self.run_spec(id) else { return false };
        let spec = &app.record.active.as_ref().unwrap_or(goal).spec;
        let is_due = |(count, _): &(u32, Moment)| *count > 0 && app.backoff.until <= now;
        self.without_agent(now, id, spec).is_some()
            || app.missing.filter(is_due).is_some_and(|(count, _)| {
                self.awaited_reservations(id, spec).count() >= count as usize
                    || self.quota_obstacle(id, spec).is_some()
            })
    }

    /// Explains why instances have no agent yet.
    fn unplaced(
        &self,
        now: Moment,
        id: &PathId,
        app: &AppState,
        spec: &Spec,
        with_offers: bool,
    ) -> Explanation {
        let (waiting, since) = app.missing.unwrap_or((0, now));
        let (waits, role) = (instances(waiting, "waits", "wait"), self.settings.role_of(spec));
        if self.awaited_reservations(id, spec).count() >= waiting as usize {
            let explained = Explanation::new(format!("{waits} until persistent volumes are created"));
            let failure = app.failed_reservation.iter().map(|agent| {
                format!(
                    "The last attempt, on {}, had no effect. The master's log has the cause: this Marathon may lack the \
                     permission to reserve resources and create volumes for the role {role}.",
                    agent.host
                )
            });
            return failure.fold(explained, Explanation::with_remedy);
        }

        if let Some(explained) = self.explain_replicas(id, spec, waiting) {
            return explained;
        }
        if let Some(why) = self.quota_obstacle(id, spec) {
            let remedy = "Raise the limit with `tepui quota`, or stop other tasks that share it. Volumes that are kept count, too.";
            return Explanation::new(format!("{waits} for quota: {why}")).with_remedy(remedy);
        }

        let mut explained = Explanation::new(match self.absent_holders(id, app) {
            Some(hosts) => format!("{waits} for {hosts}, where its named volumes are"),
            None => format!("{waits} for an agent that fits"),
        });
        if with_offers {
            explained = self.add_agents(now, id, spec, explained);
        }
        if self
            .instances_of(id)
            .any(|(_, instance)| instance.is_leaving && instance.record.reservation.is_none())
        {
            explained = explained.with_remedy(
                "Instances on agents that are being drained keep running until they are replaced.",
            );
        }
        if role != "*" && explained.rows.is_empty() && now.since(since) > OFFER_DELAY {
            explained =
                explained.with_remedy(format!("`tepui explain {role}` says why it gets no resources."));
        }
        explained
    }

    /// The hosts with an app's named volumes, if none of them is known from an offer, as after its loss.
    fn absent_holders(&self, id: &PathId, app: &AppState) -> Option<String> {
        let goal = app.record.active.as_ref()?;
        let placement =
            self.volumes.places(&self.settings, &self.apps, &self.instances, id, goal).placement.ok()?;

        let mut holders = placement.only.as_ref()?.keys().map(|agent| AgentId::new(agent.as_str()));
        let is_known = holders.any(|agent| self.last_offers.contains(&agent));
        (!is_known).then(|| placement.to_string())
    }

    fn unhealthy(&self, id: &PathId, count: u32) -> Explanation {
        let headline =
            instances(count, "runs, but fails its health check", "run, but fail their health checks");
        let cause = |instance: &InstanceState| {
            let failed = instance.checks.iter().find(|check| check.has_result() && !check.is_alive());
            failed.and_then(|check| check.last_failure_cause.clone()).unwrap_or_default()
        };
        let failing = self.counted_instances(id).filter(|(_, instance)| instance.is_alive() == Some(false));
        let rows = failing.take(MAX_INSTANCES).map(|(_, instance)| row(instance, cause(instance)));
        with_table(Explanation::new(headline), ["Instance", "Last failure"], rows).with_remedy(logs(id))
    }

    fn starting(&self, id: &PathId, count: u32) -> Explanation {
        let headline = instances(count, "is being started", "are being started");
        let starting = self.counted_instances(id).filter(|(_, instance)| !instance.has_started());
        let state = |instance: &InstanceState| instance.shown_state().name().to_owned();
        let rows = starting.take(MAX_INSTANCES).map(|(_, instance)| row(instance, state(instance)));
        with_table(Explanation::new(headline), ["Instance", "State"], rows)
            .with_remedy("Before it starts, an agent pulls the image.")
    }

    /// Explains that all chosen addresses of an app are taken; `None` if its next instance has some.
    fn without_address(&self, id: &PathId, app: &AppState, goal: &Goal, waiting: u32) -> Option<Explanation> {
        let count = goal.count.number().unwrap_or(app.agents);
        if free_places(&self.held_addresses, &goal.spec, count) != Some(0) {
            return None;
        }

        let addresses = goal.spec.chosen_addresses().flat_map(|(network, first)| {
            addresses_from(first, count).map(move |address| (network.to_owned(), address))
        });
        let row = |key: (String, Ipv4Addr)| {
            let holder = self.held_addresses.get(&key)?;
            let instance = self.instances.get(&**holder)?;
            let state = if instance.is_unreachable() {
                "; its agent is lost"
            } else if instance.record.is_stopping() {
                "; it is being stopped"
            } else if holder.app == *id && instance.record.config == goal.config {
                return None;
            } else {
                ""
            };
            let agent = &instance.record.agent;
            let reason = format!("an instance of {} on {} has it{state}", holder.app, agent.host);
            let (network, address) = key;
            Some(agent_row(agent, format!("{address} in {network}"), reason))
        };

        let rows = addresses.filter_map(row).take(MAX_INSTANCES);
        let headline =
            instances(waiting, "waits until its address is free", "wait until their addresses are free");
        let explained = with_table(Explanation::new(headline), ["Address", "In the way"], rows);
        Some(explained.with_remedy(
            "An instance keeps its address until it has stopped. One on a lost agent has it until the agent comes back or \
             is marked gone.",
        ))
    }

    /// Adds for each agent why it doesn't fit.
    fn add_agents(&self, now: Moment, id: &PathId, spec: &Spec, mut explained: Explanation) -> Explanation {
        let goal = self.apps.get(id).and_then(|app| app.record.active.as_ref());
        let places =
            goal.map(|goal| self.volumes.places(&self.settings, &self.apps, &self.instances, id, goal));
        if let Some(obstacle) = places.as_ref().and_then(|places| places.obstacle()) {
            return explained.with_remedy(format!("No agent fits, because {obstacle}."));
        }

        for (path, hosts) in places.iter().flat_map(|places| &places.last_hosts) {
            let hosts = Vec::from_iter(hosts.iter().map(String::as_str)).join(", ");
            explained = explained.with_remedy(format!(
                "Its volume {path} was last on {hosts}; `tepui volume create {path} AGENT` starts over elsewhere."
            ));
        }

        let mut offers = self.check_offers(now, id);
        // The agents with the volumes matter most.
        offers.sort_by_key(|(_, why)| *why == Some(Unfit::LacksVolumes));
        let placement = places.and_then(|places| places.placement.ok()).unwrap_or_default();
        if let Some(holders) = &placement.only {
            explained = explained.with_remedy(format!("Its named volumes are on {placement}."));

            // An old offer that fits would have been used if the agent had repeated it.
            let is_silent = offers.iter().all(|(last, why)| match why {
                None => now.since(last.at) > OFFER_DELAY,
                Some(why) => *why == Unfit::LacksVolumes,
            });
            if is_silent {
                let rows = holders.iter().take(MAX_AGENTS).map(|(agent, host)| ExplanationRow {
                    place: host.clone(),
                    agent_id: Some(agent.clone()),
                    reason: "it has the app's named volumes, but reports no free resources; it may be down or full, \
                             or drained or deactivated until you run `tepui agents reactivate`".to_owned(),
                });
                return with_table(explained, ["Agent", "In the way"], rows)
                    .with_remedy("`tepui agents list` shows its state.")
                    .with_remedy(Unfit::LacksVolumes.remedy());
            }
        }

        self.add_offers(now, id, spec, &offers, explained)
    }

    /// Adds why the agents' last offers weren't used: there are none, one fits after all, or none fits.
    fn add_offers(
        &self,
        now: Moment,
        id: &PathId,
        spec: &Spec,
        offers: &[CheckedOffer<'_>],
        explained: Explanation,
    ) -> Explanation {
        if offers.is_empty() {
            return explained.with_remedy(
                "No agent has reported free resources yet: `tepui agents list` shows whether there are agents, and what is in use.",
            );
        }
        if let Some((last, _)) = offers.iter().find(|(_, why)| why.is_none()) {
            return explained.with_remedy(format!(
                "It fits the resources that {} last reported. If nothing starts, that agent may be down or deactivated; `tepui agents list` \
                 shows its state.",
                last.offer.agent.host
            ));
        }

        let unfit: Vec<(&LastOffer, Unfit)> =
            offers.iter().filter_map(|(last, why)| Some((*last, (*why)?))).collect();
        let rows: Vec<ExplanationRow> = if unfit.len() > MAX_AGENTS {
            let mut by_reason: BTreeMap<&str, usize> = BTreeMap::new();
            for (last, why) in &unfit {
                let reason = if self.hides_room(now, spec, last, *why) { UNKNOWN_ROOM } else { why.text() };
                *by_reason.entry(reason).or_default() += 1;
            }
            let row = |(reason, count): (&str, usize)| ExplanationRow {
                place: format!("{count} agents"),
                reason: reason.to_owned(),
                ..ExplanationRow::default()
            };
            by_reason.into_iter().map(row).collect()
        } else {
            let row = |(last, why): &(&LastOffer, Unfit)| {
                agent_row(
                    &last.offer.agent,
                    last.offer.agent.host.clone(),
                    self.reason(now, id, spec, last, *why),
                )
            };
            unfit.iter().map(row).collect()
        };

        let explained = with_table(explained, ["Agent", "In the way"], rows);
        unfit.iter().fold(explained, |explained, (last, why)| {
            let is_unknown = self.hides_room(now, spec, last, *why);
            explained.with_remedy(if is_unknown {
                "`tepui agents list` shows what is in use."
            } else {
                why.remedy()
            })
        })
    }

    /// Whether an offer may lack resources only because the master cut it to a quota: another role's, or what was left earlier.
    fn hides_room(&self, now: Moment, spec: &Spec, last: &LastOffer, unfit: Unfit) -> bool {
        let Unfit::Mismatch(why) = unfit else { return false };
        let is_empty = last.offer.resources.is_empty();
        let is_shortage = matches!(why, Mismatch::Cpus | Mismatch::Mem | Mismatch::Disk | Mismatch::Gpus)
            || (is_empty && why == Mismatch::Role);
        let is_current = last.offer.role == *self.settings.role_of(spec) && now.since(last.at) <= OFFER_DELAY;

        is_shortage && (is_empty || !is_current) && limited_role(&self.quotas, &last.offer.role).is_some()
    }

    /// Why an agent doesn't fit, with its resources and those that the app requests.
    fn reason(&self, now: Moment, id: &PathId, spec: &Spec, last: &LastOffer, unfit: Unfit) -> String {
        let Unfit::Mismatch(why) = unfit else { return unfit.text().to_owned() };

        let holds =
            describe_holds(id, self.settings.role_of(spec), self.replicas.holds_on(&last.offer.agent.id));
        if self.hides_room(now, spec, last, unfit) {
            return format!("{UNKNOWN_ROOM}{holds}");
        }

        let free = accepted_amounts(&self.settings, spec, &self.with_own_hold(id, &last.offer));
        let lack =
            |free: Milli, unit: &str, needed: Milli| format!("{free} {unit} free, {needed} requested{holds}");
        match why {
            Mismatch::Cpus => lack(free.cpus, "cpus", spec.cpus),
            Mismatch::Mem => lack(free.mem, "MiB of memory", spec.mem),
            Mismatch::Disk if free.disk >= spec.root_disk() => {
                "no free disk fits its persistent volumes".to_owned()
            }
            Mismatch::Disk => lack(free.disk, "MiB of disk", spec.root_disk()),
            Mismatch::Gpus => lack(free.gpus, "gpus", whole(spec.gpus)),
            Mismatch::Ports => {
                let fixed = spec.fixed_ports().map(|port| port.to_string());
                match &fixed.collect::<Vec<_>>()[..] {
                    [] => why.text().to_owned(),
                    [port] => format!("port {port} isn't free, or is outside the agent's range{holds}"),
                    ports => format!(
                        "one of the ports {} isn't free, or is outside the agent's range{holds}",
                        ports.join(", ")
                    ),
                }
            }
            Mismatch::Constraint(index) => match spec.constraints.get(index) {
                Some(constraint) => unmet(constraint, last),
                None => why.text().to_owned(),
            },
            Mismatch::Role | Mismatch::Taken | Mismatch::Maintenance | Mismatch::LaunchesFail => {
                why.text().to_owned()
            }
        }
    }

    /// The unfinished apps of the deployment on which a held-back app depends.
    fn held_back_by(&self, id: &PathId, app: &AppState) -> Option<String> {
        let deployment = self.deployments.get(&app.record.rollout.as_ref()?.deployment)?;
        let mut steps = deployment.plan.steps.iter().skip(deployment.current_step);
        let mut awaited: Vec<&PathId> = steps.next()?.iter().map(|action| &action.app).collect();
        if awaited.contains(&id) || !steps.flatten().any(|action| action.app == *id) {
            return None;
        }

        // A deleted app has no dependencies, and waits for the whole step.
        if let Some(goal) = &app.record.desired {
            let groups = id.ancestors().filter_map(|group| self.groups.get(&group));
            let paths =
                Vec::from_iter(groups.flat_map(|group| &group.dependencies).chain(&goal.spec.dependencies));
            let is_needed = |other: &&PathId| *other != id && paths.iter().any(|path| path.contains(other));
            awaited = deployment.unfinished.keys().filter(is_needed).collect();
        }
        let names = Vec::from_iter(awaited.into_iter().map(PathId::as_str));
        (!names.is_empty()).then(|| names.join(", "))
    }
}

/// Explains that `waiting` instances wait for the launch delay, of which `seconds` are left.
fn delayed(id: &PathId, app: &AppState, waiting: u32, seconds: u64) -> Explanation {
    let restarting = instances(waiting, "starts again", "start again");
    let when = if seconds == 0 { "in a moment".to_owned() } else { format!("in {seconds} s") };
    let explained = Explanation::new(format!("{restarting} {when}, because instances failed"));
    let Some(failure) = &app.last_failure else { return explained };
    let message = if failure.message.is_empty() { String::new() } else { format!(": {}", failure.message) };
    explained
        .with_remedy(format!("The last one: {} on {}{message}", failure.state.name(), failure.agent.host))
        .with_remedy(logs(id))
}

/// Adds the failures of the last minutes, which the state of the moment may not show.
fn with_restarts(explained: Explanation, now: Moment, id: &PathId, app: &AppState) -> Explanation {
    if !app.restarts.is_recent(now) {
        return explained;
    }
    let Some(last) = app.ended_instances().find(|ended| ended.is_failure) else { return explained };
    let failed = instances(app.restarts.count, "has failed", "have failed");
    let seconds = now.wall.since(last.at.time()).as_secs();
    let separator = if last.message.is_empty() { "" } else { ": " };
    let cause = format!("{} on {}{separator}{}", last.state, last.agent.host, last.message);
    explained.with_remedy(format!("{failed}, the last one {seconds} s ago: {cause}")).with_remedy(logs(id))
}

fn logs(id: &PathId) -> String {
    format!("`tepui app logs {id}` shows what it printed.")
}

/// Adds a table to an explanation. `columns` are the headings of its places and reasons.
pub(super) fn with_table(
    explained: Explanation,
    columns: [&str; 2],
    rows: impl IntoIterator<Item = ExplanationRow>,
) -> Explanation {
    Explanation { columns: columns.map(str::to_owned), rows: rows.into_iter().collect(), ..explained }
}

pub(super) fn agent_row(agent: &Agent, place: String, reason: String) -> ExplanationRow {
    ExplanationRow { place, agent_id: Some(agent.id.to_string()), reason }
}

/// A row about an instance, with its address.
fn row(instance: &InstanceState, reason: String) -> ExplanationRow {
    let agent = &instance.record.agent;
    let ports = instance.record.ports.iter().filter(|port| **port > 0).map(u16::to_string);
    let ports = ports.collect::<Vec<_>>().join(",");
    let host = if agent.host.contains(':') { format!("[{}]", agent.host) } else { agent.host.clone() };
    agent_row(agent, if ports.is_empty() { host } else { format!("{host}:{ports}") }, reason)
}

/// Says that an agent doesn't meet a constraint, with the agent's value if the field is an attribute.
fn unmet(constraint: &Constraint, last: &LastOffer) -> String {
    let field = constraint.field.as_str();
    let agent_value = match last.offer.agent.value(field) {
        _ if field.starts_with('@') || field == "hostname" => String::new(),
        None => format!("; it has no attribute {field}"),
        Some(value) => format!("; its {field} is {value}"),
    };
    format!("it doesn't meet the constraint {constraint}{agent_value}")
}
