//! Reads a blob from a section of a local file.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::error::LocalPath;
use crate::BUFFER_SIZE;
use crate::source::{BlobBody, SourceError};

/// Reads the file in pieces, and notices if it shrinks meanwhile.
pub(crate) struct FileBody {
    pub(super) path: LocalPath,
    pub(super) file: Arc<File>,
    /// Offset of the next byte.
    pub(super) at: u64,
    pub(super) left: u64,
}

impl BlobBody for FileBody {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, SourceError>> {
        Box::pin(async move {
            if self.left == 0 {
                return Ok(None);
            }

            let (file, at) = (self.file.clone(), self.at);
            let length = usize::try_from(self.left).unwrap_or(BUFFER_SIZE).min(BUFFER_SIZE);
            let read = move || {
                let mut piece = vec![0; length];
                let read = file.read_at(&mut piece, at)?;
                piece.truncate(read);
                Ok(Bytes::from(piece))
            };
            let piece: io::Result<Bytes> = crate::pull::blocking(read).await;
            let piece = piece.map_err(|error| self.path.read_error(error))?;
            if piece.is_empty() {
                let truncated =
                    io::Error::new(io::ErrorKind::UnexpectedEof, "it was truncated while being read");
                return Err(self.path.read_error(truncated).into());
            }

            self.at += piece.len() as u64;
            self.left -= piece.len() as u64;
            Ok(Some(piece))
        })
    }
}
