//! The shell command that installs a server's own binary on a machine that has only curl and coreutils.
//!
//! The command pins the CA and has no secret. It fetches the CA certificate unverified, compares its checksum, and only
//! then runs a script from a server of that CA. The script belongs to the server's version, so the command outlives
//! upgrades. Pipelines store it: the script must keep its path, its argument, and `ca.pem` in its directory.
//!
//! The checksum is that of the PEM file, not the fingerprint in tokens. A shell can't safely tell that a file has
//! nothing but the certificate that it has decoded.

use std::io::{self, Read};

use coordination::HostPort;
use ring::digest::{Context, SHA256, digest};
use security::tls::SERVER_NAME;

pub const SCRIPT_PATH: &str = "/cluster/install.sh";
pub const BINARY_PATH: &str = "/cluster/binary";

/// The CA that a command accepts.
#[derive(Debug)]
pub struct Pin<'a> {
    /// Where the servers have its certificate.
    pub path: &'a str,
    /// The response to `path`.
    pub pem: &'a [u8],
}

/// One line for any shell. It skips the servers that are down.
pub fn command(servers: &[HostPort], pin: &Pin<'_>) -> String {
    let servers = Vec::from_iter(servers.iter().map(HostPort::to_string)).join(" ");
    let checksum = hex::encode(digest(&SHA256, pin.pem));
    let ca_path = pin.path;
    // Every server is certified for the same name, so any address works. macOS has only shasum.
    format!(
        "sh -c 'd=$(mktemp -d) && cd \"$d\" && trap \"rm -r \\\"\\$d\\\"\" 0 && for s in {servers}; do \
         c=\"curl -qfsSm15 --noproxy {SERVER_NAME} --connect-to ::$s https://{SERVER_NAME}\"; \
         $c{ca_path} -ko ca.pem && echo \"{checksum}  ca.pem\" | $(command -v sha256sum || echo shasum) -c - && \
         $c{SCRIPT_PATH} --cacert ca.pem -O && {{ sh install.sh $s; exit; }}; done; exit 1'"
    )
}

/// The SHA-256 of a stream, as `sha256sum` prints it.
pub fn checksum(mut input: impl Read) -> io::Result<String> {
    let mut context = Context::new(&SHA256);
    let mut buffer = vec![0; 64 << 10];
    loop {
        match input.read(&mut buffer)? {
            0 => return Ok(hex::encode(context.finish())),
            length => context.update(&buffer[..length]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ABC: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

    #[test]
    fn the_command_is_one_quoted_line_with_all_servers_and_the_pin() {
        let servers = ["a.example:8000", "[fd00::1]:5055"].map(|server| server.parse().unwrap());
        let line = command(&servers, &Pin { path: "/ca?f=1", pem: b"abc" });
        for part in ["in a.example:8000 [fd00::1]:5055;", "$c/ca?f=1 ", &format!("\"{ABC}  ca.pem\"")] {
            assert!(line.contains(part), "{part}: {line}");
        }
        assert_eq!((line.lines().count(), line.matches('\'').count()), (1, 2));
    }

    #[test]
    fn a_checksum_covers_all_reads() {
        assert_eq!(checksum(b"a".chain(&b"bc"[..])).unwrap(), ABC);
    }
}
