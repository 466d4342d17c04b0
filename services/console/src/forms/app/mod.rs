//! Form fields of an app, and their conversion from and to Marathon's JSON.

use serde_json::{Value, json};

use super::fields::{Field, Kind, Section};
use super::values::{self, Reader, Typed, Values, env_text, list, number, object, port, set, text, word};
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
            &[Field::new("cmd", "Command", Kind::Lines(2)).hint("Leave empty to use that of the image.")],
        ],
        list: None,
    },
    Section {
        legend: "Size",
        hint: "",
        rows: &[&[
            Field::line("instances", "Instances"),
            Field::line("cpus", "Cpus each"),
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
        hint: "A server that listens on a port of its own, such as 80, needs a port in the container. Others find theirs in \
               $PORT0, $PORT1 and so on. Without a port on the host, any free one is taken, but in overlay networks none.",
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
            Field::line("grace", "Failures count after, s"),
        ]],
        list: None,
    },
    values::ENVIRONMENT,
    secrets::SECTION,
];

/// The labels with the first port's host names and with the app's load balancer group.
const HOSTS_LABEL: &str = "HAPROXY_0_VHOST";
const GROUP_LABEL: &str = "HAPROXY_GROUP";

/// Inputs that each correspond to one field.
const SIMPLE: [(&str, Reader); 5] =
    [("id", word), ("cmd", word), ("instances", instances), ("cpus", number), ("mem", number)];

/// Parses a number, or `all` for one instance on each agent.
fn instances(text: &str) -> Result<Option<Value>, String> {
    match text {
        "" | "all" => word(text),
        number => number
            .parse::<u32>()
            .map(|count| Some(count.into()))
            .map_err(|_| format!("expected a whole number, not {text}")),
    }
}

pub fn read(app: &Value) -> Values {
    let mut values = values::read_fields(app, &SIMPLE);
    values.set("image", text(app, "/container/docker/image"));
    let networks: Vec<String> = named_networks(app).map(|network| text(network, "/name")).collect();
    values.set("networks", networks.join(", "));
    for (at, port) in list(app, ports_of(app)).iter().enumerate() {
        let filled = |name: &str| Some(text(port, name)).filter(|text| text != "0").unwrap_or_default();
        // Without `requirePorts`, a port in the definition is only a service port for load balancers.
        let is_fixed = !is_on_host(app) || app["requirePorts"] == true;
        values.set(format!("ports.{at}.name"), text(port, "/name"));
        values.set(format!("ports.{at}.inside"), filled("/containerPort"));
        let host = if is_on_host(app) { "/port" } else { "/hostPort" };
        values.set(format!("ports.{at}.host"), if is_fixed { filled(host) } else { String::new() });
    }
    values.set("hosts", text(&app["labels"], &format!("/{HOSTS_LABEL}")));
    volumes::read(app, &mut values);
    secrets::read_app(app, &mut values);
    if let Some(check) = list(app, "/healthChecks").first() {
        let protocol = text(check, "/protocol");
        let target = if protocol == "COMMAND" { "/command/value" } else { "/path" };
        // Marathon: HTTP is the default.
        values.set("check", if protocol.is_empty() { "HTTP".to_owned() } else { protocol });
        values.set("target", text(check, target));
        values.set("interval", text(check, "/intervalSeconds"));
        values.set("grace", text(check, "/gracePeriodSeconds"));
    }
    let env = app["env"].as_object().into_iter().flatten();
    values.set("env", env_text(env.map(|(name, value)| (name.as_str(), value))));
    values
}

/// Whether the instances use the host's network, which is the default.
fn is_on_host(app: &Value) -> bool {
    list(app, "/networks").iter().all(|network| network["mode"] == "host")
}

/// The app's overlay and CNI networks. Host and bridge networking have no name.
fn named_networks(app: &Value) -> impl Iterator<Item = &Value> {
    list(app, "/networks").iter().filter(|network| network["name"].is_string())
}

/// JSON pointer of the app's ports.
fn ports_of(app: &Value) -> &'static str {
    if is_on_host(app) { "/portDefinitions" } else { "/container/portMappings" }
}

/// Applies the form's changes to an app. Returns an error message for each invalid input.
pub fn write(app: &mut Value, typed: &Typed<'_>) -> Vec<String> {
    let mut errors = values::write_fields(app, typed, &SIMPLE, SECTIONS);
    if text(app, "/id").is_empty() {
        errors.push("Path: give the app a path such as /shop/web".to_owned());
    }
    if typed.changed("cmd").is_some_and(|text| !text.is_empty()) {
        // Marathon: an app has either `cmd` or `args`.
        set(app, "args", None);
    }
    if let Some(image) = typed.changed("image") {
        let container = object(app, "container");
        match image {
            "" => set(container, "docker", None),
            image => object(container, "docker")["image"] = image.into(),
        }
    }
    write_networks(app, typed);
    if let Err(why) = write_ports(app, typed) {
        errors.push(format!("Ports: {why}"));
    }
    if let Some(hosts) = typed.changed("hosts") {
        let labels = object(app, "labels");
        set(labels, HOSTS_LABEL, (!hosts.is_empty()).then(|| hosts.into()));
        if !hosts.is_empty() && labels.get(GROUP_LABEL).is_none() {
            labels[GROUP_LABEL] = "external".into();
        }
    }
    errors.extend(volumes::write(app, typed).err());
    if let Err(why) = write_check(app, typed) {
        errors.push(format!("Health check: {why}"));
    }
    if let Some(text) = typed.changed("env") {
        let old = app["env"].as_object().cloned().unwrap_or_default();
        match values::read_env(text, old.into_iter().collect()) {
            Ok(env) => app["env"] = Value::Object(env.into_iter().collect()),
            Err(why) => errors.push(format!("Variables: {why}")),
        }
    }
    if let Err(why) = secrets::write_app(app, typed) {
        errors.push(format!("Secrets: {why}"));
    }
    // Only containers of type MESOS need no image.
    if let Some(container) = app.get_mut("container").filter(|container| container.is_object())
        && container.get("docker").is_none()
    {
        container["type"] = "MESOS".into();
    }
    errors
}

/// Writes the network names. Without any, an app with port mappings uses the bridge network.
fn write_networks(app: &mut Value, typed: &Typed<'_>) {
    let Some(text) = typed.changed("networks") else { return };
    let names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
    let networks = names.map(|name| {
        let known = named_networks(app).find(|network| network["name"] == name);
        known.cloned().unwrap_or_else(|| json!({"mode": "container", "name": name}))
    });
    let networks: Vec<Value> = networks.collect();
    if networks.is_empty() {
        let is_mapped = !list(app, "/container/portMappings").is_empty();
        app["networks"] = json!([{"mode": if is_mapped { "container/bridge" } else { "host" }}]);
        return;
    }
    app["networks"] = networks.into();
    for name in ["portDefinitions", "requirePorts"] {
        set(app, name, None);
    }
}

/// Writes the ports. They become port mappings once one of them has a container port.
fn write_ports(app: &mut Value, typed: &Typed<'_>) -> Result<(), String> {
    const NAMES: [&str; 3] = ["name", "inside", "host"];
    if !typed.is_changed("ports", NAMES) {
        return Ok(());
    }
    let (items, old) = (typed.items("ports", NAMES), list(app, ports_of(app)).to_vec());
    let (was_on_host, is_named) = (is_on_host(app), named_networks(app).next().is_some());
    let is_mapped = !was_on_host || items.iter().any(|item| !item.texts[1].is_empty());
    let is_fixed = items.iter().any(|item| !item.texts[2].is_empty());
    let ports = items.iter().map(|item| {
        let [name, inside, host] = item.texts;
        let (inside, host) = (port(inside)?, port(host)?);
        let known = old.get(item.at).filter(|port| port.is_object());
        let mut fields = known.cloned().unwrap_or_else(|| json!({}));
        set(&mut fields, "name", word(name)?);
        if is_mapped {
            set(&mut fields, "port", None);
            fields["containerPort"] = inside.into();
            // On an overlay network, a port without a host port is reachable only from that network.
            if host > 0 || !is_named {
                fields["hostPort"] = host.into();
            } else if fields["hostPort"] != 0 {
                set(&mut fields, "hostPort", None);
            }
        } else if is_fixed || fields.get("port").is_none() {
            fields["port"] = host.into();
        }
        Ok(fields)
    });
    let ports = ports.collect::<Result<Value, String>>()?;
    if !is_mapped {
        app["portDefinitions"] = ports;
        app["requirePorts"] = is_fixed.into();
        return Ok(());
    }
    object(app, "container")["portMappings"] = ports;
    if was_on_host {
        app["networks"] = json!([{"mode": "container/bridge"}]);
        for name in ["portDefinitions", "requirePorts"] {
            set(app, name, None);
        }
    }
    Ok(())
}

/// Changes the first health check. Others stay unchanged.
fn write_check(app: &mut Value, typed: &Typed<'_>) -> Result<(), String> {
    if ["check", "target", "interval", "grace"].iter().all(|name| typed.changed(name).is_none()) {
        return Ok(());
    }
    let mut checks = list(app, "/healthChecks").to_vec();
    let mut check = if checks.is_empty() { json!({}) } else { checks.remove(0) };
    if !check.is_object() {
        check = json!({});
    }
    let (protocol, target) = (typed.text("check"), typed.text("target"));
    if !protocol.is_empty() {
        if typed.changed("check").is_some() {
            ["path", "command", "portIndex"].iter().for_each(|name| set(&mut check, name, None));
        }
        check["protocol"] = protocol.into();
        match protocol {
            // The form doesn't show the arguments of a command that runs without a shell.
            "COMMAND" if typed.changed("target").is_none() && check["command"].is_object() => {}
            "COMMAND" => check["command"] = json!({ "value": target }),
            _ if protocol.ends_with("TCP") => {}
            _ => set(&mut check, "path", word(target)?),
        }
        if protocol != "COMMAND" && check.get("port").is_none() && check.get("portIndex").is_none() {
            check["portIndex"] = 0.into();
        }
        set(&mut check, "intervalSeconds", number(typed.text("interval"))?);
        set(&mut check, "gracePeriodSeconds", number(typed.text("grace"))?);
        checks.insert(0, check);
    }
    app["healthChecks"] = checks.into();
    Ok(())
}

#[cfg(test)]
mod tests;
