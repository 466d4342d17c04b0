//! Resource use of pulls: memory with decompression bombs (threat I6), and time, since layers are pulled in parallel.

use std::fs;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use images::{ImageStore, Limits, StoreConfig};

use crate::hostile::big;
use crate::kit::layout::{Blobs, BuiltImage, Compression, OCI_MANIFEST, build, descriptor, gzip, sha256};
use crate::kit::server::{Server, valid_response};
use crate::kit::tars::{Member, file, noise, tar};
use crate::kit::{config, pull, pull_error, rerun_test, run_expecting, short_limits};

/// Memory that a hostile layer may take in addition to that of an honest one, in kilobytes.
const MAX_EXTRA_KB: u64 = 64 << 10;
/// Environment variable with the directory of the images to measure.
const IMAGES_DIR: &str = "TEPUI_TEST_BOMBS";

/// A line of `/proc/self/status`, in kilobytes.
fn status(name: &str) -> u64 {
    let text = fs::read_to_string("/proc/self/status").unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix(name)).unwrap();
    line.trim_matches([':', ' ', '\t']).trim_end_matches(" kB").trim().parse().unwrap()
}

type Make = fn() -> BuiltImage;

/// Hostile images by their fault.
const BOMBS: [(&str, Make); 6] = [
    ("gzip", images_of::gzip_bomb),
    ("zstd", images_of::zstd_bomb),
    ("members", images_of::gzip_members),
    ("window", images_of::zstd_window),
    ("files", images_of::many_files),
    ("records", images_of::long_records),
];

/// Hostile images as compressed blobs, so that they take little memory before the measurement.
mod images_of {
    use super::*;

    fn zeros(length: usize) -> Vec<u8> {
        tar(&[Member { data: vec![0; length], ..file("zeros", "") }])
    }

    pub fn gzip_bomb() -> BuiltImage {
        build(&[(zeros(160 << 20), Compression::Gzip)])
    }

    pub fn zstd_bomb() -> BuiltImage {
        build(&[(zeros(160 << 20), Compression::Zstd)])
    }

    /// Many small members of gzip, one after the other.
    pub fn gzip_members() -> BuiltImage {
        let plain = zeros(100 << 20);
        repacked(&plain, Compression::Gzip, plain.chunks(1 << 20).flat_map(gzip).collect())
    }

    /// A frame that wants a window of 256 MB.
    pub fn zstd_window() -> BuiltImage {
        let plain = zeros(100 << 20);
        let mut encoder = zstd::Encoder::new(Vec::new(), 1).unwrap();
        encoder.window_log(28).unwrap();
        std::io::Write::write_all(&mut encoder, &plain).unwrap();
        repacked(&plain, Compression::Zstd, encoder.finish().unwrap())
    }

    pub fn many_files() -> BuiltImage {
        let files: Vec<Member> = (0..200_000).map(|n| file(&format!("d/f{n}"), "")).collect();
        build(&[(tar(&files), Compression::Gzip)])
    }

    /// Extended headers of megabytes.
    pub fn long_records() -> BuiltImage {
        let member = |n: u64| file("x", "").pax("SCHILY.xattr.user.a", &noise(40 << 20, n));
        build(&[(tar(&[member(1)]), Compression::Gzip)])
    }

    fn repacked(plain: &[u8], compression: Compression, blob: Vec<u8>) -> BuiltImage {
        let mut built = build(&[(plain.to_vec(), compression)]);
        let before = descriptor(compression.media_type(), &built.layers[0]);
        built.layers[0] = blob;
        let after = descriptor(compression.media_type(), &built.layers[0]);
        built.manifest = String::from_utf8(built.manifest).unwrap().replace(&before, &after).into_bytes();
        built
    }
}

#[test]
#[ignore = "needs root"]
fn decompression_bombs_use_bounded_memory() {
    if crate::kit::is_child() {
        return measured();
    }
    testkit::require_root();
    // The images are built here, so that this memory is not counted for the reading process.
    let place = tempfile::tempdir().unwrap();
    for (what, make) in BOMBS.into_iter().chain([("honest", big as Make)]) {
        let image = make();
        Blobs::of(&image).write(&place.path().join(what), "t", OCI_MANIFEST, &image.manifest);
    }
    let measured = rerun_test(CHILD_TEST, None, &[(IMAGES_DIR, place.path().to_str().unwrap())]);
    println!("{}", run_expecting(measured, "every bomb was small"));
}

/// The test that runs [`measured`] in a child process.
const CHILD_TEST: &str = "bounds::decompression_bombs_use_bounded_memory";

/// Runs as a process of its own, to measure only its memory.
#[tokio::main(flavor = "current_thread")]
async fn measured() {
    let place = std::path::PathBuf::from(std::env::var_os(IMAGES_DIR).unwrap());
    let limits = Limits { layer_bytes: 64 << 20, entries: 20_000, ..short_limits() };
    let store = ImageStore::open(StoreConfig { limits, ..config(&place.join("store")) }).await.unwrap();
    let name = |what: &str| format!("oci:{}:t", place.join(what).display());
    pull(&store, &name("honest")).await.unwrap();
    for (what, _) in BOMBS {
        // Resets the peak.
        fs::write("/proc/self/clear_refs", "5").unwrap();
        let before = status("VmRSS");
        let error = pull_error(&store, &name(what)).await;
        let cost = status("VmHWM").saturating_sub(before);
        println!("{what}: {cost} kB, {error}");
        assert!(cost <= MAX_EXTRA_KB, "{what} cost {cost} kB: {error}");
    }
    println!("every bomb was small");
}

/// The registry sends no layer before all are requested: a pull of one after another would never end.
#[tokio::test]
#[ignore = "needs root"]
async fn layers_are_downloaded_in_parallel() {
    testkit::require_root();
    let layer = |n: u64| (tar(&[Member { data: noise(1000, n), ..file("f", "") }]), Compression::Gzip);
    let image = build(&[layer(1), layer(2), layer(3), layer(4), layer(5)]);
    let wanted = Limits::default().parallel_layers;
    assert!(wanted > 1);
    let (requested, all_requested) = (Arc::new((Mutex::new(0), Condvar::new())), Arc::new(Mutex::new(false)));
    let (counted, is_met) = (requested.clone(), all_requested.clone());
    let layers: Vec<String> = image.layers.iter().map(|blob| sha256(blob).to_string()).collect();
    let server = Server::start(move |request| {
        if layers.iter().any(|digest| request.path.ends_with(digest.as_str())) {
            let (count, more) = &*counted;
            let mut count = count.lock().unwrap();
            *count += 1;
            more.notify_all();
            let (_count, late) =
                more.wait_timeout_while(count, testkit::timeout_secs(30), |count| *count < wanted).unwrap();
            *is_met.lock().unwrap() |= !late.timed_out();
        }
        valid_response(&image, request)
    });
    let place = tempfile::tempdir().unwrap();
    let store = ImageStore::open(config(place.path())).await.unwrap();
    pull(&store, &server.image("app")).await.unwrap();
    assert!(*all_requested.lock().unwrap(), "no {wanted} layers were ever asked for at once");
    assert_eq!(*requested.0.lock().unwrap(), 5);
    // The limit on parallel layers is kept.
    let single = Limits { parallel_layers: 1, ..short_limits() };
    let place = tempfile::tempdir().unwrap();
    let store = ImageStore::open(StoreConfig { limits: single, ..config(place.path()) }).await.unwrap();
    let busy = Arc::new(Mutex::new((0_usize, 0_usize)));
    let seen = busy.clone();
    let image = build(&[layer(6), layer(7), layer(8)]);
    let server = Server::start(move |request| {
        if request.path.contains("/blobs/") {
            seen.lock().unwrap().0 += 1;
            crate::kit::pause(Duration::from_millis(100));
            let mut seen = seen.lock().unwrap();
            seen.1 = seen.1.max(seen.0);
            seen.0 -= 1;
        }
        valid_response(&image, request)
    });
    pull(&store, &server.image("app")).await.unwrap();
    assert_eq!(busy.lock().unwrap().1, 1);
}
