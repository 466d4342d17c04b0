//! The images of the scenarios, which declare what their official counterparts do.

use integration::images::{Image, Layer, Packing, busybox};
use serde_json::json;

/// An image that uses each field of the configuration. Its version is in /version.
pub fn declaring(version: &str) -> Image {
    let layer = Layer::new().owned_dir("state", 0o750, 33).owned("state/seed", 0o640, 33, "seed\n");
    let check = json!({"Test": ["CMD-SHELL", "echo checked"], "Interval": 500_000_000});
    busybox()
        .layer(layer.file("version", version).owned_dir("closed", 0o700, 0))
        .config("Env", json!(["PATH=/bin", "APP_IMAGE=declared"]))
        .config("User", json!("web"))
        .config("WorkingDir", json!("/var"))
        .config("Entrypoint", json!(["sh", "/probe.sh"]))
        .config("Cmd", json!(["default argument"]))
        .config("Volumes", json!({"/state": {}}))
        .config("StopSignal", json!("SIGUSR1"))
        .config("Healthcheck", check)
}

pub fn postgres() -> Image {
    integration::postgres::image()
        .config("Volumes", json!({"/var/lib/postgresql/data": {}}))
        .config("StopSignal", json!("SIGINT"))
}

pub fn redis() -> Image {
    // Debian: redis-server is a link to this program.
    let layer =
        Layer::new().packed(Packing::Plain).host_programs("/usr/bin/redis-check-rdb /usr/bin/redis-cli");
    let layer = layer.link("usr/bin/redis-server", "redis-check-rdb").dir("data");
    busybox().layer(layer).config("WorkingDir", json!("/data")).config("Volumes", json!({"/data": {}}))
}

pub fn nginx() -> Image {
    let layer = Layer::new().packed(Packing::Plain).host_programs("/usr/sbin/nginx");
    let layer = ["run", "var/lib/nginx", "var/log/nginx"].into_iter().fold(layer, Layer::dir);
    busybox()
        .layer(layer)
        .config("Cmd", json!(["/usr/sbin/nginx", "-g", "daemon off;"]))
        .config("StopSignal", json!("SIGQUIT"))
}
