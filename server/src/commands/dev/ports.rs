//! Chooses the ports of `tepui dev`: from flags, from the last start, or free ones.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use command_line::invocation::{CommandError, failed};
use model::flags::Setting;

use crate::process::{Config, Running, StartError};

/// How many ports are tried.
const MAX_TRIES: u16 = 100;

/// The port of one server.
#[derive(Clone, Copy)]
pub struct Port<'a> {
    /// The flag that sets the port.
    pub flag: &'a Setting<Option<u16>>,
    /// The file in the work directory that stores the port of the last start.
    pub file: &'a str,
    pub default: u16,
    /// Only the port of the last start is allowed.
    pub is_fixed: bool,
}

impl<'a> Port<'a> {
    pub fn new(flag: &'a Setting<Option<u16>>, default: u16) -> Port<'a> {
        Port { flag, file: flag.name(), default, is_fixed: false }
    }

    /// The ports to try: the one in the flag, or else that of the last start, the default and every second one after
    /// it, so that masters have even ports and agents odd ones.
    ///
    /// The port of the last start comes first for three reasons: `tepui run` reconnects to it, an agent can't
    /// reregister with another port, and the agent's runtime directory, which may hold running containers, is named
    /// after it.
    pub fn candidates(&self, work: &Path) -> Result<Vec<u16>, CommandError> {
        if let Some(given) = self.flag.get()? {
            return Ok(vec![given]);
        }
        let last = std::fs::read_to_string(work.join(self.file)).ok();
        let last = last.and_then(|port| port.trim().parse::<u16>().ok());
        // Port 0 in a file means that any port was wanted.
        let last = last.filter(|port| *port != 0);
        if self.is_fixed {
            return Ok(vec![last.unwrap_or(self.default)]);
        }
        Ok(last.into_iter().chain((0..MAX_TRIES).map(|n| self.default + 2 * n)).collect())
    }

    /// Saves a port for the next start. If this fails, the next start begins with the default port.
    pub fn save(&self, work: &Path, port: u16) {
        let _ = std::fs::write(work.join(self.file), format!("{port}\n"));
    }

    /// The error if no port was free; `port` is the last one that was tried.
    pub fn in_use(&self, ip: IpAddr, port: u16) -> CommandError {
        let flag = self.flag.name();
        let remedy = if self.flag.is_given() {
            format!("choose another port, or leave out --{flag} to use a free one")
        } else {
            "the last start in this --work_dir used that port: stop the other process, or choose another \
             --work_dir"
                .to_owned()
        };
        failed(anyhow::anyhow!("--{flag}={port}: another process listens on {ip}:{port}; {remedy}"))
    }
}

/// Whether an error or one of its causes says that another process has the address.
fn is_in_use(error: &(dyn Error + 'static)) -> bool {
    let mut next = Some(error);
    while let Some(cause) = next {
        if cause.downcast_ref::<io::Error>().is_some_and(|cause| cause.kind() == ErrorKind::AddrInUse) {
            return true;
        }
        next = cause.source();
    }
    false
}

/// Starts a component on the first free ones of its one or two ports, and returns them.
pub async fn start_on_free<const N: usize>(
    running: &mut Running,
    work: &Path,
    ports: [Port<'_>; N],
    configure: impl Fn([u16; N]) -> Result<Config, CommandError>,
) -> Result<[u16; N], CommandError> {
    let candidates = ports.iter().map(|port| port.candidates(work)).collect::<Result<Vec<_>, _>>()?;

    // For each port, the index of its current candidate.
    let mut tried = [0; N];
    loop {
        let chosen: [u16; N] = std::array::from_fn(|index| candidates[index][tried[index]]);
        let config = Box::new(configure(chosen)?);
        // The index of the port that is in use: 1 for the DNS server's HTTP port and for the ingress port, otherwise 0.
        let busy_index = match Box::pin(running.start(config)).await {
            Ok(()) => {
                ports.iter().zip(chosen).for_each(|(port, number)| port.save(work, number));
                return Ok(chosen);
            }
            Err(error) if !is_in_use(&error) => return Err(failed(error)),
            Err(StartError::Dns(error)) => usize::from(!matches!(error, dns::DnsError::Listen { .. })),
            Err(error) => {
                usize::from(matches!(error, StartError::Gateway(gateway::GatewayError::Ingress(_))))
            }
        };

        tried[busy_index] += 1;
        if tried[busy_index] == candidates[busy_index].len() {
            return Err(ports[busy_index].in_use(Ipv4Addr::LOCALHOST.into(), chosen[busy_index]));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::dev::DevFlags;

    #[test]
    fn port_candidates_follow_flags_and_the_previous_run() {
        let dir = tempfile::tempdir().unwrap();
        let mut flags = DevFlags::default();
        let begin = |flags: &DevFlags, is_fixed| {
            let port = Port { flag: &flags.port, file: "port", default: 5050, is_fixed };
            port.candidates(dir.path()).ok().map(|all| all.into_iter().take(3).collect::<Vec<_>>())
        };
        let save = |flags: &DevFlags, number| {
            Port { flag: &flags.port, file: "port", default: 5050, is_fixed: false }.save(dir.path(), number);
        };
        assert_eq!(begin(&flags, false).unwrap(), [5050, 5052, 5054]);
        save(&flags, 5060);
        assert_eq!(begin(&flags, false).unwrap(), [5060, 5050, 5052]);
        assert_eq!(begin(&flags, true).unwrap(), [5060]);
        save(&flags, 0);
        assert_eq!(begin(&flags, false).unwrap(), [5050, 5052, 5054]);
        flags.port.set(7);
        assert_eq!(begin(&flags, false).unwrap(), [7]);
        flags.port.set("many");
        assert_eq!(begin(&flags, false), None);
    }

    #[tokio::test]
    async fn a_taken_port_is_skipped_unless_it_was_given() {
        let dir = tempfile::tempdir().unwrap();
        let other = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let taken = other.local_addr().unwrap().port();
        let mut flags = DevFlags::default();
        flags.dns_port.set(0);
        Port::new(&flags.dns_http_port, 0).save(dir.path(), taken);
        let master = other.local_addr().unwrap().to_string().parse().unwrap();
        let start = async |flags: &DevFlags| {
            crate::commands::dev::edge::start_dns(&mut Running::default(), flags, dir.path(), &master).await
        };
        assert_ne!(start(&flags).await.unwrap().http.port(), taken);
        flags.dns_http_port.set(taken);
        let refused = format!("{:?}", start(&flags).await.unwrap_err());
        assert!(refused.contains(&format!("--dns_http_port={taken}")), "{refused}");
    }
}
