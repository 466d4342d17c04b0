//! Form fields of an app, and their conversion from and to its definition.

use api::Count;
use api::definition::{self, AppDefinition, CheckCommand, HealthCheck, Network, Port};

use super::fields::{Field, Kind, Section};
use super::values::{self, Typed, Values, env_text, number, port};
use super::{secrets, volumes};

const PROTOCOLS: Kind = Kind::Choice(&[
    ("", "None"),
    ("HTTP", "HTTP"),
    ("HTTPS", "HTTPS"),
    ("TCP", "TCP"),
    ("COMMAND", "Command"),
]);

pub const SECTIONS: &[Section] = &[
    Section {
        legend: "What to run",
        hint: "",
        rows: &[
            &[Field::new("id", "Path", Kind::Name)
                .hint("Lower-case letters, digits and dashes, such as /shop/web. /shop is its group.")],
            &[Field::line("image", "Image").hint("Leave empty to run the command without an image.")],
            &[Field::new("cmd", "Command", Kind::Lines(2)).hint("Leave empty to keep the app's arguments, or else the image's default.")],
        ],
        list: None,
    },
    Section {
        legend: "Size",
        hint: "",
        rows: &[&[
            Field::line("instances", "Instances"),
            Field::line("cpus", "CPUs each"),
            Field::line("mem", "Memory each, MiB"),
        ]],
        list: None,
    },
    Section {
        legend: "Networks",
        hint: "",
        rows: &[&[Field::line("networks", "Names").hint(
            "Networks that each instance joins, separated by commas; see the Networks page. Leave empty for the \
             network of your team, or else the host's.",
        )]],
        list: None,
    },
    Section {
        legend: "Ports",
        hint: "A server that listens on a port of its own, such as 80, needs a port in the container. \
               Other servers read their ports from $PORT0, $PORT1 and so on. Without a port on the host, a \
               free one is assigned, except in overlay networks.",
        rows: &[&[
            Field::line("name", "Name"),
            Field::line("inside", "Port in the container"),
            Field::line("host", "Port on the host"),
        ]],
        list: Some(("ports", "port")),
    },
    Section {
        legend: "Ingress",
        hint: "",
        rows: &[&[Field::line("hosts", "Host names").hint(
            "The gateway routes requests for these host names to the first port, such as shop.example. Separate several by \
             commas.",
        )]],
        list: None,
    },
    volumes::NAMED,
    volumes::PERSISTENT,
    volumes::HOST,
    Section {
        legend: "Health check",
        hint: "It uses the first port. An instance counts as started once its check succeeds.",
        rows: &[&[
            Field::new("check", "Protocol", PROTOCOLS),
            Field::line("target", "Path or command"),
            Field::line("interval", "Every, s"),
            Field::line("grace", "Grace period, s"),
        ]],
        list: None,
    },
    values::ENVIRONMENT,
    secrets::SECTION,
];

/// The labels with the first port's host names and with the app's load balancer group.
const HOSTS_LABEL: &str = "HAPROXY_0_VHOST";
const GROUP_LABEL: &str = "HAPROXY_GROUP";

/// The values that the form shows for an app.
pub fn read(app: &AppDefinition) -> Values {
    let mut values = Values::default();
    values.set("id", app.id.text());
    values.set("cmd", app.cmd.text());
    values.set("instances", app.instances.text());
    values.set("cpus", app.cpus.text());
    values.set("mem", app.mem.text());
    values.set("image", app.docker().map_or("", |docker| docker.image.as_str()));
    values.set("networks", app.networks.names().join(", "));

    for (row, port) in ports_of(app).iter().enumerate() {
        let blank_if_zero = |text: String| if text == "0" { String::new() } else { text };
        // Without `requirePorts`, a port in the definition is only a service port for load balancers.
        let is_fixed = !is_on_host(app) || app.require_ports.get() == Some(&true);
        values.set(format!("ports.{row}.name"), port.name.text());
        values.set(format!("ports.{row}.inside"), blank_if_zero(port.container_port.text()));
        let host = if is_on_host(app) { &port.port } else { &port.host_port };
        values.set(
            format!("ports.{row}.host"),
            if is_fixed { blank_if_zero(host.text()) } else { String::new() },
        );
    }

    values.set("hosts", app.labels.get().and_then(|labels| labels.get(HOSTS_LABEL)?.as_str()).unwrap_or(""));
    volumes::read(app.container.volumes(), &mut values);
    secrets::read_app(app, &mut values);

    if let Some(check) = app.health_checks.items().first() {
        let protocol = check.protocol.as_str();
        let target = match check.command.get() {
            Some(command) if protocol == "COMMAND" => &command.value,
            _ => &check.path,
        };
        // Marathon: HTTP is the default.
        values.set("check", if protocol.is_empty() { "HTTP" } else { protocol });
        values.set("target", target.text());
        values.set("interval", check.interval.text());
        values.set("grace", check.grace_period.text());
    }

    let env = app.env.get().into_iter().flatten();
    values.set("env", env_text(env.map(|(name, value)| (name.as_str(), value))));
    values
}

/// Whether the instances use the host's network, which is the default.
fn is_on_host(app: &AppDefinition) -> bool {
    app.networks.items().iter().all(Network::is_host)
}

/// The app's port definitions on the host's network, or else its port mappings.
fn ports_of(app: &AppDefinition) -> &[Port] {
    if is_on_host(app) { app.port_definitions.items() } else { app.port_mappings() }
}

/// Applies the form's changes to an app. Adds an error message for each invalid input.
pub fn write(mut app: AppDefinition, typed: &Typed<'_>, errors: &mut Vec<String>) -> AppDefinition {
    typed.write_text("id", &mut app.id);
    typed.write_text("cmd", &mut app.cmd);
    match typed.changed("instances").map(|text| (text, text.parse::<Count>())) {
        None => {}
        Some(("", _)) => app.instances.clear(),
        Some((_, Ok(count))) => app.instances = count.into(),
        Some((text, Err(_))) => errors.push(format!("Instances: expected a whole number, not {text}")),
    }
    errors.extend(typed.write_number("cpus", &mut app.cpus, SECTIONS).err());
    errors.extend(typed.write_number("mem", &mut app.mem, SECTIONS).err());

    if typed.changed("cmd").is_some_and(|text| !text.is_empty()) {
        // Marathon: an app has either `cmd` or `args`.
        app.args.clear();
    }

    match typed.changed("image") {
        None => {}
        Some("") => app.container.edit().docker.clear(),
        Some(image) => app.container.edit().docker.edit().image = image.into(),
    }

    write_networks(&mut app, typed);
    errors.extend(write_ports(&mut app, typed).err().map(|why| format!("Ports: {why}")));
    match typed.changed("hosts") {
        None => {}
        Some("") => drop(app.labels.edit().remove(HOSTS_LABEL)),
        Some(hosts) => {
            app.labels.edit().insert(HOSTS_LABEL.to_owned(), hosts.into());
            app.labels.edit().entry(GROUP_LABEL.to_owned()).or_insert_with(|| "external".into());
        }
    }

    errors.extend(volumes::write(&mut app.container, typed).err());
    errors.extend(write_check(&mut app, typed).err().map(|why| format!("Health check: {why}")));

    if let Some(text) = typed.changed("env") {
        match values::read_env(text, app.env.edit().clone().into_iter().collect()) {
            Ok(env) => app.env = env.into_iter().collect(),
            Err(why) => errors.push(format!("Variables: {why}")),
        }
    }
    errors.extend(secrets::write_app(&mut app, typed).err().map(|why| format!("Secrets: {why}")));

    // Only containers of type MESOS need no image.
    if let Some(container) = app.container.get_mut().filter(|container| !container.docker.is_set()) {
        container.kind = "MESOS".into();
    }
    app
}

/// Writes the network names. Without any, an app with port mappings uses the bridge network.
fn write_networks(app: &mut AppDefinition, typed: &Typed<'_>) {
    let Some(text) = typed.changed("networks") else { return };
    let names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
    let networks = names.map(|name| {
        let existing = app.networks.items().iter().find(|network| network.name.as_str() == name);
        existing.cloned().unwrap_or_else(|| Network::overlay(name))
    });
    let mut networks: Vec<Network> = networks.collect();
    if networks.is_empty() {
        networks.push(if app.port_mappings().is_empty() { Network::host() } else { Network::bridge() });
    } else {
        app.clear_host_ports();
    }
    app.set_networks(networks);
}

/// Writes the ports. They become port mappings once one of them has a container port.
fn write_ports(app: &mut AppDefinition, typed: &Typed<'_>) -> Result<(), String> {
    const NAMES: [&str; 3] = ["name", "inside", "host"];
    if !typed.is_changed("ports", NAMES) {
        return Ok(());
    }

    let items = typed.items("ports", NAMES);
    let has_container_port = items.iter().map(|item| item.texts).any(|[_, inside, _]| !inside.is_empty());
    let has_host_port = items.iter().map(|item| item.texts).any(|[_, _, host]| !host.is_empty());
    let is_mapped = !is_on_host(app) || has_container_port;

    let ports = items.iter().map(|item| {
        let [name, container_port, host_port] = item.texts;
        let container_port = port(container_port)?;
        let host_port = port(host_port)?;
        let mut entry = ports_of(app).get(item.at).cloned().unwrap_or_default();
        entry.name = definition::Field::non_empty(name);

        if is_mapped {
            entry.port.clear();
            entry.container_port = container_port.into();
            // On an overlay network, a port without a host port is reachable only from that network.
            let is_published =
                host_port > 0 || app.networks.names().is_empty() || entry.host_port.get() == Some(&0);
            entry.host_port = is_published.then_some(host_port).into();
        } else if has_host_port || !entry.port.is_set() {
            entry.port = host_port.into();
        }
        Ok(entry)
    });
    let ports = ports.collect::<Result<_, String>>()?;

    if !is_mapped {
        app.port_definitions = ports;
        app.require_ports = has_host_port.into();
        return Ok(());
    }

    app.container.edit().port_mappings = ports;
    if is_on_host(app) {
        app.set_networks(vec![Network::bridge()]);
        app.clear_host_ports();
    }
    Ok(())
}

/// Changes the first health check. Others stay unchanged.
fn write_check(app: &mut AppDefinition, typed: &Typed<'_>) -> Result<(), String> {
    if ["check", "target", "interval", "grace"].iter().all(|name| typed.changed(name).is_none()) {
        return Ok(());
    }

    let checks = app.health_checks.edit();
    // The check is taken out here and put back at the end, so the early return for "no protocol" deletes it.
    let mut check = if checks.is_empty() { HealthCheck::default() } else { checks.remove(0) };
    if typed.changed("check").is_some() {
        check.path.clear();
        check.command.clear();
        check.port_index.clear();
    }

    let protocol = typed.text("check");
    check.protocol = protocol.into();
    match protocol {
        "" if typed.changed("target").is_some_and(|target| !target.is_empty()) => {
            return Err("choose a protocol, or clear the path or command".to_owned());
        }
        "" => return Ok(()),
        // The form doesn't show the arguments of a command that runs without a shell.
        "COMMAND" if typed.changed("target").is_none() && check.command.get().is_some() => {}
        "COMMAND" => check.command = CheckCommand::new(typed.text("target")).into(),
        _ if protocol.ends_with("TCP") => {}
        _ => check.path = definition::Field::non_empty(typed.text("target")),
    }

    if protocol != "COMMAND" && !check.port.is_set() && !check.port_index.is_set() {
        check.port_index = 0.into();
    }
    check.interval = number(typed.text("interval"))?.into();
    check.grace_period = number(typed.text("grace"))?.into();
    checks.insert(0, check);
    Ok(())
}

#[cfg(test)]
mod tests;
