//! Reads the files of a stack, and decides whether they are a Compose project or native definitions.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use clap::ArgMatches;
use compose::stack::Stack;
use compose::translate::stack_name;
use compose::{Location, Node, Problem, Project};

use super::invalid;
use super::native::{self, Definitions};
use crate::commands::compose::options;
use crate::context::{CommandError, failed, usage};

const STDIN: &str = "-";
const EXTENSIONS: [&str; 3] = ["json", "yaml", "yml"];

pub(super) enum Source {
    Compose(Box<Project>),
    Native(Box<Definitions>),
}

impl Source {
    /// A stack without definitions.
    pub fn named(name: String) -> Source {
        Source::Native(Box::new(Definitions {
            stack: Stack { name, ..Stack::default() },
            ..Definitions::default()
        }))
    }

    /// The errors that were found in the files, if there are any, in place of an error about the cluster.
    pub fn prefer_own_errors(&self, error: CommandError) -> CommandError {
        match self {
            Source::Native(native) if !native.errors.is_empty() => failed(invalid(native.errors.clone())),
            _ => error,
        }
    }
}

/// The stack's name if `-p` is given without `-f`.
pub(super) fn name_without_files(matches: &ArgMatches) -> Result<Option<String>, CommandError> {
    let options = options(matches)?;
    options.name.as_ref().filter(|_| options.files.is_empty()).map(|_| name_of(&options)).transpose()
}

pub(super) fn read(matches: &ArgMatches) -> Result<Source, CommandError> {
    let mut options = options(matches)?;
    if options.stdin.is_none() && options.files.iter().any(|path| path == Path::new(STDIN)) {
        options.stdin = Some(compose::read(Path::new(STDIN)).map_err(failed)?);
    }
    let refuse = |problems| failed(invalid(problems));
    let Some(documents) = native_documents(&options).map_err(refuse)? else {
        let project = compose::load(&options).map_err(|problems| refuse(problems.0))?;
        return Ok(Source::Compose(Box::new(project)));
    };
    if !options.profiles.is_empty() || !options.env_files.is_empty() {
        return Err(usage(
            "--profile and --env_file are for Compose files; native definitions are not interpolated",
        ));
    }
    let definitions = native::read(name_of(&options)?, &documents);
    // With --prune, an empty file from a failed generator would otherwise remove the whole stack.
    if definitions.stack.objects.is_empty() && definitions.errors.is_empty() {
        return Err(failed(anyhow::anyhow!("the files define no app, pod, job or network")));
    }
    Ok(Source::Native(Box::new(definitions)))
}

/// The documents of all files; `None` if they are a Compose project.
fn native_documents(options: &compose::Options) -> Result<Option<Vec<Node>>, Vec<Problem>> {
    let is_project = |path: &PathBuf| path.is_dir() && !compose::default_files(path).is_empty();
    if options.files.is_empty() || options.files.iter().any(is_project) {
        return Ok(None);
    }
    let mut documents = Vec::new();
    let mut problems = Vec::new();
    for given in &options.files {
        let is_directory = given.is_dir();
        let paths =
            if is_directory { files_in(given).map_err(|why| vec![why])? } else { vec![given.clone()] };
        for path in paths {
            let parsed = parse(&path, options).unwrap_or_else(|mut found| {
                problems.append(&mut found);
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

fn parse(path: &Path, options: &compose::Options) -> Result<Vec<Node>, Vec<Problem>> {
    let parsed = match options.stdin.as_ref().filter(|_| path == Path::new(STDIN)) {
        Some(bytes) => compose::parse("standard input", bytes),
        None => compose::parse(&path.to_string_lossy(), &compose::read(path).map_err(|why| vec![why])?),
    };
    parsed.map_err(|problems| problems.0)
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
        Some(given) if compose::project_name(given) != given.trim().to_lowercase() => String::new(),
        Some(given) => compose::project_name(given),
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
