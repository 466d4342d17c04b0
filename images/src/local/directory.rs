//! Reads images from a local OCI image layout (`oci:/dir[:tag]`).

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use rustix::fs::{Mode, OFlags, ResolveFlags};

use super::body::FileBody;
use super::error::{LocalError, LocalPath};
use super::host_files;
use super::layout::{self, Choice};
use crate::digest::Digest;
use crate::limits::Limits;
use crate::manifest::Descriptor;
use crate::reference::LayoutRef;
use crate::source::{BlobSource, FetchOptions, OpeningBlob, RawDocument, SourceError};

/// One entry of an image layout.
pub(crate) struct LayoutSource {
    dir: PathBuf,
    root: Arc<OwnedFd>,
    choice: Choice,
}

impl LayoutSource {
    /// Opens the layout and finds the entry. The layout must be inside one of the allowed directories, if any are set.
    /// Blocks on the disk.
    pub(crate) fn open(
        reference: &LayoutRef,
        limits: &Limits,
        directories: &host_files::AllowedDirs,
    ) -> Result<Self, LocalError> {
        let LayoutRef { dir, tag } = reference.located();
        let failed = |source| LocalError::ReadLayout(dir.clone(), source);
        let root = host_files::open_path(&dir).map_err(failed)?;
        if !directories.contains(&root).map_err(failed)? {
            return Err(LocalError::Outside(LocalPath::Layout(dir)));
        }
        let layout = Layout { dir: &dir, root: &root };
        // Only checks that the marker file of a layout exists.
        layout.read_whole("oci-layout", 4096)?;
        let index = layout.read_whole("index.json", limits.manifest_bytes)?;
        let choice = layout::choose(&LocalPath::Layout(dir.clone()), &index, tag.as_deref(), limits)?;
        Ok(Self { root: Arc::new(root), choice, dir })
    }

    async fn document(&self, descriptor: &Descriptor) -> Result<RawDocument, LocalError> {
        let (root, dir, descriptor) = (self.root.clone(), self.dir.clone(), descriptor.clone());
        let read = move || {
            let layout = Layout { dir: &dir, root: &root };
            let bytes = layout.read_whole(&blob_path(&descriptor.digest), descriptor.size)?;
            Ok(RawDocument { bytes: bytes.into(), content_type: Some(descriptor.media_type) })
        };
        crate::pull::blocking(read).await
    }
}

struct Layout<'a> {
    dir: &'a Path,
    root: &'a OwnedFd,
}

impl Layout<'_> {
    /// Opens a regular file below the layout's directory. Links out of the directory, pipes and devices are refused
    /// without opening them.
    fn file(&self, name: &str) -> Result<(std::fs::File, u64), LocalError> {
        let path = self.dir.join(name);
        let read_error = |source| LocalError::ReadLayout(path.clone(), source);
        let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
        let flags = OFlags::PATH | OFlags::CLOEXEC;
        let path_fd = rustix::fs::openat2(self.root, name, flags, Mode::empty(), resolve);
        let file = host_files::open_regular(path_fd.map_err(|errno| read_error(errno.into()))?)
            .map_err(read_error)?;
        file.ok_or(LocalError::NotAFile(path))
    }

    fn read_whole(&self, name: &str, limit: u64) -> Result<Vec<u8>, LocalError> {
        use std::io::Read as _;
        let (file, size) = self.file(name)?;
        let path = self.dir.join(name);
        if size > limit {
            return Err(LocalError::WrongLength { path, size, expected: limit });
        }
        let mut whole = Vec::with_capacity(usize::try_from(size).unwrap_or(0));
        file.take(limit).read_to_end(&mut whole).map_err(|source| LocalError::ReadLayout(path, source))?;
        Ok(whole)
    }
}

fn blob_path(digest: &Digest) -> String {
    format!("blobs/{}/{}", digest.algorithm().as_str(), digest.hex())
}

impl BlobSource for LayoutSource {
    fn repository(&self) -> crate::source::Origin {
        crate::source::Origin::local(&self.dir)
    }

    fn root_document(&self) -> BoxFuture<'_, Result<RawDocument, SourceError>> {
        Box::pin(async move { Ok(self.document(&self.choice.entry).await?) })
    }

    fn manifest<'a>(&'a self, descriptor: &'a Descriptor) -> BoxFuture<'a, Result<RawDocument, SourceError>> {
        Box::pin(async move { Ok(self.document(descriptor).await?) })
    }

    fn blob<'a>(&'a self, descriptor: &'a Descriptor, options: FetchOptions) -> OpeningBlob<'a> {
        Box::pin(async move {
            let (root, dir, name, expected) =
                (self.root.clone(), self.dir.clone(), blob_path(&descriptor.digest), descriptor.size);
            let open = move || {
                let (file, size) = Layout { dir: &dir, root: &root }.file(&name)?;
                let path = dir.join(&name);
                if size != expected {
                    return Err(LocalError::WrongLength { path, size, expected });
                }
                let (at, left) = (options.from, size.saturating_sub(options.from));
                Ok(FileBody { path: LocalPath::Layout(path), file: Arc::new(file), at, left })
            };
            Ok(Box::new(crate::pull::blocking(open).await?) as _)
        })
    }

    fn root_entries(&self) -> &[Descriptor] {
        &self.choice.all
    }

    fn expected_digest(&self) -> Option<&Digest> {
        Some(&self.choice.entry.digest)
    }
}
