//! Fuzz targets: every parser of external input, with properties that must hold for any input.
//!
//! A target takes bytes and panics if a property is broken. Examples: an encoded message can be decoded again, a stream
//! in pieces gives the same result as the whole stream, and an input uses no more memory than its size allows.
//! `tools/scripts/fuzz.sh` runs the targets with coverage guidance. The tests run each target on its seeds,
//! `tools/fuzz/corpus/<target>`, and for two seconds on random changes of them. An input that caused a crash is added to the
//! seeds, so that the bug can't return.

#![forbid(unsafe_code)]

pub mod memory;
pub mod mutation;
pub mod seeds;
mod targets;

// Cargo doesn't rebuild a crate when its compiler wrapper has changed, unless the wrapper is one of its sources.
#[cfg(feature = "engine")]
const _: &str = include_str!("../rustc.sh");

/// One parser under test.
#[derive(Debug)]
pub struct Target {
    /// The target's name, which is also the name of its directory of seeds.
    pub name: &'static str,
    /// Maximum useful length of an input, in bytes.
    pub max_length: usize,
    /// Maximum memory for an input, in bytes: a fixed amount, and an amount for each byte of the input.
    memory: (usize, usize),
    check: fn(&[u8]),
}

impl Target {
    /// Runs the target on one input.
    ///
    /// # Panics
    /// If a property is broken.
    pub fn run(&self, data: &[u8]) {
        let (fixed, per_byte) = self.memory;
        memory::run_within(fixed + per_byte * data.len(), || (self.check)(data));
    }
}

const KB: usize = 1 << 10;
const MB: usize = 1 << 20;

const fn target(name: &'static str, max_length: usize, memory: (usize, usize), check: fn(&[u8])) -> Target {
    Target { name, max_length, memory, check }
}

pub const TARGETS: &[Target] = &[
    // The limits of `wire` itself (64 MB and 64 bytes for each byte) apply to the message, its copy and their texts.
    target("json", 8 * KB, (200 * MB, 400), targets::messages::json),
    target("protobuf", 8 * KB, (200 * MB, 400), targets::messages::protobuf),
    target("recordio", 4 * KB, (256 * KB, 64), targets::streams::recordio),
    target("keeper", 4 * KB, (MB, 200), targets::streams::keeper),
    target("link", 8 * KB, (4 * MB, 2000), targets::messages::link),
    target("libmesos", 4 * KB, (200 * MB, 400), targets::drivers::messages),
    target("envelope", KB, (256 * KB, 200), targets::drivers::envelope),
    target("headers", 2 * KB, (MB, 200), targets::http::headers),
    target("query", 2 * KB, (256 * KB, 200), targets::http::query),
    target("paths", 2 * KB, (MB, 400), targets::http::paths),
    target("reference", KB, (64 * KB, 100), targets::images::reference),
    target("manifest", 8 * KB, (MB, 400), targets::images::manifest),
    target("image_config", 8 * KB, (MB, 400), targets::images::config),
    target("docker_config", 4 * KB, (MB, 400), targets::images::docker_config),
    target("challenge", 2 * KB, (MB, 400), targets::images::challenge),
    target("tar", 16 * KB, (3 * MB, 100), targets::images::tar),
    target("archive", 16 * KB, (3 * MB, 100), targets::images::archive),
    target("unpack", 16 * KB, (6 * MB, 400), targets::images::unpack),
    // A pool of buffers, and the memory of zlib and zstd: a window of 8 MB and some more.
    target("layer", 4 * KB, (32 * MB, 4000), targets::images::layer),
    target("files", 4 * KB, (32 * MB, 4000), targets::images::files),
    target("registry", 4 * KB, (MB, 400), targets::images::registry),
    target("accounts", 4 * KB, (MB, 400), targets::images::accounts),
    target("seccomp", 8 * KB, (8 * MB, 4000), targets::flags::seccomp),
    target("resources", 2 * KB, (MB, 1000), targets::flags::resources),
    target("attributes", 2 * KB, (MB, 1000), targets::flags::attributes),
    target("agent_flags", 4 * KB, (2 * MB, 1000), targets::flags::agent),
    target("master_flags", 4 * KB, (2 * MB, 1000), targets::flags::master),
    target("security", 4 * KB, (MB, 400), targets::security::any),
    target("ensemble", 4 * KB, (MB, 400), targets::coordination::nodes),
    target("master_registry", 8 * KB, (4 * MB, 2000), targets::coordination::registry),
    target("spec", 8 * KB, (MB, 400), targets::streams::spec),
    target("outcome", 4 * KB, (MB, 400), targets::streams::outcome),
    // Regular expressions in constraints may take some MB.
    target("definition", 8 * KB, (100 * MB, 4000), targets::definitions::definition),
    target("dns", KB, (2 * MB, 1000), targets::names::query),
    target("virtual_address", KB, (256 * KB, 200), targets::names::virtual_address),
    target("job", 8 * KB, (100 * MB, 4000), targets::jobs::job),
    target("signature", 4 * KB, (MB, 1000), targets::images::signature),
    // Aliases may expand to the loader's limit.
    target("yaml", 4 * KB, (300 * MB, 4000), targets::compose::yaml),
];
