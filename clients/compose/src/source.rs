//! The loader's access to files: each is read within the project's limits, and failures are reported where it is named.

use std::path::{Path, PathBuf};

use crate::dotenv::{EnvFile, EnvFiles};
use crate::files::STDIN;
use crate::interpolate::Variables;
use crate::problem::Report;
use crate::{Location, Node, Options, files, version_1, yaml};

/// Reads the files of one project.
pub(crate) struct Source<'a> {
    pub options: &'a Options,
    pub report: Report,
    /// The files from which variables for interpolation were read.
    pub variable_files: Vec<PathBuf>,
}

impl Source<'_> {
    /// A file's name for messages: relative if it is in the current directory.
    pub fn locate(&self, path: &Path) -> Location {
        let path = path.strip_prefix(&self.options.directory).unwrap_or(path);
        Location::file(&if path == Path::new(STDIN) { "stdin".into() } else { path.to_string_lossy() })
    }

    /// The content of a file; `None` if loading has stopped, or after an error, which is reported at `referrer`.
    fn read(&mut self, path: &Path, referrer: &Location) -> Option<Vec<u8>> {
        if self.report.is_stopped() {
            return None;
        }
        match &self.options.stdin {
            Some(bytes) if path == Path::new(STDIN) => Some(bytes.clone()),
            _ => files::read(path)
                .map_err(|problem| self.report.abandon(referrer.problem(problem.message)))
                .ok(),
        }
    }

    /// The documents of a Compose file; none if it is unusable.
    pub fn documents(&mut self, path: &Path, referrer: &Location) -> Vec<Node> {
        let file = self.locate(path);
        let parsed = self
            .read(path, referrer)
            .and_then(|bytes| yaml::parse_documents(&file, &bytes, &mut self.report));
        let mut documents = parsed.unwrap_or_default();
        for document in &mut documents {
            version_1::upgrade(document, &mut self.report);
        }
        documents
    }

    /// Adds the variables of an env file. `entry` is the item that names it, and may have a `format`.
    pub fn env_file(&mut self, path: &Path, entry: &Node, outer: &[&Variables], env_files: &mut EnvFiles) {
        if let Some(bytes) = self.read(path, &entry.at) {
            let file =
                EnvFile { at: self.locate(path), bytes: &bytes, is_raw: entry.get("format").is_some() };
            env_files.add(&file, outer, &mut self.report);
        }
    }

    /// Returns `outer` with the variables of env files added. Those of `outer` win.
    pub fn with_env_files(&mut self, outer: &Variables, paths: &[PathBuf], entry: &Node) -> Variables {
        let mut env_files = EnvFiles::default();
        for path in paths {
            self.variable_files.push(files::clean(path));
            let earlier = env_files.values.clone();
            self.env_file(path, entry, &[outer], &mut env_files);

            for (name, value) in &env_files.values {
                if !outer.contains_key(name) && earlier.get(name) != Some(value) {
                    self.report.recorder.origins.insert(name.clone(), files::clean(path));
                }
            }
        }
        self.report.spend(&entry.at, outer.iter().map(|(name, value)| name.len() + value.len()).sum());
        env_files.values.extend(outer.clone());
        env_files.values
    }

    /// Returns `outer` with the variables of a directory's `.env` added, if it has one.
    pub fn with_dotenv(&mut self, outer: &Variables, directory: &Path) -> Variables {
        // A directory of this name is a virtual environment of Python.
        let path = Some(directory.join(".env")).filter(|path| path.exists() && !path.is_dir());
        self.with_env_files(outer, path.as_slice(), &Node::default())
    }
}
