//! Reads the files of a stack, and decides whether they are a Compose project or native definitions.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};

use command_line::invocation::{CommandError, failed, usage};
use compose::stack::Stack;
use compose::translate::stack_name;
use compose::{Location, Node, Problem};
use stack::logic::definitions::native;
use stack::logic::planner::findings::invalid;
use stack::logic::planner::snapshot::Key;
use stack::logic::planner::source::Source;

const STDIN: &str = "-";
const EXTENSIONS: [&str; 3] = ["json", "yaml", "yml"];

/// The stack's name if `-p` is given without `-f`.
pub(crate) fn name_without_files(options: &compose::Options) -> Result<Option<String>, CommandError> {
    if options.name.is_none() || !options.files.is_empty() {
        return Ok(None);
    }
    name_of(options).map(Some)
}

/// Reads the files as native definitions, or else as a Compose project. Compose: naming `services` activates their profiles.
pub(crate) fn read(mut options: compose::Options, services: &[String]) -> Result<Source, CommandError> {
    // Like standard input, the pipe of `-f <(...)` can be read only once, and has no directory to name the stack.
    let is_pipe = |path: &PathBuf| path.metadata().is_ok_and(|file| file.file_type().is_fifo());
    let stdin = options.files.iter().position(|path| path == Path::new(STDIN));
    if options.stdin.is_none()
        && let Some(index) = stdin.or_else(|| options.files.iter().position(is_pipe))
    {
        let path = std::mem::replace(&mut options.files[index], STDIN.into());
        options.stdin = Some(compose::read(&path).map_err(failed)?);
    }

    let refuse = |problems| failed(invalid(problems));
    let Some(documents) = native_documents(&options).map_err(refuse)? else {
        options.services = services.to_vec();
        let mut project = compose::load(&options).map_err(|problems| refuse(problems.0))?;
        if project.services.is_empty() {
            let advice = if project.disabled.is_empty() { "" } else { " without a profile; give --profile" };
            return Err(failed(anyhow::anyhow!("the files define no service{advice}")));
        }

        compose::traefik::stand_in(&mut project);
        return Ok(Source::Compose(Box::new(project)));
    };

    if !options.profiles.is_empty() || !options.env_files.is_empty() {
        return Err(usage(
            "--profile and --env_file are for Compose files; native definitions are not interpolated",
        ));
    }

    let mut definitions = native::read(name_of(&options)?, &documents);
    definitions.files = options.files;
    // With --prune, an empty file from a failed generator would otherwise remove the whole stack.
    if definitions.stack.objects.is_empty() && definitions.errors.is_empty() {
        return Err(failed(anyhow::anyhow!("the files define no app, pod, job or network")));
    }
    Ok(Source::Native(Box::new(definitions)))
}

/// Like [`read`], for a command that takes only a Compose project.
pub(crate) fn read_project(
    options: compose::Options,
    services: &[String],
) -> Result<compose::Project, CommandError> {
    match read(options, services)? {
        Source::Compose(project) => Ok(*project),
        _ => Err(usage("the files are not a Compose project")),
    }
}

/// The errors that were found in the files, if there are any, in place of an error about the cluster.
pub(crate) fn prefer_own_errors(source: &Source, error: CommandError) -> CommandError {
    match source {
        Source::Native(native) if !native.errors.is_empty() => failed(invalid(native.errors.clone())),
        _ => error,
    }
}

/// The documents of all files; `None` if they are a Compose project.
fn native_documents(options: &compose::Options) -> Result<Option<Vec<Node>>, Vec<Problem>> {
    let is_project = |path: &PathBuf| path.is_dir() && !compose::default_files(path).is_empty();
    if options.files.is_empty() || options.files.iter().any(is_project) {
        return Ok(None);
    }

    let mut documents = Vec::new();
    let mut problems = Vec::new();
    for argument in &options.files {
        let is_directory = argument.is_dir();
        let paths =
            if is_directory { files_in(argument).map_err(|why| vec![why])? } else { vec![argument.clone()] };
        for path in paths {
            let parsed = parse(&path, options).unwrap_or_else(|mut file_problems| {
                problems.append(&mut file_problems);
                Vec::new()
            });
            match parsed.iter().find(|document| compose::is_compose(document)) {
                Some(_) if !is_directory => return Ok(None),
                Some(document) => problems.push(
                    document
                        .at
                        .problem("a Compose file without a default name must be given with its own -f"),
                ),
                None => documents.extend(parsed),
            }
        }
    }

    if problems.is_empty() { Ok(Some(documents)) } else { Err(problems) }
}

/// Parses the documents of one file, or of the buffered standard input for `-`. An empty file is an error.
fn parse(path: &Path, options: &compose::Options) -> Result<Vec<Node>, Vec<Problem>> {
    let (name, bytes) = match &options.stdin {
        Some(bytes) if path == Path::new(STDIN) => ("standard input".into(), bytes.clone()),
        _ => (path.to_string_lossy(), compose::read(path).map_err(|why| vec![why])?),
    };
    // A failed generator leaves an empty file, and --prune would remove what it was to define.
    if bytes.trim_ascii().is_empty() {
        return Err(vec![Location::file(&name).problem("the file is empty")]);
    }
    compose::parse(&name, &bytes).map_err(|problems| problems.0)
}

/// The objects in the files beside the given ones, each with its file. They are other parts of the stack, unless the
/// file also defines one of the given objects: then it is another version.
pub(crate) fn defined_beside(given_paths: &[PathBuf], stack: &Stack) -> BTreeMap<Key, PathBuf> {
    let given_keys: BTreeSet<Key> = stack.objects.iter().map(Key::of).collect();
    let files = given_paths.iter().filter(|path| *path != Path::new(STDIN) && path.is_file());
    let directories: BTreeSet<PathBuf> = files.map(|path| path.with_file_name(".")).collect();
    let paths = directories.iter().flat_map(|directory| files_in(directory).unwrap_or_default());
    let mut files_by_key = BTreeMap::new();
    for path in paths.filter(|path| path.is_file()) {
        let documents = parse(&path, &compose::Options::default()).unwrap_or_default();
        let keys: BTreeSet<Key> =
            native::read(String::new(), &documents).stack.objects.iter().map(Key::of).collect();
        if keys.is_disjoint(&given_keys) {
            // Collecting the components removes the inner `.` that `with_file_name` has added.
            files_by_key.extend(keys.into_iter().map(|key| (key, path.components().collect())));
        }
    }
    files_by_key
}

/// The definitions directly in a directory, without hidden files, sorted by name.
fn files_in(directory: &Path) -> Result<Vec<PathBuf>, Problem> {
    let entries =
        std::fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<PathBuf> = entries.map_err(|error| {
        Location::file(&directory.to_string_lossy()).problem(format!("can't be read: {error}"))
    })?;
    paths.retain(|path| {
        let extension = path.extension().unwrap_or_default();
        let is_hidden = path.file_name().unwrap_or_default().as_encoded_bytes().starts_with(b".");
        EXTENSIONS.iter().any(|known| extension.eq_ignore_ascii_case(known)) && !is_hidden && !path.is_dir()
    });
    paths.sort();
    Ok(paths)
}

/// The name in `-p`, or else that of the first file's directory.
fn name_of(options: &compose::Options) -> Result<String, CommandError> {
    let name = match &options.name {
        Some(requested) => {
            let requested = requested.trim().to_lowercase();
            let is_valid =
                requested.split('/').all(|part| !part.is_empty() && compose::project_name(part) == part);
            if is_valid { requested } else { String::new() }
        }
        None => {
            let first = options.directory.join(options.files.first().cloned().unwrap_or_default());
            let directory = if first.is_dir() { &first } else { first.parent().unwrap_or(&first) };
            // Only a path that ends with `..` is resolved: the target of a symlink may change with each release.
            let name = directory.file_name().map(OsStr::to_owned);
            let name = name.or_else(|| Some(directory.canonicalize().ok()?.file_name()?.to_owned()));
            compose::project_name(&name.unwrap_or_default().to_string_lossy())
        }
    };
    if name.is_empty() {
        return Err(usage("the stack needs a name of letters, digits, '-' and '_'; give one with -p"));
    }
    Ok(stack_name(&name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sibling_stack_files_are_found_but_alternative_versions_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let files = [("web.yaml", "id: web"), ("db.yaml", "id: db"), ("old.yaml", "[{id: web}, {id: old}]")];
        for (name, text) in files {
            std::fs::write(directory.path().join(name), text).unwrap();
        }
        let given = native::read("shop".to_owned(), &compose::parse("web.yaml", b"id: web").unwrap());

        let found = defined_beside(&[directory.path().join("web.yaml")], &given.stack);

        assert_eq!(found.keys().map(ToString::to_string).collect::<Vec<_>>(), ["app /db"]);
    }
}
