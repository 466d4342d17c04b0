//! Reads image archives of `docker save` (`docker-archive:/file.tar[:name:tag]`) as a source of manifests and blobs.
//!
//! Nothing is unpacked beforehand: headers are read once, then configuration and layers are read in place. Such an
//! archive has no image manifest, so one is generated: a layer's digest is that of its uncompressed tar, as the
//! configuration names it. Archives that are OCI layouts without `manifest.json` are read as such.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::future::BoxFuture;

use super::body::FileBody;
use super::compressed::{self, FileIdentity};
use super::docker::{self, Entry};
use super::error::{LocalError, LocalPath};
use super::host_files;
use super::layout::{self, Choice};
use super::members::{Members, Span};
use crate::compression::Compression;
use crate::digest::{Algorithm, Digest, Hasher};
use crate::limits::Limits;
use crate::manifest::{ConfigFile, Descriptor, ManifestError, OCI_MANIFEST};
use crate::reference::ArchiveRef;
use crate::source::{BlobSource, FetchOptions, OpeningBlob, RawDocument, SourceError};

const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar";

/// One image of an archive.
pub(crate) struct ArchiveSource {
    path: PathBuf,
    file: Arc<File>,
    blobs: BTreeMap<Digest, Span>,
    top: RawDocument,
    /// None if the manifest was generated.
    choice: Option<Choice>,
    /// Identity of the compressed file; none if the archive isn't compressed.
    pub(crate) compressed: Option<FileIdentity>,
}

/// How to handle archives that are compressed as a whole.
pub(crate) struct DecompressOptions<'a> {
    /// Creates an unnamed file to decompress an archive into.
    pub(crate) scratch: &'a dyn Fn() -> io::Result<File>,
    /// The archive that the store has read already; it is not decompressed again.
    pub(crate) known: Option<FileIdentity>,
}

impl ArchiveSource {
    /// Opens the archive and finds the image; none if it is the known archive, unchanged. The archive must be inside
    /// one of the allowed directories, if any are set. Blocks on the disk.
    pub(crate) fn open(
        reference: &ArchiveRef,
        limits: &Limits,
        directories: &host_files::AllowedDirs,
        options: &DecompressOptions<'_>,
    ) -> Result<Option<Self>, LocalError> {
        let Some(archive) = Archive::open(&reference.file, limits, directories, options)? else {
            return Ok(None);
        };
        let listing = archive.members.find("manifest.json");
        let prefers_layout = reference.is_layout && archive.members.find("index.json").is_some();
        match listing {
            Some(listing) if !prefers_layout => archive.docker_source(listing, reference),
            _ => archive.layout_source(reference),
        }
        .map(Some)
    }

    /// Where a blob is in the archive. Fails if it is missing, or has another size than its descriptor.
    fn span(&self, descriptor: &Descriptor) -> Result<Span, LocalError> {
        let refuse = |why| LocalError::Unusable { path: self.path.clone(), why };
        let span = self
            .blobs
            .get(&descriptor.digest)
            .ok_or_else(|| refuse(format!("it lacks {}", descriptor.digest)))?;
        if span.size != descriptor.size {
            return Err(refuse(format!(
                "{} has {} bytes, {} are expected",
                descriptor.digest, span.size, descriptor.size
            )));
        }
        Ok(*span)
    }
}

/// An archive whose headers have been read.
struct Archive<'a> {
    path: &'a Path,
    file: File,
    members: Members,
    limits: &'a Limits,
    compressed: Option<FileIdentity>,
}

impl<'a> Archive<'a> {
    /// Returns none for a compressed archive that is known already.
    fn open(
        path: &'a Path,
        limits: &'a Limits,
        directories: &host_files::AllowedDirs,
        options: &DecompressOptions<'_>,
    ) -> Result<Option<Self>, LocalError> {
        let failed = |source| LocalError::ReadArchive(path.into(), source);
        let found = host_files::open_path(path).map_err(failed)?;
        if !directories.contains(&found).map_err(failed)? {
            return Err(LocalError::Outside(LocalPath::Archive(path.into())));
        }
        let file = host_files::open_regular(&found).map_err(failed)?;
        let (mut file, mut length) = file.ok_or_else(|| LocalError::NotAFile(path.into()))?;

        let (compression, mut identity) = (Compression::at(&file, 0).map_err(failed)?, None);
        if compression != Compression::Plain {
            identity = Some(FileIdentity::of(&file).map_err(failed)?);
            if identity == options.known {
                return Ok(None);
            }

            let failed = |source| LocalError::Decompress(path.into(), source);
            let mut plain = (options.scratch)().map_err(failed)?;
            length = compressed::decompress(&file, compression, &mut plain, limits).map_err(failed)?;
            file = plain;
        }

        let members = Members::read(&file, length).map_err(|source| LocalError::Tar(path.into(), source))?;
        Ok(Some(Self { path, file, members, limits, compressed: identity }))
    }

    fn unusable(&self, why: impl Into<String>) -> LocalError {
        LocalError::Unusable { path: self.path.into(), why: why.into() }
    }

    fn manifest_error(&self, source: ManifestError) -> LocalError {
        LocalError::Manifest(self.path.into(), source)
    }

    /// Reads a document into memory, within the size limit of manifests. `label` names it in errors.
    fn read_small(&self, label: &str, span: Span) -> Result<Vec<u8>, LocalError> {
        if span.size > self.limits.manifest_bytes {
            return Err(self.unusable(format!("its {label} has {} bytes", span.size)));
        }
        read(&self.file, self.path, span)
    }

    /// Blobs that are stored under their digest.
    fn named_blobs(&self) -> BTreeMap<Digest, Span> {
        let mut blobs = BTreeMap::new();
        for algorithm in Algorithm::ALL.map(Algorithm::as_str) {
            for (hex, span) in self.members.below(&format!("blobs/{algorithm}/")) {
                if let Ok(digest) = format!("{algorithm}:{hex}").parse() {
                    blobs.insert(digest, span);
                }
            }
        }
        blobs
    }

    fn layout_source(self, reference: &ArchiveRef) -> Result<ArchiveSource, LocalError> {
        let missing = || self.unusable("it has neither manifest.json nor an OCI layout's index.json");
        let index = self.members.find("index.json").ok_or_else(missing)?;
        let index = self.read_small("index.json", index)?;
        let at = LocalPath::Archive(self.path.into());
        let choice = layout::choose(&at, &index, reference.image.as_deref(), self.limits)?;
        let entry = &choice.entry;
        let blobs = self.named_blobs();
        let span = blobs.get(&entry.digest).filter(|span| span.size == entry.size);
        let span = *span.ok_or_else(|| self.unusable(format!("it lacks its manifest {}", entry.digest)))?;
        let bytes = self.read_small("manifest", span)?;
        let top = RawDocument { bytes: bytes.into(), content_type: Some(entry.media_type.clone()) };
        Ok(self.source(blobs, top, Some(choice)))
    }

    /// Chooses the image from `manifest.json`, which is at `listing`, and generates an OCI manifest for it.
    fn docker_source(self, listing: Span, reference: &ArchiveRef) -> Result<ArchiveSource, LocalError> {
        let listing = self.read_small("manifest.json", listing)?;
        let entries = docker::entries(&listing).map_err(|why| self.unusable(why))?;
        let entry = self.choose(&entries, reference)?;

        let config = self.members.find(&entry.config);
        let config = config.ok_or_else(|| self.unusable("its configuration is missing"))?;
        let config_bytes = self.read_small("configuration", config)?;
        let file = ConfigFile::parse(&config_bytes).map_err(|error| self.unusable(error.to_string()))?;

        let (paths, diff_ids) = (entry.layers.as_deref().unwrap_or_default(), file.diff_ids());
        if paths.len() != diff_ids.len() {
            let (layers, diff_ids) = (paths.len(), diff_ids.len());
            return Err(self.manifest_error(ManifestError::LayerCount { layers, diff_ids }));
        }
        if paths.len() > self.limits.layers {
            let (count, limit) = (paths.len(), self.limits.layers);
            return Err(self.manifest_error(ManifestError::TooMany { what: "layers", count, limit }));
        }

        let config_digest = Digest::of(Algorithm::Sha256, &config_bytes);
        let mut manifest = format!(
            r#"{{"schemaVersion":2,"mediaType":"{OCI_MANIFEST}","config":{},"layers":["#,
            descriptor(CONFIG, &config_digest, config.size)
        );
        let mut blobs = BTreeMap::from([(config_digest, config)]);
        for (number, (path, diff_id)) in paths.iter().zip(diff_ids).enumerate() {
            let span = self.members.find(path);
            let span = span.ok_or_else(|| self.unusable(format!("its layer {number} is missing")))?;
            let digest = self.layer_digest(path, span, diff_id)?;
            let comma = if number == 0 { "" } else { "," };
            let _ = write!(manifest, "{comma}{}", descriptor(LAYER, &digest, span.size));
            blobs.insert(digest, span);
        }
        manifest.push_str("]}");

        let top = RawDocument { bytes: manifest.into(), content_type: Some(OCI_MANIFEST.into()) };
        Ok(self.source(blobs, top, None))
    }

    /// The digest of a layer's blob: `diff_id` if it is uncompressed. Some tools put compressed layers into these archives;
    /// their digest comes from the path, or else from hashing them.
    fn layer_digest(&self, path: &str, span: Span, diff_id: &Digest) -> Result<Digest, LocalError> {
        let failed = |source| LocalError::ReadArchive(self.path.into(), source);
        if Compression::at(&self.file, span.at).map_err(failed)? == Compression::Plain {
            return Ok(diff_id.clone());
        }
        let name = path.strip_prefix("blobs/sha256/").map(|hex| format!("sha256:{hex}").parse());
        match name {
            Some(Ok(digest)) => Ok(digest),
            _ => hash(&self.file, self.path, span),
        }
    }

    /// The image with this name, or the only image if no name is given.
    fn choose<'e>(&self, entries: &'e [Entry], reference: &ArchiveRef) -> Result<&'e Entry, LocalError> {
        let tags = |entry: &'e Entry| entry.repo_tags.as_deref().unwrap_or_default();
        let find_by_name = |is_partial: bool| {
            entries.iter().find(|e| tags(e).iter().any(|tag| reference.matches(tag, is_partial)))
        };
        // An image may be listed once for each of its names.
        let is_one_image =
            entries.iter().all(|e| (&e.config, &e.layers) == (&entries[0].config, &entries[0].layers));
        let found = match (&reference.image, entries) {
            (None, [first, ..]) if is_one_image => Some(first),
            (None, _) => None,
            (Some(_), _) => find_by_name(false).or_else(|| find_by_name(true)),
        };
        found.ok_or_else(|| {
            let known_tags: Vec<&str> = entries.iter().flat_map(tags).map(String::as_str).take(20).collect();
            LocalError::no_image(
                &LocalPath::Archive(self.path.into()),
                reference.image.as_deref(),
                &known_tags,
            )
        })
    }

    fn source(
        self,
        blobs: BTreeMap<Digest, Span>,
        top: RawDocument,
        choice: Option<Choice>,
    ) -> ArchiveSource {
        let (path, file) = (self.path.into(), Arc::new(self.file));
        ArchiveSource { path, file, blobs, top, choice, compressed: self.compressed }
    }
}

fn descriptor(media_type: &str, digest: &Digest, size: u64) -> String {
    format!(r#"{{"mediaType":"{media_type}","digest":"{digest}","size":{size}}}"#)
}

fn read(file: &File, path: &Path, span: Span) -> Result<Vec<u8>, LocalError> {
    let mut bytes = vec![0; usize::try_from(span.size).unwrap_or(0)];
    file.read_exact_at(&mut bytes, span.at).map_err(|source| LocalError::ReadArchive(path.into(), source))?;
    Ok(bytes)
}

fn hash(file: &File, path: &Path, span: Span) -> Result<Digest, LocalError> {
    let (mut hasher, mut buffer) = (Hasher::new(Algorithm::Sha256), vec![0; crate::BUFFER_SIZE]);
    while hasher.bytes() < span.size {
        let left = usize::try_from(span.size - hasher.bytes()).unwrap_or(usize::MAX).min(buffer.len());
        let piece = &mut buffer[..left];
        file.read_exact_at(piece, span.at + hasher.bytes())
            .map_err(|source| LocalError::ReadArchive(path.into(), source))?;
        hasher.update(piece);
    }
    Ok(hasher.finish())
}

impl BlobSource for ArchiveSource {
    fn repository(&self) -> crate::source::Origin {
        crate::source::Origin::local(&self.path)
    }

    fn root_document(&self) -> BoxFuture<'_, Result<RawDocument, SourceError>> {
        Box::pin(async move { Ok(self.top.clone()) })
    }

    fn manifest<'a>(&'a self, descriptor: &'a Descriptor) -> BoxFuture<'a, Result<RawDocument, SourceError>> {
        Box::pin(async move {
            let (span, file, path) = (self.span(descriptor)?, self.file.clone(), self.path.clone());
            let bytes = crate::pull::blocking(move || read(&file, &path, span)).await?;
            Ok(RawDocument { bytes: bytes.into(), content_type: Some(descriptor.media_type.clone()) })
        })
    }

    fn blob<'a>(&'a self, descriptor: &'a Descriptor, options: FetchOptions) -> OpeningBlob<'a> {
        Box::pin(async move {
            let span = self.span(descriptor)?;
            let from = options.from.min(span.size);
            let path = LocalPath::Archive(self.path.clone());
            let body = FileBody { path, file: self.file.clone(), at: span.at + from, left: span.size - from };
            Ok(Box::new(body) as _)
        })
    }

    fn root_entries(&self) -> &[Descriptor] {
        self.choice.as_ref().map_or(&[], |choice| &choice.all)
    }

    fn expected_digest(&self) -> Option<&Digest> {
        self.choice.as_ref().map(|choice| &choice.entry.digest)
    }
}
