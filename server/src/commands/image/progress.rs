//! Shows the progress of a pull or push: a bar for each layer on a terminal, otherwise plain lines.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use command_line::print;
use images::{Digest, LayerEvent, NoProgress, Progress};
use indicatif::{MultiProgress, ProgressBar, ProgressStyle};

/// The display that suits stderr; none with `--json`.
pub fn display(as_json: bool) -> Arc<dyn Progress> {
    match (as_json, std::io::stderr().is_terminal()) {
        (true, _) => Arc::new(NoProgress),
        (false, true) => Arc::new(Bars::default()),
        (false, false) => Arc::new(Lines::default()),
    }
}

/// The beginning of a digest, long enough to distinguish layers.
fn short(digest: &Digest) -> String {
    digest.hex().chars().take(12).collect()
}

/// Message about a pause before the layers are known.
fn describe_pause(why: &str, pause: Duration) -> String {
    format!("{why}: retrying in {:.1} s", pause.as_secs_f64())
}

fn describe_resume(pause: Duration) -> String {
    format!("interrupted, resuming in {:.1} s", pause.as_secs_f64())
}

/// A progress bar for each layer.
#[derive(Default)]
struct Bars {
    all: MultiProgress,
    layers: Mutex<BTreeMap<String, ProgressBar>>,
}

impl Bars {
    /// The bar of a layer, which is created on first use.
    fn bar(&self, layer: String) -> ProgressBar {
        let mut layers = self.layers.lock().unwrap_or_else(PoisonError::into_inner);
        let bar = layers.entry(layer).or_insert_with_key(|layer| {
            let style = ProgressStyle::with_template("{prefix} [{bar:30}] {bytes}/{total_bytes} {msg}");
            let bar = ProgressBar::new(0).with_prefix(layer.clone());
            self.all.add(bar.with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar())))
        });
        bar.clone()
    }
}

impl Progress for Bars {
    fn layer(&self, digest: &Digest, event: LayerEvent) {
        let bar = self.bar(short(digest));
        match event {
            LayerEvent::Planned { total } => bar.set_length(total),
            LayerEvent::Cached => bar.finish_with_message("already exists"),
            LayerEvent::Fetching { done, total } => {
                bar.set_length(total);
                bar.set_position(done);
                bar.set_message("");
            }
            LayerEvent::Waiting { pause } => bar.set_message(describe_resume(pause)),
            LayerEvent::Unpacking => bar.set_message("unpacking"),
            LayerEvent::Done => {
                bar.set_position(bar.length().unwrap_or(0));
                bar.finish_with_message("done");
            }
        }
    }

    fn waiting(&self, why: &str, pause: Duration) {
        // Printed above the bars. An error means that the terminal is closed, which doesn't matter here.
        let _ = self.all.println(describe_pause(why, pause));
    }
}

/// One line for each finished layer and each pause.
#[derive(Default)]
struct Lines {
    sizes: Mutex<BTreeMap<String, u64>>,
}

impl Progress for Lines {
    fn layer(&self, digest: &Digest, event: LayerEvent) {
        let layer = short(digest);
        let mut sizes = self.sizes.lock().unwrap_or_else(PoisonError::into_inner);
        match event {
            LayerEvent::Planned { total } => {
                sizes.insert(layer, total);
            }
            LayerEvent::Cached => print::note(format_args!("layer {layer}: already exists")),
            LayerEvent::Done => {
                let size =
                    sizes.get(&layer).map_or_else(String::new, |size| format!(", {}", print::bytes(*size)));
                print::note(format_args!("layer {layer}: done{size}"));
            }
            LayerEvent::Waiting { pause } => {
                print::note(format_args!("layer {layer}: {}", describe_resume(pause)));
            }
            LayerEvent::Fetching { .. } | LayerEvent::Unpacking => {}
        }
    }

    fn waiting(&self, why: &str, pause: Duration) {
        print::note(describe_pause(why, pause));
    }
}
