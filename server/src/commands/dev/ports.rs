//! Chooses the ports of `tepui dev`: from flags, from the last start, or free ones.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use command_line::invocation::{CommandError, failed};
use model::flags::{BadFlag, Setting};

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

impl Port<'_> {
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
            "the last start in this --work_dir had that port: end the other process, or choose another --work_dir"
                .to_owned()
        };
        failed(anyhow::anyhow!("--{flag}={port}: another process listens on {ip}:{port}; {remedy}"))
    }
}

/// Why a server with two ports didn't start.
pub enum StartError {
    /// Another process has the port with this index.
    InUse(usize),
    Other(CommandError),
}

impl StartError {
    /// The error of a server; `index` is that of the port to which it belongs.
    pub fn new(error: impl Error + Send + Sync + 'static, index: usize) -> StartError {
        if is_in_use(&error) { StartError::InUse(index) } else { StartError::Other(failed(error)) }
    }
}

impl From<CommandError> for StartError {
    fn from(error: CommandError) -> StartError {
        StartError::Other(error)
    }
}

impl From<BadFlag> for StartError {
    fn from(error: BadFlag) -> StartError {
        StartError::Other(error.into())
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

/// Starts a server on the first free pair of ports.
pub fn start_on_pair<T>(
    work: &Path,
    flags: [(&Setting<Option<u16>>, u16); 2],
    start: impl Fn([u16; 2]) -> Result<T, StartError>,
) -> Result<T, CommandError> {
    // The file of the ingress port keeps the flag's former name, so that existing work directories keep their port.
    let file = |flag| if flag == "ingress_port" { "visitors_port" } else { flag };
    let ports = flags.map(|(flag, default)| Port { flag, file: file(flag.name()), default, is_fixed: false });
    let candidates = [ports[0].candidates(work)?, ports[1].candidates(work)?];
    let mut tried = [0; 2];
    while let (Some(first), Some(second)) = (candidates[0].get(tried[0]), candidates[1].get(tried[1])) {
        match start([*first, *second]) {
            Ok(started) => {
                ports[0].save(work, *first);
                ports[1].save(work, *second);
                return Ok(started);
            }
            Err(StartError::InUse(index)) => tried[index] += 1,
            Err(StartError::Other(error)) => return Err(error),
        }
    }
    let which = usize::from(tried[0] < candidates[0].len());
    let last = candidates[which][candidates[which].len() - 1];
    Err(ports[which].in_use(Ipv4Addr::LOCALHOST.into(), last))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::dev::DevFlags;

    #[test]
    fn ports_that_are_given_and_those_that_are_tried() {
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

    #[test]
    fn pairs_are_tried_until_both_ports_are_free() {
        let dir = tempfile::tempdir().unwrap();
        let taken =
            |port: u16| StartError::new(io::Error::from(ErrorKind::AddrInUse), usize::from(port != 8000));
        let start = |[first, second]: [u16; 2]| match (first, second) {
            (8000, _) => Err(taken(first)),
            (_, 8081 | 8083) => Err(taken(second)),
            ports => Ok(ports),
        };
        let start = |flags: &DevFlags| {
            start_on_pair(dir.path(), [(&flags.gateway_port, 8000), (&flags.ingress_port, 8081)], start)
        };
        let mut flags = DevFlags::default();
        assert_eq!(start(&flags).ok(), Some((8002, 8085)));
        flags.ingress_port.set("8083");
        let refused = start(&flags);
        assert!(
            matches!(&refused, Err(CommandError::Failed(why)) if why.to_string().contains("--ingress_port=8083")),
            "{refused:?}"
        );
    }
}
