//! Parses one URI to fetch: its source, its file name, and whether to unpack it. Does no I/O.

use std::path::{Component, Path, PathBuf};

use wire::v1::command_info::Uri;

/// Longest name of a file.
const MAX_NAME: usize = 255;
/// Mesos: files with these suffixes are unpacked, whatever their content.
const ARCHIVES: [&str; 8] = [".tar", ".tgz", ".tar.gz", ".tbz2", ".tar.bz2", ".txz", ".tar.xz", ".zip"];

/// A parsed `CommandInfo.URI`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Item {
    pub(super) source: Source,
    /// Path of the file in the sandbox.
    pub(super) output: PathBuf,
    /// Treatment of the file in the sandbox.
    pub(super) action: FileAction,
    /// Cache it for other tasks.
    pub(super) cache: bool,
    /// The URI for logs: without credentials and query.
    pub(super) shown: String,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Source {
    /// An HTTP or HTTPS URL.
    Url(String),
    /// A file of this host.
    File(PathBuf),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FileAction {
    Nothing,
    MakeExecutable,
    /// Unpack a tar or zip archive.
    Unpack,
    /// Decompress a single file.
    Gunzip,
    /// Extraction was requested, but the name has no archive suffix.
    NoArchive,
}

impl Item {
    /// Parses a URI.
    pub(super) fn read(uri: &Uri, frameworks_home: Option<&Path>) -> Result<Item, String> {
        // Mesos: leading blanks are ignored.
        let value = uri.value.trim();
        let shown = shown(value);
        let refuse = |why: &str| Err(format!("'{shown}': {why}"));
        if value.contains(|c: char| c.is_control() || c == '\\') {
            return refuse("it contains characters that are not valid in a URI");
        }
        let source = source(value, frameworks_home).map_err(|why| format!("'{shown}': {why}"))?;

        // Mesos: the last part of the URI, including a query.
        let name = value.rsplit('/').next().unwrap_or_default();
        let output_file = uri.output_file.as_deref().filter(|name| !name.is_empty());
        let output = Path::new(output_file.unwrap_or(name));
        let is_in_sandbox =
            output.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
        let file_name = if is_in_sandbox { output.file_name() } else { None };
        let Some(base_name) = file_name else {
            return match output_file {
                Some(output_file) => {
                    refuse(&format!("its output_file '{output_file}' is not a path inside the sandbox"))
                }
                None => refuse("it has no file name; set output_file"),
            };
        };
        if base_name.len() > MAX_NAME {
            return refuse("its name is too long for a file; set output_file");
        }

        let action = file_action(uri, name, base_name.to_str().unwrap_or_default());
        let normalized = output.components().filter(|part| *part != Component::CurDir).collect();
        Ok(Item { source, output: normalized, action, cache: uri.cache(), shown })
    }

    /// The name of the file after gunzip: the output's name without `.gz`, or else `unpacked`.
    pub(super) fn unpacked_name(&self) -> PathBuf {
        let name = self.output.file_name().unwrap_or_default();
        let name = name.to_str().and_then(|name| name.strip_suffix(".gz")).filter(|name| !name.is_empty());
        PathBuf::from(name.unwrap_or("unpacked"))
    }
}

/// The treatment of a fetched file. Mesos checks the suffix of the output file, and for cached files that in the URI.
fn file_action(uri: &Uri, name_in_uri: &str, output_name: &str) -> FileAction {
    let has_suffix =
        |suffix: &str| output_name.ends_with(suffix) || (uri.cache() && name_in_uri.ends_with(suffix));
    if uri.executable() {
        FileAction::MakeExecutable
    } else if !uri.extract() {
        FileAction::Nothing
    } else if ARCHIVES.into_iter().any(has_suffix) {
        FileAction::Unpack
    } else if has_suffix(".gz") {
        FileAction::Gunzip
    } else {
        FileAction::NoArchive
    }
}

/// Classifies a URI as an HTTP(S) URL or a host path. A relative path is resolved against `frameworks_home`.
fn source(value: &str, frameworks_home: Option<&Path>) -> Result<Source, String> {
    let scheme = value.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
    let path = match scheme.as_deref() {
        Some("http" | "https") => {
            let (_, rest) = value.split_once("://").unwrap_or_default();
            return match rest.split_once('/') {
                Some((host, path)) if !host.is_empty() && !path.is_empty() => {
                    Ok(Source::Url(value.to_owned()))
                }
                _ => Err("the path of a file is missing".to_owned()),
            };
        }
        Some("file") => {
            let path = &value["file://".len()..];
            path.strip_prefix("localhost").filter(|path| path.starts_with('/')).unwrap_or(path)
        }
        Some(other) => return Err(format!("{other}:// is not supported, only http, https and file")),
        // `file:/path` means the same.
        None => value.strip_prefix("file:").unwrap_or(value),
    };

    match (Path::new(path), frameworks_home) {
        (path, _) if path.is_absolute() => Ok(Source::File(path.to_owned())),
        (path, Some(home)) if scheme.is_none() && !value.is_empty() => Ok(Source::File(home.join(path))),
        (_, _) if scheme.is_some() => Err("file:// needs an absolute path".to_owned()),
        _ => {
            Err("it is neither a URL nor an absolute path, and this agent has no --frameworks_home"
                .to_owned())
        }
    }
}

/// The URI without possible secrets: credentials, and the signature that a query may contain.
fn shown(value: &str) -> String {
    let (address, ellipsis) = match value.split_once(['?', '#']) {
        Some((address, _)) => (address, "?…"),
        None => (value, ""),
    };
    let address = match address.split_once("://") {
        Some((scheme, rest)) => {
            let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            let (_, host) = host.rsplit_once('@').unwrap_or(("", host));
            format!("{scheme}://{host}{path}")
        }
        None => address.to_owned(),
    };
    let short: String = address.chars().filter(|c| !c.is_control()).take(300).collect();
    format!("{short}{ellipsis}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn uri(value: &str) -> Uri {
        Uri { value: value.to_owned(), ..Uri::default() }
    }

    fn read(uri: &Uri) -> Result<Item, String> {
        Item::read(uri, None)
    }

    #[test]
    fn file_extension_selects_the_fetch_action() {
        for (value, output, action) in [
            ("http://a/b/app.tar", "app.tar", FileAction::Unpack),
            ("  https://a/app.tgz ", "app.tgz", FileAction::Unpack),
            ("HTTP://a/app.tar.gz", "app.tar.gz", FileAction::Unpack),
            ("http://a/app.tbz2", "app.tbz2", FileAction::Unpack),
            ("http://a/app.tar.bz2", "app.tar.bz2", FileAction::Unpack),
            ("http://a/app.txz", "app.txz", FileAction::Unpack),
            ("http://a/app.tar.xz", "app.tar.xz", FileAction::Unpack),
            ("http://a/app.zip", "app.zip", FileAction::Unpack),
            ("http://a/data.gz", "data.gz", FileAction::Gunzip),
            ("http://a/app.jar", "app.jar", FileAction::NoArchive),
            ("http://a/app.zip?x=1", "app.zip?x=1", FileAction::NoArchive),
            ("http://a/my%20app.zip", "my%20app.zip", FileAction::Unpack),
        ] {
            let item = read(&uri(value)).unwrap();
            assert_eq!((item.output.as_path(), item.action), (Path::new(output), action), "{value}");
        }
        let with = |change: fn(&mut Uri)| {
            let mut uri = uri("http://a/app.zip?x=1");
            change(&mut uri);
            let item = read(&uri).unwrap();
            (item.output.display().to_string(), item.action)
        };
        let name = |name: &str| name.to_owned();
        assert_eq!(with(|uri| uri.extract = Some(false)), (name("app.zip?x=1"), FileAction::Nothing));
        assert_eq!(
            with(|uri| uri.executable = Some(true)),
            (name("app.zip?x=1"), FileAction::MakeExecutable)
        );
        assert_eq!(
            with(|uri| uri.output_file = Some("./a/b.zip".into())),
            (name("a/b.zip"), FileAction::Unpack)
        );
        let mut renamed = Uri { output_file: Some("app".into()), ..uri("http://a/app.zip") };
        assert_eq!(read(&renamed).unwrap().action, FileAction::NoArchive);
        renamed.cache = Some(true);
        assert_eq!(read(&renamed).unwrap().action, FileAction::Unpack);
        assert_eq!(read(&uri("http://a/data.gz")).unwrap().unpacked_name(), Path::new("data"));
        let with_output_file = Uri { output_file: Some("b/own.gz".into()), ..uri("http://a/data.gz") };
        assert_eq!(read(&with_output_file).unwrap().unpacked_name(), Path::new("own"));
        assert_eq!(read(&uri("http://a/.gz")).unwrap().unpacked_name(), Path::new("unpacked"));
    }

    #[test]
    fn local_uris_resolve_to_host_paths() {
        let home = Some(Path::new("/opt/home"));
        for (value, home, path) in [
            ("/etc/app.tgz", None, "/etc/app.tgz"),
            ("file:///etc/app.tgz", home, "/etc/app.tgz"),
            ("file://localhost/etc/app.tgz", None, "/etc/app.tgz"),
            ("file:/etc/app.tgz", None, "/etc/app.tgz"),
            ("apps/app.tgz", home, "/opt/home/apps/app.tgz"),
        ] {
            let item = Item::read(&uri(value), home).unwrap();
            assert_eq!(item.source, Source::File(path.into()), "{value}");
            assert_eq!(item.output, Path::new("app.tgz"));
        }
    }

    #[test]
    fn fetch_errors_give_the_reason_without_secrets() {
        let output = |name: &str| Uri { output_file: Some(name.to_owned()), ..uri("http://a/b") };
        for (uri, why) in [
            (uri("hdfs://store/x.tgz"), "hdfs:// is not supported"),
            (uri("s3://bucket/x.tgz"), "s3:// is not supported"),
            (uri("FTP://a/x.tgz"), "ftp:// is not supported"),
            (uri("lala://nopath"), "lala:// is not supported"),
            (uri("http://nopath"), "path of a file is missing"),
            (uri("http://a/"), "path of a file is missing"),
            (uri("http://a/b/"), "set output_file"),
            (uri("apps/x.tgz"), "--frameworks_home"),
            (uri(""), "--frameworks_home"),
            (uri("file://apps/x.tgz"), "absolute path"),
            (uri("http://a/b\\c"), "characters"),
            (uri("http://a/b\nc"), "characters"),
            (uri(&format!("http://a/{}", "x".repeat(256))), "too long"),
            (output("/etc/passwd"), "not a path inside the sandbox"),
            (output("../x"), "not a path inside the sandbox"),
            (output("a/../../x"), "not a path inside the sandbox"),
            (output("."), "not a path inside the sandbox"),
        ] {
            let error = read(&uri).unwrap_err();
            assert!(error.contains(why), "{}: {error}", uri.value);
        }
        let item = read(&uri("https://user:hush@a:8/b/c.zip?signature=hush")).unwrap();
        assert_eq!(item.shown, "https://a:8/b/c.zip?…");
        assert_eq!(item.source, Source::Url("https://user:hush@a:8/b/c.zip?signature=hush".to_owned()));
    }
}
