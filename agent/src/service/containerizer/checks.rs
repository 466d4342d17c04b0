//! Converts a task's `health_check` and `check` to the runtime's types. Does no I/O.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use runtime::{Check, HealthCheck, Probe};
use wire::v1;
use wire::v1::network_info::Protocol;
use wire::v1::{check_info, health_check};

use super::process::join_request;

/// The health check of a task, if it has one.
pub(super) fn health_check(task: &v1::TaskInfo) -> Result<Option<HealthCheck>, String> {
    let parsed = task.health_check.as_ref().map(read_health_check).transpose();
    parsed.map_err(|why| format!("The task's health_check can't be used: {why}"))
}

/// The general check of a task (`TaskInfo.check`), if it has one.
pub(super) fn check(task: &v1::TaskInfo) -> Result<Option<Check>, String> {
    let parsed = task.check.as_ref().map(read_check).transpose();
    parsed.map_err(|why| format!("The task's check can't be used: {why}"))
}

fn read_health_check(info: &v1::HealthCheck) -> Result<HealthCheck, String> {
    use health_check::Type;
    // Mesos: a missing type is inferred from the field that is set, except for TCP.
    let may_be = |kind| info.r#type.is_none() || info.r#type() == kind;
    let probe = match (&info.command, &info.http, &info.tcp) {
        (Some(command), ..) if may_be(Type::Command) => command_probe(command)?,
        (_, Some(http), _) if may_be(Type::Http) => {
            let tls = match http.scheme.as_deref() {
                None | Some("http") => false,
                Some("https") => true,
                Some(scheme) => return Err(format!("its scheme is '{scheme}', not http or https")),
            };
            http_probe(address(http.port, http.protocol())?, tls, http.path())?
        }
        (.., Some(tcp)) if info.r#type() == Type::Tcp => Probe::Tcp(address(tcp.port, tcp.protocol())?),
        _ => return Err(INCOMPLETE.to_owned()),
    };
    Ok(HealthCheck {
        check: timed(probe, info.delay_seconds(), info.interval_seconds(), info.timeout_seconds())?,
        grace: seconds("grace_period_seconds", info.grace_period_seconds())?,
        max_failures: info.consecutive_failures(),
    })
}

fn read_check(info: &v1::CheckInfo) -> Result<Check, String> {
    use check_info::Type;
    let probe = match (info.r#type(), &info.command, &info.http, info.tcp) {
        (Type::Command, Some(command), ..) => command_probe(&command.command)?,
        (Type::Http, _, Some(http), _) => {
            http_probe(address(http.port, Protocol::IPv4)?, false, http.path())?
        }
        (Type::Tcp, .., Some(tcp)) => Probe::Tcp(address(tcp.port, Protocol::IPv4)?),
        _ => return Err(INCOMPLETE.to_owned()),
    };
    timed(probe, info.delay_seconds(), info.interval_seconds(), info.timeout_seconds())
}

const INCOMPLETE: &str =
    "set its type to COMMAND, HTTP or TCP, and the field of that name (command, http or tcp)";

/// A probe that runs a command. Mesos: it always runs as the task's own user, and fetches no files.
fn command_probe(command: &v1::CommandInfo) -> Result<Probe, String> {
    let command = v1::CommandInfo { uris: Vec::new(), user: None, ..command.clone() };
    join_request(&command, None).map(Probe::Command)
}

fn http_probe(address: SocketAddr, tls: bool, path: &str) -> Result<Probe, String> {
    if !path.is_empty() && !path.starts_with('/') {
        return Err(format!("its path '{path}' must start with '/'"));
    }
    Ok(Probe::Http { address, tls, path: path.to_owned() })
}

/// The address that a probe connects to. Mesos: the loopback address in the container's network.
fn address(port: u32, protocol: Protocol) -> Result<SocketAddr, String> {
    let port = u16::try_from(port).ok().filter(|port| *port > 0);
    let port = port.ok_or("its port must be 1 to 65535")?;
    Ok(match protocol {
        Protocol::IPv4 => (Ipv4Addr::LOCALHOST, port).into(),
        Protocol::IPv6 => (Ipv6Addr::LOCALHOST, port).into(),
    })
}

/// Combines a probe with its schedule, whose values are in seconds.
fn timed(probe: Probe, delay: f64, interval: f64, timeout: f64) -> Result<Check, String> {
    let timeout = seconds("timeout_seconds", timeout)?;
    Ok(Check {
        probe,
        delay: seconds("delay_seconds", delay)?,
        interval: seconds("interval_seconds", interval)?,
        // Mesos: 0 means unlimited.
        timeout: (!timeout.is_zero()).then_some(timeout),
        other_address: None,
    })
}

fn seconds(name: &str, number: f64) -> Result<Duration, String> {
    let span = Duration::try_from_secs_f64(number);
    span.map_err(|_| format!("its {name} is {number}; it must be a number of seconds, at least 0"))
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    fn command(value: &str) -> v1::CommandInfo {
        v1::CommandInfo { value: Some(value.to_owned()), user: Some("root".to_owned()), ..Default::default() }
    }

    fn http(port: u32, scheme: Option<&str>, path: Option<&str>) -> Option<health_check::HttpCheckInfo> {
        let (scheme, path) = (scheme.map(str::to_owned), path.map(str::to_owned));
        Some(health_check::HttpCheckInfo { port, scheme, path, ..Default::default() })
    }

    type Change<'a, T> = &'a dyn Fn(&mut T);

    /// One line for each check: its target, or the error.
    fn describe_checks<T: Default>(
        rows: &[(&str, Change<'_, T>)],
        read: impl Fn(&T) -> Result<Check, String>,
    ) -> String {
        let line = |(name, change): &(&str, Change<'_, T>)| {
            let mut info = T::default();
            change(&mut info);
            let read = match read(&info) {
                Ok(Check { probe: Probe::Command(request), .. }) => {
                    format!("{:?} {:?}", request.argv, request.user)
                }
                Ok(Check { probe: Probe::Http { address, tls, path }, .. }) => {
                    format!("{address} tls={tls} {path:?}")
                }
                Ok(Check { probe: Probe::Tcp(address), .. }) => address.to_string(),
                Err(why) => why,
            };
            format!("{name}: {read}\n")
        };
        rows.iter().map(line).collect()
    }

    #[test]
    fn health_checks_are_converted_and_validated() {
        use health_check::{TcpCheckInfo, Type};
        let checks = describe_checks::<v1::HealthCheck>(
            &[
                ("empty", &|_| {}),
                ("command", &|check| check.command = Some(command("true"))),
                ("program", &|check| {
                    let arguments = ["test", "-e", "a b"].map(str::to_owned).into();
                    check.command =
                        Some(v1::CommandInfo { shell: Some(false), arguments, ..command("/bin/test") });
                }),
                ("empty command", &|check| check.command = Some(command(""))),
                ("command of another type", &|check| {
                    check.set_type(Type::Http);
                    check.command = Some(command("true"));
                }),
                ("http", &|check| check.http = http(80, None, None)),
                ("https", &|check| check.http = http(443, Some("https"), Some("/health"))),
                ("other scheme", &|check| check.http = http(80, Some("ftp"), None)),
                ("path", &|check| check.http = http(80, None, Some("health"))),
                ("no port", &|check| check.http = http(0, None, None)),
                ("high port", &|check| check.http = http(65_536, None, None)),
                ("tcp over IPv6", &|check| {
                    check.set_type(Type::Tcp);
                    check.tcp = Some(TcpCheckInfo { port: 53, protocol: Some(Protocol::IPv6.into()) });
                }),
                ("negative interval", &|check| {
                    check.http = http(80, None, None);
                    check.interval_seconds = Some(-1.0);
                }),
                ("endless grace", &|check| {
                    check.http = http(80, None, None);
                    check.grace_period_seconds = Some(f64::INFINITY);
                }),
            ],
            |info| read_health_check(info).map(|health| health.check),
        );
        expect![[r#"
            empty: set its type to COMMAND, HTTP or TCP, and the field of that name (command, http or tcp)
            command: ["/bin/sh", "-c", "true"] None
            program: ["test", "-e", "a b"] None
            empty command: The command is empty: a shell command needs a 'value' (or set 'shell' to false to run the image's default command)
            command of another type: set its type to COMMAND, HTTP or TCP, and the field of that name (command, http or tcp)
            http: 127.0.0.1:80 tls=false ""
            https: 127.0.0.1:443 tls=true "/health"
            other scheme: its scheme is 'ftp', not http or https
            path: its path 'health' must start with '/'
            no port: its port must be 1 to 65535
            high port: its port must be 1 to 65535
            tcp over IPv6: [::1]:53
            negative interval: its interval_seconds is -1; it must be a number of seconds, at least 0
            endless grace: its grace_period_seconds is inf; it must be a number of seconds, at least 0
        "#]]
        .assert_eq(&checks);
    }

    #[test]
    fn general_checks_are_converted_and_validated() {
        use check_info::{Command, Http, Tcp, Type};
        let checks = describe_checks::<v1::CheckInfo>(
            &[
                ("empty", &|_| {}),
                ("no type", &|check| check.tcp = Some(Tcp { port: 1 })),
                ("command", &|check| {
                    check.set_type(Type::Command);
                    check.command = Some(Command { command: command("true") });
                }),
                ("http", &|check| {
                    check.set_type(Type::Http);
                    check.http = Some(Http { port: 8080, path: Some("/x".to_owned()) });
                }),
                ("tcp", &|check| {
                    check.set_type(Type::Tcp);
                    check.tcp = Some(Tcp { port: 1 });
                }),
            ],
            read_check,
        );
        expect![[r#"
            empty: set its type to COMMAND, HTTP or TCP, and the field of that name (command, http or tcp)
            no type: set its type to COMMAND, HTTP or TCP, and the field of that name (command, http or tcp)
            command: ["/bin/sh", "-c", "true"] None
            http: 127.0.0.1:8080 tls=false "/x"
            tcp: 127.0.0.1:1
        "#]]
        .assert_eq(&checks);
    }

    #[test]
    fn check_timings_default_to_mesos_values() {
        let of = |info: v1::HealthCheck| {
            let HealthCheck { check, grace, max_failures } = read_health_check(&info).unwrap();
            let seconds = [check.delay, check.interval, grace].map(|span| span.as_secs());
            (seconds, check.timeout.map(|timeout| timeout.as_secs()), max_failures)
        };
        let default = v1::HealthCheck { http: http(80, None, None), ..Default::default() };
        assert_eq!(of(default.clone()), ([15, 10, 10], Some(20), 3));
        let given = v1::HealthCheck {
            delay_seconds: Some(0.0),
            interval_seconds: Some(1.0),
            timeout_seconds: Some(0.0),
            grace_period_seconds: Some(2.0),
            consecutive_failures: Some(0),
            ..default
        };
        assert_eq!(of(given), ([0, 1, 2], None, 0));
    }
}
