//! `tepui compose config`: prints a project as it is loaded. It needs no cluster.

use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::{Arg, ArgMatches, Command};
use command_line::flags::all_values;
use command_line::invocation::{CommandResult, failed, finish};
use command_line::print::{self, TextTable, visible};
use compose::translate::{ids, stack_name};
use compose::{Node, Options, Project};
use model::cluster_images::HOST;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use stack::logic::planner::findings::error_of;
use stack::logic::planner::services::ServiceSelection;

use super::{args, is_json, services_argument, switch, warn};

/// A flag that prints a list instead of the project.
struct Listing {
    flag: &'static str,
    help: &'static str,
    lines: fn(&Project) -> Vec<String>,
}

const LISTINGS: [Listing; 7] = [
    Listing {
        flag: "services",
        help: "Print only the names of the services",
        lines: |project| project.services.keys().cloned().collect(),
    },
    Listing {
        flag: "volumes",
        help: "Print only the keys of the named volumes",
        lines: |project| project.volumes.keys().cloned().collect(),
    },
    Listing {
        flag: "networks",
        help: "Print only the keys of the networks",
        lines: |project| project.networks.keys().cloned().collect(),
    },
    Listing {
        flag: "profiles",
        help: "Print only the profiles, active or not",
        lines: |project| project.profiles.iter().cloned().collect(),
    },
    Listing {
        flag: "images",
        help: "Print only the image of each service",
        lines: |project| project.services.keys().map(|name| image(project, name)).collect(),
    },
    Listing { flag: "models", help: "Print only the models that the services name", lines: models },
    Listing {
        flag: "environment",
        help: "Print only the variables of the shell and .env",
        lines: |project| project.environment.iter().map(|(name, value)| format!("{name}={value}")).collect(),
    },
];

pub(super) fn command() -> Command {
    let format = Arg::new("format").long("format").value_parser(["yaml", "json"]).default_value("yaml");
    let output = Arg::new("output").long("output").short('o').value_name("PATH");
    let hash = Arg::new("hash").long("hash").value_name("SERVICES");
    Command::new("config")
        .about("Validate a Compose project and print it with its variables substituted and its files merged")
        .args(args())
        .arg(services_argument().help("Only these services and their dependencies"))
        .arg(format.value_name("FORMAT").help("Output format"))
        .arg(output.help("Write to this file instead of standard output"))
        .arg(switch("quiet", "Only validate").short('q'))
        .arg(switch(
            "no_interpolate",
            "Only merge the files: keep their variables, env files and all profiles",
        ))
        .args(LISTINGS.iter().map(|listing| switch(listing.flag, listing.help)))
        .arg(switch("variables", "Print only the variables that the files use, with their defaults"))
        .arg(hash.help("Print only a hash of each of these services, separated by commas, or * for all"))
}

pub(super) fn run(matches: &ArgMatches, options: &Options) -> CommandResult {
    let options = Options {
        services: named_services(matches),
        keeps_variables: matches.get_flag("no_interpolate") || matches.get_flag("variables"),
        ..options.clone()
    };
    let mut project = compose::load(&options).map_err(error_of).map_err(failed)?.as_written();
    warn(&project.warnings);
    warn(&project.notes);

    if !options.services.is_empty() {
        let no_deps = matches.contains_id("hash");
        let selection = ServiceSelection { named: options.services, no_deps, ..ServiceSelection::default() };
        let names = selection.resolve(&project).map_err(failed)?.into_iter().map(str::to_owned).collect();
        project.retain_services(&names);
    }
    if matches.get_flag("quiet") {
        return Ok(ExitCode::SUCCESS);
    }

    let text = render(matches, &project);
    let Some(path) = matches.get_one::<String>("output") else { return finish(print::text(&text)) };
    std::fs::write(path, text)
        .with_context(|| format!("failed to write {}", visible(path)))
        .map_err(failed)?;
    Ok(ExitCode::SUCCESS)
}

/// The services in the arguments and in `--hash`; none for all.
fn named_services(matches: &ArgMatches) -> Vec<String> {
    let mut names = all_values(matches, "service");
    if let Some(hashed) = matches.get_one::<String>("hash").filter(|hashed| *hashed != "*") {
        names.extend(hashed.split(',').map(str::to_owned));
    }
    names
}

fn render(matches: &ArgMatches, project: &Project) -> String {
    let join = |lines: Vec<String>| -> String { lines.iter().map(|line| visible(line) + "\n").collect() };
    if let Some(listing) = LISTINGS.iter().find(|listing| matches.get_flag(listing.flag)) {
        return join((listing.lines)(project));
    }
    if matches.contains_id("hash") {
        return join(
            project.services.iter().map(|(name, service)| hash_line(project, name, service)).collect(),
        );
    }
    if matches.get_flag("variables") {
        return describe_variables(project, is_json(matches));
    }

    let file = if matches.get_flag("no_interpolate") { project.to_template() } else { project.to_json() };
    if is_json(matches) {
        return format!("{file:#}\n");
    }
    let mut text = String::new();
    write_yaml(&file, "", &mut text);
    format!("{}\n", text.trim_start())
}

/// A service's name, and a hash that changes with each edit of it.
fn hash_line(project: &Project, name: &str, service: &Node) -> String {
    let source = project.source_of(service).to_string();
    format!("{name} {}", hex::encode(digest(&SHA256, source.as_bytes())))
}

fn models(project: &Project) -> Vec<String> {
    let mut names = BTreeSet::new();
    for service in project.services.values() {
        names.extend(service.list("models").iter().filter_map(Node::as_str));
        names.extend(service.map("models").map(|(name, _)| name));
    }
    names.into_iter().map(str::to_owned).collect()
}

/// The table of `--variables`, with the headings and keys of Docker Compose.
fn describe_variables(project: &Project, is_json: bool) -> String {
    let mut table = TextTable::new(&["NAME", "REQUIRED", "DEFAULT VALUE", "ALTERNATE VALUE"]);
    let mut object = json!({});
    for (name, compose::Placeholder { is_required, default, alternate }) in &project.placeholders {
        table.row([name.clone(), is_required.to_string(), default.clone(), alternate.clone()]);
        object[name] = json!({"Name": name, "Required": is_required, "DefaultValue": default, "PresenceValue": alternate});
    }
    if is_json { format!("{object:#}\n") } else { table.text(usize::MAX) }
}

/// A service's `image`, or else the name of its build on the servers.
fn image(project: &Project, service: &str) -> String {
    let [app, _] = ids(&stack_name(&project.name), service);
    let named = project.services[service].text("image").filter(|image| !image.is_empty());
    named.map_or_else(|| format!("{HOST}{app}"), str::to_owned)
}

/// Appends a value in block style to a line that ends with its key or dash.
fn write_yaml(value: &Value, indent: &str, text: &mut String) {
    let inner_indent = format!("{indent}  ");
    match value {
        Value::Object(map) if !map.is_empty() => {
            for (key, value) in map {
                // The first key of a list item stays on the line of its dash.
                let is_item_start = text.ends_with(" -") && map.keys().next() == Some(key);
                *text += &if is_item_start { " ".to_owned() } else { format!("\n{indent}") };
                *text += &format!("{}:", yaml_string(key));
                write_yaml(value, &inner_indent, text);
            }
        }
        Value::Array(items) if !items.is_empty() => {
            for item in items {
                *text += &format!("\n{indent}-");
                write_yaml(item, &inner_indent, text);
            }
        }
        Value::String(string) => *text += &format!(" {}", yaml_string(string)),
        other => *text += &format!(" {other}"),
    }
}

/// Quotes a string unless every version of YAML reads it as the same string.
fn yaml_string(text: &str) -> String {
    let keywords = ["true", "false", "null", "yes", "no", "on", "off", "y", "n"];
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/')
        && !text.ends_with(':')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "/_-.:=@".contains(c))
        && !keywords.iter().any(|keyword| keyword.eq_ignore_ascii_case(text));
    if is_plain { text.to_owned() } else { Value::from(text).to_string() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn printed_yaml_reads_back_the_same() {
        let texts = json!(["", "022", "no", "null", "a:", "a: b", "a #b", "x\ny\"", "nginx:1", "-", "<<"]);
        let value = json!({"a": {"1": texts, "<<": {}, "c": [], "d": null}, "e": [{"f": 1.5, "g": {"h": true}}, [1]]});
        let mut text = String::new();
        write_yaml(&value, "", &mut text);
        assert!(text.contains("\ne:\n  - f: 1.5\n    g:\n      h: true\n"), "{text}");
        assert_eq!(compose::parse("printed", text.as_bytes()).unwrap()[0].to_json(), value, "{text}");
    }
}
