//! Loads a project: finds its files, variables and name, and merges the files with those that they include.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::check::{Checker, Scope};
use crate::files::{STDIN, clean, default_files};
use crate::interpolate::{Variables, interpolate};
use crate::merge::{add_included, merge, settle};
use crate::node::Tag;
use crate::problem::{MAX_DEPTH, Report, quote};
use crate::source::Source;
use crate::{
    Location, Node, OneOff, Problems, Project, Value, extends, normalize, schema, template, validate,
};

/// Limit of included files. A file counts each time it is included.
const MAX_INCLUDES: usize = 1000;
const PROJECT_NAME: &str = "COMPOSE_PROJECT_NAME";

/// What selects a project: the command line and the environment.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The current directory, absolute.
    pub directory: PathBuf,
    /// Files, directories with default files, or `-`. If empty: `COMPOSE_FILE`, or else the default files of the current
    /// directory or of the nearest parent that has some.
    pub files: Vec<PathBuf>,
    /// The base of relative paths, `.env` and the default name, instead of the first file's directory. The search for
    /// default files begins there.
    pub project_directory: Option<PathBuf>,
    /// The additions of `compose run`.
    pub one_off: Option<OneOff>,
    /// The content of `-`, if the caller has already read it.
    pub stdin: Option<Vec<u8>>,
    /// The project's name, instead of the one in the files.
    pub name: Option<String>,
    /// The active profiles. If empty: `COMPOSE_PROFILES`.
    pub profiles: Vec<String>,
    /// The services that the command names. Compose: that activates their profiles.
    pub services: Vec<String>,
    /// Files with variables, instead of `.env`.
    pub env_files: Vec<PathBuf>,
    /// Whether the command starts nothing from these files. Then a service's `env_file` may be missing, and included
    /// projects may define the same name differently.
    pub starts_nothing: bool,
    /// Whether the files are only merged, for [`Project::to_template`]. The result can't be translated.
    pub keeps_variables: bool,
    /// The shell's variables.
    pub environment: BTreeMap<String, String>,
}

/// Loads and validates a project.
///
/// # Errors
/// All errors of its files, sorted by file and line.
pub fn load(options: &Options) -> Result<Project, Problems> {
    let mut report = Report::default();
    if options.keeps_variables {
        report.placeholders = Some(BTreeMap::new());
    }
    let source = Source { options, report, variable_files: Vec::new() };
    let mut loader = Loader { source, chain: Vec::new(), includes: 0, inherited: Variables::new() };
    let mut project = loader.project().unwrap_or_default();
    project.placeholders = loader.source.report.placeholders.take().unwrap_or_default();
    project.notes = loader.source.report.notes.iter().cloned().collect();
    project.hazards = std::mem::take(&mut loader.source.report.hazards);
    project.warnings = loader.source.report.finish()?;
    Ok(project)
}

/// Derives a project's name from a text such as a directory's name: lower-case letters, digits, `_` and `-`.
pub fn project_name(text: &str) -> String {
    let mut name = text.to_ascii_lowercase();
    name.retain(|c| c.is_ascii_alphanumeric() || c == '_' || c == '-');
    name.trim_start_matches(['_', '-']).to_owned()
}

/// The items of a variable that holds a list.
fn split<'a>(variables: &'a Variables, name: &str, separator: &str) -> Vec<&'a str> {
    let value = variables.get(name).map_or("", String::as_str);
    value.split(separator).map(str::trim).filter(|item| !item.is_empty()).collect()
}

/// The paths in `COMPOSE_FILE`.
fn files_named_by(variables: &Variables) -> Vec<PathBuf> {
    let separator = variables.get("COMPOSE_PATH_SEPARATOR").filter(|separator| !separator.is_empty());
    let paths = split(variables, "COMPOSE_FILE", separator.map_or(":", String::as_str));
    paths.into_iter().map(PathBuf::from).collect()
}

struct Loader<'a> {
    source: Source<'a>,
    /// The files whose includes are being loaded.
    chain: Vec<PathBuf>,
    includes: usize,
    /// The variables that the secrets and configs of included projects name.
    inherited: Variables,
}

impl Loader<'_> {
    /// Runs all steps of loading. Errors go to the report; `None` only if no Compose file was found.
    fn project(&mut self) -> Option<Project> {
        let options = self.source.options;
        let mut variables = options.environment.clone();
        // Files often use `$PWD`, which sudo and service managers don't set.
        variables.entry("PWD".to_owned()).or_insert_with(|| options.directory.to_string_lossy().into_owned());

        let given_directory =
            options.project_directory.as_ref().map(|path| clean(&options.directory.join(path)));
        if let Some(path) = given_directory.as_ref().filter(|path| !path.is_dir()) {
            let message = format!("--project_directory: {} is not a directory", path.display());
            self.source.report.abandon(Location::default().problem(message));
            return None;
        }

        let start = given_directory.as_deref().unwrap_or(&options.directory);
        let mut requested_files = options.files.clone();
        if requested_files.is_empty() {
            // The variables of that directory can name the files.
            variables = self.variables(&variables, start);
            requested_files = files_named_by(&variables);
        }

        let paths = self.find_files(&requested_files, start)?;
        let directory = paths.iter().find(|path| path.is_absolute()).and_then(|path| path.parent());
        let directory = given_directory.as_deref().or(directory).unwrap_or(start);
        // Read the variables of the project's directory, unless that has happened above.
        if !options.files.is_empty() || directory != start {
            variables = self.variables(&variables, directory);
        }

        let recorder = &mut self.source.report.recorder;
        directory.clone_into(&mut recorder.directory);
        recorder.inputs.files = paths.iter().map(|path| recorder.name_of(path)).collect();

        let files: Vec<Vec<Node>> =
            paths.iter().map(|path| self.source.documents(path, &Location::default())).collect();
        let name = self.name(&files, &variables, directory);
        variables.insert(PROJECT_NAME.to_owned(), name.replace('/', "-"));
        let mut model = Node::default();
        for (path, documents) in paths.iter().zip(files) {
            self.add_file(&mut model, path, documents, Scope { directory, variables: &variables });
        }
        settle("", &mut model);
        if let Some(one_off) = &options.one_off {
            // Compose: these paths are relative to the current directory.
            let scope = Scope { directory: &options.directory, variables: &variables };
            one_off.add_to(
                &mut model,
                &name,
                &mut Checker { scope, report: &mut self.source.report, keys: Vec::new() },
            );
        }
        if model.entry("services").is_none() && !self.source.report.is_incomplete {
            self.source.report.error(self.source.locate(&paths[0]).problem("the file defines no services"));
        }

        let mut project = Project { name, directory: directory.to_owned(), ..Project::default() };
        if options.keeps_variables {
            template::fill(&mut project, model);
            project.environment = variables;
        } else {
            self.fill_and_validate(&mut project, model, variables);
        }
        project.inputs = std::mem::take(&mut self.source.report.recorder.inputs);
        Some(project)
    }

    /// Fills a project from its merged files.
    fn fill_and_validate(&mut self, project: &mut Project, model: Node, variables: Variables) {
        let options = self.source.options;
        let mut profiles: Vec<&str> = options.profiles.iter().map(String::as_str).collect();
        if profiles.is_empty() {
            // Compose: without any profile, the one with the empty name is active.
            let listed = variables.get("COMPOSE_PROFILES").map_or("", String::as_str);
            profiles = listed.split(',').map(str::trim).collect();
        }
        normalize::fill(project, model, &profiles, &variables, &mut self.source);
        let recorder = &mut self.source.report.recorder;
        recorder.inputs.env_files =
            self.source.variable_files.iter().map(|path| recorder.name_of(path)).collect();
        project.secret_files.extend(self.source.variable_files.drain(..));
        project.environment = std::mem::take(&mut self.inherited);
        project.environment.extend(variables);
        normalize::note_build_secrets(project, &mut self.source.report);
        if !self.source.report.is_incomplete {
            validate::validate(project, &mut self.source.report);
            if !options.keeps_variables {
                crate::pre_start::expand(project, &mut self.source.report);
            }
        }
        crate::sharing::inherit_mounts(project);
    }

    /// Adds the variables of `--env-file`, or else of a directory's `.env`.
    fn variables(&mut self, outer: &Variables, directory: &Path) -> Variables {
        let options = self.source.options;
        let mut paths = options.env_files.clone();
        if paths.is_empty() {
            paths = split(&options.environment, "COMPOSE_ENV_FILES", ",")
                .into_iter()
                .map(PathBuf::from)
                .collect();
        }
        let is_disabled = matches!(split(outer, "COMPOSE_DISABLE_ENV_FILE", ",")[..], ["1" | "true"]);
        if paths.is_empty() && !is_disabled {
            return self.source.with_dotenv(outer, directory);
        }
        let paths: Vec<PathBuf> = paths.iter().map(|path| options.directory.join(path)).collect();
        self.source.with_env_files(outer, &paths, &Node::default())
    }

    /// The absolute paths of the project's files; at least one. Default files are searched from `start` upwards.
    fn find_files(&mut self, requested_files: &[PathBuf], start: &Path) -> Option<Vec<PathBuf>> {
        let current_dir = &self.source.options.directory;
        if requested_files.is_empty() {
            let nearest = start.ancestors().map(default_files).find(|files| !files.is_empty());
            if nearest.is_none() {
                self.report_no_default_file(start);
            }
            return nearest;
        }

        let mut paths = Vec::new();
        for path in requested_files {
            let absolute = clean(&current_dir.join(path));
            if path == Path::new(STDIN) {
                paths.push(path.clone());
            } else if absolute.is_dir() {
                let files = default_files(&absolute);
                if files.is_empty() {
                    self.report_no_default_file(&absolute);
                    return None;
                }
                paths.extend(files);
            } else {
                paths.push(absolute);
            }
        }
        Some(paths)
    }

    fn report_no_default_file(&mut self, directory: &Path) {
        let message =
            format!("{} has no compose.yaml or docker-compose.yml; name a file with -f", directory.display());
        self.source.report.abandon(Location::default().problem(message));
    }

    /// The project's name: from `-p` or `COMPOSE_PROJECT_NAME`, else the last `name` in the files, else the directory's name.
    fn name(&mut self, files: &[Vec<Node>], variables: &Variables, directory: &Path) -> String {
        let report = &mut self.source.report;
        let explicit_name =
            self.source.options.name.as_ref().or(variables.get(PROJECT_NAME)).filter(|name| !name.is_empty());
        if let Some(name) = explicit_name {
            // `tepui apply -p shop/blog` puts a stack into the group of a team.
            if name.split('/').any(|part| part.is_empty() || project_name(part) != part) {
                let rule = "use lower-case letters, digits, dashes and underscores, and start with a letter or digit";
                report.error(
                    Location::default().problem(format!("invalid project name {}: {rule}", quote(name))),
                );
            }
            return name.clone();
        }

        let mut name_node =
            files.iter().flatten().filter_map(|document| document.get("name")).next_back().cloned();
        if let Some(node) = &mut name_node {
            report.at_keys(vec!["name".to_owned()], |report| interpolate(node, variables, report));
        }

        let written = name_node.as_ref().and_then(Node::scalar).unwrap_or_default();
        let mut name = project_name(&written);
        // Compose drops the slash too, but here it looks like the path of a team's stack.
        if let Some(node) = name_node
            && written.contains('/')
        {
            report.warn(node.at.problem(format!(
                "name: the project is {}, since this key loses its slashes; for the stack {}, give -p or {PROJECT_NAME}",
                quote(&name),
                quote(&written)
            )));
        }
        if name.is_empty() {
            name = project_name(&directory.file_name().unwrap_or_default().to_string_lossy());
        }
        if name.is_empty() {
            let message =
                format!("no project name can be derived from {}; give one with -p", directory.display());
            report.error(Location::default().problem(message));
        }
        name
    }

    /// Merges the documents of a file into `model`.
    fn add_file(&mut self, model: &mut Node, path: &Path, documents: Vec<Node>, scope: Scope<'_>) {
        self.chain.push(path.canonicalize().unwrap_or_else(|_| path.to_owned()));
        for mut document in documents {
            let report = &mut self.source.report;
            interpolate(&mut document, scope.variables, report);
            Checker { scope, report, keys: Vec::new() }.check(&mut document, &schema::FILE);
            let is_invalid = |node: &Node| node.tag == Tag::Invalid;
            report.is_incomplete |=
                is_invalid(&document) || document.entries().any(|(_, section)| is_invalid(section));

            // Compose: a file can override and extend the services that it includes.
            let mut merged = Node::default();
            for entry in document.remove("include").unwrap_or_default().items() {
                let recorder = &self.source.report.recorder;
                let outer_scope = recorder.scope.clone();
                let outer_origins = recorder.origins.clone();
                let included = self.include(entry, scope);
                self.source.report.recorder.scope = outer_scope;
                self.source.report.recorder.origins = outer_origins;

                let Some(included) = included else {
                    self.source.report.is_incomplete |= entry.tag != Tag::Reset;
                    continue;
                };
                let conflicts = add_included(&mut merged, included, entry);
                if !self.source.options.starts_nothing {
                    conflicts.into_iter().for_each(|conflict| self.source.report.error(conflict));
                }
            }
            merge("", &mut merged, document);
            if let Some(Node { value: Value::Map(services), .. }) = merged.entry_mut("services") {
                extends::resolve(services, scope.variables, &mut self.source);
            }
            merge("", model, merged);
        }
        self.chain.pop();
    }

    /// Loads an item of `include`, a project with its own directory and variables.
    fn include(&mut self, entry: &Node, outer: Scope<'_>) -> Option<Node> {
        let paths_at = |key: &str| -> Option<Vec<PathBuf>> {
            entry.list(key).iter().map(|path| path.as_str().map(PathBuf::from)).collect()
        };
        let paths = paths_at("path")?;
        let directory = entry.text("project_directory").map(Path::new).or(paths.first()?.parent())?;
        self.source.report.recorder.scope = self.source.report.recorder.name_of(paths.first()?);
        let variables = match paths_at("env_file")?.as_slice() {
            [] => self.source.with_dotenv(outer.variables, directory),
            env_files => self.source.with_env_files(outer.variables, env_files, entry),
        };

        let mut model = Node::default();
        for path in &paths {
            self.admit(path, &entry.at)?;
            let documents = self.source.documents(path, &entry.at);
            self.add_file(&mut model, path, documents, Scope { directory, variables: &variables });
        }
        settle("", &mut model);
        if let Some(services) = model.entry_mut("services") {
            services.for_children(&mut |service| normalize::add_build_context(service, directory));
        }

        for (_, resource) in model.map("secrets").chain(model.map("configs")) {
            let variable = resource.text("environment").and_then(|name| variables.get_key_value(name));
            if let Some((name, value)) = variable
                && self
                    .inherited
                    .insert(name.clone(), value.clone())
                    .is_some_and(|previous| previous != *value)
            {
                let message =
                    format!("the variable {name} has another value in another included project; rename one");
                self.source.report.error(resource.at.problem(message));
            }
        }
        Some(model)
    }

    /// Refuses an included file that closes a cycle or exceeds a limit.
    fn admit(&mut self, path: &Path, at: &Location) -> Option<()> {
        self.includes += 1;
        let canonical = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        if let Some(start) = self.chain.iter().position(|other| *other == canonical) {
            let cycle = self.chain[start..].iter().chain([&canonical]);
            let names: Vec<String> = cycle.map(|path| self.source.locate(path).to_string()).collect();
            self.source.report.stop(at.problem(format!("include forms a cycle: {}", names.join(" -> "))));
        } else if self.chain.len() > MAX_DEPTH || self.includes > MAX_INCLUDES {
            let message =
                format!("too many includes: the limits are {MAX_INCLUDES} files and {MAX_DEPTH} levels");
            self.source.report.stop(at.problem(message));
        }
        (!self.source.report.is_stopped()).then_some(())
    }
}
