//! Remembers on this machine what `compose build` has made, so that `compose up` deploys it. Docker has its local
//! images for that. Here the builder keeps a tag for each directory and service, and a file in the user's cache lists them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use anyhow::Context as _;
use compose::Project;
use compose::build::Build;
use compose::translate::stack_name;
use stack::Clients;
use stack::logic::files::secrets::hash;
use stack::logic::images::build::{Builder, Prebuilt, takes_prebuilt};
use stack::logic::planner::options::Options;
use stack::progress::warn;
use stack::read::release::fetch_record;

/// By service.
type Results = BTreeMap<String, Prebuilt>;

fn directory(project: &Project) -> String {
    project.directory.canonicalize().as_ref().unwrap_or(&project.directory).display().to_string()
}

/// The builder's name for the last result of a service.
pub(super) fn tag(project: &Project, service: &str) -> String {
    format!("localhost/tepui-kept:{:.32}", hash(format!("{}/{service}", directory(project)).as_bytes()))
}

fn file(project: &Project) -> Option<PathBuf> {
    Some(std::env::home_dir()?.join(".cache/tepui/builds").join(hash(directory(project).as_bytes())))
}

/// `None` for a service without `build`.
fn recipe(project: &Project, service: &str) -> Option<Vec<String>> {
    let node = project.services.get(service)?;
    let build = node.get("build")?;
    let mut recipe = vec![node.text("image").unwrap_or_default().to_owned()];
    recipe.extend(
        ["context", "dockerfile", "target"].map(|key| build.text(key).unwrap_or_default().to_owned()),
    );
    Some(recipe)
}

/// Without a readable file nothing counts as built, which `up` then says.
fn load(project: &Project) -> Results {
    let content = file(project).and_then(|file| fs::read(file).ok()).unwrap_or_default();
    serde_json::from_slice(&content).unwrap_or_default()
}

fn save(project: &Project, results: &Results) -> anyhow::Result<()> {
    let file = file(project).context("there is no home directory")?;
    fs::create_dir_all(file.with_file_name(""))?;
    Ok(atomic_file::write(&file, serde_json::to_vec(results)?)?)
}

/// Lists builds that have got their [`tag`].
pub(super) fn remember(
    project: &Project,
    builds: &[&Build],
    builder: Builder,
    platform: Option<&String>,
    has_arguments: bool,
) {
    let time = jiff::Timestamp::now().as_second();
    let mut results = load(project);
    for build in builds {
        if let Some(recipe) = recipe(project, &build.service) {
            let result = Prebuilt {
                recipe,
                builder,
                platform: platform.cloned(),
                time,
                deployed: BTreeSet::new(),
                has_arguments,
            };
            results.insert(build.service.clone(), result);
        }
    }
    if let Err(error) = save(project, &results) {
        warn(format_args!(
            "`up` needs --build, since this build can't be noted in ~/.cache/tepui: {error:#}"
        ));
    }
}

/// What was built for the selected services since their last deploy, unless a flag says which images to use.
pub(crate) async fn undeployed(
    clients: &Clients,
    project: &Project,
    options: &Options,
) -> anyhow::Result<Results> {
    let stack = stack_name(&project.name);
    let selected = options.selection.resolve(project)?;
    let mut results = load(project);
    results.retain(|service, result| {
        // A one-off container may run the image of another service.
        (options.is_one_off || selected.contains(service.as_str()))
            && project
                .services
                .get(service)
                .is_some_and(|node| takes_prebuilt(options, node, result.has_arguments))
            && !result.deployed.contains(&stack)
            && recipe(project, service).as_ref() == Some(&result.recipe)
    });

    if !results.is_empty()
        && let Some(record) = fetch_record(clients, &stack).await?
    {
        results.retain(|_, result| !result.is_superseded(&record, &directory(project)));
    }
    Ok(results)
}

/// Notes that the selected services were deployed after their builds. Compose: a build with `--build_arg` stays in use
/// until the next one is requested.
pub(crate) fn mark_deployed(project: &Project, options: &Options) -> anyhow::Result<()> {
    let mut results = load(project);
    if results.is_empty() || options.selection.no_recreate {
        return Ok(());
    }

    let now = jiff::Timestamp::now().as_second();
    for service in options.selection.resolve(project)? {
        let Some(result) = results.get_mut(service) else { continue };
        if result.has_arguments && options.building.prebuilt.contains_key(service) {
            // Otherwise this deploy would supersede it.
            result.time = now;
        } else if !options.building.skips(service) {
            result.deployed.insert(stack_name(&project.name));
        }
    }
    save(project, &results)
}
