//! Finds the git commit of a user's files, for the history of apps and stacks.

use std::path::Path;
use std::process::{Command, Stdio};

use model::history::{DIRTY_SUFFIX, is_commit};
use model::releases::MAX_SUBJECT;

/// The commit of a file or a directory. Empty without git, and if git tracks nothing there.
pub(crate) fn commit_of(path: &Path) -> String {
    find_commit(path).unwrap_or_default()
}

/// The hash of HEAD, with `DIRTY_SUFFIX` if `path` has uncommitted changes. `None` if git doesn't track `path`.
fn find_commit(path: &Path) -> Option<String> {
    let path = path.canonicalize().ok()?;
    let directory = if path.is_dir() { &path } else { path.parent()? };
    directory.ancestors().find(|parent| parent.join(".git").exists())?;
    let git = |arguments: &[&str], path: Option<&Path>| run(directory, arguments, path);
    git(&["ls-files", "--error-unmatch", "--"], Some(&path))?;
    let hash = String::from_utf8(git(&["rev-parse", "HEAD"], None)?).ok()?;
    let changes = git(&["status", "--porcelain", "--untracked-files=normal", "--"], Some(&path))?;
    let commit = format!("{}{}", hash.trim(), if changes.is_empty() { "" } else { DIRTY_SUFFIX });
    is_commit(&commit).then_some(commit)
}

/// The first line of the message of the commit that a directory has checked out.
pub(crate) fn subject_of(directory: &Path) -> String {
    let output =
        run(directory, &["log", "-1", "--no-show-signature", "--encoding=UTF-8", "--format=%s"], None);
    String::from_utf8_lossy(&output.unwrap_or_default()).trim().chars().take(MAX_SUBJECT).collect()
}

/// The output of git, if it succeeds. `path` is its last argument.
fn run(directory: &Path, arguments: &[&str], path: Option<&Path>) -> Option<Vec<u8>> {
    let mut command = Command::new("git");
    command.args(["--no-optional-locks", "--literal-pathspecs"]).args(arguments).args(path);
    // In a git hook these variables point to the hook's repository, which may be another one.
    command.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
    let output = command.current_dir(directory).stdin(Stdio::null()).output().ok()?;
    output.status.success().then_some(output.stdout)
}
