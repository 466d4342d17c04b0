//! Rewrites the short syntax of a service's keys, other than ports and mounts, to the long one.

use crate::check::{Checker, expected};
use crate::node::{NODE_SIZE, Tag};
use crate::problem::quote;
use crate::shape::Shape;
use crate::{Map, Node, Problem, Value, schema};

/// A number of bytes below this is no usable amount of memory.
const MIN_MEMORY: i64 = 1 << 20;

/// Turns a scalar into a mapping with this one key.
pub(crate) fn wrap(node: &mut Node, key: &str) {
    if node.scalar().is_some() {
        let value = std::mem::take(&mut node.value);
        node.set(key, value);
    }
}

fn set_texts(node: &mut Node, texts: Vec<String>) {
    node.value = Value::List(texts.into_iter().map(|text| Node::new(&node.at, Value::Text(text))).collect());
}

pub(crate) fn path(_: &mut Checker<'_>, node: &mut Node) -> Result<(), Problem> {
    wrap(node, "path");
    Ok(())
}

pub(crate) fn extends(_: &mut Checker<'_>, node: &mut Node) -> Result<(), Problem> {
    wrap(node, "service");
    Ok(())
}

pub(crate) fn build(_: &mut Checker<'_>, node: &mut Node) -> Result<(), Problem> {
    wrap(node, "context");
    Ok(())
}

pub(crate) fn schedule(_: &mut Checker<'_>, node: &mut Node) -> Result<(), Problem> {
    wrap(node, "cron");
    Ok(())
}

/// Makes a directory absolute. The builder fetches a URL itself.
pub(crate) fn build_context(checker: &mut Checker<'_>, node: &mut Node) -> Result<(), Problem> {
    if let Some(path) = node.as_str().filter(|path| !path.contains("://") && !path.starts_with("git@")) {
        node.value = Value::Text(checker.resolve(path));
    }
    Ok(())
}

/// Like [`build_context`], but it may also name a service or an OCI layout.
pub(crate) fn additional_context(checker: &mut Checker<'_>, node: &mut Node) -> Result<(), Problem> {
    let text = node.as_str().unwrap_or_default();
    if let Some(path) = text.strip_prefix("oci-layout://") {
        node.value = Value::Text(format!("oci-layout://{}", checker.resolve(path)));
    } else if !text.starts_with("service:") {
        build_context(checker, node)?;
    }
    Ok(())
}

pub(crate) fn refuse_url(_: &mut Checker<'_>, node: &mut Node) -> Result<(), Problem> {
    match node.as_str().filter(|path| path.contains("://") || path.starts_with("git@")) {
        Some(_) => {
            Err(node.at.problem("remote files are not supported; download the file and give its path"))
        }
        None => Ok(()),
    }
}

/// Checks the policy, and rewrites its alias `if_not_present` to `missing`.
pub(crate) fn pull_policy(_: &mut Checker<'_>, node: &mut Node) -> Result<(), Problem> {
    match node.as_str().unwrap_or_default() {
        "if_not_present" => node.value = "missing".into(),
        "always" | "never" | "missing" | "build" | "refresh" | "daily" | "weekly" => {}
        policy if policy.starts_with("every_") => {}
        _ => return Err(expected("always, never, missing or build", node)),
    }
    Ok(())
}

/// Checks a ulimit: one number, or a mapping with `soft` and `hard`.
pub(crate) fn ulimit(checker: &mut Checker<'_>, node: &mut Node) -> Result<(), Problem> {
    checker.check(node, if node.as_map().is_some() { &schema::ULIMIT } else { &Shape::Integer });
    Ok(())
}

/// Compose: a request for all devices has the count -1, which is also the default.
pub(crate) fn device_count(_: &mut Checker<'_>, node: &mut Node) -> Result<(), Problem> {
    let is_default = node.as_map().is_some() && node.entry("count").or(node.get("device_ids")).is_none();
    if is_default || node.text("count").is_some_and(|count| count.eq_ignore_ascii_case("all")) {
        node.set("count", Value::Int(-1));
    }
    Ok(())
}

/// Rewrites the older `external: {name: NAME}`.
pub(crate) fn external(_: &mut Checker<'_>, node: &mut Node) -> Result<(), Problem> {
    if let Some(external) = node.entry_mut("external").filter(|external| external.as_map().is_some()) {
        let name = external.remove("name");
        external.value = Value::Bool(true);
        if let Some(name) = name {
            if node.get("name").is_some_and(|outer_name| *outer_name != name) {
                return Err(name.at.problem("name and external.name differ; keep only name"));
            }
            node.make_map().insert("name".to_owned(), name);
        }
    }
    Ok(())
}

/// Turns a list of names into a mapping without values.
pub(crate) fn names(checker: &mut Checker<'_>, node: &mut Node) -> Result<(), Problem> {
    if matches!(node.value, Value::List(_)) {
        checker.check(node, &Shape::List(&Shape::Text));
        let entry = |item: &Node| Some((item.scalar()?, Node::new(&item.at, Value::Null)));
        node.value = Value::Map(node.items().iter().filter_map(entry).collect());
    } else if node.as_map().is_none() {
        return Err(expected("a list or a mapping", node));
    }
    Ok(())
}

/// Turns a list of services into a mapping. A name alone stands for the defaults, which replace an earlier file's values.
pub(crate) fn depends_on(checker: &mut Checker<'_>, node: &mut Node) -> Result<(), Problem> {
    names(checker, node)?;
    node.for_children(&mut |dependency| {
        if dependency.is_null() && dependency.tag == Tag::Merge {
            complete_dependency(dependency);
        }
    });
    Ok(())
}

/// Adds the defaults of `condition` and `required`.
pub(crate) fn complete_dependency(dependency: &mut Node) {
    dependency.or_insert("condition", "service_started".into());
    dependency.or_insert("required", Value::Bool(true));
}

/// Turns a list of `NAME=VALUE` or a mapping into a mapping of strings. `default` gives the value of a name alone.
fn pairs(checker: &mut Checker<'_>, node: &mut Node, default: &Value) -> Result<(), Problem> {
    if let Value::List(items) = &node.value {
        let mut map = Map::new();
        for item in items.iter().filter(|item| !item.is_null()) {
            let Some(text) = item.scalar() else {
                checker.error(&item.at, "expected NAME=VALUE; quote an item that contains \": \"");
                continue;
            };
            let (name, value) =
                text.split_once('=').map_or((&*text, Value::Null), |(name, value)| (name, value.into()));
            // An optional item such as `${DEBUG:+DEBUG=1}` may expand to nothing.
            if !text.is_empty() {
                map.insert(name.to_owned(), Node::new(&item.at, value));
            }
        }
        node.value = Value::Map(map);
    }

    let Value::Map(map) = &mut node.value else {
        return Err(expected("a mapping or a list of NAME=VALUE", node));
    };
    for (name, entry) in map.iter_mut().filter(|(_, entry)| !matches!(entry.tag, Tag::Reset | Tag::Invalid)) {
        match entry.scalar() {
            _ if name.is_empty() => checker.error(&entry.at, "the name is empty"),
            Some(text) => entry.value = Value::Text(text),
            None if entry.is_null() => entry.value.clone_from(default),
            None => {
                checker.error(&entry.at, &expected(&format!("a string for {}", quote(name)), entry).message);
            }
        }
    }
    Ok(())
}

/// Rewrites labels to a mapping of strings; a name alone gets an empty value.
pub(crate) fn labels(checker: &mut Checker<'_>, node: &mut Node) -> Result<(), Problem> {
    pairs(checker, node, &"".into())
}

/// Rewrites variables to a mapping of strings; a name alone takes the project's variable, or stays null.
pub(crate) fn environment(checker: &mut Checker<'_>, node: &mut Node) -> Result<(), Problem> {
    pairs(checker, node, &Value::Null)?;

    let entries = node.make_map().iter_mut();
    for (name, entry) in entries.filter(|(_, entry)| !matches!(entry.tag, Tag::Reset | Tag::Invalid)) {
        if entry.is_null() && !checker.report.is_stopped() && !checker.keeps_variables() {
            let value = checker.scope.variables.get(name).map(String::as_str);
            let keys = checker.keys.iter().chain([name]).cloned().collect();
            checker.report.at_keys(keys, |report| report.use_variable(&entry.at, name, value, None));
            checker.report.spend(&entry.at, value.map_or(0, str::len));
            entry.value = value.map_or(Value::Null, Value::from);
        }
    }
    Ok(())
}

/// Rewrites `HOST:ADDRESS` and mappings to a list of `HOST=ADDRESS`.
pub(crate) fn extra_hosts(checker: &mut Checker<'_>, node: &mut Node) -> Result<(), Problem> {
    if node.as_map().is_some() {
        let mut items = Vec::new();
        for (host, entry) in node.entries() {
            let addresses =
                if entry.items().is_empty() { std::slice::from_ref(entry) } else { entry.items() };
            if checker.report.spend(&entry.at, host.len().saturating_mul(addresses.len())) {
                let join =
                    |address: &Node| Value::Text(format!("{host}={}", address.scalar().unwrap_or_default()));
                items
                    .extend(addresses.iter().map(|address| Node { value: join(address), ..address.clone() }));
            }
        }
        node.value = Value::List(items);
    }
    checker.check(node, &Shape::List(&Shape::After(&Shape::Text, extra_host)));
    Ok(())
}

/// Normalizes one item to `HOST=ADDRESS`, without the brackets of an IPv6 address.
fn extra_host(_: &mut Checker<'_>, node: &mut Node) -> Result<(), Problem> {
    let text = node.as_str().unwrap_or_default();
    let pair = text.split_once('=').or_else(|| text.split_once(':')).filter(|(host, _)| !host.is_empty());
    let (host, address) = pair.ok_or_else(|| expected("HOST=ADDRESS", node))?;
    node.value = Value::Text(format!("{host}={}", address.trim_matches(['[', ']'])));
    Ok(())
}

/// Turns a string into `[CMD-SHELL, string]`, and checks the first item of a list.
pub(crate) fn health_test(_: &mut Checker<'_>, node: &mut Node) -> Result<(), Problem> {
    if let Some(command) = node.scalar() {
        set_texts(node, vec!["CMD-SHELL".to_owned(), command]);
    }
    match node.items().first() {
        Some(first)
            if first.tag != Tag::Invalid && !matches!(first.as_str(), Some("CMD" | "CMD-SHELL" | "NONE")) =>
        {
            Err(expected("CMD, CMD-SHELL or NONE as the first item", first))
        }
        _ => Ok(()),
    }
}

/// Splits a command that is given as one string into a list of words.
pub(crate) fn command(checker: &mut Checker<'_>, node: &mut Node) -> Result<(), Problem> {
    let Some(text) = node.scalar() else { return Ok(()) };
    let words = split_command(&text, &node.at, |warning| checker.warn(&node.at, warning))?;
    if checker.report.spend(&node.at, words.len() * NODE_SIZE) {
        set_texts(node, words);
    }
    Ok(())
}

/// Splits a command into words. Compose: no shell runs it, and it ends at the first operator of a shell.
///
/// # Errors
/// A quotation or an escape is incomplete.
pub fn split_command(
    text: &str,
    at: &crate::Location,
    mut warn: impl FnMut(&str),
) -> Result<Vec<String>, Problem> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    // The character that closes the current quotation or command substitution.
    let mut closing = None;
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match (c, closing) {
            ('\\', _) if closing != Some('\'') => {
                let escaped = chars.next().ok_or_else(|| at.problem("the command ends with a backslash"))?;
                word.get_or_insert_default().push(match escaped {
                    'n' => '\n',
                    't' => '\t',
                    other => other,
                });
            }
            ('"' | '\'', None) => {
                // Starts a word, so that empty quotes give an empty argument.
                word.get_or_insert_default();
                closing = Some(c);
            }
            ('"' | '\'', Some(end)) if c == end => closing = None,
            (' ' | '\t' | '\r' | '\n', None) => words.extend(word.take()),
            (';' | '&' | '|' | '<' | '>', None) => {
                // Drop the file descriptor of a redirection such as `2>`.
                word.take_if(|word| c == '>' && word.starts_with(|first: char| first.is_ascii_digit()));
                let advice = "because no shell runs the command; use sh -c '…'";
                warn(&format!("everything from the unquoted {c} on is ignored, {advice}"));
                break;
            }
            _ => {
                let word = word.get_or_insert_default();
                // A command substitution is kept as text, but spaces in it don't end the word.
                closing = match (c, closing) {
                    ('`', None) => Some('`'),
                    ('(', None) if word.ends_with('$') => Some(')'),
                    _ => closing.filter(|end| *end != c),
                };
                word.push(c);
            }
        }
    }

    if let Some(end) = closing {
        return Err(at.problem(format!("the closing {end} is missing")));
    }
    words.extend(word);
    Ok(words)
}

/// mesos-compose: a number is megabytes. Compose accepts only strings here.
pub(crate) fn megabytes(checker: &mut Checker<'_>, node: &mut Node) -> Result<(), Problem> {
    if let Some(number) = node.as_i64().filter(|number| (1..MIN_MEMORY).contains(number)) {
        checker.warn(&node.at, &format!("{number} has no unit and is read as megabytes; write {number}M"));
        node.value = Value::Text(format!("{number}m"));
    }
    Ok(())
}

/// Rewrites the keys of a service that only mesos-compose has.
pub(crate) fn mesos_compose(checker: &mut Checker<'_>, node: &mut Node) -> Result<(), Problem> {
    if let Some(mesos) = node.remove("mesos") {
        checker.error(
            &mesos.at,
            "the key \"mesos\" of mesos-compose is not supported; use a native app definition",
        );
    }
    if node.text("network_mode").is_some_and(|mode| mode.eq_ignore_ascii_case("user"))
        && let Some(mode) = node.remove("network_mode")
    {
        checker.warn(&mode.at, "network_mode: user of mesos-compose is the default; remove it");
    }
    if node.text("network").is_some()
        && let Some(network) = node.remove("network")
    {
        checker
            .warn(&network.at, "the key \"network\" of mesos-compose is not part of Compose; use networks");
        if node.get("network_mode").is_none() {
            node.or_insert("networks", Value::List(vec![network]));
        }
    }
    Ok(())
}
