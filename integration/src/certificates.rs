//! Test certificates made with OpenSSL: certificate authorities and the certificates that they sign.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::OrFail;
use crate::process::check_output;

/// A certificate authority.
#[derive(Clone, Debug)]
pub struct Authority {
    dir: PathBuf,
    certificate: Certificate,
}

/// The files of a certificate and its key.
#[derive(Clone, Debug)]
pub struct Certificate {
    pub cert: PathBuf,
    pub key: PathBuf,
}

/// Validity period of a certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Validity {
    /// Valid today.
    Current,
    /// Expired some days ago.
    Expired,
}

impl Authority {
    /// Makes an authority with this name in a new directory.
    #[track_caller]
    pub fn new(dir: &Path, name: &str) -> Authority {
        let dir = dir.join(name);
        fs::create_dir_all(&dir).or_fail(dir.display());
        let certificate = Certificate { cert: dir.join("ca.pem"), key: dir.join("ca.key") };
        check_output(request(Command::new("openssl"), &certificate, name).args(["-days", "30"]));
        Authority { dir, certificate }
    }

    /// The file of its own certificate.
    pub fn file(&self) -> &Path {
        &self.certificate.cert
    }

    /// A certificate for `hosts`, such as `IP:127.0.0.1,DNS:localhost`.
    #[track_caller]
    pub fn issue(&self, name: &str, hosts: &str) -> Certificate {
        self.sign(name, hosts, Validity::Current)
    }

    /// Like [`Authority::issue`], with a validity period.
    #[track_caller]
    pub fn sign(&self, name: &str, hosts: &str, valid: Validity) -> Certificate {
        let signed = Certificate {
            cert: self.dir.join(format!("{name}.pem")),
            key: self.dir.join(format!("{name}.key")),
        };
        let mut program = Command::new("openssl");
        if valid == Validity::Expired {
            program = Command::new("faketime");
            program.args(["-10 days", "openssl"]);
        }
        let mut command = request(program, &signed, name);
        command
            .arg("-CA")
            .arg(&self.certificate.cert)
            .arg("-CAkey")
            .arg(&self.certificate.key)
            .args(["-days", "2"]);
        for extension in [
            &format!("subjectAltName={hosts}"),
            "basicConstraints=critical,CA:FALSE",
            "extendedKeyUsage=serverAuth,clientAuth",
        ] {
            command.args(["-addext", extension]);
        }
        check_output(&mut command);
        signed
    }
}

fn request(mut program: Command, to: &Certificate, name: &str) -> Command {
    program.args(["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]);
    program.arg("-subj").arg(format!("/CN={name}")).arg("-out").arg(&to.cert).arg("-keyout").arg(&to.key);
    program
}

impl Certificate {
    /// Flags for a process that uses this certificate and trusts that authority.
    pub fn flags(&self, authority: &Authority) -> Vec<String> {
        let mut flags = trust_flags(authority);
        flags.push(format!("--ssl_cert_file={}", self.cert.display()));
        flags.push(format!("--ssl_key_file={}", self.key.display()));
        flags
    }

    /// Replaces the files of this certificate with those of another one, as renewal tools do.
    #[track_caller]
    pub fn replace_with(&self, other: &Certificate) {
        for (from, to) in [(&other.key, &self.key), (&other.cert, &self.cert)] {
            let beside = to.with_extension("new");
            fs::copy(from, &beside).or_fail(beside.display());
            fs::rename(&beside, to).or_fail(to.display());
        }
    }
}

/// Flags for a process that trusts that authority.
pub fn trust_flags(authority: &Authority) -> Vec<String> {
    vec!["--ssl_enabled".to_owned(), format!("--ssl_ca_file={}", authority.file().display())]
}
