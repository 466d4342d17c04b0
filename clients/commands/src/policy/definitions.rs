//! The apps, pods and jobs at a path, including those without a running task.

use std::collections::BTreeSet;
use std::fmt;

use anyhow::Context as _;
use client::{App, AppList, Chronos, Job, Marathon, view};
use command_line::connection::{ChronosFlag, Connection, MarathonFlag};
use command_line::flags::Flags;
use command_line::invocation::CommandError;
use model::flags::Setting;
use model::services::STACK_LABEL;
use security::access::{AccessRecord, Path};
use serde_json::Value;

use super::workloads::{Workloads, named};

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Definition {
    kind: &'static str,
    pub path: Path,
    /// The role for which its persistent volumes are reserved, if it has any.
    volume_role: Option<String>,
    is_in_stack: bool,
    /// False for an app without instances, and for a disabled job.
    pub is_active: bool,
    /// The Mesos role of an app or pod. Chronos doesn't show that of a job.
    pub role: Option<String>,
}

impl Definition {
    /// Reads an app or a pod.
    fn of_app(app: &App) -> Definition {
        let mut volumes = app.container.volumes.items().iter().chain(&app.volumes);
        let is_resident = volumes.any(|volume| volume.persistent.is_set());
        let volume_role = is_resident.then(|| app.role.clone());
        Definition {
            kind: "app",
            path: Path::of(&app.id),
            volume_role,
            is_in_stack: app.labels.contains_key(STACK_LABEL),
            is_active: app.instances > 0,
            role: Some(app.role.clone()),
        }
    }

    fn of_job(json: &Value) -> Definition {
        let job: Job = view(json);
        let path = Path::of(&format!("{}/{}", job.group, job.name));
        Definition {
            kind: "job",
            path,
            volume_role: None,
            is_in_stack: json["labels"][STACK_LABEL].is_string(),
            is_active: !job.disabled,
            role: None,
        }
    }
}

impl fmt::Display for Definition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.path)
    }
}

pub(crate) struct Schedulers<'a> {
    flags: &'a Flags,
    marathon: Marathon,
    chronos: Chronos,
}

impl Schedulers<'_> {
    pub(crate) fn from_flags(flags: &Flags) -> Result<Schedulers<'_>, CommandError> {
        let connection = Connection::new(flags);
        Ok(Schedulers { flags, marathon: connection.marathon()?, chronos: connection.chronos()? })
    }

    /// Asks the schedulers that the cluster has for their definitions at a path.
    pub(crate) async fn definitions(
        &self,
        workloads: &Workloads,
        path: &Path,
    ) -> anyhow::Result<Vec<Definition>> {
        let MarathonFlag { marathon, .. } = self.flags.typed();
        let ChronosFlag { chronos, .. } = self.flags.typed();
        // A scheduler exists if its flag isn't the default, or if a framework has the flag's name.
        let exists = |flag: &Setting<String>| {
            ![marathon.default_text(), chronos.default_text()].contains(&flag.text())
                || workloads.frameworks().any(|framework| framework.framework_info.name == flag.name())
        };

        let mut definitions = Vec::new();
        if exists(&marathon) {
            let AppList { apps } = self.marathon.get("/v2/apps").await.context("check --marathon")?;
            let pods: Vec<App> = self.marathon.get("/v2/pods").await.context("check --marathon")?;
            definitions.extend(apps.iter().map(Definition::of_app));
            // Pods have their number of instances in another field.
            definitions
                .extend(pods.iter().map(|pod| Definition { is_active: true, ..Definition::of_app(pod) }));
        }
        if exists(&chronos) {
            let jobs: Vec<Value> = self.chronos.get("/jobs").await.context("check --chronos")?;
            definitions.extend(jobs.iter().map(Definition::of_job));
        }

        definitions.retain(|definition| path.covers(&definition.path));
        definitions.sort();
        definitions.dedup();
        Ok(definitions)
    }
}

/// Fails if a deleted team has left apps or jobs: they would run in a new team of that name, with its secrets.
pub(crate) fn refuse_leftovers(leftovers: &[Definition]) -> anyhow::Result<()> {
    let names: Vec<String> = leftovers.iter().map(ToString::to_string).collect();
    anyhow::ensure!(
        names.is_empty(),
        "a deleted team of this name has left {}; remove them, or give --force to let them run in the new team",
        named(&names)
    );
    Ok(())
}

/// Fails for the apps and jobs outside a team's role. Once the team is deleted, the master refuses only launches in that
/// role, so these would start without a policy.
pub(crate) fn refuse_other_roles(
    grants: &AccessRecord,
    team: &Path,
    definitions: &[Definition],
) -> anyhow::Result<()> {
    let escapes = |definition: &&Definition| {
        let Some(restrictions) = grants.restrictions_at(&definition.path) else { return false };
        let role = definition.role.as_ref().or(restrictions.policy.role.as_ref());
        role.is_none_or(|role| !team.covers(&Path::of(role)))
    };
    let names: Vec<String> = definitions.iter().filter(escapes).map(ToString::to_string).collect();
    anyhow::ensure!(
        names.is_empty(),
        "{} would start without a workload policy, being outside the team's role; remove that first",
        named(&names)
    );
    Ok(())
}

/// Advice for definitions that are older than their policy, and so lack its role and network.
pub(crate) fn migration_warnings(policy_role: Option<&str>, older: &[Definition]) -> Vec<String> {
    let names: Vec<String> = older.iter().map(ToString::to_string).collect();
    let mut commands = BTreeSet::new();
    for definition in older {
        commands.insert(match definition.kind {
            _ if definition.is_in_stack => "`tepui apply`",
            "job" => "`tepui job create FILE`",
            _ => "`tepui app update ID FILE --replace`",
        });
    }

    let general_warning = (!older.is_empty()).then(|| {
        format!(
            "these are older than the policy, and start no new tasks until they obey it and have its role and network: {}. \
             Deploy them again with {}",
            named(&names), Vec::from_iter(commands).join(" or ")
        )
    });
    let resident = older.iter().filter_map(|Definition { path, volume_role, .. }| {
        let role =
            volume_role.as_ref().filter(|role| policy_role.is_some_and(|required| *role != required))?;
        Some(format!(
            "the volumes of {path} can't move to the policy's role. To keep using them, outside the quota: \
             tepui policy set {path} --role={role}"
        ))
    });
    general_warning.into_iter().chain(resident).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn definitions_predating_the_team_are_reported_with_remedies() {
        let volumes = json!([{"persistent": {"size": 10}}]);
        let older = [
            Definition::of_app(&view(
                &json!({"id": "/shop/db", "role": "marathon", "container": {"volumes": volumes}}),
            )),
            Definition::of_app(&view(&json!({"id": "/shop/pod", "role": "shop", "volumes": volumes}))),
            Definition::of_job(&json!({"group": "/shop", "name": "night"})),
        ];
        let warnings = migration_warnings(Some("shop"), &older);
        assert_eq!(warnings.len(), 2);
        assert!(warnings[0].contains("app /shop/db, app /shop/pod, job /shop/night"));
        assert!(warnings[1].ends_with("tepui policy set /shop/db --role=marathon"));
        assert!(warnings[0].ends_with("`tepui app update ID FILE --replace` or `tepui job create FILE`"));
        assert!(migration_warnings(Some("shop"), &[]).is_empty());
    }

    #[test]
    fn only_definitions_in_its_role_may_outlast_a_team() {
        let policies = json!({"/shop": {"role": "shop"}, "/shop/old": {"role": "marathon"}});
        let grants =
            serde_json::from_value(json!({"version": 1, "grants": [], "policies": policies})).unwrap();
        let may_stay = |definition| refuse_other_roles(&grants, &Path::of("/shop"), &[definition]).is_ok();
        let app = |role: &str| Definition::of_app(&view(&json!({"id": "/shop/web", "role": role})));
        let job = |group: &str| Definition::of_job(&json!({"group": group, "name": "night"}));

        assert!(may_stay(app("shop")) && may_stay(job("/shop")));
        assert!(!may_stay(app("marathon")) && !may_stay(job("/shop/old")));
    }

    #[test]
    fn stack_predating_the_team_is_told_to_apply() {
        let labels = json!({STACK_LABEL: "shop"});
        let older = [
            Definition::of_app(&view(&json!({"id": "/shop/web", "labels": labels}))),
            Definition::of_job(&json!({"group": "/shop", "name": "night", "labels": labels})),
        ];
        assert!(
            migration_warnings(Some("shop"), &older)[0].ends_with("Deploy them again with `tepui apply`")
        );
    }
}
