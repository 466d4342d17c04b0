//! Identity of a client by its certificate: names that stay the same when the certificate is renewed, and differ from
//! those of other clients.

use std::net::IpAddr;
use std::sync::Arc;

use rustls::CommonState;
use rustls::pki_types::{CertificateDer, ServerName};
use webpki::EndEntityCert;

use super::{FIRST_ADDRESS_URI, SERVER_NAME, SERVER_URI};

/// Maximum number of names of a certificate, and maximum length of a name in bytes.
const MAX_NAMES: usize = 100;
const MAX_NAME_LENGTH: usize = 255;

/// A verified certificate of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate(pub(super) Arc<CertificateDer<'static>>);

impl Certificate {
    /// The verified certificate of the peer of a connection, if it has one.
    pub(super) fn of_peer(connection: &CommonState) -> Option<Certificate> {
        connection.peer_certificates()?.first().map(|certificate| Certificate(certificate.clone().into()))
    }

    /// Whether the certificate is valid for this address.
    pub fn is_for(&self, address: IpAddr) -> bool {
        let address = ServerName::IpAddress(address.to_canonical().into());
        let certificate = EndEntityCert::try_from(&*self.0);
        certificate.is_ok_and(|certificate| certificate.verify_is_valid_for_subject_name(&address).is_ok())
    }

    /// The [`key_hash`](super::key_hash) of the certificate's key.
    pub(super) fn key_hash(&self) -> Option<String> {
        Some(super::key_hash(&EndEntityCert::try_from(&*self.0).ok()?.subject_public_key_info()))
    }

    /// Whether the certificate has the marker [`SERVER_URI`].
    pub fn is_server(&self) -> bool {
        let certificate = EndEntityCert::try_from(&*self.0);
        certificate.is_ok_and(|certificate| certificate.valid_uri_names().any(|uri| uri == SERVER_URI))
    }

    /// The address at which the holder first joined its cluster. Another host may have it now.
    pub fn first_address(&self) -> Option<String> {
        let certificate = EndEntityCert::try_from(&*self.0).ok()?;
        let mut uris = certificate.valid_uri_names();
        uris.find_map(|uri| uri.strip_prefix(FIRST_ADDRESS_URI)).map(str::to_owned)
    }

    /// Whether the certificate is valid for one of these names, which may include [`SERVER_URI`].
    pub fn has_one(&self, names: &[String]) -> bool {
        if names.iter().any(|name| name == SERVER_URI) && self.is_server() {
            return true;
        }
        let Ok(certificate) = EndEntityCert::try_from(&*self.0) else { return false };
        let names = names.iter().filter_map(|name| ServerName::try_from(name.as_str()).ok());
        names.into_iter().any(|name| certificate.verify_is_valid_for_subject_name(&name).is_ok())
    }

    /// Sorted names of the certificate: hosts, URIs, and the client's `address` if the certificate is valid for it. A
    /// certificate without any of these has the hash of its subject.
    pub fn names(&self, address: IpAddr) -> Vec<String> {
        // This can't fail, since the certificate was verified with the same code.
        let Ok(certificate) = EndEntityCert::try_from(&*self.0) else { return Vec::new() };

        let hosts = certificate.valid_dns_names().map(str::to_ascii_lowercase);
        let hosts = hosts.filter(|name| name != "localhost" && name != SERVER_NAME);
        // Several hosts can have the same marker or first address, so these identify none of them.
        let uris = certificate
            .valid_uri_names()
            .filter(|uri| *uri != SERVER_URI && !uri.starts_with(FIRST_ADDRESS_URI))
            .map(str::to_owned);
        let mut names: Vec<String> = hosts
            .chain(uris)
            .filter(|name| name.len() <= MAX_NAME_LENGTH && !name.chars().any(char::is_control))
            .collect();

        let address = address.to_canonical();
        if !address.is_loopback() && self.is_for(address) {
            names.push(address.to_string());
        }
        if names.is_empty() {
            names.push(subject(certificate.subject()));
        }

        names.sort_unstable();
        names.dedup();
        names.truncate(MAX_NAMES);
        names
    }
}

/// Parses a comma-separated list of host names and addresses.
pub(super) fn parse_names(text: &str) -> Result<Vec<String>, &'static str> {
    let names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
    names
        .map(|name| match ServerName::try_from(name) {
            Err(_) if name != SERVER_URI => Err("expected host names or IP addresses, separated by commas"),
            _ => Ok(name.to_owned()),
        })
        .collect()
}

/// Hash of the subject, which has no unique text form.
fn subject(der: &[u8]) -> String {
    let hash = ring::digest::digest(&ring::digest::SHA256, der);
    format!("subject:{}", hex::encode(&hash.as_ref()[..16]))
}
