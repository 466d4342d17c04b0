//! Reads health and readiness checks.

use scheduling::json::Field;

use super::rules;
use crate::logic::spec::{
    Command, ContainerType, HealthCheck, HealthProtocol, IpProtocol, ReadinessCheck, Spec,
};

use HealthProtocol::{Http, Https, MesosHttp, MesosHttps, MesosTcp, Tcp};

/// Marathon's error message for more than one agent-run check.
const ONE_MESOS_CHECK: &str = "AppDefinition can contain at most one Mesos health check";

/// Reads an app's health checks. The ports in `spec` must be set already.
pub(super) fn health(app: &Field<'_>, spec: &Spec) -> Vec<HealthCheck> {
    let items = app.get("healthChecks").objects();
    let checks: Vec<HealthCheck> = items.iter().map(|item| read_health(item, spec)).collect();
    if checks.iter().filter(|check| matches!(check.protocol, MesosHttp | MesosHttps | MesosTcp)).count() > 1 {
        app.refuse(ONE_MESOS_CHECK);
    }
    let is_delegated_to_agent =
        |check: &HealthCheck| !check.protocol.is_run_by_agent() && spec.is_checked_by_agent(check);
    let agent_check_count = checks.iter().filter(|check| spec.is_checked_by_agent(check)).count();
    if agent_check_count > 1 && checks.iter().any(is_delegated_to_agent) {
        let why = "the agent checks ports in an overlay network, and runs only one check per app: remove the others, or \
                   give their ports a hostPort";
        app.refuse_because(ONE_MESOS_CHECK, why);
    }
    checks
}

fn read_health(item: &Field<'_>, spec: &Spec) -> HealthCheck {
    let words = [
        ("HTTP", Http),
        ("HTTPS", Https),
        ("TCP", Tcp),
        ("COMMAND", HealthProtocol::Command),
        ("MESOS_HTTP", MesosHttp),
        ("MESOS_HTTPS", MesosHttps),
        ("MESOS_TCP", MesosTcp),
    ];
    let protocol = item.get("protocol").word(&words).unwrap_or_default();
    let by_agent = protocol.is_run_by_agent();

    let ip_protocols = [("IPv4", IpProtocol::V4), ("IPv6", IpProtocol::V6)];
    let mut check = HealthCheck {
        protocol,
        path: item.get("path").text(),
        port_index: read_index(&item.get("portIndex")),
        port: item.get("port").whole(),
        command: read_command(&item.get("command")),
        ..timing(item)
    };
    check.ignore_http1xx = item.get("ignoreHttp1xx").boolean().unwrap_or(false);
    check.ip_protocol = item.get("ipProtocol").word(&ip_protocols);

    check_protocol(item, &check, spec);
    if check.interval_seconds == 0 && !by_agent {
        item.refuse_at("/intervalSeconds", "must be at least 1");
    }

    if protocol != HealthProtocol::Command && check.port.is_none() {
        let index = *check.port_index.get_or_insert(0);
        let port_count = spec.host_ports().count();
        let why = format!("there is no port {index}: the app has {port_count}, counted from 0");
        if index as usize >= port_count && by_agent {
            // Marathon: only checks that Marathon itself runs need a port.
            item.ignore(&format!("{why}, so this check is skipped"));
        } else if index as usize >= port_count {
            item.refuse_because(
                "Health check port indices must address an element of the ports array or container port \
                 mappings.",
                &why,
            );
        }
    }

    if !by_agent {
        check.ip_protocol = None;
    }
    check
}

/// Reads the settings that the health checks of apps and pods share. All others have their defaults.
pub(super) fn timing(item: &Field<'_>) -> HealthCheck {
    let default = HealthCheck::default();
    let seconds = |name, default| item.get(name).whole().unwrap_or(default);
    HealthCheck {
        grace_period_seconds: seconds("gracePeriodSeconds", default.grace_period_seconds),
        interval_seconds: seconds("intervalSeconds", default.interval_seconds),
        timeout_seconds: seconds("timeoutSeconds", default.timeout_seconds),
        max_consecutive_failures: item.get("maxConsecutiveFailures").whole().unwrap_or(3),
        delay_seconds: seconds("delaySeconds", default.delay_seconds),
        ..default
    }
}

/// Refuses a command, a path or IPv6 that doesn't go with the check's protocol.
fn check_protocol(item: &Field<'_>, check: &HealthCheck, spec: &Spec) {
    let is_command = check.protocol == HealthProtocol::Command;
    // Marathon answers these combinations with status 500.
    if is_command != check.command.is_some() || (is_command && check.path.is_some()) {
        item.refuse(
            "a check must have either the protocol COMMAND and a command, or another protocol and no command",
        );
    }
    let is_docker = spec.container.as_ref().is_some_and(|c| c.r#type == ContainerType::Docker);
    let supports_ipv6 = is_docker && matches!(check.protocol, MesosHttp | MesosHttps | MesosTcp);
    if check.ip_protocol == Some(IpProtocol::V6) && !supports_ipv6 {
        item.refuse("IPv6 can only be used for container type DOCKER and Mesos http/https/tcp health checks");
    }
}

/// A port index; some clients send it in a list.
fn read_index(field: &Field<'_>) -> Option<u32> {
    let items = if field.is_list() { field.items() } else { Vec::new() };
    match items.as_slice() {
        [index] => index.whole(),
        _ => field.whole(),
    }
}

/// The command may also be a string. With `arguments`, which Marathon doesn't have, it runs without a shell.
fn read_command(field: &Field<'_>) -> Option<Command> {
    if field.is_text() {
        return field.text().map(|value| Command { value, arguments: Vec::new() });
    }
    let arguments = field.get("arguments").texts().unwrap_or_default();
    let value = field.get("value").text().or_else(|| arguments.first().cloned())?;
    Some(Command { value, arguments })
}

/// Reads an app's readiness check. The ports in `spec` must be set already.
pub(super) fn readiness(app: &Field<'_>, spec: &Spec) -> Vec<ReadinessCheck> {
    let items = app.get("readinessChecks").objects();
    if items.len() > 1 {
        app.refuse_at("/readinessChecks/size", &format!("got {}, expected 1 or less", items.len()));
    }
    items.iter().map(|item| read_readiness(item, spec)).collect()
}

fn read_readiness(item: &Field<'_>, spec: &Spec) -> ReadinessCheck {
    let default = ReadinessCheck::default();
    let text = |name, default: String| item.get(name).filled_text().unwrap_or(default);
    let seconds = |name, default| item.get(name).whole().unwrap_or(default);
    let check = ReadinessCheck {
        name: text("name", default.name),
        protocol: item.get("protocol").word(&[("HTTP", Http), ("HTTPS", Https)]).unwrap_or_default(),
        path: text("path", default.path),
        port_name: text("portName", default.port_name),
        interval_seconds: seconds("intervalSeconds", default.interval_seconds),
        timeout_seconds: seconds("timeoutSeconds", default.timeout_seconds),
        http_status_codes_for_ready: codes(&item.get("httpStatusCodesForReady"))
            .unwrap_or(default.http_status_codes_for_ready),
        preserve_last_response: item.get("preserveLastResponse").boolean().unwrap_or(false),
    };

    if !rules::is_label(&check.port_name) {
        item.below("/portName").invalid("error.pattern", "is not a valid port name");
    } else {
        match spec.port_names().position(|name| name == Some(&check.port_name)) {
            None => {
                let rule = format!("No port definition reference for portName {}", check.port_name);
                item.refuse_at("/portName", &rule);
            }
            Some(index) if !spec.is_port_on_host(index) => {
                let rule = "readiness checks can't reach a port in an overlay network without a hostPort";
                item.refuse_at("/portName", rule);
            }
            Some(_) => {}
        }
    }

    let (timeout, interval) = (check.timeout_seconds, check.interval_seconds);
    if timeout == 0 {
        item.below("/timeoutSeconds").invalid("error.min", "must be at least 1");
    } else if timeout >= interval {
        let field = item.below("/timeoutSeconds");
        field.refuse_because(
            &format!("got {timeout}, expected less than {interval}"),
            "this is intervalSeconds",
        );
    }
    check
}

/// The status codes that mean ready.
fn codes(field: &Field<'_>) -> Option<Vec<u16>> {
    let items = field.list()?;
    if items.is_empty() {
        field.invalid("error.minLength", "must not be empty");
    }
    let code = |item: &Field<'_>| {
        let code: u16 = item.whole()?;
        if !(100..1000).contains(&code) {
            item.invalid(if code < 100 { "error.min" } else { "error.max" }, "must be between 100 and 999");
        }
        Some(code)
    };
    Some(items.iter().filter_map(code).collect())
}
