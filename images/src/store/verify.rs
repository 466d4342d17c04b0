//! Verifies the store: documents by their digests, layers by their seals, names by the parts that they need.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use super::error::StoreError;
use super::layers::{self, LayerRecord};
use super::{ImageRecord, StoreState, files, seal};
use crate::digest::Digest;

/// Result of a verification.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verification {
    pub names: usize,
    /// Manifests and configurations checked.
    pub documents: usize,
    pub layers: usize,
    /// Bytes of layers' files that were read.
    pub bytes: u64,
    /// Problems in the order in which they were found.
    pub problems: Vec<Problem>,
}

/// A damaged or missing part of the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// Digest of a layer or document, or the name of an image.
    pub what: String,
    pub why: String,
    /// Path of the damaged file or directory, if it exists.
    pub path: Option<PathBuf>,
    /// Images that need it.
    pub images: Vec<String>,
    /// Whether it was removed, so that the next pull downloads it; `None` without `repair`.
    pub repaired: Option<bool>,
}

/// Location of a problem in the store.
enum ProblemLocation {
    Document(&'static str, Digest),
    Layer(Digest),
    Name(String),
    /// The unreadable record of a name.
    Record(PathBuf),
}

/// A verification in progress.
struct Verifier<'a> {
    store: &'a StoreState,
    report: Verification,
    locations: Vec<ProblemLocation>,
    /// Images that need each digest.
    users: BTreeMap<Digest, BTreeSet<String>>,
}

impl StoreState {
    /// Verifies everything; with `repair`, removes damaged parts that are not in use.
    pub(super) fn verify(&self, repair: bool) -> Result<Verification, StoreError> {
        self.seal()?;
        let mut verifier = Verifier {
            store: self,
            report: Verification::default(),
            locations: Vec::new(),
            users: BTreeMap::new(),
        };
        let records = verifier.read_names()?;
        for kind in ["manifests", "configs"] {
            verifier.check_documents(kind)?;
        }
        verifier.check_layers()?;
        verifier.check_names(&records)?;
        if repair {
            verifier.repair()?;
        }
        Ok(verifier.report)
    }
}

impl Verifier<'_> {
    fn add_problem(&mut self, location: ProblemLocation, why: impl Into<String>) {
        let (what, path, users) = match &location {
            ProblemLocation::Document(kind, digest) => {
                (digest.to_string(), Some(self.store.root.by_digest(kind, digest)), self.users.get(digest))
            }
            ProblemLocation::Layer(digest) => (
                digest.to_string(),
                Some(self.store.root.by_digest("layers", digest)),
                self.users.get(digest),
            ),
            ProblemLocation::Name(name) => (name.clone(), None, None),
            ProblemLocation::Record(path) => ("a name".to_owned(), Some(path.clone()), None),
        };
        let images = users.into_iter().flatten().cloned().collect();
        self.report.problems.push(Problem { what, why: why.into(), path, images, repaired: None });
        self.locations.push(location);
    }

    /// Reads the records of all names and remembers which digests they need.
    fn read_names(&mut self) -> Result<Vec<ImageRecord>, StoreError> {
        let dir = self.store.root.dir("names");
        let mut records = Vec::new();
        for file in files::names_in(&dir)? {
            let path = dir.join(file);
            match files::read_record::<ImageRecord>(&path)? {
                Some(record) => records.push(record),
                None if path.exists() => {
                    self.add_problem(ProblemLocation::Record(path), "its record can't be read");
                }
                None => {}
            }
        }
        for record in &records {
            let layers = self.store.diff_ids(record)?;
            for digest in layers.into_iter().chain([record.manifest.clone(), record.config.clone()]) {
                self.users.entry(digest).or_default().insert(record.name.clone());
            }
        }
        self.report.names = records.len();
        Ok(records)
    }

    fn check_documents(&mut self, kind: &'static str) -> Result<(), StoreError> {
        for digest in self.store.root.digests(kind)? {
            self.report.documents += 1;
            let exists = self.store.root.by_digest(kind, &digest).exists();
            if self.store.document(kind, &digest)?.is_none() && exists {
                self.add_problem(
                    ProblemLocation::Document(kind, digest),
                    "its content does not match its digest",
                );
            }
        }
        Ok(())
    }

    /// Hashes each layer again and compares the result with its seal.
    fn check_layers(&mut self) -> Result<(), StoreError> {
        for diff_id in self.store.root.digests("layers")? {
            let dir = self.store.root.by_digest("layers", &diff_id);
            // The lease protects the layer from removal while it is read.
            let Some(_lease) = self.store.lease(&diff_id)? else {
                if dir.exists() {
                    self.report.layers += 1;
                    self.add_problem(ProblemLocation::Layer(diff_id), "its record or its files are missing");
                }
                continue;
            };

            self.report.layers += 1;
            let stored_seal = files::read_small(&dir.join(layers::SEAL), 200)?;
            let stored_seal = stored_seal.and_then(|text| String::from_utf8(text).ok());
            let why = match stored_seal.map(|stored_seal| seal::has_seal(&dir.join("fs"), &stored_seal)) {
                Some(Err(error)) => format!("its files can't be read ({})", std::io::Error::from(error)),
                None => "its checksum record is missing".to_owned(),
                Some(Ok((is_same, bytes))) => {
                    self.report.bytes += bytes;
                    if is_same {
                        continue;
                    }
                    "its files changed after unpacking".to_owned()
                }
            };
            self.add_problem(ProblemLocation::Layer(diff_id), why);
        }
        Ok(())
    }

    /// Finds names with damaged or missing parts.
    fn check_names(&mut self, records: &[ImageRecord]) -> Result<(), StoreError> {
        for record in records {
            let Some(parts) = self.store.parts(record)? else {
                self.add_problem(
                    ProblemLocation::Name(record.name.clone()),
                    "its manifest or configuration is missing or damaged",
                );
                continue;
            };
            let missing = |layer: &&super::Layer| {
                let dir = self.store.root.by_digest("layers", &layer.diff_id);
                LayerRecord::read(&dir).ok().flatten().is_none()
            };
            let missing = parts.layers.iter().filter(missing).count();
            if missing > 0 {
                let why = format!("{missing} of its {} layers are missing", parts.layers.len());
                self.add_problem(ProblemLocation::Name(record.name.clone()), why);
            }
        }
        Ok(())
    }

    /// Removes what each problem refers to, except layers that are in use, and records the outcome in the problem.
    fn repair(&mut self) -> Result<(), StoreError> {
        let locked = self.store.root.lock()?;
        let snapshots = self.store.snapshots()?;

        let mut moved = Vec::new();
        for (location, problem) in self.locations.iter().zip(&mut self.report.problems) {
            problem.repaired = Some(match location {
                ProblemLocation::Record(path) => files::remove_file(path)?,
                ProblemLocation::Document(kind, digest) => {
                    files::remove_file(&self.store.root.by_digest(kind, digest))?
                }
                ProblemLocation::Name(name) => {
                    files::remove_file(&self.store.root.by_name("names", name.as_bytes()))?
                }
                ProblemLocation::Layer(diff_id) => {
                    let dir = self.store.root.by_digest("layers", diff_id);
                    let snapshot = snapshots.iter().find(|record| record.layers.contains(diff_id));
                    if let Some(record) = snapshot {
                        problem.why += &format!("; in use by {}", record.dir.display());
                    }
                    if let Some(_lock) = layers::try_lock_unused(&dir)?
                        && snapshot.is_none()
                    {
                        moved.extend(self.store.move_to_staging(&dir)?);
                        true
                    } else {
                        false
                    }
                }
            });
        }

        drop(locked);
        moved.iter().try_for_each(|layer| layers::remove(layer))
    }
}
