//! Identifies the project that a stack comes from, so that another one of the same name doesn't replace it.

use std::path::Path;
use std::process::Command;

use model::stacks::Origin;

use stack::logic::planner::source::Source;

/// Maximum number of services in a record.
const MAX_SERVICES: usize = 200;

/// The origin of a stack's files: their repository, directory, services and git commit.
pub(crate) fn of(source: &Source) -> Origin {
    let origin = match source {
        Source::Release(restored) => return restored.origin.clone(),
        Source::Compose(project) => of_project(project),
        Source::Native(native) => of_path(
            native.files.iter().find(|path| path.exists()).map_or(Path::new("."), |path| path.as_path()),
            native.stack.objects.iter().map(|object| &object.id).collect(),
        ),
    };
    let directory = Path::new(&origin.directory);
    let commit = crate::git::commit_of(directory);
    let subject = if commit.is_empty() { String::new() } else { crate::git::subject_of(directory) };
    Origin { commit, subject, ..origin }
}

pub(crate) fn of_project(project: &compose::Project) -> Origin {
    of_path(&project.directory, project.services.keys().chain(&project.disabled).collect())
}

fn of_path(path: &Path, mut services: Vec<&String>) -> Origin {
    services.sort();
    let mut directory = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    if !directory.is_dir() {
        directory.pop();
    }
    Origin {
        repository: repository(&directory).unwrap_or_default(),
        directory: directory.display().to_string(),
        services: services.into_iter().take(MAX_SERVICES).cloned().collect(),
        ..Origin::default()
    }
}

/// The normalized URL of the git remote, preferably `origin`. For a subdirectory, `#` and its path follow.
fn repository(directory: &Path) -> Option<String> {
    let root = directory.ancestors().find(|parent| parent.join(".git").exists())?;
    let arguments = ["config", "--local", "--get-regexp", r"^remote\..*\.url$"];
    let output = Command::new("git").args(arguments).current_dir(root).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    let (_, url) = text
        .lines()
        .filter_map(|line| line.split_once(' '))
        .min_by_key(|(key, _)| *key != "remote.origin.url")?;
    let path = directory.strip_prefix(root).ok()?.to_string_lossy();
    Some(if path.is_empty() { normalize(url) } else { format!("{}#{path}", normalize(url)) })
}

/// Removes the scheme, credentials and port, which differ between the clones of colleagues and CI.
fn normalize(url: &str) -> String {
    let url = url.trim().to_lowercase();
    // Without a scheme the URL has the form `git@host:path`.
    let (rest, separator) = url.split_once("://").map_or((url.as_str(), ':'), |(_, rest)| (rest, '/'));
    let rest = rest.rsplit('@').next().unwrap_or(rest);
    let (host, path) = rest.split_once(separator).unwrap_or(("", rest));
    let path = path.split('?').next().unwrap_or(path).trim_matches('/').trim_end_matches(".git");
    format!("{}/{path}", host.split(':').next().unwrap_or(host))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clones_of_a_repository_have_one_origin_without_credentials() {
        for url in [
            "git@Example.org:a/shop.git",
            "https://ci:token@example.org/a/shop/",
            "ssh://git@example.org:22/a/shop",
        ] {
            assert_eq!(normalize(url), "example.org/a/shop");
        }
    }
}
