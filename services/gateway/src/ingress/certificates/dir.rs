//! Finds certificates and their keys in a directory. File names don't matter: a key belongs to the
//! certificate with the same public key in the same directory. This covers one file with both, `shop.crt`
//! next to `shop.key`, and certbot's `fullchain.pem` and `privkey.pem` in a subdirectory.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey};
use security::tls::Validity;
use webpki::EndEntityCert;

/// Largest file that is read.
const MAX_SIZE: u64 = 1 << 20;
/// Limits on directory depth and the number of files.
const MAX_DEPTH: usize = 4;
const MAX_FILES: usize = 20_000;

/// A certificate with its key.
#[derive(Clone, Debug)]
pub(in crate::ingress) struct Certificate {
    pub(in crate::ingress) file: PathBuf,
    /// Host names, also such as `*.example.com`, in lower case.
    pub(in crate::ingress) names: Vec<String>,
    pub(in crate::ingress) validity: Validity,
    pub(in crate::ingress) key: Arc<CertifiedKey>,
}

impl Certificate {
    pub(super) fn is_valid(&self, now: u64) -> bool {
        (self.validity.from..=self.validity.until).contains(&now)
    }
}

/// Certificates and keys in one file.
#[derive(Default)]
struct PemFile {
    chain: Vec<CertificateDer<'static>>,
    keys: Vec<PrivateKeyDer<'static>>,
}

/// All files below a directory in the order of their names, without hidden ones.
pub(super) fn files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    collect(dir, MAX_DEPTH, &mut files)?;
    Ok(files)
}

fn collect(dir: &Path, depth: usize, files: &mut Vec<PathBuf>) -> io::Result<()> {
    let mut paths: Vec<PathBuf> =
        fs::read_dir(dir)?.take(MAX_FILES).flatten().map(|entry| entry.path()).collect();
    paths.sort();
    let is_hidden =
        |path: &PathBuf| path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
    paths.retain(|path| !is_hidden(path));
    for path in paths {
        if !path.is_dir() {
            files.push(path);
        } else if depth > 0 && files.len() < MAX_FILES {
            // A directory that can't be read hides only its own certificates.
            if let Err(error) = collect(&path, depth - 1, files) {
                tracing::warn!(%error, "failed to read certificates in {}", path.display());
            }
        }
    }
    Ok(())
}

/// Reads certificates and keys. Also returns a message for each unusable file.
pub(super) fn read(files: &[PathBuf]) -> (Vec<Certificate>, Vec<String>) {
    let mut dirs: BTreeMap<&Path, Vec<&PathBuf>> = BTreeMap::new();
    for file in files {
        dirs.entry(file.parent().unwrap_or(Path::new(""))).or_default().push(file);
    }
    let mut certificates = Vec::new();
    let mut problems = Vec::new();
    dirs.values().for_each(|files| read_dir(files, &mut certificates, &mut problems));
    (certificates, problems)
}

/// Loads all keys and chains in the files of one directory, then pairs each chain with its key.
fn read_dir(files: &[&PathBuf], certificates: &mut Vec<Certificate>, problems: &mut Vec<String>) {
    let provider = x509::crypto_provider();
    let mut chains = Vec::new();
    let mut keys = BTreeMap::new();
    for file in files {
        let pem = PemFile::read(file).unwrap_or_else(|why| {
            problems.push(format!("{}: {why}", file.display()));
            PemFile::default()
        });

        for key in pem.keys {
            match provider.key_provider.load_private_key(key) {
                Ok(key) => _ = public_key(&*key).map(|public| keys.insert(public, key.clone())),
                Err(_) => problems.push(format!(
                    "{}: this key can't be used; expected an RSA, ECDSA (P-256, P-384) or Ed25519 key",
                    file.display()
                )),
            }
        }
        if !pem.chain.is_empty() {
            chains.push((*file, pem.chain));
        }
    }

    // certbot: `cert.pem` has the same certificate as `fullchain.pem`, without the ones that clients need to verify it.
    chains.sort_by_key(|(_, chain)| std::cmp::Reverse(chain.len()));
    let mut seen = BTreeSet::new();
    for (file, chain) in chains {
        let Some(leaf) = chain.first().filter(|leaf| !seen.contains(&leaf[..])).cloned() else { continue };
        seen.extend(chain.iter().map(|certificate| certificate.to_vec()));
        match certificate(file, &leaf, chain, &keys) {
            Ok(certificate) => certificates.extend(certificate),
            Err(why) => problems.push(format!("{}: {why}", file.display())),
        }
    }
}

fn public_key(key: &dyn SigningKey) -> Option<Vec<u8>> {
    key.public_key().map(|public| public.to_vec())
}

/// Pairs a certificate with its key. Returns `None` for a CA certificate, which has neither a key nor host
/// names.
fn certificate(
    file: &Path,
    leaf: &CertificateDer<'static>,
    chain: Vec<CertificateDer<'static>>,
    keys: &BTreeMap<Vec<u8>, Arc<dyn SigningKey>>,
) -> Result<Option<Certificate>, String> {
    let parsed =
        EndEntityCert::try_from(leaf).map_err(|why| format!("this certificate is damaged: {why}"))?;
    let names: Vec<String> = parsed.valid_dns_names().map(str::to_ascii_lowercase).collect();
    let Some(key) = keys.get(&parsed.subject_public_key_info()[..]) else {
        return if names.is_empty() {
            Ok(None)
        } else {
            Err("its key is not in the same directory".to_owned())
        };
    };
    let validity = Validity::of(leaf).ok_or("this certificate has no validity period")?;
    let key = Arc::new(CertifiedKey::new(chain, key.clone()));
    Ok(Some(Certificate { file: file.to_owned(), names, validity, key }))
}

impl PemFile {
    /// Reads a file. Files of other kinds, such as a README, count as empty.
    fn read(path: &Path) -> Result<PemFile, String> {
        let failed = |error: io::Error| format!("can't be read: {error}");
        let metadata = fs::metadata(path).map_err(failed)?;
        if !metadata.is_file() || metadata.len() > MAX_SIZE {
            return Ok(PemFile::default());
        }

        let bytes = fs::read(path).map_err(failed)?;
        let chain: Result<Vec<_>, pem::Error> = CertificateDer::pem_slice_iter(&bytes).collect();
        let keys: Result<Vec<_>, pem::Error> = PrivateKeyDer::pem_slice_iter(&bytes).collect();

        let has = |text: &[u8]| bytes.windows(text.len()).any(|part| part == text);
        if keys.as_ref().map_or(true, Vec::is_empty) && has(b"ENCRYPTED") {
            return Err("the key is encrypted; store it without a password, for root only".to_owned());
        }
        let chain = chain.map_err(damage)?;
        let keys = keys.map_err(damage)?;

        let has_pem_extension = path
            .extension()
            .is_some_and(|extension| ["pem", "crt", "cer", "key"].iter().any(|known| extension == *known));
        if has_pem_extension && !has(b"-----BEGIN ") {
            return Err("this file is not in PEM".to_owned());
        }

        if !keys.is_empty()
            && let Some(warning) = security::readable_secret("certificates", path, &metadata)
        {
            tracing::warn!("{warning}");
        }
        Ok(PemFile { chain, keys })
    }
}

/// Describes a PEM error. The library's own message may quote parts of the file.
fn damage(error: pem::Error) -> String {
    match error {
        pem::Error::Base64Decode(_) => "the file is damaged: its base64 is invalid",
        _ => "the file is damaged: a line with BEGIN or END is missing or invalid",
    }
    .to_owned()
}
