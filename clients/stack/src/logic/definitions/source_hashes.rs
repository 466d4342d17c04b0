//! Keeps the hashes by which a stack's record knows what each service was made from. No I/O.

use std::collections::BTreeMap;

use api::definition::Definition;
use model::stacks::{SourceHash, SourceHashes};
use serde_json::{Value, json};

use crate::logic::files::secrets::hash;
use crate::logic::planner::facts::{Facts, Question, Step};

/// Limit of the hashes as JSON, which leaves most of the record to the other settings.
const MAX_BYTES: usize = 16 << 10;
/// Maximum number of translations of a source that are remembered.
const MAX_DEFINITIONS: usize = 4;

/// The hashes of an app that is planned.
pub struct Hashes {
    /// Empty in a rollback, which has no files.
    pub source: String,
    /// `None` for a new app.
    pub deployed: Option<String>,
    pub planned: String,
}

/// An app with its source, and with its deployed and its planned definition.
pub struct Versions<'a> {
    pub source: Option<Value>,
    pub deployed: Option<&'a Definition>,
    pub planned: &'a Definition,
}

/// What the record says about a planned app.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// Both of its definitions were made from the same source.
    Unedited,
    /// Its source has changed, or something else has given it another definition.
    Edited,
    /// It has no hash.
    Unknown,
}

/// Returns [`SourceHashes::key`] and the hashes of each app. `None` if the master has no key, or the user may not use it.
pub fn compute(facts: &Facts, apps: &[Versions<'_>]) -> Step<Option<(String, Vec<Hashes>)>> {
    let parts = apps
        .iter()
        .flat_map(|app| [app.source.clone(), app.deployed.map(outline), Some(outline(app.planned))]);
    // The prefix keeps them apart from the digests of mounted files.
    let plain =
        [None].into_iter().chain(parts).map(|part| hash(format!("source {}", json!(part)).as_bytes()));
    let answer = facts.answers.source_digests.get_or_ask(plain.collect(), Question::SourceDigests)?;
    let Some((key, digests)) = answer.as_ref().and_then(|digests| digests.split_first()) else {
        return Ok(None);
    };

    let hashes = apps.iter().zip(digests.chunks(3)).map(|(app, digests)| Hashes {
        source: if app.source.is_some() { digests[0].clone() } else { String::new() },
        deployed: app.deployed.map(|_| digests[1].clone()),
        planned: digests[2].clone(),
    });
    Ok(Some((key.clone(), hashes.collect())))
}

/// The parts by which a definition is recognized. Marathon lists them as they were sent, and no scaling, stop, restart,
/// move or edit of a mounted file changes them. With another form, no recorded hash would match.
fn outline(definition: &Definition) -> Value {
    let app = definition.to_json();
    let entries = |key: &str| app[key].as_object().into_iter().flatten();
    let variables: BTreeMap<_, _> = entries("env").filter(|(_, value)| value.is_string()).collect();
    let labels: BTreeMap<_, _> = entries("labels").filter(|(key, _)| !key.starts_with("tepui.")).collect();
    // A small read-only directory is a tmpfs.
    let parameters = definition.parameters().iter().filter(|parameter| parameter.key.as_str() != "tmpfs");
    let parameters: Vec<_> =
        parameters.map(|parameter| [parameter.key.as_str(), parameter.value.as_str()]).collect();
    // Marathon keeps three decimals.
    let amounts = ["cpus", "mem"].map(|name| (definition.amount(name).unwrap_or_default() * 1000.0).round());
    let arguments = app["args"].as_array().cloned().unwrap_or_default();
    json!([definition.image(), app["cmd"].as_str(), arguments, variables, labels, parameters, amounts])
}

/// The entries of an app that describe its deployed definition.
fn matching<'a>(entries: &'a [SourceHash], hashes: &'a Hashes) -> impl Iterator<Item = &'a SourceHash> {
    entries
        .iter()
        .filter(|entry| hashes.deployed.as_ref().is_some_and(|hash| entry.definitions.contains(hash)))
}

/// Judges an app by its entries in the record.
pub fn judge(entries: &[SourceHash], hashes: &Hashes) -> Verdict {
    if entries.is_empty() {
        return Verdict::Unknown;
    }

    let mut current = matching(entries, hashes);
    if hashes.source.is_empty() {
        let has_both =
            |entry: &SourceHash| entry.definitions.len() > 1 && entry.definitions.contains(&hashes.planned);
        return if current.any(has_both) { Verdict::Unedited } else { Verdict::Edited };
    }

    let sources: Vec<&str> = current.map(|entry| entry.source.as_str()).collect();
    if sources.contains(&hashes.source.as_str()) {
        Verdict::Unedited
    } else if sources.contains(&"") {
        Verdict::Unknown
    } else {
        Verdict::Edited
    }
}

/// What a plan does with the containers of an app.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// They stay, or restart with the same translation.
    Kept,
    /// They restart with another translation.
    Retranslated,
    /// There are new ones.
    Replaced,
}

/// The entries of an app while a plan is carried out, when it may have either definition.
pub fn while_deploying(entries: &[SourceHash], hashes: &Hashes, fate: Fate) -> Vec<SourceHash> {
    let new = |definitions| SourceHash { source: hashes.source.clone(), definitions };
    let unknown =
        hashes.deployed.clone().map(|hash| SourceHash { source: String::new(), definitions: vec![hash] });
    let current = match matching(entries, hashes).next() {
        // A definition that another command has made is not remembered, or it would pass for a translation next time.
        None if fate == Fate::Replaced && !entries.is_empty() => None,
        entry => entry.cloned().or(unknown),
    };
    let Some(current) = current else { return vec![new(vec![hashes.planned.clone()])] };
    if fate == Fate::Replaced {
        return vec![new(vec![hashes.planned.clone()]), current];
    }

    let mut definitions = current.definitions;
    if fate == Fate::Retranslated {
        // The deployed one must stay, however often a deploy is interrupted.
        definitions.retain(|hash| *hash != hashes.planned && Some(hash) != hashes.deployed.as_ref());
        definitions.splice(..0, [hashes.planned.clone()].into_iter().chain(hashes.deployed.clone()));
        definitions.truncate(MAX_DEFINITIONS);
    }
    let other = entries
        .iter()
        .find(|entry| entry.definitions.iter().all(|hash| !definitions.contains(hash)))
        .cloned();
    [new(definitions)].into_iter().chain(other).collect()
}

/// The hashes once a plan has succeeded. An app forgets its former source if its definition can't tell the two apart.
pub fn settle(mut sources: SourceHashes, is_applied: impl Fn(&String) -> bool) -> SourceHashes {
    for (id, entries) in &mut sources.apps {
        if let [new, former] = entries.as_slice()
            && is_applied(id)
            && former.definitions.iter().any(|hash| new.definitions.contains(hash))
        {
            entries.truncate(1);
        }
    }
    sources
}

/// Makes the hashes fit into a record: those of a huge project lack the former sources, and then the last apps.
pub fn fit(sources: &mut SourceHashes) {
    let fits = |sources: &SourceHashes| json!(sources).to_string().len() <= MAX_BYTES;
    if !fits(sources) {
        sources.apps.values_mut().for_each(|entries| entries.truncate(1));
    }
    while !fits(sources) {
        sources.apps.pop_last();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outline_has_the_form_whose_hash_stacks_record() {
        let parameters = json!([{"key": "tmpfs", "value": "/a"}, {"key": "init", "value": "true"}]);
        let app = Definition::of_app(&json!({
            "args": ["serve"], "cpus": 0.01, "mem": 32, "instances": 2,
            "env": {"A": "1", "B": {"secret": "b"}},
            "labels": {"tier": "front", "tepui.restarts": "1"},
            "container": {"docker": {"image": "web:1", "parameters": parameters}},
        }));
        let expected =
            r#"["web:1",null,["serve"],{"A":"1"},{"tier":"front"},[["init","true"]],[10.0,32000.0]]"#;
        assert_eq!(outline(&app).to_string(), expected);
    }

    #[test]
    fn huge_project_loses_former_sources_before_current_ones() {
        let entry = SourceHash { source: "a".repeat(16), definitions: vec!["b".repeat(16)] };
        for (count, is_complete) in [(150, true), (1000, false)] {
            let apps = (0..count).map(|number| (format!("/shop/s{number}"), vec![entry.clone(); 2]));
            let mut sources = SourceHashes { key: String::new(), apps: apps.collect() };
            fit(&mut sources);
            assert!(json!(sources).to_string().len() <= MAX_BYTES);
            assert_eq!(sources.apps.len() == count, is_complete);
        }
    }
}
