//! The operator's seccomp profiles: reads them from `--seccomp_config_dir`, and remembers their filters.

use std::collections::{BTreeSet, VecDeque};
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Mutex};

use locking::lock;
use model::flags::BadFlag;
use runtime::{Capability, ProfileError, SeccompFilter, SeccompProfile};

use crate::Flags;
use crate::isolation::Isolators;

const MAX_BYTES: u64 = 1 << 20;
/// Most filters that are remembered.
const MAX_COMPILED: usize = 16;

/// Why a container gets no filter from a profile. Mesos: the messages begin with these words.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SeccompError {
    #[error("Failed to read Seccomp profile file '{0}': this agent has no --seccomp_config_dir")]
    NoDirectory(String),
    #[error("Failed to read Seccomp profile file '{0}': name a file in --seccomp_config_dir, without ..")]
    Outside(String),
    #[error("Failed to read Seccomp profile file '{}': {why}", path.display())]
    Unreadable { path: PathBuf, why: io::Error },
    #[error("Failed to parse Seccomp profile '{}': {why}", path.display())]
    Syntax { path: PathBuf, why: ::api::SyntaxError },
    #[error("Failed to parse Seccomp profile '{}': {why}", path.display())]
    Unusable { path: PathBuf, why: ProfileError },
}

#[derive(Debug, Default)]
pub struct SeccompProfiles {
    directory: Option<PathBuf>,
    /// Mesos: it is read once, at the agent's start.
    default: Option<Arc<ProfileFile>>,
    /// The oldest first.
    compiled: Mutex<VecDeque<Compiled>>,
}

#[derive(Debug, PartialEq, Eq)]
struct ProfileFile {
    path: PathBuf,
    content: Vec<u8>,
}

#[derive(Debug)]
struct Compiled {
    file: Arc<ProfileFile>,
    bounding: BTreeSet<Capability>,
    filter: SeccompFilter,
}

impl SeccompProfiles {
    /// Mesos: the agent doesn't start with an invalid default profile. It does with one under which no command runs, since
    /// tasks may name others.
    pub(super) fn from_flags(flags: &Flags, isolators: &Isolators) -> Result<SeccompProfiles, BadFlag> {
        let mut profiles = SeccompProfiles { directory: flags.seccomp_config_dir.path(), ..Self::default() };
        let flag = &flags.seccomp_profile_name;
        let Some(name) = flag.trimmed() else { return Ok(profiles) };
        if !isolators.runtime.seccomp {
            return Err(flag.invalid("it needs linux/seccomp in --isolation"));
        }

        let file = profiles.read(name).map_err(|error| flag.invalid(error))?;
        match profiles.compile(&file, &Capability::defaults()) {
            Ok(_) | Err(SeccompError::Unusable { why: ProfileError::DeniesInit(_), .. }) => {}
            Err(error) => return Err(flag.invalid(error)),
        }
        profiles.default = Some(file);
        Ok(profiles)
    }

    /// The filter of `--seccomp_profile_name` for a container with these bounding capabilities, if that flag is set.
    pub(crate) fn default_filter(
        &self,
        bounding: &BTreeSet<Capability>,
    ) -> Result<Option<SeccompFilter>, SeccompError> {
        self.default.as_ref().map(|file| self.compile(file, bounding)).transpose()
    }

    /// The filter of a profile that a task names. Mesos: the file is read at each start. Blocks.
    pub(crate) fn filter_of(
        &self,
        name: &str,
        bounding: &BTreeSet<Capability>,
    ) -> Result<SeccompFilter, SeccompError> {
        self.compile(&self.read(name)?, bounding)
    }

    fn read(&self, name: &str) -> Result<Arc<ProfileFile>, SeccompError> {
        let Some(directory) = &self.directory else { return Err(SeccompError::NoDirectory(name.to_owned())) };
        // Mesos: a leading slash doesn't leave the directory.
        let relative = Path::new(name.trim().trim_start_matches('/'));
        if relative.components().any(|part| part == Component::ParentDir) {
            return Err(SeccompError::Outside(name.to_owned()));
        }

        let path = directory.join(relative);
        match read_limited(&path) {
            Ok(content) => Ok(Arc::new(ProfileFile { path, content })),
            Err(why) => Err(SeccompError::Unreadable { path, why }),
        }
    }

    fn compile(
        &self,
        file: &Arc<ProfileFile>,
        bounding: &BTreeSet<Capability>,
    ) -> Result<SeccompFilter, SeccompError> {
        let mut compiled = lock(&self.compiled);
        if let Some(known) = compiled.iter().find(|known| known.file == *file && known.bounding == *bounding)
        {
            return Ok(known.filter.clone());
        }

        let json = ::api::read_body(&file.content)
            .map_err(|why| SeccompError::Syntax { path: file.path.clone(), why })?;
        let filter = SeccompProfile::parse(json).and_then(|profile| profile.compile(bounding));
        let filter = filter.map_err(|why| SeccompError::Unusable { path: file.path.clone(), why })?;

        if compiled.len() == MAX_COMPILED {
            compiled.pop_front();
        }
        compiled.push_back(Compiled {
            file: file.clone(),
            bounding: bounding.clone(),
            filter: filter.clone(),
        });
        Ok(filter)
    }
}

fn read_limited(path: &Path) -> io::Result<Vec<u8>> {
    // Opening a FIFO would block.
    let metadata = path.metadata()?;
    if !metadata.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    if metadata.len() > MAX_BYTES {
        return Err(io::Error::other(format!("it is too large: the limit is {} MiB", MAX_BYTES >> 20)));
    }

    let mut content = Vec::new();
    File::open(path)?.take(MAX_BYTES).read_to_end(&mut content)?;
    Ok(content)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn denying(call: &str) -> String {
        format!(
            "{{\"defaultAction\": \"SCMP_ACT_ALLOW\",\n\"syscalls\": [{{\"name\": \"{call}\", \"action\": \"SCMP_ACT_ERRNO\", \
             \"excludes\": {{\"caps\": [\"CAP_SYS_ADMIN\"]}}}}]}}"
        )
    }

    fn profiles_in(directory: &Path) -> SeccompProfiles {
        SeccompProfiles { directory: Some(directory.to_owned()), ..SeccompProfiles::default() }
    }

    #[test]
    fn a_remembered_filter_is_used_only_for_the_same_content_and_capabilities() {
        let directory = tempfile::tempdir().unwrap();
        let profiles = profiles_in(directory.path());
        fs::write(directory.path().join("p"), denying("uname")).unwrap();
        let first = profiles.filter_of("p", &Capability::defaults()).unwrap();

        assert_eq!(profiles.filter_of("p", &Capability::defaults()).unwrap(), first);
        assert_eq!(lock(&profiles.compiled).len(), 1);
        assert_ne!(profiles.filter_of("p", &Capability::all()).unwrap(), first);

        fs::write(directory.path().join("p"), denying("chmod")).unwrap();
        assert_ne!(profiles.filter_of("p", &Capability::defaults()).unwrap(), first);
    }

    #[test]
    fn encodings_and_line_endings_do_not_change_a_profile() {
        let directory = tempfile::tempdir().unwrap();
        let filter_of = |content: &[u8]| {
            fs::write(directory.path().join("p"), content).unwrap();
            profiles_in(directory.path()).filter_of("p", &Capability::defaults()).unwrap()
        };
        let clean = filter_of(denying("uname").as_bytes());
        let windows = format!("\u{feff}{}\r\n", denying("uname").replace('\n', "\r\n"));

        assert_eq!(filter_of(windows.as_bytes()), clean);
        assert_eq!(filter_of(&Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes))), clean);
    }

    #[test]
    fn errors_name_the_profile_and_the_cause() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("cut"), "{\n\"defaultAction\": ").unwrap();
        fs::write(directory.path().join("empty"), "{}").unwrap();
        fs::write(directory.path().join("huge"), denying("uname") + &" ".repeat(1 << 20)).unwrap();
        fs::create_dir(directory.path().join("directory")).unwrap();
        let cases = [
            ("absent", "No such file"),
            ("/etc/passwd", "No such file"),
            ("../passwd", "without .."),
            ("cut", "line 2"),
            ("empty", "no 'defaultAction'"),
            ("huge", "too large"),
            ("directory", "not a regular file"),
        ];

        for (name, cause) in cases {
            let error =
                profiles_in(directory.path()).filter_of(name, &BTreeSet::new()).unwrap_err().to_string();
            assert!(error.contains(name) && error.contains(cause), "{error}");
        }
        let error = SeccompProfiles::default().filter_of("p", &BTreeSet::new()).unwrap_err().to_string();
        assert!(error.contains("no --seccomp_config_dir"), "{error}");
    }
}
