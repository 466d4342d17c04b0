//! Benchmark: pulls images from a real registry on the loopback interface into empty stores, compared with containerd,
//! podman, and `skopeo copy` with `umoci unpack`. One image has 300 MB in large files, the other many small files.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use integration::images::debian;

use crate::cluster::{Registry, run_command, timed};
use crate::figures::{Figures, Limits, millis, percentile};
use crate::page_cache;
use crate::peers::dev::tepui;
use crate::peers::engines::{Containerd, Podman};
use crate::peers::in_sandbox;

const LAYERS: usize = 3;
const FILES: usize = 400;
const FILE_BYTES: usize = 256 * 1024;
const ROUNDS: usize = 3;
/// Covers the large image, both compressed and unpacked.
const MAX_WRITTEN_MB: u64 = 1000;

pub fn run(figures: &mut Figures) -> Result<()> {
    // Installs and caches the image, for which the sandbox lacks a package mirror.
    debian();
    in_sandbox(figures, "pull", |figures, dir| {
        let registry = Registry::start(dir)?;
        let small = registry.push(&debian_with_python(dir)?, "python")?;
        compare(figures, "Debian with Python", &small, &dir.join("small"))?;
        let large = registry.push(&large_image(dir)?, "large")?;
        let ours = compare(figures, "300 MB", &large, &dir.join("large"))?;
        let rounds = (0..ROUNDS).map(|round| skopeo_and_umoci(&dir.join(format!("umoci{round}")), &large));
        let theirs = percentile(&rounds.collect::<Result<Vec<_>>>()?, 50);
        figures.note("pull of 300 MB: skopeo copy + umoci unpack", &millis(theirs));
        figures.at_most(
            "pull of 300 MB: ratio to skopeo + umoci",
            ours.div_duration_f64(theirs),
            Limits { aim: 0.25, bound: 0.4 },
        );
        Ok(())
    })
}

/// Pulls an image with tepui, containerd and podman in turn. Returns tepui's time.
fn compare(figures: &mut Figures, what: &str, image: &str, dir: &Path) -> Result<Duration> {
    fs::create_dir(dir)?;
    let mut samples: [Vec<Duration>; 3] = Default::default();
    for round in 0..ROUNDS {
        // The stores stay until the end, because ext4 is slow to create files just after it has deleted many.
        let store = |engine: &str| dir.join(format!("{engine}{round}"));
        let containerd = Containerd::start(&store("containerd"))?;
        let podman = Podman::create(&store("podman"))?;
        let mut ours = tepui()?;
        ours.args(["image", "pull", image]).arg(format!("--store={}", store("tepui").display()));

        for (times, mut pull) in samples.iter_mut().zip([ours, containerd.pull(image), podman.pull(image)]) {
            page_cache::prepare(MAX_WRITTEN_MB)?;
            times.push(timed(&mut pull)?);
        }
    }

    let [ours, containerd, podman] = samples.map(|all| percentile(&all, 50));
    for (engine, time) in [("tepui", ours), ("containerd", containerd), ("podman", podman)] {
        figures.note(&format!("pull of {what}: {engine}"), &millis(time));
    }
    let to_faster = ours.div_duration_f64(containerd.min(podman));
    figures.at_most(
        &format!("pull of {what}: ratio to the faster peer"),
        to_faster,
        Limits { aim: 0.3, bound: 0.55 },
    );
    Ok(ours)
}

fn skopeo_and_umoci(dir: &Path, image: &str) -> Result<Duration> {
    fs::create_dir_all(dir)?;
    let layout = dir.join("oci");
    page_cache::prepare(MAX_WRITTEN_MB)?;
    let start = Instant::now();
    run_command(
        Command::new("skopeo")
            .args(["copy", "--quiet", "--src-tls-verify=false", &format!("docker://{image}")])
            .arg(format!("oci:{}:latest", layout.display())),
    )?;
    run_command(
        Command::new("umoci")
            .args(["unpack", "--image", &format!("{}:latest", layout.display())])
            .arg(dir.join("bundle")),
    )?;
    let time = start.elapsed();
    fs::remove_dir_all(dir).context("clearing the peer's files")?;
    Ok(time)
}

/// A small Debian, and a second layer with this host's Python and its standard library.
fn debian_with_python(dir: &Path) -> Result<String> {
    let script = r#"cp -r "$1" python
        tar -cf python.tar /usr/bin/python3* /usr/lib/python3.*
        umoci raw add-layer --image python:latest python.tar"#;
    run_command(Command::new("sh").args(["-ec", script, "sh"]).arg(debian()).current_dir(dir))?;
    Ok(format!("oci:{}:latest", dir.join("python").display()))
}

/// Half of each file is random, half repetitive, so that it compresses to about half its size, as programs and
/// libraries do.
fn large_image(dir: &Path) -> Result<String> {
    let layout = dir.join("image");
    let tagged = format!("{}:latest", layout.display());
    run_command(Command::new("umoci").args(["init", "--layout"]).arg(&layout))?;
    run_command(Command::new("umoci").args(["new", "--image", &tagged]))?;
    let mut random = model::random::SeededRng::new(1);
    for layer in 0..LAYERS {
        let tree = dir.join(format!("layer{layer}"));
        for file in 0..FILES {
            let directory = tree.join(format!("usr/lib/part{layer}/{}", file % 20));
            fs::create_dir_all(&directory)?;
            let mut out = fs::File::create(directory.join(format!("f{file}")))?;
            out.write_all(&content(&mut random))?;
        }
        run_command(Command::new("umoci").args(["insert", "--image", &tagged]).arg(&tree).arg("/"))?;
        fs::remove_dir_all(&tree)?;
    }
    Ok(format!("oci:{tagged}"))
}

fn content(random: &mut model::random::SeededRng) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(FILE_BYTES);
    while bytes.len() < FILE_BYTES {
        let word = random.next_u64().to_le_bytes();
        bytes.extend_from_slice(&word);
        bytes.extend_from_slice(b"lib/tepui/x86_64");
        if bytes.len() % 3 == 0 {
            bytes.extend_from_slice(&word);
        }
    }
    bytes.truncate(FILE_BYTES);
    bytes
}
