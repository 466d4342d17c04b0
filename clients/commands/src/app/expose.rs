//! `--expose` of app commands: host names under which the gateway serves an app. They become labels for marathon-lb.

use std::collections::{BTreeMap, BTreeSet};

use api::definition::{AppDefinition, Port};
use model::flags::{BadFlag, invalid_flag};

use super::ports::Ports;

pub const HELP: &str = "Host name under which clients reach the app through the gateway: \
                        HOST[/PATH][:INDEX], such as shop.example or shop.example/cart. INDEX is that of \
                        the app's port, 0 unless given. Repeatable; an empty value removes the existing \
                        ones.";

/// Group of load balancers that take the app.
const GROUP: (&str, &str) = ("HAPROXY_GROUP", "external");

/// The host names and paths of each port.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct HostNames {
    /// The flag's values, for errors.
    given: String,
    by_port: BTreeMap<usize, BTreeSet<(String, String)>>,
}

impl HostNames {
    /// Reads all values of the flag. None if there is none.
    pub fn read(values: &[String]) -> Result<Option<HostNames>, BadFlag> {
        let mut names = HostNames { given: values.join(","), ..HostNames::default() };
        for value in values.iter().map(|value| value.trim()).filter(|value| !value.is_empty()) {
            let expected = "expected a host name, and if needed a path and the index of a port, such as \
                            shop.example/cart:1";
            let (host, path, port) = parse(value).ok_or_else(|| invalid_flag("expose", value, expected))?;
            names.by_port.entry(port).or_default().insert((host, path));
        }
        for routes in names.by_port.values() {
            let (hosts, paths): (BTreeSet<_>, BTreeSet<_>) =
                routes.iter().map(|(host, path)| (host, path)).unzip();
            // The labels have one list of host names and one of paths, so they can only express all combinations.
            let has_all_combinations = routes.len() == hosts.len() * paths.len();
            let mixes_empty_path = paths.len() > 1 && paths.iter().any(|path| path.is_empty());
            if !has_all_combinations || mixes_empty_path {
                return Err(names.refuse("all host names of a port need the same paths"));
            }
        }
        Ok((!values.is_empty()).then_some(names))
    }

    fn refuse(&self, why: &str) -> BadFlag {
        invalid_flag("expose", &self.given, why)
    }

    /// Writes the labels into a definition, in place of earlier ones. `current` is the app as it is. Fails if the app
    /// lacks the port.
    pub fn apply(&self, definition: &mut AppDefinition, current: &AppDefinition) -> Result<(), BadFlag> {
        let labels = definition.labels.edit_from(&current.labels);
        labels.retain(|key, _| !is_host_label(key));
        // Without any host name, the app also leaves the default load balancer group.
        let Some(highest_port_index) = self.by_port.keys().next_back() else {
            if labels.get(GROUP.0).is_some_and(|group| group == GROUP.1) {
                labels.remove(GROUP.0);
            }
            return Ok(());
        };
        labels.entry(GROUP.0.to_owned()).or_insert_with(|| GROUP.1.into());
        for (port, routes) in &self.by_port {
            let (hosts, paths): (BTreeSet<_>, BTreeSet<_>) =
                routes.iter().map(|(host, path)| (host.as_str(), path.as_str())).unzip();
            let [hosts, paths] = [(hosts, ","), (paths, " ")]
                .map(|(words, separator)| words.into_iter().collect::<Vec<_>>().join(separator));
            labels.insert(format!("HAPROXY_{port}_VHOST"), hosts.into());
            if !paths.is_empty() {
                labels.insert(format!("HAPROXY_{port}_PATH"), paths.into());
            }
        }
        self.check_port(*highest_port_index, definition, current)
    }

    /// Checks that the app has a port at `index`. An app that uses `$PORT` but has an empty port list gets one port.
    fn check_port(
        &self,
        index: usize,
        definition: &mut AppDefinition,
        current: &AppDefinition,
    ) -> Result<(), BadFlag> {
        let program = [definition.cmd.or(&current.cmd).text(), definition.args.or(&current.args).text()];
        let uses_variable = program.iter().any(|text| text.contains("PORT"));

        match definition.declared_ports().or(current.declared_ports()) {
            Some(ports) if !ports.is_empty() && !is_default(ports) => match ports.len() {
                count if index < count => Ok(()),
                count => Err(self.refuse(&format!(
                    "there is no port with the index {index}: the app has {count}, counted from 0"
                ))),
            },
            _ if !uses_variable => Err(self.refuse(
                "the app's port is unknown: give --ports=0:80 if the program listens on port 80, or --ports=0 if it \
                 finds its port in $PORT0",
            )),
            // Marathon gives a port to an app whose definition doesn't mention any.
            _ if index > 0 => {
                Err(self.refuse("the app has one port, whose index is 0; --ports=0,0 gives it two"))
            }
            Some(ports) if ports.is_empty() => {
                Ports::Host(vec![0]).apply(definition, current);
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

/// Parses `HOST[/PATH][:INDEX]`. Also accepts a URL without a port.
fn parse(text: &str) -> Option<(String, String, usize)> {
    let text = text.strip_prefix("http://").or_else(|| text.strip_prefix("https://")).unwrap_or(text);
    let index = text.rsplit_once(':').and_then(|(address, index)| Some((address, index.parse().ok()?)));
    let (address, index) = index.unwrap_or((text, 0));
    let (host, path) = address.split_at(address.find('/').unwrap_or(address.len()));
    let is_label = |label: &str| {
        let is_label_char = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        (1..=63).contains(&label.len()) && label.chars().all(is_label_char)
    };
    // All names below a domain: *.shop.example.
    let domain = host.strip_prefix("*.").unwrap_or(host);
    let is_valid =
        host.len() <= 253 && domain.split('.').all(is_label) && !path.contains(char::is_whitespace);
    is_valid.then(|| (host.to_ascii_lowercase(), path.trim_end_matches('/').to_owned(), index))
}

/// Whether `key` is `HAPROXY_{port index}_VHOST` or `HAPROXY_{port index}_PATH`.
fn is_host_label(key: &str) -> bool {
    let name = key.strip_prefix("HAPROXY_").and_then(|rest| rest.split_once('_'));
    name.is_some_and(|(port, name)| port.parse::<usize>().is_ok() && ["VHOST", "PATH"].contains(&name))
}

/// Whether these are the ports of an app whose definition mentions none: one with this name.
fn is_default(ports: &[Port]) -> bool {
    matches!(ports, [port] if port.name.as_str() == "default")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use client::view;
    use stack::read::reachability::describe;

    use super::*;

    fn read(values: &[&str]) -> Result<HostNames, String> {
        let values: Vec<String> = values.iter().map(|value| (*value).to_owned()).collect();
        HostNames::read(&values).map(Option::unwrap_or_default).map_err(|error| error.to_string())
    }

    fn applied(values: &[&str], definition: Value, current: &Value) -> Result<Value, String> {
        let mut definition = AppDefinition::from_json(&definition);
        read(values)?
            .apply(&mut definition, &AppDefinition::from_json(current))
            .map_err(|error| error.to_string())?;
        Ok(definition.to_json())
    }

    #[test]
    fn host_names_become_labels() {
        let app = || json!({"cmd": "serve $PORT0 $PORT1", "ports": [0, 0]});
        let labels = |values: &[&str]| applied(values, app(), &Value::Null).unwrap()["labels"].clone();
        assert_eq!(
            labels(&["Shop.example"]),
            json!({"HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": "shop.example"})
        );
        assert_eq!(
            labels(&["a.example/x", "b.example/x/", "http://c.example:1"]),
            json!({
                "HAPROXY_GROUP": "external",
                "HAPROXY_0_VHOST": "a.example,b.example",
                "HAPROXY_0_PATH": "/x",
                "HAPROXY_1_VHOST": "c.example",
            })
        );
        let old =
            json!({"HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": "a", "HAPROXY_0_PATH": "/a", "tier": "1"});
        let current = json!({"cmd": "serve $PORT", "labels": old, "portDefinitions": [{"port": 0}]});
        let changed = applied(&[""], json!({}), &current).unwrap();
        assert_eq!(changed, json!({"labels": {"tier": "1"}}));
        assert!(HostNames::read(&[]).unwrap().is_none());
    }

    #[test]
    fn an_exposed_app_has_a_port() {
        let check = |values: &[&str], app: Value, expected: Result<usize, &str>| {
            let found = applied(values, app.clone(), &Value::Null);
            let found = found.map(|app| app["portDefinitions"].as_array().map_or(0, Vec::len));
            match expected {
                Ok(ports) => assert_eq!(found, Ok(ports), "{app}"),
                Err(part) => assert!(found.clone().is_err_and(|why| why.contains(part)), "{app}: {found:?}"),
            }
        };
        let shop = &["shop.example"][..];
        check(shop, json!({"cmd": "httpd -p $PORT"}), Ok(0));
        check(shop, json!({"cmd": "httpd -p $PORT", "portDefinitions": []}), Ok(1));
        check(shop, json!({"container": {"docker": {"image": "nginx"}}}), Err("--ports=0:80"));
        check(shop, json!({"container": {"portMappings": [{"containerPort": 80}]}}), Ok(0));
        check(&["shop.example:1"], json!({"cmd": "httpd -p $PORT"}), Err("index is 0"));
        check(&["shop.example:8080"], json!({"ports": [0, 0]}), Err("index 8080: the app has 2"));
    }

    #[test]
    fn invalid_expose_values_are_rejected() {
        for (values, part) in [
            (&["shop example"][..], "expected a host name"),
            (&["/cart"], "expected a host name"),
            (&["shop..example"], "expected a host name"),
            (&["a.example/x", "b.example"], "same paths"),
            (&["a.example", "a.example/x"], "same paths"),
        ] {
            let why = read(values).unwrap_err();
            assert!(why.starts_with("--expose=") && why.contains(part), "{why}");
        }
    }

    #[test]
    fn exposed_addresses_are_printed() {
        for (address, expected) in [
            (json!({"address": "web:80"}), "web:80 within the cluster"),
            (json!({"address": "web:80", "ip": "11.0.0.1:80"}), "web:80 (11.0.0.1:80) within the cluster"),
            (json!({"address": "*.a.example"}), "*.a.example through the gateway"),
            (json!({"address": "a", "url": "http://a/"}), "http://a/ through the gateway"),
            (json!({"address": "a", "command": "curl x"}), "a through the gateway: curl x"),
        ] {
            assert_eq!(describe(&view(&address)), expected);
        }
    }
}
