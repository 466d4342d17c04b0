//! Finds the manifests and blobs of an image in an OCI layout or an archive, without unpacking it. The registry verifies
//! the digests.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter, Seek as _, Write};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use flate2::read::MultiGzDecoder;
use ring::digest::{self, SHA256};
use serde_json::{Value, json};

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
pub(crate) const LAYER: &str = "application/vnd.oci.image.layer.v1.tar";
/// Size of the pieces in which blobs are read, and the limit for a JSON document.
const CHUNK_BYTES: u64 = 8 << 20;
/// An index may refer to an index, and that to a manifest.
const MAX_DEPTH: usize = 2;

/// Computes the digest of what passes through it.
pub(crate) struct Hashing<W>(digest::Context, W);

impl<W> Hashing<W> {
    pub fn new(inner: W) -> Hashing<W> {
        Hashing(digest::Context::new(&SHA256), inner)
    }

    pub fn finish(self) -> String {
        format!("sha256:{}", hex::encode(self.0.finish()))
    }
}

impl<W: Write> Write for Hashing<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.1.write(bytes)?;
        self.0.update(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.1.flush()
    }
}

/// A file, or a part of one.
#[derive(Clone)]
pub(crate) struct Blob {
    file: PathBuf,
    offset: u64,
    pub size: u64,
}

impl Blob {
    pub fn of_file(file: PathBuf) -> io::Result<Blob> {
        Ok(Blob { size: file.metadata()?.len(), offset: 0, file })
    }

    /// A blob that the registry has, and whose `file` was never written.
    pub fn absent(file: PathBuf, size: u64) -> Blob {
        Blob { file, offset: 0, size }
    }

    /// Reads up to `CHUNK_BYTES`, starting at the offset `from` within the blob.
    fn chunk(&self, from: u64) -> io::Result<Vec<u8>> {
        self.read(from, CHUNK_BYTES)
    }

    /// Reads up to `max_bytes`, starting at the offset `from` within the blob.
    pub fn read(&self, from: u64, max_bytes: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.size.saturating_sub(from).min(max_bytes) as usize];
        File::open(&self.file)?.read_exact_at(&mut bytes, self.offset + from)?;
        Ok(bytes)
    }

    /// The suffix that its compression adds to a layer's media type; empty if it isn't compressed.
    pub fn compression_suffix(&self) -> io::Result<&'static str> {
        Ok(match self.read(0, 4)?[..] {
            [0x1f, 0x8b, ..] => "+gzip",
            [0x28, 0xb5, 0x2f, 0xfd] => "+zstd",
            _ => "",
        })
    }

    fn json(&self) -> anyhow::Result<Value> {
        Ok(serde_json::from_slice(&self.chunk(0)?)?)
    }

    fn digest(&self) -> io::Result<String> {
        let mut hashing = Hashing::new(io::sink());
        for from in (0..self.size).step_by(CHUNK_BYTES as usize) {
            hashing.write_all(&self.chunk(from)?)?;
        }
        Ok(hashing.finish())
    }
}

/// A manifest or an index.
#[derive(Default)]
pub(crate) struct Document {
    pub digest: String,
    pub media_type: String,
    pub bytes: Vec<u8>,
}

pub(crate) struct Layer {
    pub digest: String,
    pub media_type: String,
    pub blob: Blob,
}

#[derive(Default)]
pub(crate) struct LocalImage {
    pub root: Document,
    /// The entries of indexes, each before its index.
    pub children: Vec<Document>,
    /// By digest.
    pub blobs: BTreeMap<String, Blob>,
    /// The decompressed archive. It has no name, so that even a killed command leaves nothing behind.
    _decompressed: Option<File>,
}

enum Files {
    Directory(PathBuf),
    Archive(BTreeMap<String, Blob>),
}

impl Files {
    /// Indexes the members of a tar archive by name, as byte ranges of the file at `path`.
    fn of_archive(path: &Path, file: File) -> io::Result<Files> {
        let member_name = |name: &Path| name.to_string_lossy().trim_start_matches(['.', '/']).to_owned();
        let mut members = BTreeMap::new();
        let mut links = Vec::new();
        let mut archive = tar::Archive::new(file);
        for entry in archive.entries_with_seek()? {
            let entry = entry?;
            let name = member_name(&entry.path()?);
            if let Some(target) = entry.link_name()? {
                links.push((name, member_name(&target)));
                continue;
            }
            members.insert(
                name,
                Blob { file: path.to_owned(), offset: entry.raw_file_position(), size: entry.size() },
            );
        }

        // Docker stores a repeated layer as a link to `../ID/layer.tar`.
        for (name, target) in links {
            if let Some(blob) = members.get(&target).cloned() {
                members.insert(name, blob);
            }
        }
        Ok(Files::Archive(members))
    }

    fn get(&self, name: &str) -> anyhow::Result<Blob> {
        let blob = match self {
            Files::Directory(directory) => Blob::of_file(directory.join(name)).ok(),
            Files::Archive(members) => members.get(name).cloned(),
        };
        blob.with_context(|| format!("it has no file {}", name.escape_debug()))
    }

    /// The digest and the content of a descriptor.
    fn find(&self, descriptor: &Value) -> anyhow::Result<(String, Blob)> {
        let digest = text(&descriptor["digest"]);
        let hex = digest.strip_prefix("sha256:").filter(|hex| hex.chars().all(|c| c.is_ascii_hexdigit()));
        let hex = hex.context("it has a digest that is not SHA-256")?;
        Ok((digest.to_owned(), self.get(&format!("blobs/sha256/{hex}"))?))
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[][..], Vec::as_slice)
}

/// The only image in `index.json` or `manifest.json`, or the one with this name.
fn select<'a>(entries: &'a [Value], name: Option<&str>) -> anyhow::Result<&'a Value> {
    let mut matching = entries.iter().filter(|entry| {
        let keys = ["org.opencontainers.image.ref.name", "io.containerd.image.name"];
        let mut names = items(&entry["RepoTags"]).iter().chain(keys.map(|key| &entry["annotations"][key]));
        name.is_none_or(|name| names.any(|entry_name| Path::new(text(entry_name)).ends_with(name)))
    });
    let first = matching.next().context("it has no such image")?;
    // Several entries are fine as long as they refer to the same image.
    if matching.any(|other| other["digest"] != first["digest"] || other["Config"] != first["Config"]) {
        bail!("it has several images; add the name of one after a colon");
    }
    Ok(first)
}

/// The directory for temporary images. /tmp is often in memory, and too small for them.
pub(crate) fn scratch_parent() -> PathBuf {
    std::env::var_os("TMPDIR").unwrap_or_else(|| "/var/tmp".into()).into()
}

fn decompress(archive: File) -> io::Result<File> {
    let file = tempfile::tempfile_in(scratch_parent()).or_else(|_| tempfile::tempfile())?;
    let mut writer = BufWriter::with_capacity(1 << 20, file);
    io::copy(&mut MultiGzDecoder::new(archive), &mut writer)?;
    writer.rewind()?;
    Ok(writer.into_inner()?)
}

impl LocalImage {
    pub fn open(path: &Path, name: Option<&str>) -> anyhow::Result<LocalImage> {
        let file = File::open(path)?;
        let mut magic = [0; 2];
        let is_gzip = file.read_exact_at(&mut magic, 0).is_ok() && magic == [0x1f, 0x8b];
        if !is_gzip {
            return LocalImage::open_plain(path, name);
        }
        let plain = decompress(file).context("failed to decompress it into a temporary file")?;
        // The temporary file has no name, so it is reached through its descriptor, which the image keeps open.
        let image = LocalImage::open_plain(Path::new(&format!("/dev/fd/{}", plain.as_raw_fd())), name)?;
        Ok(LocalImage { _decompressed: Some(plain), ..image })
    }

    fn open_plain(path: &Path, name: Option<&str>) -> anyhow::Result<LocalImage> {
        let files = if path.is_dir() {
            Files::Directory(path.to_owned())
        } else {
            Files::of_archive(path, File::open(path)?)
                .ok()
                .context("it is not a plain or gzipped tar archive; decompress other formats first")?
        };
        // Newer archives of Docker also have an index, which may list platforms that they lack.
        if let (Files::Archive(_), Ok(list)) = (&files, files.get("manifest.json")) {
            return LocalImage::of_docker(&files, select(items(&list.json()?), name)?);
        }
        let index = files.get("index.json")?.json()?;
        let mut image = LocalImage::default();
        image.root = image.visit(&files, select(items(&index["manifests"]), name)?, 0)?;
        Ok(image)
    }

    /// Reads the manifest or index of a descriptor, and records the child manifests and blobs that it refers to.
    fn visit(&mut self, files: &Files, descriptor: &Value, depth: usize) -> anyhow::Result<Document> {
        ensure!(depth <= MAX_DEPTH, "its indexes are nested too deeply");
        let (digest, blob) = files.find(descriptor)?;
        ensure!(blob.digest()? == digest, "the manifest {digest} is damaged; export the image again");
        let json = blob.json()?;
        for entry in items(&json["manifests"]) {
            let child = self.visit(files, entry, depth + 1)?;
            self.children.push(child);
        }
        for part in items(&json["layers"]).iter().chain(json.get("config")) {
            self.blobs.extend([files.find(part)?]);
        }
        Ok(Document { digest, media_type: text(&descriptor["mediaType"]).to_owned(), bytes: blob.chunk(0)? })
    }

    /// Reads an entry of a Docker archive's `manifest.json`. The digests of uncompressed layers are taken from the
    /// configuration, so a layer that the registry already has is never read in full.
    fn of_docker(files: &Files, entry: &Value) -> anyhow::Result<LocalImage> {
        let config = files.get(text(&entry["Config"]))?;
        let config_json = config.json()?;
        let mut layers = Vec::new();
        for (index, name) in items(&entry["Layers"]).iter().enumerate() {
            let blob = files.get(text(name))?;
            let suffix = blob.compression_suffix()?;
            let stated_digest = match text(name).strip_prefix("blobs/sha256/") {
                Some(hex) => Some(format!("sha256:{hex}")),
                None if suffix.is_empty() => {
                    config_json["rootfs"]["diff_ids"][index].as_str().map(str::to_owned)
                }
                None => None,
            };
            let digest = stated_digest.map_or_else(|| blob.digest(), Ok)?;
            layers.push(Layer { digest, media_type: format!("{LAYER}{suffix}"), blob });
        }
        Ok(LocalImage::assemble(config, layers)?)
    }

    /// Makes the manifest for a configuration and its layers.
    pub fn assemble(config: Blob, layers: Vec<Layer>) -> io::Result<LocalImage> {
        let config = Layer { digest: config.digest()?, media_type: CONFIG.to_owned(), blob: config };
        let describe = |part: &Layer| json!({"digest": part.digest, "mediaType": part.media_type, "size": part.blob.size});
        let described: Vec<Value> = layers.iter().map(describe).collect();
        let manifest = json!({"config": describe(&config), "layers": described, "mediaType": MANIFEST, "schemaVersion": 2});
        let bytes = manifest.to_string().into_bytes();
        let digest = format!("sha256:{}", hex::encode(digest::digest(&SHA256, &bytes)));
        Ok(LocalImage {
            root: Document { digest, media_type: MANIFEST.to_owned(), bytes },
            blobs: layers.into_iter().chain([config]).map(|part| (part.digest, part.blob)).collect(),
            ..LocalImage::default()
        })
    }
}
