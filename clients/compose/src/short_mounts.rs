//! Rewrites the items of a service's `volumes`, `devices`, `secrets` and `configs`.

use std::path::Path;

use crate::check::{Checker, expected};
use crate::short::wrap;
use crate::{Map, Node, Problem, Value, files};

/// Key that marks a bind mount whose source was written as a relative path.
pub(crate) const RELATIVE: &str = "relative";

/// Whether a path starts with a drive of Windows. `c:/data` alone is the volume `c` and its target.
fn has_drive(text: &str) -> bool {
    matches!(text.as_bytes(), [b'a'..=b'z' | b'A'..=b'Z', b':', b'\\' | b'/', ..])
}

/// Rewrites `[SOURCE:]TARGET[:OPTIONS]`.
pub(crate) fn volume(_: &mut Checker<'_>, node: &mut Node) -> Result<(), Problem> {
    let Some(text) = node.scalar() else { return Ok(()) };

    // The colon of a Windows drive is not a separator if a target follows.
    let drive_length = if has_drive(&text) && text[2..].contains(":/") { 2 } else { 0 };
    let (source, rest) = match text[drive_length..].split_once(':') {
        Some((source, rest)) => (Some(&text[..drive_length + source.len()]), rest),
        None => (None, text.as_str()),
    };
    let (target, options) = rest.split_once(':').unwrap_or((rest, ""));
    if source == Some("") || target.is_empty() || options.contains(':') {
        return Err(expected("[SOURCE:]TARGET[:OPTIONS]", node));
    }

    let is_bind = drive_length > 0 || source.is_some_and(|source| source.starts_with(['.', '/', '~', '\\']));
    let kind = if is_bind { "bind" } else { "volume" };
    node.set("type", kind.into());
    node.set(kind, Value::Map(Map::new()));
    node.set("target", target.into());
    node.set("source", source.unwrap_or_default().into());

    // Compose ignores unknown options, such as `cached`.
    for option in options.split(',').map(str::trim) {
        match option {
            "ro" | "rw" => node.set("read_only", Value::Bool(option == "ro")),
            "nocopy" => node.or_insert("volume", Value::Null).set("nocopy", Value::Bool(true)),
            "z" | "Z" => node.or_insert("bind", Value::Null).set("selinux", option.into()),
            "private" | "rprivate" | "shared" | "rshared" | "slave" | "rslave" => {
                node.or_insert("bind", Value::Null).set("propagation", option.into());
            }
            _ => {}
        }
    }
    Ok(())
}

/// Cleans the target of a mount in the long syntax, and makes the source of a bind mount absolute.
pub(crate) fn resolve(checker: &mut Checker<'_>, mount: &mut Node) -> Result<(), Problem> {
    let target = files::clean(Path::new(mount.text("target").unwrap_or_default()));
    mount.set("target", target.to_string_lossy().as_ref().into());
    if mount.text("type") != Some("bind") {
        return Ok(());
    }
    let source =
        mount.text("source").ok_or_else(|| mount.at.problem("a bind mount needs a source"))?.to_owned();
    if !source.starts_with(['/', '\\']) && !has_drive(&source) {
        mount.set("source", Value::Text(checker.resolve(&source)));
        mount.set(RELATIVE, Value::Bool(!source.starts_with('~')));
    }
    if let Some(bind) = mount.entry_mut("bind").filter(|bind| bind.flag("create_host_path")) {
        // `true` is the default, so it is left out.
        bind.remove("create_host_path");
    }
    Ok(())
}

/// Makes `driver_opts.device` absolute for a volume of the `local` driver that is a bind mount.
pub(crate) fn bound_volume(checker: &mut Checker<'_>, volume: &mut Node) -> Result<(), Problem> {
    if volume.text("driver") == Some("local")
        && let Some(options) =
            volume.entry_mut("driver_opts").filter(|options| options.text("o") == Some("bind"))
        && let Some(device) = options.text("device").filter(|device| !device.is_empty())
    {
        options.set("device", Value::Text(checker.resolve(device)));
    }
    Ok(())
}

/// Rewrites `SOURCE[:TARGET[:PERMISSIONS]]`.
pub(crate) fn device(_: &mut Checker<'_>, node: &mut Node) -> Result<(), Problem> {
    if let Some(text) = node.scalar() {
        let mut parts = text.splitn(3, ':');
        let source = parts.next().unwrap_or_default();
        node.set("source", source.into());
        node.set("target", parts.next().unwrap_or(source).into());
        node.set("permissions", parts.next().unwrap_or("rwm").into());
    }
    Ok(())
}

pub(crate) fn config(_: &mut Checker<'_>, node: &mut Node) -> Result<(), Problem> {
    wrap(node, "source");
    Ok(())
}

/// Turns a name into `source`, and adds the default target below `/run/secrets`.
pub(crate) fn secret(_: &mut Checker<'_>, node: &mut Node) -> Result<(), Problem> {
    wrap(node, "source");
    if node.get("target").is_none()
        && let Some(source) = node.get("source").and_then(Node::scalar)
    {
        node.set("target", Value::Text(format!("/run/secrets/{source}")));
    }
    Ok(())
}
