//! The keys of hosts that were removed from the cluster. A host keeps its key when it renews its certificate, so one
//! entry covers all of its certificates.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};

use super::REVOKED_FILE;
use crate::file::BadFile;
use crate::hot_reload::HotReload;

pub(super) type RevokedKeys = HotReload<Arc<BTreeSet<String>>>;

/// The SHA-256 of a `SubjectPublicKeyInfo`, in Base64 for URLs.
pub fn key_hash(public_key_info: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, public_key_info))
}

/// Loads the list beside a certificate. It is empty while the file doesn't exist.
pub(super) fn load(certificate: Option<&Path>) -> Result<RevokedKeys, BadFile> {
    let Some(certificate) = certificate else { return Ok(HotReload::fixed(Arc::default())) };
    HotReload::of_file("revoked keys", certificate.with_file_name(REVOKED_FILE), |path| {
        match fs::read_to_string(path) {
            Ok(text) => Ok(Arc::new(text.split_whitespace().map(str::to_owned).collect())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Arc::default()),
            Err(error) => Err(BadFile::unread("ssl_dir", path, error)),
        }
    })
}
