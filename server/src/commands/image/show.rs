//! `tepui image list|inspect|history`: prints the store's images as tables or JSON.

use std::time::{SystemTime, UNIX_EPOCH};

use command_line::invocation::{CommandError, failed};
use command_line::print::{self, TextTable};
use images::{HistoryEntry, ImageName, ImageStore, ImageSummary, Inspection};
use serde_json::{Value, json};

pub fn list(store: &ImageStore, as_json: bool) -> Result<(), CommandError> {
    let images = store.list().map_err(failed)?;
    if as_json {
        let row = |image: &ImageSummary| {
            json!({
                "name": image.name,
                "digest": image.manifest_digest.to_string(),
                "layers": image.layers,
                "size": image.size,
                "pulled_at": seconds(image.pulled_at),
                "used_at": seconds(image.used_at),
                "pinned": image.pinned,
            })
        };
        return print::json(&images.iter().map(row).collect()).map_err(failed);
    }
    let mut table = TextTable::new(&["NAME", "DIGEST", "LAYERS", "SIZE", "PULLED", "USED"]);
    for image in &images {
        table.row(row(image));
    }
    table.print().map_err(failed)
}

fn row(image: &ImageSummary) -> [String; 6] {
    let pin = if image.pinned { " (pinned)" } else { "" };
    [
        format!("{}{pin}", image.name),
        short(&image.manifest_digest.to_string()),
        image.layers.to_string(),
        print::bytes(image.size),
        ago(image.pulled_at),
        ago(image.used_at),
    ]
}

/// `sha256:` and the first 12 hex digits.
fn short(digest: &str) -> String {
    digest.chars().take(19).collect()
}

fn ago(time: SystemTime) -> String {
    let age = SystemTime::now().duration_since(time).unwrap_or_default().as_secs();
    format!("{} ago", model::time::rounded_duration(age))
}

fn seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

pub fn inspect(store: &ImageStore, name: &ImageName, as_json: bool) -> Result<(), CommandError> {
    let image = store.inspect(name).map_err(failed)?;
    if as_json {
        return print::json(&document(&image)).map_err(failed);
    }

    let config = &image.config;
    let text_if = |is_set: bool, text: &str| if is_set { text.to_owned() } else { String::new() };
    let rows = [
        ("digest", image.manifest_digest.to_string()),
        ("index", text_if(image.top_digest != image.manifest_digest, &image.top_digest.to_string())),
        ("configuration", image.config_digest.to_string()),
        ("media type", image.media_type.clone().unwrap_or_default()),
        ("platform", image.platform.clone()),
        ("created", image.created.clone().unwrap_or_default()),
        ("author", image.author.clone().unwrap_or_default()),
        ("entrypoint", config.entrypoint.join(" ")),
        ("command", config.cmd.join(" ")),
        ("working directory", config.working_dir.clone().unwrap_or_default()),
        ("user", config.user.clone().unwrap_or_default()),
        ("stop signal", config.stop_signal.clone().unwrap_or_default()),
        ("pulled", ago(image.pulled_at)),
        ("used", ago(image.used_at)),
        ("pinned", text_if(image.pinned, "yes")),
        ("private", text_if(image.is_private, "yes: only for pulls with the same credentials")),
    ];

    let mut table = TextTable::of_properties(["IMAGE", &image.name], rows);
    for (name, value) in &config.env {
        table.row(["environment".to_owned(), format!("{name}={value}")]);
    }
    for layer in &image.layers {
        let unpacked =
            layer.unpacked.map_or("not here".to_owned(), |bytes| format!("{} unpacked", print::bytes(bytes)));
        let text = format!("{} {}, {unpacked}", layer.layer.digest, print::bytes(layer.layer.size));
        table.row(["layer".to_owned(), text]);
    }
    for dir in &image.used_by {
        table.row(["used by".to_owned(), dir.display().to_string()]);
    }
    table.print().map_err(failed)
}

fn document(image: &Inspection) -> Value {
    let layers = image.layers.iter().map(|layer| {
        json!({
            "digest": layer.layer.digest.to_string(),
            "diff_id": layer.layer.diff_id.to_string(),
            "size": layer.layer.size,
            "unpacked": layer.unpacked,
        })
    });
    let config = &image.config;
    let env = config.env.iter().map(|(name, value)| format!("{name}={value}"));

    json!({
        "name": image.name,
        "digest": image.manifest_digest.to_string(),
        "top_digest": image.top_digest.to_string(),
        "config_digest": image.config_digest.to_string(),
        "media_type": image.media_type,
        "platform": image.platform,
        "created": image.created,
        "author": image.author,
        "config": {
            "env": env.collect::<Vec<_>>(),
            "entrypoint": config.entrypoint,
            "cmd": config.cmd,
            "working_dir": config.working_dir,
            "user": config.user,
            "stop_signal": config.stop_signal,
        },
        "layers": layers.collect::<Vec<_>>(),
        "pulled_at": seconds(image.pulled_at),
        "used_at": seconds(image.used_at),
        "pinned": image.pinned,
        "private": image.is_private,
        "used_by": image.used_by,
    })
}

/// Shows the build steps of an image, newest first, as `docker history` does.
pub fn history(store: &ImageStore, name: &ImageName, as_json: bool) -> Result<(), CommandError> {
    let image = store.inspect(name).map_err(failed)?;
    let steps = steps(&image);
    if as_json {
        let row = |(step, layer): &(HistoryEntry, Option<BuiltLayer>)| {
            json!({
                "created": step.created,
                "created_by": step.created_by,
                "comment": step.comment,
                "layer": layer.as_ref().map(|layer| &layer.digest),
                "size": layer.as_ref().map_or(0, |layer| layer.size),
            })
        };
        return print::json(&steps.iter().map(row).collect()).map_err(failed);
    }

    let mut table = TextTable::new(&["LAYER", "CREATED", "SIZE", "CREATED BY", "COMMENT"]);
    for (step, layer) in steps {
        table.row([
            layer.as_ref().map_or_else(|| "-".to_owned(), |layer| short(&layer.digest)),
            step.created.unwrap_or_else(|| "-".to_owned()),
            print::bytes(layer.as_ref().map_or(0, |layer| layer.size)),
            step.created_by.unwrap_or_default().chars().take(120).collect(),
            step.comment.unwrap_or_default(),
        ]);
    }
    table.print().map_err(failed)
}

struct BuiltLayer {
    digest: String,
    /// Unpacked, if that is known.
    size: u64,
}

/// Pairs each build step with its layer. Layers that the history lacks count as the newest.
fn steps(image: &Inspection) -> Vec<(HistoryEntry, Option<BuiltLayer>)> {
    let built_layer = |layer: &images::LayerInspection| BuiltLayer {
        digest: layer.layer.digest.to_string(),
        size: layer.unpacked.unwrap_or(layer.layer.size),
    };
    let mut layers = image.layers.iter().map(built_layer);
    let mut steps: Vec<(HistoryEntry, Option<BuiltLayer>)> = Vec::new();
    for step in &image.history {
        let layer = if step.empty_layer { None } else { layers.next() };
        steps.push((step.clone(), layer));
    }
    steps.extend(layers.map(|layer| (HistoryEntry::default(), Some(layer))));
    steps.reverse();
    steps
}
