//! Describes what the user has written for a service, so that edits can be told from changes of the translation.

use std::path::Path;

use serde_json::{Value as Json, json};

use crate::project::references;
use crate::short_mounts::RELATIVE;
use crate::{Node, Project};

/// The keys whose edits give a service no new container on Docker, or that only say where other keys come from.
const IGNORED_KEYS: [&str; 7] =
    ["build", "depends_on", "develop", "env_file", "extends", "profiles", "scale"];
/// The keys with the content of a secret or a config. An edit of a mounted file is no edit of the service.
const CONTENT_KEYS: [&str; 3] = ["content", "environment", "file"];

impl Project {
    /// A service with the networks, volumes, secrets and configs that it uses. It is the same in each checkout, and may
    /// contain passwords. Stacks record its hash, so another form would pass for an edit of every service.
    pub fn source_of(&self, service: &Node) -> Json {
        let mut keys = without(service, &IGNORED_KEYS);
        keys["deploy"] =
            service.get("deploy").map_or_else(|| json!({}), |deploy| without(deploy, &["replicas"]));
        for mount in keys.get_mut("volumes").and_then(Json::as_array_mut).into_iter().flatten() {
            if mount["type"] == "bind"
                && let Some(path) = mount["source"].as_str().map(Path::new)
                && (mount[RELATIVE] == true || path.starts_with(&self.directory))
            {
                mount["source"] = self.relative_path(path).into();
            }
        }

        let mut source = json!({"service": keys});
        for (section, entries) in self.resources() {
            for (name, _) in references(service, section) {
                if let Some(entry) = entries.get(name) {
                    source[section][name] = without(entry, &CONTENT_KEYS);
                }
            }
        }
        source.sort_all_objects();
        source
    }

    fn relative_path(&self, path: &Path) -> String {
        let mut ancestors = self.directory.ancestors().enumerate();
        let found = ancestors.find_map(|(depth, ancestor)| Some((depth, path.strip_prefix(ancestor).ok()?)));
        let (depth, rest) = found.unwrap_or((0, path));
        format!("./{}{}", "../".repeat(depth), rest.display())
    }
}

/// A mapping without these keys.
fn without(node: &Node, keys: &[&str]) -> Json {
    let entries = node.entries().filter(|(key, _)| !keys.contains(key));
    Json::Object(entries.map(|(key, value)| (key.to_owned(), value.to_json())).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The source of the service `web`, in a new directory.
    fn source(keys: &str, rest: &str) -> Json {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("shop");
        std::fs::create_dir(&directory).unwrap();
        let yaml = format!("services: {{db: {{image: db}}, web: {{image: app, {keys}}}}}\n{rest}");
        std::fs::write(directory.join("compose.yaml"), yaml).unwrap();

        let project = crate::load(&crate::Options { directory, ..crate::Options::default() }).unwrap();
        project.source_of(&project.services["web"])
    }

    #[test]
    fn source_has_the_form_whose_hash_stacks_record() {
        let keys = "command: serve -v, environment: [A=1], mem_limit: 1k, ports: ['80:8080'], \
                    volumes: ['data:/data', './conf:/conf:ro', '../common:/common']";
        assert_eq!(
            source(keys, "volumes: {data: {}}").to_string(),
            include_str!("../../tests/golden/source.json").trim()
        );
    }

    #[test]
    fn scaling_and_dependencies_are_no_edits() {
        for keys in ["scale: 2", "deploy: {replicas: 2}", "depends_on: [db]"] {
            assert_eq!(source(keys, ""), source("", ""), "{keys}");
        }
    }

    #[test]
    fn edit_of_a_used_volume_is_one_of_the_service() {
        let with = |volume: &str| source("volumes: ['data:/data']", &format!("volumes: {{data: {volume}}}"));
        assert_ne!(with("{}"), with("{name: other}"));
    }
}
