//! Translates `configs` and `secrets`, and turns the files that a service mounts into entries of the secret store.

use std::path::Path;

use api::definition::SecretFile;
use model::project_files::{Owner, SINGLE_FILE};
use model::secrets::SecretPath;

use super::files::{Content, FileError};
use super::mounts::{Builder, Mount, is_name_char, relative_path};
use super::project_mounts::Payload;
use super::service::{quoted, scalar, texts};
use crate::Node;
use crate::stack::{Reference, SecretEntry};

/// The key of an item of `secrets` that names the variables which get its value.
const VARIABLE_KEY: &str = "x-tepui-variable";
/// Maximum length of a file's name in that of its secret entry.
const MAX_ENTRY_NAME: usize = 64;
/// Maximum number of symlinks that a warning names.
const MAX_NAMED_LINKS: usize = 5;

/// What an item of `secrets` or `configs` says about its files.
#[derive(Clone, Copy, Default)]
pub(super) struct Access {
    mode: Option<u32>,
    owner: Option<Owner>,
}

impl Builder<'_> {
    /// Reads `mode`, `uid` and `gid`.
    fn read_access(&self, item: &Node) -> Access {
        let service = self.service;
        let mode =
            item.text("mode").and_then(|mode| u32::from_str_radix(mode, 8).ok()).map(|mode| mode & 0o777);
        let ids = ["uid", "gid"].map(|key| item.get(key));

        let [uid, gid] = ids.map(|id| {
            let text = scalar(id?);
            let number = text.trim().parse::<u32>().ok();
            if number.is_none() {
                service.refuse(id?, &format!("{} is not a valid uid or gid; use a number", quoted(&text)));
            }
            number
        });

        // Docker: both default to 0.
        let owner =
            uid.or(gid).map(|_| Owner { is_fixed: true, ..Owner::new(uid.unwrap_or(0), gid.unwrap_or(0)) });
        Access { mode, owner }
    }

    /// Adds an item of `secrets` or `configs`.
    pub fn add_secret(&mut self, item: &Node, definition: &Node, target: &str) {
        let context = self.service.context;
        let key = item.text("source").unwrap_or_default();
        let access = self.read_access(item);

        if definition.flag("external") {
            let name = definition.text("name").unwrap_or(key);
            // The schedulers decide whether the service may use a secret outside of its stack.
            let path =
                if name.starts_with('/') { name.to_owned() } else { format!("/{}/{name}", context.stack) };
            let path = match path.parse::<SecretPath>() {
                Ok(path) => path.to_string(),
                Err(why) => return context.refuse(definition, &format!("{key}: {why}")),
            };

            self.add_variables(item, &path);
            let reference = Reference { path: path.clone(), location: item.at.clone() };
            self.storage.external.entry(path.clone()).or_insert(reference);
            let mode = format!("{:04o}", access.mode.unwrap_or(0o444));
            self.mounts.owners.extend(access.owner.map(|owner| (target.to_owned(), owner)));
            self.mounts.files.insert(target.to_owned(), SecretFile { source: path, mode });
            return;
        }

        if let Some(variable) = item.get(VARIABLE_KEY) {
            let advice = format!("store {key} with `tepui secret set`, and declare it with external: true");
            self.service.refuse(variable, &format!("{VARIABLE_KEY} needs a stored secret; {advice}"));
        }

        if let Some(file) = definition.text("file").map(Path::new) {
            let shown = quoted(&relative_path(file, &context.project.directory));
            let payload = Payload { path: file, shown: &shown, volume: None, subpath: None };
            self.add_content(Mount { node: item, target, is_writable: false }, payload, access);
            return;
        }

        let variable = definition.text("environment").unwrap_or_default();
        let text =
            definition.text("content").or(context.project.environment.get(variable).map(String::as_str));
        let Some(text) = text else {
            context.refuse(definition, &format!("{key}: the variable {} is not set", quoted(variable)));
            return;
        };
        let content = self.reader.accept(target, text.as_bytes().to_vec(), false);
        self.add_files(item, key, content.map(|content| vec![content]), access);
    }

    /// Adds the variables that get the value of the stored secret at `path`.
    fn add_variables(&mut self, item: &Node, path: &str) {
        for (name, node) in texts(item, VARIABLE_KEY) {
            if name.is_empty() || !name.chars().all(is_name_char) {
                self.service
                    .refuse(node, &format!("{VARIABLE_KEY} needs the name of a variable, such as API_KEY"));
            } else if self.mounts.variables.insert(name.to_owned(), path.to_owned()).is_some() {
                self.service.refuse(node, &format!("two secrets set the variable {}", quoted(name)));
            }
        }
    }

    /// Warns about the symlinks that the reader has left out since the last call.
    fn warn_of_skipped_links(&mut self, node: &Node, shown: &str) {
        let links = std::mem::take(&mut self.reader.skipped_links);
        if links.is_empty() {
            return;
        }
        let mut names: Vec<String> =
            links.iter().take(MAX_NAMED_LINKS).map(|link| quoted(&link.to_string_lossy())).collect();
        if links.len() > MAX_NAMED_LINKS {
            names.push(format!("and {} more", links.len() - MAX_NAMED_LINKS));
        }
        let message = format!(
            "symlinks that lead to no file of the mount {shown} are left out: {}; if the service needs one, mount its \
             target at the link's path",
            names.join(", ")
        );
        self.service.warn(node, &message);
    }

    /// Turns files into entries of the secret store and mounts them, or reports why they couldn't be read.
    pub fn add_files(
        &mut self,
        node: &Node,
        shown: &str,
        files: Result<Vec<Content>, FileError>,
        access: Access,
    ) {
        let mut files = match files {
            Ok(files) => files,
            Err(why) => return self.service.refuse(node, &format!("failed to mount {shown}: {why}")),
        };
        self.warn_of_skipped_links(node, shown);

        files.sort_by(|a, b| a.target.cmp(&b.target));
        for Content { target, bytes, is_executable, own_access } in files {
            let name = entry_name(&target);
            let source = self.storage.add_entry(SecretEntry {
                prefix: format!("/{}/stack-{name}", self.service.context.stack),
                content: bytes,
                users: vec![self.index],
                location: node.at.clone(),
            });

            // An explicit `mode` wins over the file's own mode and owner, and those over the defaults.
            let mut mode = access.mode.unwrap_or(if is_executable { 0o555 } else { 0o444 });
            let mut owner = access.owner;
            if access.mode.is_none()
                && let Some((file_mode, file_owner)) = own_access
            {
                mode = file_mode;
                owner = owner.or(Some(file_owner));
            }

            if let Some(owner) = owner {
                self.mounts.owners.insert(target.clone(), owner);
            }
            self.mounts.files.insert(target, SecretFile { source, mode: format!("{mode:04o}") });
        }
    }
}

/// Names a secret entry after the last component of its mount point, without the suffix of a copied single file.
fn entry_name(target: &str) -> String {
    let path = target.trim_end_matches(SINGLE_FILE).trim_end_matches('/');
    let name = path.rsplit('/').next().unwrap_or_default();
    name.chars().take(MAX_ENTRY_NAME).map(|c| if is_name_char(c) { c } else { '_' }).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::stack::Stack;
    use crate::translate::tests::{stack, web};

    fn with_secret(keys: &str, name: &str) -> Stack {
        stack(&format!("{}secrets: {{key: {{external: true, name: {name}}}}}", web(keys)))
    }

    #[test]
    fn only_a_relative_name_is_below_the_stack() {
        for (name, path) in [("mail", "/shop/mail"), ("web/mail", "/shop/web/mail"), ("/mail", "/mail")] {
            assert_eq!(with_secret("secrets: [key]", name).external_secrets[0].path, path);
        }
    }

    #[test]
    fn a_secret_replaces_the_plain_variable_in_apps_and_jobs() {
        let keys = "environment: [KEY=test], secrets: [{source: key, x-tepui-variable: KEY}]";
        let app = with_secret(keys, "mail").objects[0].definition.to_json();
        assert_eq!(app["secrets"][app["env"]["KEY"]["secret"].as_str().unwrap()]["source"], "/shop/mail");

        let job = with_secret(&format!("{keys}, x-tepui-schedule: '@daily'"), "mail").objects[0]
            .definition
            .to_json();
        assert_eq!(job["secrets"][1], json!({"source": "/shop/mail", "variable": "KEY"}));
        assert_eq!(job["environmentVariables"], json!([]));
    }
}
