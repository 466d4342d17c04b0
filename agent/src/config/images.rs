//! Flags for images: registries, the store on disk, and garbage collection.

use std::path::PathBuf;
use std::time::Duration;

use coordination::without_login;
use images::{ImageName, Mirrors};
use model::flags::BadFlag;
use model::size::parse_bytes;

use super::absolute;
use super::dirs::dirs;
use crate::Flags;

/// Settings for pulling and storing images.
#[derive(Clone, Debug)]
pub struct Images {
    /// Directory of layers, if not `images` in the work directory.
    pub store_dir: Option<PathBuf>,
    /// Registry of image names without one, or a directory of archives.
    pub registry: Option<String>,
    /// Credentials: a file in the form of Docker's `config.json`, or its JSON.
    pub credentials: Option<String>,
    /// Registries that are accessed over plain HTTP.
    pub insecure_registries: Vec<String>,
    /// CA certificates for registries, besides those that the host trusts.
    pub registry_ca_file: Option<PathBuf>,
    /// Mirrors, which are tried before the registries themselves.
    pub mirrors: Mirrors,
    /// Registries and the hosts of their token services, where these differ.
    pub token_services: Vec<(String, String)>,
    /// Directories below which tasks may name images as `oci:` and `docker-archive:`; without it, all directories.
    pub local_dirs: Option<Vec<PathBuf>>,
    /// The file of the image policy; without it, all images are accepted.
    pub policy: Option<PathBuf>,
    /// Garbage collection of unused images, if turned on.
    pub collection: Option<ImageCollection>,
    /// Whether pulls stop above `--min_free_disk`.
    pub keeps_min_free_disk: bool,
    /// Size limit of the blobs that are kept for other agents, in bytes; 0 serves none.
    pub blob_cache: u64,
    /// `--insecure`: private images may be exchanged without TLS.
    pub is_insecure: bool,
    /// Ignore the ENTRYPOINT, CMD and other runtime settings of images.
    pub ignore_runtime: bool,
    /// Use the USER of an image when neither task nor framework sets a user.
    pub use_user: bool,
}

/// When unused images are removed. Mesos: `--image_gc_config`.
#[derive(Clone, PartialEq, Debug)]
pub struct ImageCollection {
    /// Share of the disk that is kept free.
    pub headroom: f64,
    /// Interval between checks of the disk.
    pub interval: Duration,
    /// Names of images that are never removed.
    pub excluded: Vec<String>,
}

pub(super) fn images(flags: &Flags) -> Result<Images, BadFlag> {
    let list = |text: &str| {
        text.split(',').map(str::trim).filter(|p| !p.is_empty()).map(str::to_owned).collect::<Vec<_>>()
    };
    let store_dir = flags.docker_store_dir.text().map(|_| absolute(&flags.docker_store_dir)).transpose()?;
    let mut insecure_registries = flags.insecure_registries.text().map(list).unwrap_or_default();
    let registry = flags.docker_registry.text().map(|text| registry(flags, text, &mut insecure_registries));

    Ok(Images {
        store_dir,
        registry: registry.transpose()?,
        credentials: flags.docker_config.get()?,
        insecure_registries,
        registry_ca_file: flags.registry_ca_file.path(),
        mirrors: mirrors(flags)?,
        token_services: token_services(flags)?,
        local_dirs: dirs(&flags.local_image_dirs, ',')?,
        policy: flags.image_policy.path(),
        collection: collection(flags)?,
        keeps_min_free_disk: flags.pulls_keep_min_free_disk.get()?,
        blob_cache: blob_cache(flags)?,
        is_insecure: flags.insecure.get()?,
        ignore_runtime: flags.docker_ignore_runtime.get()?,
        use_user: flags.image_user.get()?,
    })
}

/// Parses `--docker_registry` into an address without a scheme. An `http://` registry is also added to `insecure`.
/// Mesos: an absolute path is a directory of saved images.
fn registry(flags: &Flags, text: &str, insecure: &mut Vec<String>) -> Result<String, BadFlag> {
    if text.starts_with('/') {
        return Ok(text.to_owned());
    }

    let http_address = text.strip_prefix("http://");
    let address = http_address.or(text.strip_prefix("https://")).unwrap_or(text).trim_end_matches('/');
    // Parsed in the same way as a task's short image name.
    let is_usable = !address.is_empty() && ImageName::parse("name", address).is_ok();
    if !is_usable {
        let why =
            "expected a registry such as registry.example.com:5000, or the absolute path of a directory";
        return Err(flags.docker_registry.invalid_value(&without_login(text), why));
    }
    if http_address.is_some() {
        insecure.push(address.to_owned());
    }
    Ok(address.to_owned())
}

fn blob_cache(flags: &Flags) -> Result<u64, BadFlag> {
    let size = parse_bytes(flags.image_blob_cache.non_empty());
    size.ok_or_else(|| flags.image_blob_cache.invalid("expected a size such as 10GB, or 0"))
}

fn mirrors(flags: &Flags) -> Result<Mirrors, BadFlag> {
    let Some(text) = flags.registry_mirrors.text() else { return Ok(Mirrors::default()) };
    text.parse().map_err(|why: images::MirrorsError| {
        // The parser's message would repeat a part of the credentials.
        let why = if text.contains('@') {
            "a mirror URL can't contain credentials".to_owned()
        } else {
            why.to_string()
        };
        flags.registry_mirrors.invalid_value(&without_login(text), why)
    })
}

fn token_services(flags: &Flags) -> Result<Vec<(String, String)>, BadFlag> {
    let Some(text) = flags.registry_token_services.text() else { return Ok(Vec::new()) };
    let parse_pair = |part: &str| {
        let (registry, host) = part.split_once('=')?;
        let registry = registry.trim();
        let host = host.trim();
        (!registry.is_empty() && !host.is_empty()).then(|| (registry.to_owned(), host.to_owned()))
    };
    let parts = text.split(',').filter(|part| !part.trim().is_empty());
    let pairs: Option<Vec<(String, String)>> = parts.map(parse_pair).collect();
    let why = "expected registry=host, such as r.example.com=gitlab.example.com";
    pairs.ok_or_else(|| flags.registry_token_services.invalid(why))
}

/// `--image_gc_config`: JSON of three fields, of which the first two are required.
fn collection(flags: &Flags) -> Result<Option<ImageCollection>, BadFlag> {
    let Some(text) = flags.image_gc_config.text() else { return Ok(None) };
    let refuse = |why: &str| flags.image_gc_config.invalid(why);
    let json: serde_json::Value =
        serde_json::from_str(text).map_err(|why| refuse(&format!("invalid JSON: {why}")))?;
    let headroom = json["image_disk_headroom"].as_f64().filter(|share| (0.0..=1.0).contains(share));
    let headroom = headroom.ok_or_else(|| refuse("expected image_disk_headroom, a share from 0 to 1"))?;
    let nanoseconds = json["image_disk_watch_interval"]["nanoseconds"].as_u64().filter(|ns| *ns > 0);
    let interval = nanoseconds.map(Duration::from_nanos);
    let interval = interval
        .ok_or_else(|| refuse("expected image_disk_watch_interval: {\"nanoseconds\": a number above 0}"))?;
    let excluded = json["excluded_images"].as_array().map(Vec::as_slice).unwrap_or_default();
    let name = |image: &serde_json::Value| image["docker"]["name"].as_str().map(str::to_owned);
    let excluded: Option<Vec<String>> = excluded.iter().map(name).collect();
    let excluded = excluded.ok_or_else(|| refuse("expected excluded_images with a docker.name each"))?;
    // The disk can't fill up much in less than a second.
    let interval = interval.max(Duration::from_secs(1));
    Ok(Some(ImageCollection { headroom, interval, excluded }))
}
