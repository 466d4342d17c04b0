//! Decides which images a command makes: the builds of its services, and their large directories.

use std::collections::{BTreeMap, BTreeSet};

use compose::build::{Build, LargeDirectory};
use compose::stack::Stack;
use compose::translate::ids;
use compose::{Location, Node, Project};
use model::cluster_images;
use model::image_pull::digest_for;
use model::stacks::StackRecord;
use serde::{Deserialize, Serialize};

use crate::logic::planner::agents::AgentState;
use crate::logic::planner::findings::Findings;
use crate::logic::planner::options::Options;

/// By how many seconds a deploy from the same directory may follow a build without superseding it. The master's clock
/// may be ahead, and a script may deploy the services one by one.
const OWN_DEPLOY_SECONDS: f64 = 3600.0;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Builder {
    Docker,
    Podman,
    Buildah,
}

impl Builder {
    pub const ALL: [Builder; 3] = [Builder::Docker, Builder::Podman, Builder::Buildah];

    pub fn name(self) -> &'static str {
        match self {
            Builder::Docker => "docker",
            Builder::Podman => "podman",
            Builder::Buildah => "buildah",
        }
    }
}

/// What `compose build` has made for a service.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Prebuilt {
    /// The service's image, context, Dockerfile and target. Other Compose files in the directory may have others.
    pub recipe: Vec<String>,
    pub builder: Builder,
    /// `None` for the builder's own.
    pub platform: Option<String>,
    /// In seconds since the epoch.
    pub time: i64,
    /// The stacks to which this directory has deployed the service since.
    pub deployed: BTreeSet<String>,
    /// Whether it was built with `--build_arg`, so that `up` can't repeat the build.
    #[serde(default)]
    pub has_arguments: bool,
}

impl Prebuilt {
    /// Whether another checkout or a rollback has deployed the stack since.
    pub fn is_superseded(&self, record: &StackRecord, directory: &str) -> bool {
        let is_own = record.origin.directory == directory && record.settings.rollback_target.is_none();
        let limit = self.time as f64 + if is_own { OWN_DEPLOY_SECONDS } else { 1.0 };
        record.history().any(|result| result.release.is_some() && result.time > limit)
    }
}

/// The values of [`BuildFlags`](commands::stack::BuildFlags), and what has been made with them.
#[derive(Clone, Debug, Default)]
pub struct Building {
    /// `--build` or `--no_build`.
    pub is_wanted: Option<bool>,
    pub builder: Option<Builder>,
    pub arguments: Vec<String>,
    /// The inner value is none for the servers' registry.
    pub registry: Option<Option<String>>,
    /// The earlier results that this command deploys, by service.
    pub prebuilt: BTreeMap<String, Prebuilt>,
    /// Whether the results are kept for a later command.
    pub keeps_results: bool,
    /// See [`Prebuilt::has_arguments`].
    pub has_arguments: bool,
    /// The new images by repository, once they are made.
    pub made: Option<BTreeMap<String, String>>,
}

impl Building {
    /// Whether the command may still start a build.
    pub fn is_allowed(&self) -> bool {
        self.is_wanted != Some(false) && self.made.is_none()
    }

    /// Whether a service keeps its deployed image, because of `--no_build`.
    pub fn skips(&self, service: &str) -> bool {
        self.is_wanted == Some(false) && !self.prebuilt.contains_key(service)
    }
}

/// Whether a command takes the result of `compose build` for a service, if there is one.
pub fn takes_prebuilt(options: &Options, service: &Node, has_arguments: bool) -> bool {
    let is_pullable = service.text("image").is_some() && service.text("pull_policy") != Some("build");
    match options.building.is_wanted {
        _ if is_pullable && options.pull => false,
        Some(true) => false,
        // Compose: `up --no-build` runs the last build. Its `run` has no such flag, and here that means the deployed code.
        Some(false) => !options.is_one_off,
        None => is_pullable || has_arguments || options.is_one_off,
    }
}

/// Whether a service's image may not be in its registry yet.
pub fn is_pending(stack: &Stack, options: &Options, service: &str) -> bool {
    let is_unpushed = |build: &Build| {
        options.is_dry_run
            || options.building.made.as_ref().is_none_or(|made| !made.contains_key(&build.repository))
    };
    stack.builds.iter().any(|build| {
        build.users.contains(service) && !options.building.skips(&build.service) && is_unpushed(build)
    })
}

/// The images that a command makes.
#[derive(Default)]
pub struct Work {
    pub builds: Vec<Build>,
    pub directories: Vec<LargeDirectory>,
    /// The platforms of the agents.
    pub platforms: BTreeSet<String>,
}

impl Work {
    /// Selects what the command's services need, and reports what stands in the way.
    pub fn select(
        stack: &Stack,
        project: &Project,
        options: &Options,
        agents: &[AgentState],
        findings: &mut Findings,
    ) -> anyhow::Result<Work> {
        let selected = options.selection.resolve(project)?;
        if options.building.is_wanted.is_none() && !options.is_one_off {
            note_unbuilt(stack, project, &selected, findings);
        }
        if options.building.is_wanted == Some(false) && !options.is_one_off {
            note_mixed_builds(stack, findings);
        }

        let platforms = agents.iter().filter_map(|state| state.platform.clone());
        let mut work =
            Work { platforms: platforms.filter(|name| !name.is_empty()).collect(), ..Work::default() };
        let directories =
            stack.large_directories.iter().filter(|directory| selected.contains(directory.service.as_str()));
        work.directories.extend(directories.cloned());

        for build in stack
            .builds
            .iter()
            .filter(|build| build.users.iter().any(|user| selected.contains(user.as_str())))
        {
            let problem = |text: &str| build.location.problem(format!("service {}: {text}", build.service));
            let is_for_agents = build.inputs.platform.is_none();
            let agents = Vec::from_iter(work.platforms.iter().cloned()).join(" and ");
            // `Some(false)` is `--no_build`, and `None` means that neither it nor `--build` was given.
            match options.building.is_wanted {
                _ if options.building.skips(&build.service) => {}
                build_flag if options.is_dry_run && options.settings.build_registry.is_some() => {
                    let list = if build_flag.is_some() && options.is_diff {
                        &mut findings.errors
                    } else {
                        &mut findings.notes
                    };
                    list.push(problem("its sources can't be compared: in an outside registry, only a push yields the digest"));
                }
                None | Some(false) if options.is_dry_run => {
                    findings.notes.push(problem("its sources were not compared; --build does that"));
                }
                _ if is_for_agents && work.platforms.len() > 1 => {
                    findings.errors.push(problem(&format!(
                        "the agents are {agents}; set platform, and a placement constraint for agents of that platform"
                    )));
                }
                _ if is_for_agents
                    && !work.platforms.iter().all(|platform| build.is_allowed_on(platform)) =>
                {
                    findings.errors.push(problem(&format!(
                        "build.platforms lacks the agents' platform, {agents}; add it"
                    )));
                }
                _ => work.builds.push(build.clone()),
            }
        }

        Ok(work)
    }

    pub fn is_empty(&self) -> bool {
        self.builds.is_empty() && self.directories.is_empty()
    }

    /// Whether any image goes to the servers' registry.
    pub fn needs_servers(&self) -> bool {
        !self.directories.is_empty()
            || self.builds.iter().any(|build| cluster_images::split(&build.repository).is_some())
    }

    /// Groups the builds that have the same inputs, in the order of each group's first.
    pub fn shared_builds(&self, building: &Building) -> Vec<Vec<&Build>> {
        let built_at = |build: &Build| building.prebuilt.get(&build.service).map(|earlier| earlier.time);
        let mut groups: Vec<Vec<&Build>> = Vec::new();
        for build in &self.builds {
            match groups
                .iter_mut()
                .find(|group| group[0].inputs == build.inputs && built_at(group[0]) == built_at(build))
            {
                Some(group) => group.push(build),
                None => groups.push(vec![build]),
            }
        }
        groups
    }
}

/// Names the selected services that have `build`, but run their `image`.
fn note_unbuilt(stack: &Stack, project: &Project, selected: &BTreeSet<&str>, findings: &mut Findings) {
    let mut unbuilt = Vec::new();
    for (name, node) in &project.services {
        if node.get("build").is_some()
            && selected.contains(name.as_str())
            && let Some(image) = node.text("image")
        {
            let service_ids = ids(&stack.name, name);
            let object = stack.objects.iter().find(|object| service_ids.contains(&object.id));
            let planned = object.map_or("", |object| object.definition.image());
            let is_built = stack.builds.iter().any(|build| build.service == *name);
            if !is_built && (planned == image || digest_for(image, planned).is_some()) {
                unbuilt.push(name.as_str());
            }
        }
    }

    if !unbuilt.is_empty() {
        let text = format!(
            "{}: not built, since `image` is set too; --build deploys the sources",
            unbuilt.join(", ")
        );
        findings.notes.push(Location::default().problem(text));
    }
}

/// Names the services that share a build but keep different results of it, as after an interrupted deploy.
fn note_mixed_builds(stack: &Stack, findings: &mut Findings) {
    let images: BTreeMap<&String, &str> =
        stack.objects.iter().map(|object| (&object.id, object.definition.image())).collect();
    let digest = |service: &str| {
        let image = ids(&stack.name, service).iter().find_map(|id| images.get(id).copied())?;
        image.split_once('@').map(|(_, digest)| digest)
    };

    let work = Work { builds: stack.builds.clone(), ..Work::default() };
    for group in work.shared_builds(&Building::default()) {
        let users: BTreeSet<&str> = group.iter().flat_map(|build| &build.users).map(String::as_str).collect();
        let digests: BTreeSet<&str> = users.iter().copied().filter_map(digest).collect();
        if digests.len() > 1 {
            findings.notes.push(Location::default().problem(format!(
                "{}: they keep different builds of the same sources; deploy without --no_build to give them the same code",
                Vec::from_iter(users).join(", ")
            )));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn different_results_of_one_build_are_named() {
        for (context, digest, count) in [("/shop", 6, 1), ("/shop", 7, 0), ("/other", 6, 0)] {
            let mut stack = crate::fixtures::stack(json!([
                {"id": "/shop/web", "container": {"docker": {"image": "web@sha256:7"}}},
                {"name": "shop-report", "container": {"image": format!("report@sha256:{digest}")}},
            ]));
            for (service, context) in [("web", "/shop"), ("report", context)] {
                let mut build = Build { users: [service.to_owned()].into(), ..Build::default() };
                context.clone_into(&mut build.inputs.context);
                stack.builds.push(build);
            }

            let mut findings = Findings::default();
            note_mixed_builds(&stack, &mut findings);
            assert_eq!(findings.notes.len(), count, "{context} {digest}");
        }
    }

    #[test]
    fn flags_decide_whether_an_earlier_build_is_deployed() {
        let services =
            compose::parse("services", b"[{}, {image: a}, {image: a, pull_policy: build}]").unwrap();
        for (is_wanted, pull, is_one_off, expected) in [
            (None, false, false, [false, true, false]),
            (None, true, false, [false; 3]),
            (None, false, true, [true; 3]),
            (Some(true), false, false, [false; 3]),
            (Some(false), false, false, [true; 3]),
            (Some(false), true, false, [true, false, true]),
            (Some(false), false, true, [false; 3]),
        ] {
            let building = Building { is_wanted, ..Building::default() };
            let options = Options { pull, building, is_one_off, ..Options::default() };
            let taken: Vec<bool> =
                services[0].items().iter().map(|node| takes_prebuilt(&options, node, false)).collect();
            assert_eq!(taken, expected, "{is_wanted:?} {pull} {is_one_off}");
        }
    }

    #[test]
    fn a_build_with_arguments_is_deployed_unless_a_new_one_is_requested() {
        let service = compose::parse("service", b"{build: .}").unwrap().remove(0);
        for (is_wanted, expected) in [(None, true), (Some(true), false)] {
            let options =
                Options { building: Building { is_wanted, ..Building::default() }, ..Options::default() };
            assert_eq!(takes_prebuilt(&options, &service, true), expected);
        }
    }

    #[test]
    fn a_later_deploy_from_elsewhere_supersedes_a_build() {
        let built = json!({"recipe": [], "builder": "docker", "time": 100, "deployed": []});
        let built: Prebuilt = serde_json::from_value(built).unwrap();
        for (directory, time, expected) in
            [("/other", 90, false), ("/other", 110, true), ("/shop", 110, false), ("/shop", 9000, true)]
        {
            let record =
                json!({"origin": {"directory": directory}, "last_result": {"time": time, "release": 1}});
            assert_eq!(built.is_superseded(&client::view(&record), "/shop"), expected, "{record}");
        }
    }
}
