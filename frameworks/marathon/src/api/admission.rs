//! Admission of changes: workload policies, the role whose quota covers a team, and the limits of teams. No I/O.
//!
//! Only what would be launched is checked. An app that is older than its policy can still be scaled down and deleted.

use std::collections::BTreeSet;

use model::limits::Usage;
use model::problems::{Problem, ProblemKind, Severity, Subject};
use scheduling::records::encode;
use scheduling::teams::{Forbidden, TeamUsage, limited_path, limited_team};
use security::access::{AccessRecord, Action, Object, Path, Rights, Rule};

use super::Refusal;
use crate::logic::{Change, Count, PathId, PortRequest, Quotas, Spec, Target, View};
use crate::messages::example_launch;

/// The inputs of a change's admission.
pub struct Admission<'a> {
    /// The unfiltered state, including what the client may not see.
    pub view: &'a View,
    pub grants: &'a AccessRecord,
    pub rights: &'a Rights,
    pub quotas: &'a Quotas,
}

impl Admission<'_> {
    /// Gives the apps of a change the role that they must run in, and checks the result.
    pub fn admit(&self, change: &mut Change) -> Result<(), Refusal> {
        for (id, app) in &mut change.apps {
            let Some(target) = &mut app.target else { continue };
            let Some(role) = self.required_role(id) else { continue };
            // An app that only scales down keeps its definition, and so its role.
            match self.reduced_spec(id, target) {
                Some(current) => target.spec = current.clone(),
                None => drop(target.spec.role.get_or_insert(role)),
            }
        }
        self.check(change)
    }

    /// Checks a change against enforced roles, workload policies and team limits, without filling in roles.
    pub fn check(&self, change: &Change) -> Result<(), Refusal> {
        check_enforced_roles(self.view, self.rights, change)?;

        let mut growing = Vec::new();
        for (id, app) in &change.apps {
            let Some(target) = &app.target else { continue };
            if self.reduced_spec(id, target).is_some() {
                continue;
            }
            check_policy(self.view, self.grants, id, &target.spec)
                .map_err(|forbidden| self.refuse(id, target, &forbidden).about(id))?;
            self.check_role(id, &target.spec).map_err(|refusal| refusal.about(id))?;
            growing.push(id);
        }
        for (id, group) in &change.groups {
            if group.is_some() && group.as_ref() != self.view.groups.get(id).map(|stored| &**stored) {
                growing.push(id);
            }
        }

        let team_of = |id: &PathId| limited_team(self.grants, self.rights, &Path::of(id.as_str()));
        for team in growing.into_iter().filter_map(team_of).collect::<BTreeSet<_>>() {
            let usage = usage_after(self.view, &PathId::new(team.as_str()), change);
            usage
                .check(&team, "apps, pods and groups")
                .map_err(|limit| Refusal::new(403, limit.to_string()))?;
        }
        Ok(())
    }

    /// A restart or a start is refused for the stored definition, so its remedy is that of an app older than its policy.
    fn refuse(&self, id: &PathId, target: &Target, forbidden: &Forbidden) -> Refusal {
        let Some(reason) = forbidden.reason() else { return Refusal::new(422, format!("{id}: {forbidden}")) };
        // Compose counts restarts and stops in labels, and `admit` has filled in the role.
        if let Some((_, goal)) = self.view.run_spec(id)
            && (target.restart || target.count != goal.count)
            && (Spec {
                labels: goal.spec.labels.clone(),
                role: goal.spec.role.clone(),
                ..target.spec.clone()
            })
            .repeats(&goal.spec)
        {
            let remedy = remedy(self.view, self.grants, id, &goal.spec);
            return Refusal::new(403, format!("{id} is older than its workload policy: {reason}; {remedy}"));
        }
        Refusal::new(403, format!("{id}: {forbidden}"))
    }

    /// The app's current definition, if the target has the same one and no more instances.
    fn reduced_spec(&self, id: &PathId, target: &Target) -> Option<&Spec> {
        let (app, goal) = self.view.run_spec(id)?;
        let has_no_more = match target.count {
            Count::All => goal.count == Count::All,
            Count::Number(count) => count <= goal.count.number().unwrap_or(app.agents),
        };
        (has_no_more && !target.restart && target.spec.repeats(&goal.spec)).then_some(&*goal.spec)
    }

    /// The role that an app must run in: that of its policy, or else that of its top-level group if the group has
    /// `enforceRole` and a quota. The logic lets apps that are older than `enforceRole` keep their role, so without this
    /// rule members could grow them outside the quota.
    fn required_role(&self, id: &PathId) -> Option<String> {
        let restrictions = self.grants.restrictions_at(&Path::of(id.as_str()));
        restrictions.and_then(|restrictions| restrictions.policy.role.clone()).or_else(|| {
            let group =
                id.top().filter(|top| self.view.groups.get(top).is_some_and(|group| group.enforce_role))?;
            let role = group.as_str().trim_start_matches('/');
            (self.quotas.contains_key(role) && !is_admin(self.rights)).then(|| role.to_owned())
        })
    }

    /// Sub-roles of the required role are refused too, since Marathon would subscribe to every one that a member
    /// invents.
    fn check_role(&self, id: &PathId, spec: &Spec) -> Result<(), Refusal> {
        let Some(required) = self.required_role(id) else { return Ok(()) };
        let refuse = |field: &str, refused_role: &str| {
            let why = format!(
                "{id} must run in the role {required}, whose quota covers it, and can't use '{}'; leave this field out",
                scheduling::json::shortened(refused_role)
            );
            Err(Refusal::rule(field, why))
        };
        let role = self.view.settings.role_of(spec);

        // A different role would stop a resident app's instances permanently: they keep their reservations, which the
        // master then refuses.
        let resident = self.view.run_spec(id).map(|(_, goal)| &goal.spec).filter(|spec| spec.is_resident());
        if let Some(role) = resident.map(|spec| self.view.settings.role_of(spec))
            && *role != required
            && self
                .grants
                .restrictions_at(&Path::of(id.as_str()))
                .is_some_and(|restrictions| restrictions.policy.role.is_some())
        {
            let why = format!(
                "{id} must run in the role {required}, but its volumes are reserved for {role}. An admin of the cluster \
                 can exempt it from the quota: tepui policy set {id} --role={role}"
            );
            return Err(Refusal::rule("/role", why));
        }

        if *role != required {
            return refuse("/role", role);
        }
        match spec.accepted_resource_roles.iter().flatten().find(|role| *role != "*" && **role != required) {
            Some(foreign_role) => refuse("/acceptedResourceRoles", foreign_role),
            None => Ok(()),
        }
    }
}

/// A team's usage of its limits once `change` is applied.
fn usage_after(view: &View, team: &PathId, change: &Change) -> TeamUsage {
    let is_in_team = |id: &PathId| team.contains(id);
    // An app that runs on all agents counts as one instance.
    let instances = |count: Count| u64::from(count.number().unwrap_or(1));

    let mut usage = TeamUsage::default();
    for (id, app) in view.apps.iter().filter(|(id, _)| is_in_team(id)) {
        usage.bytes += app.specs.values().map(|spec| spec.stored_size()).sum::<usize>();
        if let Some(goal) = &app.record.desired
            && !change.apps.contains_key(id)
        {
            usage.definitions += 1;
            usage.instances += instances(goal.count);
        }
    }

    let changed = change.apps.iter().filter(|(id, _)| is_in_team(id));
    for target in changed.filter_map(|(_, app)| app.target.as_ref()) {
        usage.definitions += 1;
        usage.instances += instances(target.count);
        usage.bytes += encode(&target.spec).len();
    }

    let kept = view.groups.iter().filter(|(id, _)| !change.groups.contains_key(*id));
    let changed = change.groups.iter().filter_map(|(id, group)| Some((id, group.as_ref()?)));
    for (_, group) in kept.map(|(id, group)| (id, &**group)).chain(changed).filter(|(id, _)| is_in_team(id)) {
        usage.definitions += 1;
        usage.bytes += encode(group).len();
    }
    usage
}

/// The limits of teams, and the range of service ports, if they are nearly reached.
pub fn limit_problems(view: &View, grants: &AccessRecord) -> Vec<Problem> {
    let ids = view.apps.keys().chain(view.groups.keys());
    let teams: BTreeSet<Path> = ids.filter_map(|id| limited_path(grants, &Path::of(id.as_str()))).collect();
    let mut problems = Vec::new();
    for team in teams {
        let usage = usage_after(view, &PathId::new(team.as_str()), &Change::default());
        problems.extend(usage.problems(&team, "apps, pods and groups"));
    }
    let range = &view.settings.service_ports;
    let goals = view.apps.values().filter_map(|app| app.record.desired.as_ref());
    let ports: BTreeSet<u16> =
        goals.flat_map(|goal| goal.spec.service_ports()).filter(|port| range.contains(port)).collect();
    let usage = Usage::count("service ports", ports.len(), range.clone().count());
    problems.extend(usage.problem(Subject::cluster(), "delete apps, or raise Marathon's --local_port_max"));
    problems
}

/// The apps and pods that are older than their workload policy, and so couldn't replace an instance. That is critical for
/// one that the `known` problems show to be down, since it never recovers by itself.
pub fn policy_problems(view: &View, grants: &AccessRecord, known: &[Problem]) -> Vec<Problem> {
    if grants.policies.is_empty() {
        return Vec::new();
    }

    let mut problems = Vec::new();
    for (id, _, goal) in view.run_specs_below(&PathId::root()) {
        if goal.count != Count::Number(0)
            && let Err(forbidden) = check_stored(view, grants, id, &goal.spec)
        {
            let subject = Subject::new(if goal.spec.is_pod() { "pod" } else { "app" }, id);
            let is_down =
                known.iter().any(|other| other.kind == ProblemKind::AppDown && other.subject == subject);
            let remedy = remedy(view, grants, id, &goal.spec);
            let Some(mut problem) = forbidden.problem(subject, &Path::of(id.as_str()), &remedy) else {
                continue;
            };
            if is_down {
                problem.severity = Severity::Critical;
            }
            problems.push(problem);
        }
    }
    problems
}

/// Checks a stored definition, whose role may be older than its policy too.
pub(super) fn check_stored(
    view: &View,
    grants: &AccessRecord,
    id: &PathId,
    spec: &Spec,
) -> Result<(), Forbidden> {
    check_policy(view, grants, id, spec)?;
    let Some(restrictions) = grants.restrictions_at(&Path::of(id.as_str())) else { return Ok(()) };
    Ok(restrictions.check_role(view.settings.role_of(spec))?)
}

/// How an app or a pod that fails [`check_stored`] can start again.
pub(super) fn remedy(view: &View, grants: &AccessRecord, id: &PathId, spec: &Spec) -> String {
    let command = format!("tepui app update {id} FILE --replace");
    example_launch(id, spec, &view.settings).policy_remedy(
        grants,
        &Path::of(id.as_str()),
        &spec.labels,
        &command,
    )
}

/// Checks a definition against the workload policies, on the messages that would launch it.
fn check_policy(view: &View, grants: &AccessRecord, id: &PathId, spec: &Spec) -> Result<(), Forbidden> {
    let path = Path::of(id.as_str());
    example_launch(id, spec, &view.settings).check_policy(grants, &path)?;
    let Some(restrictions) = grants.restrictions_at(&path) else { return Ok(()) };
    // The master never sees the checks that Marathon runs. With `port` they go to that port of the agent's host.
    let marathon_checks = spec.health_checks.iter().filter(|check| !spec.is_checked_by_agent(check));
    for port in marathon_checks.filter_map(|check| check.port) {
        if spec.host_ports().all(|requested| requested != PortRequest::Fixed(port)) {
            let violation = format_args!("a health check has the host's port {port} instead of a portIndex");
            restrictions.require(Rule::AgentLoopback, violation)?;
        }
    }
    Ok(())
}

fn is_admin(rights: &Rights) -> bool {
    rights.may(Action::UpdateQuota, &Object::cluster())
}

/// Only users who can change quotas may disable `enforceRole`, which ties a group to the quota of its role.
pub(super) fn check_enforced_roles(view: &View, rights: &Rights, change: &Change) -> Result<(), Refusal> {
    let is_enforced = |id: &PathId| match view.groups.get(id) {
        Some(group) => group.enforce_role,
        None => view.settings.new_groups_enforce_role && id.segments().count() == 1 && !view.has_group(id),
    };
    let mut groups = change.groups.iter();
    match groups.find(|(id, group)| group.as_ref().is_none_or(|new| !new.enforce_role) && is_enforced(id)) {
        Some((id, _)) if !is_admin(rights) => Err(Refusal::new(
            403,
            format!(
                "The group {id} has enforceRole, which ties its apps to a quota. Only an admin of the cluster may turn \
                 that off or delete the group; its apps can be deleted one by one"
            ),
        )),
        _ => Ok(()),
    }
}
