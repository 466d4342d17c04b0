//! Certificates for the apps' host names: loaded from directories, selected by SNI, and reloaded when files
//! change.

mod console;
mod dir;
mod issuer;
mod resolver;
mod support;

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use authority::now;
use rustls::server::ClientHello;
use security::HotReload;
use serving::problems::{Problem, ProblemKind, Subject};

pub(super) use console::ConsoleCertificates;
pub(super) use dir::Certificate;
pub(super) use issuer::Issuer;
pub(super) use resolver::server_config;
use support::Support;

/// A directory with certificates can't be read.
#[derive(Debug, thiserror::Error)]
#[error("--{flag}={}: can't be read; give the directory with the certificates", .dir.display())]
pub struct DirError {
    flag: &'static str,
    dir: PathBuf,
    source: io::Error,
}

/// Certificates by host name.
#[derive(Debug, Default)]
pub(super) struct CertificateTable {
    /// Wildcard names are stored without the `*`: `.example.com`.
    by_name: HashMap<String, Vec<Arc<Certificate>>>,
    /// The default, for clients that send no SNI or an unknown name.
    first: Option<Arc<Certificate>>,
}

impl CertificateTable {
    fn new(certificates: Vec<Certificate>) -> CertificateTable {
        let mut table = CertificateTable::default();
        for certificate in certificates.into_iter().map(Arc::new) {
            for name in &certificate.names {
                let name = name.strip_prefix('*').unwrap_or(name);
                table.by_name.entry(name.to_owned()).or_default().push(certificate.clone());
            }
            table.first.get_or_insert(certificate);
        }
        table
    }

    /// Finds the certificate for a lower-case host name. Prefers one that is currently valid, then an exact
    /// match, then the latest expiry.
    pub(super) fn of_name(&self, name: &str) -> Option<&Arc<Certificate>> {
        self.choose(name, &|_| Support::FULL)
    }

    /// As [`Self::of_name`], but prefers certificates that this client can use.
    fn for_client(&self, name: &str, client: &ClientHello<'_>) -> Option<&Arc<Certificate>> {
        self.choose(name, &|certificate| Support::new(client, &*certificate.key.key))
    }

    /// The first certificate, or another one for its name if the client can't use it.
    fn default_for(&self, client: &ClientHello<'_>) -> Option<&Arc<Certificate>> {
        let first = self.first.as_ref()?;
        let name = first.names.first().map(|name| name.strip_prefix('*').unwrap_or(name));
        let others = name.and_then(|name| self.by_name.get(name)).into_iter().flatten();
        // `max_by_key` returns the last of equals.
        others.chain([first]).max_by_key(|certificate| Support::new(client, &*certificate.key.key))
    }

    fn choose(&self, name: &str, support_of: &dyn Fn(&Certificate) -> Support) -> Option<&Arc<Certificate>> {
        let now = now();
        let exact = self.by_name.get(name).into_iter().flatten();
        // A `*` stands for one label.
        let domain = name.find('.').and_then(|dot| name.get(dot..));
        let wildcards = domain.and_then(|domain| self.by_name.get(domain)).into_iter().flatten();
        // `max_by_key` returns the last of equals, so reversing makes the first one loaded win.
        exact.chain(wildcards).rev().max_by_key(|certificate| {
            let support = support_of(certificate);
            let is_exact = certificate.names.iter().any(|listed| listed == name);
            (
                support != Support::NONE,
                certificate.is_valid(now),
                support,
                is_exact,
                certificate.validity.until,
            )
        })
    }
}

/// The current certificates of some directories.
#[derive(Clone, Debug)]
pub(super) struct CertificateStore(Arc<HotReload<Arc<CertificateTable>>>);

impl CertificateStore {
    /// Reads all directories, each named by a flag.
    pub(super) fn load(dirs: Vec<(&'static str, PathBuf)>) -> Result<CertificateStore, DirError> {
        let watched_dirs = dirs.clone();
        let files = move || -> Vec<PathBuf> {
            watched_dirs.iter().flat_map(|(_, dir)| dir::files(dir)).flatten().collect()
        };
        let read = move || -> Result<_, DirError> {
            let mut certificates = Vec::new();
            for &(flag, ref dir) in &dirs {
                certificates.extend(read_dir(flag, dir)?);
            }
            Ok(Arc::new(CertificateTable::new(certificates)))
        };
        Ok(CertificateStore(Arc::new(HotReload::load("ingress certificates", files, read)?)))
    }

    pub(super) fn now(&self) -> Arc<CertificateTable> {
        self.0.now()
    }

    /// Whether a lower-case host name has a valid certificate.
    pub(super) fn covers(&self, name: &str) -> bool {
        self.now().of_name(name).is_some_and(|certificate| certificate.is_valid(now()))
    }

    /// Reads changed files; never returns.
    pub(super) async fn watch_files(self) {
        self.0.watch_files().await;
    }
}

fn read_dir(flag: &'static str, dir: &Path) -> Result<Vec<Certificate>, DirError> {
    let failed = |source| DirError { flag, dir: dir.to_owned(), source };
    let (certificates, problems) = dir::read(&dir::files(dir).map_err(failed)?);

    let problems = problems.iter().map(|why| {
        let cause = format!("--{flag}: {why}");
        Problem::warning(
            ProblemKind::CertificateUnusable,
            Subject::this_host(),
            cause,
            "replace or remove the file",
        )
    });
    serving::problems::set(flag, problems);

    for certificate in &certificates {
        if certificate.names.is_empty() {
            tracing::warn!(
                "--{flag}: {}: this certificate has no host name (subjectAltName), so browsers refuse it",
                certificate.file.display()
            );
        }
        warn_of_expiry(certificate);
    }

    tracing::info!("--{flag}={}: {} certificates", dir.display(), certificates.len());
    Ok(certificates)
}

fn warn_of_expiry(certificate: &Certificate) {
    if let Some(warning) = certificate.validity.warning(now()) {
        tracing::warn!(
            names = certificate.names.join(","),
            "{}: this certificate {warning}",
            certificate.file.display()
        );
    }
}

#[cfg(test)]
mod tests;
