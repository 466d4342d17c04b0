//! Advises about the data that apps and jobs keep in host paths, which no backup covers. No I/O.
//!
//! The schedulers do this, since the master knows only the tasks that run now.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use api::host_paths::is_lasting_data;
use model::docker::Parameters;
use model::problems::{Problem, ProblemKind, Subject};
use model::text::shell_word;
use model::volumes::{HOST_PATHS_SEGMENT, VolumeMap};
use wire::v1::volume::Mode;

use crate::container::{Parameter, Volume, VolumeMode};

/// Maximum number of host paths that one scheduler lists.
pub const MAX_ADVISED: usize = 1000;
/// Maximum number of those of one workload.
const MAX_PER_WORKLOAD: usize = 10;
/// Maximum number of characters of a suggested volume name, without its number.
const MAX_NAME: usize = 60;

/// The host paths to which a container may write, including those in its parameters of `docker run`.
pub fn written<P>(volumes: &[Volume<P>], parameters: &[Parameter]) -> Vec<String> {
    let mut parsed = Parameters::default();
    for parameter in parameters {
        // The agent refuses a task with an invalid parameter.
        let _ = parsed.add(&parameter.key, &parameter.value);
    }
    let from_parameters = parsed.run.volumes.into_iter().filter(|volume| volume.mode() == Mode::Rw);
    let writable = volumes.iter().filter(|volume| volume.mode == VolumeMode::Rw);
    writable
        .filter_map(|volume| volume.host_path.clone())
        .chain(from_parameters.filter_map(|volume| volume.host_path))
        .collect()
}

/// Advice for each of a workload's writable host paths that may have data, unless it is marked as needing no backups.
pub fn advise(map: &VolumeMap, subject: &Subject, workload: &str, written: &[String]) -> Vec<Problem> {
    // Collecting the components drops repeated and final slashes.
    let paths = written.iter().map(|path| Path::new(path).components().collect::<PathBuf>());
    let paths: BTreeSet<PathBuf> = paths.filter(|path| is_lasting_data(path)).collect();
    let mark = format!("{workload}{HOST_PATHS_SEGMENT}");
    if paths.is_empty() || !needs_backups(map, &mark) {
        return Vec::new();
    }
    let mut suggested = BTreeSet::new();
    let advice = |path: &PathBuf| {
        let volume = suggest_volume(map, workload, path, &suggested);
        let path = shell_word(&path.to_string_lossy());
        let cause = format!("no backup covers its data in the host path {path}");
        let remedy = format!(
            "stop it, run `tar -C {path} -c . | tepui volume import {} --to=AGENT` as root on its host, with a login, and \
             mount that volume instead, or run `tepui volume schedule {} --never` if its host paths need none",
            shell_word(&volume),
            shell_word(&mark)
        );
        suggested.insert(volume);
        Problem::advice(ProblemKind::HostPathUnprotected, subject.clone(), cause, remedy).owned_by(workload)
    };
    paths.iter().take(MAX_PER_WORKLOAD).map(advice).collect()
}

/// Whether no `--never` counts at a path. As with schedules, the longest path decides.
fn needs_backups(map: &VolumeMap, path: &str) -> bool {
    let mut marks =
        Path::new(path).ancestors().filter_map(|above| map.context.needs_backups.get(above.to_str()?));
    marks.next().copied().unwrap_or(true)
}

/// The path of a volume that doesn't exist yet, such as `/shop/db-data` for `/srv/data` of `/shop/db`. An import into an
/// existing one would replace its data.
fn suggest_volume(map: &VolumeMap, workload: &str, host_path: &Path, taken: &BTreeSet<String>) -> String {
    let (directory, name) = workload.rsplit_once('/').unwrap_or(("", workload));
    let name = format!("{name}-{}", host_path.file_name().unwrap_or_default().to_string_lossy());
    let words: Vec<&str> =
        name.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
    let name: String = words.join("-").to_ascii_lowercase().chars().take(MAX_NAME).collect();
    let first = format!("{directory}/{name}");
    let mut path = first.clone();
    let mut number = 1;
    while taken.contains(&path) || !map.copies(&path).is_empty() {
        number += 1;
        path = format!("{first}-{number}");
    }
    path
}

#[cfg(test)]
mod tests {
    use model::volumes::{MapContext, VolumeRecord};

    use super::*;

    fn advice(map: &VolumeMap, paths: &[&str]) -> Vec<Problem> {
        let paths: Vec<String> = paths.iter().map(|path| (*path).to_owned()).collect();
        advise(map, &Subject::new("app", "/shop/db"), "/shop/db", &paths)
    }

    #[test]
    fn only_paths_outside_of_the_systems_directories_are_data() {
        let map = VolumeMap::default();
        for path in ["/srv/db/", "/var/lib/mysql", "/etc/letsencrypt", "/library", "/home/a/kafka-logs"] {
            assert_eq!(advice(&map, &[path]).len(), 1, "{path}");
        }
        for path in "data / //dev/ /etc/localtime /var/log/a /tmp/.X11-unix /srv/a/logs /srv/a.sock /var/lib/"
            .split(' ')
        {
            assert_eq!(advice(&map, &[path]), [], "{path}");
        }
    }

    #[test]
    fn advice_never_imports_into_an_existing_volume() {
        let record = VolumeRecord { path: "/shop/db-my-data".to_owned(), ..VolumeRecord::default() };
        let problems = advice(&VolumeMap::of([record], MapContext::default()), &["/a/my data", "/b/my_data"]);
        let import = "`tar -C '/a/my data' -c . | tepui volume import /shop/db-my-data-2 --to=AGENT`";
        assert!(problems[0].remedy.contains(import), "{problems:?}");
        assert!(problems[1].remedy.contains("import /shop/db-my-data-3 "), "{problems:?}");
        assert!(problems[0].is_advice() && problems[0].path.as_deref() == Some("/shop/db"));
    }

    #[test]
    fn the_nearest_mark_or_schedule_decides() {
        for (marks, count) in [
            (&[("/shop/db/@host", false)][..], 0),
            (&[("/", false)][..], 0),
            (&[("/", false), ("/shop", true)][..], 1),
            (&[("/shop/d", false)][..], 1),
        ] {
            let needs_backups =
                marks.iter().map(|(path, is_needed)| ((*path).to_owned(), *is_needed)).collect();
            let map = VolumeMap::of([], MapContext { needs_backups, ..MapContext::default() });
            assert_eq!(advice(&map, &["/srv/db"]).len(), count, "{marks:?}");
        }
    }
}
