//! TCP and HTTP checks from inside the container, with the rights of its command. They run tepui's own code and need no
//! program of the image. Host names can't be resolved, as the C library would load files of the image for that.
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, TcpStream};

use super::http::{Target, status};
use crate::checks::{Check, Finding, Outcome, Probe};
use crate::protocol::JoinRequest;

/// The join request that passes this check to [`run`] in the container.
pub(super) fn request(check: &Check) -> JoinRequest {
    let probe = serde_json::to_string(&(&check.probe, check.other_address)).unwrap_or_default();
    JoinRequest {
        argv: vec!["tepui-check".to_owned(), probe],
        // The check opens no files, and the command's working directory may have been removed.
        cwd: Some("/".into()),
        ..JoinRequest::default()
    }
}

/// Makes a check and writes the outcome to the standard output.
pub(super) fn run(argv: &[String]) -> i32 {
    let request: Option<(Probe, Option<IpAddr>)> =
        argv.get(1).and_then(|request| serde_json::from_str(request).ok());
    let outcome = match request {
        Some((Probe::Tcp(address), other)) => with_other_address(address, other, check_port),
        Some((Probe::Http { address, tls, path }, other)) => {
            with_other_address(address, other, |address| match status(Target::new(address, tls, &path)) {
                Ok(status) => Outcome::found(Finding::HttpStatus(status)),
                Err(why) => Outcome::failed(why),
            })
        }
        Some((Probe::Command(_), _)) | None => Outcome::failed("this is not a valid port"),
    };
    // Fails only when the keeper is gone.
    let _ = rustix::io::write(io::stdout(), &serde_json::to_vec(&outcome).unwrap_or_default());
    0
}

/// Makes a check, and a second one at the server's other address if the first address refuses connections.
fn with_other_address(
    address: SocketAddr,
    other_address: Option<IpAddr>,
    check: impl Fn(SocketAddr) -> Outcome,
) -> Outcome {
    let outcome = check(address);
    let is_refused =
        || TcpStream::connect(address).is_err_and(|why| why.kind() == ErrorKind::ConnectionRefused);
    if let Some(other_address) = other_address
        && outcome.failure.is_some()
        && is_refused()
    {
        let retried = check((other_address, address.port()).into());
        if retried.failure.is_none() {
            return retried;
        }
    }
    // A failure names the usual address, even if the other one was tried too.
    outcome
}

fn check_port(address: SocketAddr) -> Outcome {
    match connect(address) {
        Ok(_) => Outcome::found(Finding::Connected(true)),
        Err(why) => Outcome { failure: Some(why), ..Outcome::found(Finding::Connected(false)) },
    }
}

pub(super) fn connect(address: SocketAddr) -> Result<TcpStream, String> {
    TcpStream::connect(address).map_err(|error| format!("can't connect to {address}: {error}"))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn tcp_check_detects_open_and_closed_ports() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        assert_eq!(check_port(address), Outcome::found(Finding::Connected(true)));
        drop(listener);
        let closed = check_port(address);
        assert_eq!(closed.finding, Some(Finding::Connected(false)));
        assert!(closed.failure.unwrap().contains("refused"));
    }

    #[test]
    fn tcp_check_falls_back_to_the_other_address() {
        let listener = TcpListener::bind("127.0.0.2:0").unwrap();
        let usual = SocketAddr::from(([127, 0, 0, 1], listener.local_addr().unwrap().port()));
        let checked = |other: Option<[u8; 4]>| with_other_address(usual, other.map(IpAddr::from), check_port);
        assert_eq!(checked(Some([127, 0, 0, 2])), Outcome::found(Finding::Connected(true)));
        for nowhere in [None, Some([127, 0, 0, 3])] {
            assert!(checked(nowhere).failure.unwrap().contains(&usual.to_string()));
        }
    }
}
