//! Checks rules that concern a whole definition, with Marathon's messages.

use std::collections::BTreeMap;

use routing::dns_labels::{ALIASES_LABEL, parse_aliases};
use scheduling::json::{Field, shortened};

use super::app::Cluster;
use crate::logic::spec::{Count, Options, Share, Spec};
use crate::logic::{PathId, RESIDENT_ROLE};

/// The longest path. Task ids add 37 characters, and are limited to 255.
const MAX_PATH_LENGTH: usize = 200;

/// Marathon's message about host ports in several networks.
pub(super) const ONE_NETWORK_NAME: &str = "networkNames must be a single item list when hostPort is specified and more \
                                           than 1 container network is defined";

/// Lower-case letters, digits, and dashes between them.
pub(super) fn is_label(label: &str) -> bool {
    !label.is_empty()
        && !label.starts_with('-')
        && !label.ends_with('-')
        && label.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
}

/// Reads the path of an app or a group, and checks its names: labels joined by dots.
pub(super) fn path(field: &Field<'_>, group: &PathId, text: &str) -> PathId {
    let path = group.resolve(text);
    if let Some(bad) = path.segments().find(|name| !name.split('.').all(is_label)) {
        let bad = shortened(bad);
        field.invalid(
            "error.pattern",
            &format!(
                "'{bad}' is not a valid name: use lower-case letters, digits, and dashes or dots between them"
            ),
        );
    } else if path.as_str().len() > MAX_PATH_LENGTH {
        field.invalid("error.maxLength", &format!("must not be longer than {MAX_PATH_LENGTH} characters"));
    }
    if let Some("restart" | "tasks" | "versions") = path.segments().next_back() {
        field.refuse(
            "must not end with any of the following reserved keywords: restart, tasks, versions, ., ..",
        );
    }
    path
}

pub(super) fn check(app: &Field<'_>, id: &PathId, spec: &Spec, instances: Count, cluster: &Cluster) {
    check_command(app, spec);
    check_labels(app, spec);
    check_aliases(app, &spec.labels);
    check_single_instance(app, spec, instances);
    check_roles(app, &app.get("acceptedResourceRoles"), id, spec, cluster);
    if !matches!(spec.executor.as_str(), "" | "//cmd") {
        app.refuse_at("/executor", "only the command executor ('//cmd') is supported");
    }
    app.refuse_given(&["check"], "Mesos checks are not supported yet; use healthChecks");
    app.refuse_given(&["storeUrls"], "there is no artifact store; use fetch");
    app.refuse_given(&["tty"], "terminals are not supported yet");
    app.refuse_given(
        &["executorResources"],
        "only the command executor is supported, which needs no resources",
    );
}

fn check_command(app: &Field<'_>, spec: &Spec) {
    if spec.cmd.as_ref().is_some_and(|cmd| cmd.chars().count() < 2) {
        app.refuse_because("must not be an empty string", "a command needs two characters at least");
    }
    let has_image = spec.docker().is_some();
    // Errors of the container are reported where it is read.
    let has_bad_container = app.get("container").is_given() && spec.container.is_none();
    let is_runnable = match (&spec.cmd, spec.args.is_empty()) {
        (Some(_), has_no_args) => has_no_args,
        (None, false) => true,
        (None, true) => has_image || has_bad_container,
    };
    if !is_runnable {
        app.refuse("AppDefinition must either contain one of 'cmd' or 'args', and/or a 'container'.");
    }
}

pub(super) fn check_labels(app: &Field<'_>, spec: &Spec) {
    let options = Options::read(&spec.labels);
    if let Err((label, why)) = &options {
        app.refuse_at(&format!("/labels/{label}"), why);
    }
    if options.is_ok_and(|options| options.stand_in == Some(true))
        && let Some(obstacle) = spec.obstacle_to_stand_ins()
    {
        app.refuse_at(
            &format!("/labels/{}", api::labels::STAND_IN_OPTION),
            &format!("{obstacle} can't have a stand-in; remove the label"),
        );
    }
    scheduling::check_port_variables(app, &spec.labels);
    let label = |name: &str| spec.labels.get(name).map(String::as_str).filter(|value| !value.is_empty());
    let version = label("DCOS_MIGRATION_API_VERSION");
    let is_complete =
        label("DCOS_PACKAGE_FRAMEWORK_NAME").is_some() && label("DCOS_MIGRATION_API_PATH").is_some();
    if version.is_some_and(|version| version != "v1" || !is_complete) {
        app.refuse(
            "DCOS_PACKAGE_FRAMEWORK_NAME and DCOS_MIGRATION_API_PATH must be defined when using \
             DCOS_MIGRATION_API_VERSION",
        );
    }
}

/// Checks the DNS aliases of an app, or of a container of a pod.
pub(super) fn check_aliases(task: &Field<'_>, labels: &BTreeMap<String, String>) {
    if let Some(Err(why)) = labels.get(ALIASES_LABEL).map(|aliases| parse_aliases(aliases)) {
        task.refuse_at(&format!("/labels/{ALIASES_LABEL}"), &why.to_string());
    }
}

fn check_single_instance(app: &Field<'_>, spec: &Spec, instances: Count) {
    if !spec.is_single_instance() {
        return;
    }
    if instances.number().is_none_or(|number| number > 1) {
        app.refuse("Single instance app may only have one instance");
    }
    let strategy = &spec.upgrade_strategy;
    for (name, share) in [
        ("/upgradeStrategy/minimumHealthCapacity", strategy.minimum_health_capacity),
        ("/upgradeStrategy/maximumOverCapacity", strategy.maximum_over_capacity),
    ] {
        if share != Share::NONE {
            let rule = format!("got {:?}, expected 0.0", share.as_f64());
            app.below(name).refuse_because(&rule, "the app has the label MARATHON_SINGLE_INSTANCE_APP");
        }
    }
}

/// Marathon: an app has the role of the scheduler, or that of its top-level group. `field` has the accepted roles.
pub(super) fn check_roles(app: &Field<'_>, field: &Field<'_>, id: &PathId, spec: &Spec, cluster: &Cluster) {
    // If a policy sets the role, admission checks the roles instead, and only for definitions that change.
    if cluster.policy_at(id).is_some_and(|policy| policy.role.is_some()) {
        if spec.accepted_resource_roles.as_ref().is_some_and(Vec::is_empty) {
            field.refuse("must not be empty");
        }
        return;
    }

    let group = id.top();
    let mut allowed = vec![cluster.role.as_str()];
    // A group's role is its path without the leading slash.
    allowed.extend(group.as_ref().map(|group| &group.as_str()[1..]));
    if spec.is_resident() {
        allowed.push(RESIDENT_ROLE);
    }
    if let Some(role) = spec.role.as_ref().filter(|role| !allowed.contains(&role.as_str())) {
        let rule = format!("got {}, expected one of: [{}]", shortened(role), allowed.join(", "));
        let why = format!("the role of the scheduler is {} (--mesos_role)", cluster.role);
        app.below("/role").refuse_because(&rule, &why);
    }

    let Some(accepted) = &spec.accepted_resource_roles else { return };
    // An app without a role may get that of its group.
    let app_roles = spec.role.as_ref().map_or(allowed, |role| vec![role.as_str()]);
    if accepted.is_empty() {
        field.refuse("must not be empty");
    } else if accepted.iter().any(|role| role != "*" && !app_roles.contains(&role.as_str())) {
        let allowed = if app_roles[0] == "*" { "*".to_owned() } else { format!("* and {}", app_roles[0]) };
        field.refuse(&format!("acceptedResourceRoles can only contain {allowed}"));
    }
}
