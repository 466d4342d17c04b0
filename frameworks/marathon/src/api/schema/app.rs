//! Reads an app's definition from any of Marathon's formats.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::Milli;
use scheduling::json::{self, Field, shortened};
use security::access::{AccessRecord, Path, WorkloadPolicy};
use serde_json::Value;

use super::known_networks::KnownNetworks;
use super::{checks, constraints, container, fetch, network, rules, volumes};
use crate::api::Refusal;
use crate::logic::PathId;
use crate::logic::spec::{
    Count, EnvValue, Environment, INSTANCES_LABEL, KillSelection, ResourceLimits, Share, Spec,
    UnreachableStrategy, UpgradeStrategy,
};

/// The features of the cluster. Definitions that need others are refused.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// The role that the scheduler is subscribed with.
    pub role: String,
    /// The default network for apps that request an overlay network without naming one.
    pub default_network: Option<String>,
    /// The overlay networks, if they are known. Otherwise definitions may use any.
    pub networks: Option<Arc<KnownNetworks>>,
    /// The grants, for their workload policies.
    pub grants: Arc<AccessRecord>,
}

impl Cluster {
    pub(super) fn policy_at(&self, id: &PathId) -> Option<&WorkloadPolicy> {
        Some(self.grants.restrictions_at(&Path::of(id.as_str()))?.policy)
    }

    /// The network that the app's workload policy gives it if it names none.
    pub(in crate::api) fn team_network(&self, id: &PathId) -> Option<&String> {
        self.policy_at(id)?.networks.first()
    }

    /// The cluster as an app sees it: the network of its team takes the place of the operator's default.
    pub(super) fn seen_by(&self, id: &PathId) -> Cluster {
        let default_network = self.team_network(id).or(self.default_network.as_ref()).cloned();
        Cluster { default_network, ..self.clone() }
    }
}

/// The definition of an app or a pod, with its path and its number of instances.
#[derive(Clone, PartialEq, Debug)]
pub struct Definition {
    pub id: PathId,
    pub spec: Spec,
    pub instances: Count,
}

/// Reads an app. Its relative paths begin at `group`. The error names each invalid part.
pub fn read_app(app: &Value, group: &PathId, cluster: &Cluster) -> Result<Definition, Refusal> {
    Ok(json::validate(app, |app| definition(app, group, cluster))?)
}

/// The values of an app that are accepted but have no effect here, each with its path and the reason.
pub fn ignored_values(app: &Value, cluster: &Cluster) -> Vec<String> {
    json::ignored_values(app, |app| definition(app, &PathId::root(), cluster))
}

/// Reads and validates an app. Errors are recorded through `app`, and invalid values are replaced by defaults.
pub(super) fn definition(app: &Field<'_>, group: &PathId, cluster: &Cluster) -> Definition {
    app.expect_object();
    let id = id(app, group);
    let wiring = network::read(app, &id, &cluster.seen_by(&id));

    let default = Spec::default();
    let seconds = |name, default| {
        let number = app.get(name).whole::<u32>();
        number.map_or(default, |seconds| Milli::from_millis(i64::from(seconds) * 1000))
    };
    let mut spec = Spec {
        cmd: app.get("cmd").text().filter(|cmd| !cmd.is_empty()),
        args: app.get("args").texts().unwrap_or_default(),
        user: app.get("user").loose_text().filter(|user| !user.is_empty()),
        env: env(&app.get("env")),
        cpus: amount(&app.get("cpus"), default.cpus),
        mem: amount(&app.get("mem"), default.mem),
        disk: amount(&app.get("disk"), default.disk),
        gpus: app.get("gpus").whole().unwrap_or_default(),
        executor: app.get("executor").text().unwrap_or_default(),
        constraints: constraints::read(&app.get("constraints")),
        fetch: fetch::read(app),
        port_definitions: wiring.definitions,
        require_ports: wiring.require_ports,
        networks: wiring.networks,
        container: container::read(app, wiring.mappings),
        backoff_seconds: seconds("backoffSeconds", default.backoff_seconds),
        backoff_factor: factor(&app.get("backoffFactor"), default.backoff_factor),
        max_launch_delay_seconds: seconds("maxLaunchDelaySeconds", default.max_launch_delay_seconds),
        dependencies: dependencies(&app.get("dependencies"), group),
        labels: app.get("labels").map(),
        accepted_resource_roles: app.get("acceptedResourceRoles").texts(),
        role: app.get("role").filled_text(),
        kill_selection: kill_selection(&app.get("killSelection")),
        task_kill_grace_period_seconds: app.get("taskKillGracePeriodSeconds").whole(),
        ..default
    };

    spec.resource_limits = ResourceLimits::read(app, spec.cpus, spec.mem);
    spec.secrets = super::secrets::read(app, &id);
    super::pins::read(app, &mut spec);
    spec.upgrade_strategy = upgrade_strategy(&app.get("upgradeStrategy"), &spec);
    spec.unreachable_strategy = unreachable_strategy(&app.get("unreachableStrategy"), &spec);
    spec.health_checks = checks::health(app, &spec);
    spec.readiness_checks = checks::readiness(app, &spec);
    let count = app.get("instances");
    let instances = instances(app, &count, &mut spec.labels);

    rules::check(app, &id, &spec, instances, cluster);
    let fields = volumes::Fields {
        volumes: app.below("/container/volumes"),
        upgrade: app.below("/upgradeStrategy"),
        accepted_roles: app.below("/acceptedResourceRoles"),
        instances: count.clone(),
    };
    volumes::check_resident(app, &fields, id.as_str().len(), &spec, instances);
    scheduling::ExternalVolume::check_paths(&app.get("container"), id.as_str());
    volumes::check_residency(&app.get("residency"), &spec);

    let definition = Definition { id, spec, instances };
    network::check_known(app, &count, &definition, cluster);
    definition
}

/// Reads the number of instances, or `all`, and removes the label for that from `labels`.
/// Responses have the current number and a label with the original value; the label wins when a
/// client sends both back.
pub(super) fn instances(app: &Field<'_>, field: &Field<'_>, labels: &mut BTreeMap<String, String>) -> Count {
    if let Some(label) = labels.remove(INSTANCES_LABEL) {
        if !Count::is_all(&label) {
            app.refuse_at(
                &format!("/labels/{INSTANCES_LABEL}"),
                &format!("must be 'all', not '{}'", shortened(&label)),
            );
        }
        return Count::All;
    }
    if field.is_text() && field.text().is_some_and(|text| Count::is_all(&text)) {
        return Count::All;
    }
    Count::Number(field.whole().unwrap_or(1))
}

/// Reads the id, relative to `group`. Without one it records an error and returns the root.
pub(super) fn id(app: &Field<'_>, group: &PathId) -> PathId {
    let field = app.get("id");
    let Some(text) = field.text() else {
        if app.get("app").is_given() {
            field.missing("the app is wrapped in 'app', as in responses: send only the inner object");
        } else if !field.is_given() {
            field.missing("an id is needed; only one definition can be sent here");
        }
        return PathId::root();
    };
    let id = rules::path(&field, group, &text);
    if id.is_root() {
        field.refuse("Path must contain at least one path element");
        app.refuse("must not be root");
    }
    id
}

/// A non-negative number with three decimals.
pub(super) fn amount(field: &Field<'_>, default: Milli) -> Milli {
    field.amount().unwrap_or(default)
}

/// Reads a backoff factor, which must be at least 1.
pub(super) fn factor(field: &Field<'_>, default: Milli) -> Milli {
    let factor = amount(field, default);
    if factor.millis() < 1000 {
        field.invalid("error.min", "must be at least 1");
    }
    factor
}

pub(super) fn env(field: &Field<'_>) -> Environment {
    let mut env = BTreeMap::new();
    for (i, (name, value)) in field.entries().into_iter().enumerate() {
        if name.is_empty() {
            field.refuse_at(&format!("/keys({i})"), "must not be empty");
        }
        if value.get("secret").is_given() {
            env.extend(super::secrets::name(&value).map(|secret| (name, EnvValue::Secret(secret))));
        } else if let Some(text) = value.loose_text() {
            env.insert(name, EnvValue::Text(text));
        }
    }
    env
}

pub(super) fn dependencies(field: &Field<'_>, group: &PathId) -> Vec<PathId> {
    let path = |item: &Field<'_>| Some(rules::path(item, group, &item.text()?));
    field.items().iter().filter_map(path).collect()
}

pub(super) fn kill_selection(field: &Field<'_>) -> KillSelection {
    let words = [
        ("YOUNGEST_FIRST", KillSelection::YoungestFirst),
        ("OLDEST_FIRST", KillSelection::OldestFirst),
        ("YoungestFirst", KillSelection::YoungestFirst),
        ("OldestFirst", KillSelection::OldestFirst),
    ];
    field.word(&words).unwrap_or_default()
}

/// Reads an upgrade strategy. Apps whose old and new instances can't overlap default to no over-capacity.
pub(super) fn upgrade_strategy(field: &Field<'_>, spec: &Spec) -> UpgradeStrategy {
    let old_stops_first = spec.is_single_instance() || spec.has_chosen_addresses();
    let default = if old_stops_first && !field.is_given() {
        UpgradeStrategy { minimum_health_capacity: Share::NONE, maximum_over_capacity: Share::NONE }
    } else if spec.is_resident() || spec.has_exclusive_volume() {
        UpgradeStrategy { minimum_health_capacity: Share::percent(50), maximum_over_capacity: Share::NONE }
    } else {
        UpgradeStrategy::default()
    };
    field.expect_object();
    let share = |name, default| {
        let field = field.get(name);
        let Some(number) = field.number() else { return default };
        Share::from_f64(number).unwrap_or_else(|| {
            // The wording of Marathon's API reference.
            field.refuse(if number > 1.0 { "is greater than 1" } else { "is less than 0" });
            default
        })
    };
    UpgradeStrategy {
        minimum_health_capacity: share("minimumHealthCapacity", default.minimum_health_capacity),
        maximum_over_capacity: share("maximumOverCapacity", default.maximum_over_capacity),
    }
}

pub(super) fn unreachable_strategy(field: &Field<'_>, spec: &Spec) -> UnreachableStrategy {
    if spec.is_resident() && !field.is_given() {
        return UnreachableStrategy::Disabled;
    }
    if field.is_text() {
        return field.word(&[("disabled", UnreachableStrategy::Disabled)]).unwrap_or_default();
    }
    field.expect_object();
    let seconds = |name| field.get(name).whole::<u64>().unwrap_or_default();
    let inactive = seconds("inactiveAfterSeconds");
    let expunge = seconds("expungeAfterSeconds");
    if inactive > expunge {
        let rule = format!(
            "inactiveAfterSeconds ({inactive}) must be less or equal to expungeAfterSeconds, which is {expunge}"
        );
        field.refuse_at("/inactiveAfterSeconds", &rule);
    }
    UnreachableStrategy::Replace { inactive_after_seconds: inactive, expunge_after_seconds: expunge }
}
