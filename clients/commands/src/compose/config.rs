//! `tepui compose config`: prints a project as it is loaded. It needs no cluster.

use std::process::ExitCode;

use clap::{Arg, ArgMatches, Command};
use command_line::invocation::{CommandResult, failed, finish};
use command_line::print::{self, visible};
use compose::translate::{ids, stack_name};
use compose::{Options, Project};
use model::cluster_images::HOST;
use serde_json::Value;
use stack::logic::planner::findings::error_of;

use super::{args, switch, warn};

pub(super) fn command() -> Command {
    let format = Arg::new("format").long("format").value_parser(["yaml", "json"]).default_value("yaml");
    Command::new("config")
        .about("Validate a Compose project and print it with its variables substituted and its files merged")
        .args(args())
        .arg(format.value_name("FORMAT").help("Output format"))
        .arg(switch("quiet", "Only validate").short('q'))
        .arg(switch("services", "Print only the names of the services"))
        .arg(switch("volumes", "Print only the keys of the named volumes"))
        .arg(switch("images", "Print only the image of each service"))
}

pub(super) fn run(matches: &ArgMatches, options: &Options) -> CommandResult {
    let project = compose::load(options).map_err(error_of).map_err(failed)?;
    warn(&project.warnings);
    warn(&project.notes);
    if matches.get_flag("quiet") {
        return Ok(ExitCode::SUCCESS);
    }
    if matches.get_flag("services") {
        return finish(project.services.keys().try_for_each(|name| print::line(&visible(name))));
    }
    if matches.get_flag("volumes") {
        return finish(project.volumes.keys().try_for_each(|key| print::line(&visible(key))));
    }
    if matches.get_flag("images") {
        return finish(
            project.services.keys().try_for_each(|name| print::line(&visible(&image(&project, name)))),
        );
    }

    if matches.get_one::<String>("format").is_some_and(|format| format == "json") {
        return finish(print::json(&project.to_json()));
    }
    let mut text = String::new();
    write_yaml(&project.to_json(), "", &mut text);
    finish(print::line(text.trim_start()))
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
