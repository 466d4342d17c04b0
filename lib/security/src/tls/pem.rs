//! Reads certificates and keys from PEM files.

use std::fs;
use std::path::{Path, PathBuf};

use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{TlsError, TlsSettings};
use crate::file::{BadFile, read, read_secret};

/// Flag with this process' certificate.
pub(super) const CERT: &str = "ssl_cert_file";
/// Description of the expected files for error messages.
const PEM: &str = "a PEM file";
/// Maximum number of files of a CA directory that are read.
const MAX_CA_FILES: usize = 1000;

fn certificates(flag: &'static str, path: &Path) -> Result<Vec<CertificateDer<'static>>, BadFile> {
    let (pem, _) = read(flag, path, PEM)?;
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    let parsed =
        parsed.map_err(|why| BadFile::content(flag, path, format!("no certificate in PEM: {why}")))?;
    if parsed.is_empty() {
        return Err(BadFile::content(flag, path, "there is no certificate in it"));
    }
    Ok(parsed)
}

/// Reads this process' certificate, with its intermediate certificates.
pub(super) fn own_chain(cert: &Path) -> Result<Vec<CertificateDer<'static>>, BadFile> {
    certificates(CERT, cert)
}

/// This process' certificate with its intermediate certificates, and its key.
pub(super) type Pair = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// Reads certificate and key.
pub(super) fn pair(cert: &Path, key: &Path) -> Result<Pair, TlsError> {
    const KEY: &str = "ssl_key_file";
    let chain = own_chain(cert)?;
    // Anyone who can read the key can impersonate this server.
    let pem = read_secret(KEY, key, PEM)?;
    let private_key = PrivateKeyDer::from_pem_slice(&pem)
        .map_err(|_| BadFile::content(KEY, key, "it contains no PEM-encoded key"))?;
    Ok((chain, private_key))
}

/// Reads the CA certificates.
pub(super) fn authorities(settings: &TlsSettings) -> Result<RootCertStore, TlsError> {
    let mut store = RootCertStore::empty();
    for (flag, path) in authority_files(settings)? {
        let is_ca_file = flag == "ssl_ca_file";
        match certificates(flag, &path) {
            Ok(parsed) => {
                for certificate in parsed {
                    let added = store.add(certificate);
                    added.map_err(|why| {
                        BadFile::content(flag, &path, format!("not a valid CA certificate: {why}"))
                    })?;
                }
            }
            // A CA directory may also contain other files.
            Err(BadFile::Content { .. }) if !is_ca_file => {}
            Err(error) => return Err(error.into()),
        }
    }
    if store.is_empty() {
        let dir = settings.ca_dir.clone().unwrap_or_default();
        return Err(BadFile::content("ssl_ca_dir", &dir, "there is no certificate in it").into());
    }
    Ok(store)
}

/// The CA file and the files of the CA directory, each with the name of its flag.
fn authority_files(settings: &TlsSettings) -> Result<Vec<(&'static str, PathBuf)>, BadFile> {
    let mut flags_and_paths: Vec<_> =
        settings.ca_file.iter().map(|file| ("ssl_ca_file", file.clone())).collect();
    if let Some(dir) = &settings.ca_dir {
        let failed = |source| BadFile::unread("ssl_ca_dir", dir, source);
        let entries = fs::read_dir(dir).map_err(failed)?.take(MAX_CA_FILES);
        let mut files: Vec<PathBuf> =
            entries.flatten().map(|entry| entry.path()).filter(|path| path.is_file()).collect();
        files.sort();
        flags_and_paths.extend(files.into_iter().map(|path| ("ssl_ca_dir", path)));
    }
    Ok(flags_and_paths)
}

/// All files that the settings name, including those in the CA directory.
pub(super) fn files(settings: &TlsSettings) -> Vec<PathBuf> {
    let named_files = [&settings.cert, &settings.key, &settings.ca_file].into_iter().flatten().cloned();
    // A directory that can't be read contributes no files.
    let directory =
        settings.ca_dir.iter().flat_map(|_| authority_files(settings)).flatten().map(|(_, path)| path);
    named_files.chain(directory).collect()
}
