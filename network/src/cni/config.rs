//! Reads the operator's network configurations, `--network_cni_config_dir`.
//!
//! Mesos: each file of the directory is one network with `name` and `type`, whatever the file's name. Files with `plugins`
//! are lists of plugins, as in the CNI specification.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use serde_json::Value;

/// Largest file in bytes.
const MAX_FILE_SIZE: u64 = 1 << 20;
const MAX_FILES: usize = 1000;

/// Mesos' plugin that runs another plugin, and maps ports of the host to the address that this one returns.
const MESOS_PORT_MAPPER: &str = "mesos-cni-port-mapper";

/// A network of the operator.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct NetworkConfig {
    pub(super) name: String,
    pub(super) file: PathBuf,
    /// `cniVersion` and `cniVersions`; Mesos' users often leave them out.
    pub(super) versions: Vec<String>,
    /// `disableGC`
    pub(super) is_gc_disabled: bool,
    /// The objects of all plugins, in the order in which they connect a container.
    pub(super) plugins: Vec<Value>,
}

/// The content of the directory.
#[derive(Default)]
pub(super) struct Configuration {
    pub(super) networks: BTreeMap<String, NetworkConfig>,
    /// One for each file that is ignored.
    pub(super) warnings: BTreeSet<String>,
}

/// Reads all files of the directory, in the order of their names.
///
/// # Errors
/// The directory can't be read.
pub(super) fn read(directory: &Path) -> Result<Configuration, String> {
    let paths = fs::read_dir(directory).and_then(|entries| {
        entries.map(|entry| entry.map(|entry| entry.path())).collect::<io::Result<Vec<PathBuf>>>()
    });
    let mut paths = paths
        .map_err(|error| format!("can't read the CNI configurations in {}: {error}", directory.display()))?;
    paths.retain(|path| !path.is_dir());
    paths.sort();

    let mut configuration = Configuration::default();
    for (position, path) in paths.into_iter().enumerate() {
        if position == MAX_FILES {
            let directory = directory.display();
            configuration
                .warnings
                .insert(format!("only the first {MAX_FILES} CNI configurations in {directory} are used"));
            break;
        }

        let added = read_file(&path).and_then(|network| configuration.add(network));
        if let Err(why) = added {
            configuration
                .warnings
                .insert(format!("the CNI configuration {} is ignored: {why}", path.display()));
        }
    }
    Ok(configuration)
}

impl Configuration {
    /// Adds a network. Of two files with the same network name, the first one wins.
    fn add(&mut self, network: NetworkConfig) -> Result<(), String> {
        if let Some(first) = self.networks.get(&network.name) {
            return Err(format!("{} has a network '{}' already", first.file.display(), network.name));
        }
        self.networks.insert(network.name.clone(), network);
        Ok(())
    }
}

fn read_file(path: &Path) -> Result<NetworkConfig, String> {
    let read = || {
        // Opening a named pipe would block.
        if !fs::metadata(path)?.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        let mut content = Vec::new();
        File::open(path)?.take(MAX_FILE_SIZE + 1).read_to_end(&mut content)?;
        Ok(content)
    };
    let content = read().map_err(|error| error.to_string())?;
    if u64::try_from(content.len()).is_ok_and(|length| length > MAX_FILE_SIZE) {
        return Err(format!("it has more than {} KiB", MAX_FILE_SIZE >> 10));
    }
    parse(path, &content)
}

/// Parses a list of plugins, or the configuration of a single one. `path` is only recorded.
fn parse(path: &Path, content: &[u8]) -> Result<NetworkConfig, String> {
    let text = plain_text::decode(content).map_err(|why| why.to_string())?;
    if text.trim().is_empty() {
        return Err("it is empty".to_owned());
    }

    let mut network: Value = serde_json::from_str(&text).map_err(|error| explain(&text, &error))?;
    let name = network["name"].as_str().unwrap_or_default().to_owned();
    if name.is_empty() {
        return Err("it has no `name`".to_owned());
    }

    let version = network["cniVersion"].as_str().map(str::to_owned);
    let listed = network["cniVersions"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let mut versions: Vec<String> = listed.map(str::to_owned).collect();
    let is_gc_disabled = network["disableGC"] == true || network["disableGC"] == "true";

    // Without `plugins`, the whole file is the object of the only plugin.
    let plugins = match network.get_mut("plugins").map(Value::take) {
        None => vec![network],
        Some(Value::Array(plugins)) if !plugins.is_empty() => plugins,
        Some(_) => return Err("its `plugins` are not a list of plugins".to_owned()),
    };
    let plugins: Vec<Value> = plugins.into_iter().map(unwrap_port_mapper).collect::<Result<_, _>>()?;
    if plugins.iter().any(|plugin| plugin["type"].as_str().is_none_or(str::is_empty)) {
        return Err("it has no `type`, the name of the plugin".to_owned());
    }

    // Users of the port mapper have the version in the object of the plugin that it runs.
    let version = version.or_else(|| plugins.first()?["cniVersion"].as_str().map(str::to_owned));
    versions.extend(version.filter(|version| !version.is_empty()));
    Ok(NetworkConfig { name, file: path.to_owned(), versions, is_gc_disabled, plugins })
}

/// Replaces Mesos' port mapper by the plugin that it runs. The agent maps the ports in its own firewall table, so
/// `chain` and `excludeDevices` have no effect.
fn unwrap_port_mapper(mut plugin: Value) -> Result<Value, String> {
    if plugin["type"] != MESOS_PORT_MAPPER {
        return Ok(plugin);
    }
    let mut delegate = plugin["delegate"].take();
    if !delegate.is_object() {
        return Err(format!("{MESOS_PORT_MAPPER} needs the object of another plugin as `delegate`"));
    }
    if plugin["args"].is_object() {
        delegate["args"] = plugin["args"].take();
    }
    Ok(delegate)
}

/// The message of the JSON parser, and a hint if a comment is the cause.
fn explain(text: &str, error: &serde_json::Error) -> String {
    // The parser counts lines and columns from 1.
    let line = error.line().checked_sub(1).and_then(|index| text.lines().nth(index)).unwrap_or_default();
    let rest = line.get(error.column().saturating_sub(1)..).unwrap_or_default();
    let is_comment = ["//", "/*", "#"].iter().any(|marker| rest.starts_with(marker));
    let hint = if is_comment { "; remove the comment, which JSON doesn't allow" } else { "" };
    format!("it is not valid JSON: {error}{hint}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parsed(text: &str) -> Result<NetworkConfig, String> {
        parse(Path::new("/etc/cni/a"), text.as_bytes())
    }

    #[test]
    fn single_plugin_and_plugin_list_configs_are_parsed() {
        let single = parsed("\u{feff}{\r\n  \"name\": \"web\",\r\n  \"type\": \"bridge\"\r\n}\r\n").unwrap();
        assert_eq!((single.name.as_str(), single.versions.len()), ("web", 0));
        assert_eq!(single.plugins, [json!({"name": "web", "type": "bridge"})]);
        let list =
            r#"{"cniVersion": "0.4.0", "name": "web", "plugins": [{"type": "bridge"}, {"type": "portmap"}]}"#;
        let list = parsed(list).unwrap();
        assert_eq!(list.versions, ["0.4.0"]);
        assert_eq!(list.plugins, [json!({"type": "bridge"}), json!({"type": "portmap"})]);
    }

    #[test]
    fn mesos_port_mapper_is_replaced_by_its_delegate() {
        let text = r#"{"name": "web", "type": "mesos-cni-port-mapper", "chain": "MESOS", "excludeDevices": ["b0"],
            "args": {"a": 1}, "delegate": {"cniVersion": "0.3.1", "type": "bridge", "bridge": "b0"}}"#;
        let found = parsed(text).unwrap();
        assert_eq!((found.name.as_str(), found.versions), ("web", vec!["0.3.1".to_owned()]));
        let bridge = json!({"cniVersion": "0.3.1", "type": "bridge", "bridge": "b0", "args": {"a": 1}});
        assert_eq!(found.plugins, [bridge]);
    }

    #[test]
    fn invalid_cni_configs_are_reported() {
        for (text, word) in [
            ("", "empty"),
            ("\u{feff} \n", "empty"),
            ("[]", "no `name`"),
            (r#"{"name": "", "type": "bridge"}"#, "no `name`"),
            (r#"{"name": "web"}"#, "no `type`"),
            (r#"{"name": "web", "plugins": []}"#, "`plugins`"),
            (r#"{"name": "web", "plugins": {"type": "bridge"}}"#, "`plugins`"),
            (r#"{"name": "web", "plugins": ["bridge"]}"#, "no `type`"),
            (r#"{"name": "web", "type": "mesos-cni-port-mapper"}"#, "`delegate`"),
            ("{\n  // the bridge\n  \"name\": \"web\"}", "line 2 column 3; remove the comment"),
            ("{\"name\": \"web\", # the bridge\n\"type\": \"bridge\"}", "remove the comment"),
            ("{\"name\": \"web\"} /* end */", "remove the comment"),
        ] {
            let why = parsed(text).unwrap_err();
            assert!(why.contains(word), "{text}: {why}");
        }
        let url = parsed("{\"name\": \"http://a\" \"type\": \"bridge\"}").unwrap_err();
        assert!(url.contains("not valid JSON") && !url.contains("comment"), "{url}");
        assert!(parse(Path::new("a"), b"{\"name\": \"K\xf6ln\"}").unwrap_err().contains("UTF-8"));
    }

    #[test]
    fn first_config_file_wins_for_a_network_name() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
        write("20-web.conf", r#"{"name": "web", "type": "second"}"#);
        write("10-web", r#"{"name": "web", "type": "first"}"#);
        write("broken.json", "name = web");
        write("huge.conf", &" ".repeat(usize::try_from(MAX_FILE_SIZE).unwrap() + 1));
        fs::create_dir(dir.path().join("directory.conf")).unwrap();
        let found = read(dir.path()).unwrap();
        assert_eq!(found.networks.keys().collect::<Vec<_>>(), ["web"]);
        assert_eq!(found.networks["web"].plugins[0]["type"], "first");
        let warnings: Vec<&String> = found.warnings.iter().collect();
        assert_eq!(warnings.len(), 3, "{warnings:?}");
        let first = dir.path().join("10-web");
        for (warning, file, word) in [
            (warnings[0], "20-web.conf", first.to_str().unwrap()),
            (warnings[1], "broken.json", "not valid JSON"),
            (warnings[2], "huge.conf", "1024 KiB"),
        ] {
            assert!(warning.contains(file) && warning.contains(word), "{warning}");
        }
        assert!(read(&dir.path().join("missing")).is_err());
    }

    #[test]
    fn the_number_of_files_is_limited() {
        let dir = tempfile::tempdir().unwrap();
        for number in 0..=MAX_FILES {
            let text = format!(r#"{{"name": "n{number}", "type": "bridge"}}"#);
            fs::write(dir.path().join(format!("{number:04}.conf")), text).unwrap();
        }
        let found = read(dir.path()).unwrap();
        assert_eq!((found.networks.len(), found.warnings.len()), (MAX_FILES, 1));
        assert!(!found.networks.contains_key(&format!("n{MAX_FILES}")));
    }
}
