//! `tepui port-forward`: forwards local TCP ports to a task, through the master and the task's agent.

use std::net::{IpAddr, SocketAddr};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use clap::{Arg, ArgMatches, Command};
use client::Masters;
use command_line::connection::{self, Connection};
use command_line::flags::{FlagSet, all_values};
use command_line::invocation::{CommandError, CommandResult, Invocation, block_on, failed, usage};
use command_line::logging::Level;
use command_line::print::{self, visible};
use command_line::signals::Signals;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;

use super::task::{RunningTask, find_running, pick_running, task_argument, task_of};
use crate::container_io::Forward;

model::flags! {
    pub struct ForwardFlags {
        master: connection::MasterFlag,
        /// Local IP address to listen on. Everybody who reaches it connects with your permissions.
        address: IpAddr = "127.0.0.1",
        connection: connection::ConnectionFlags,
    }
}

const FLAGS: FlagSet = FlagSet::of::<ForwardFlags>();
/// Pause after a connection could not be accepted, such as for lack of descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);

pub fn describe(command: Command) -> Command {
    let ports = Arg::new("ports").required(true).num_args(1..).value_name("[LOCAL:]REMOTE");
    FLAGS
        .add_to(command)
        .about("Forward local TCP ports to an instance of an app, or to a task")
        .after_help(
            "It runs until Ctrl-C, and needs the same permissions as `tepui exec`. If the instance is replaced, new \
             connections go to another one.",
        )
        .arg(task_argument())
        .arg(ports.help("Local port, and port in the container. LOCAL is the same unless given; 0 picks a free one"))
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct PortPair {
    local: u16,
    remote: u16,
}

impl PortPair {
    fn parse(text: &str) -> Result<PortPair, CommandError> {
        let (local, remote) = text.split_once(':').unwrap_or((text, text));
        // kubectl: `:80` picks a free local port.
        let local = if local.trim().is_empty() { Some(0) } else { local.trim().parse().ok() };
        let remote = remote.trim().parse().ok().filter(|port| *port > 0);
        let invalid =
            || usage(format!("'{}' is not a valid pair of TCP ports, such as 8080:80", visible(text)));
        local.zip(remote).map(|(local, remote)| PortPair { local, remote }).ok_or_else(invalid)
    }
}

/// The task that gets the connections.
struct Destination {
    masters: Masters,
    /// The app or task as the user named it.
    wanted: String,
    task: Mutex<Arc<RunningTask>>,
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let flags = invocation.flags(&FLAGS, matches, Level::Command)?;
    let address = flags.typed::<ForwardFlags>().address.get()?;
    let pairs = all_values(matches, "ports");
    let pairs: Vec<PortPair> = pairs.iter().map(|text| PortPair::parse(text)).collect::<Result<_, _>>()?;
    let masters = Connection::new(&flags).masters()?;
    block_on(async { forward(masters, task_of(matches), address, &pairs).await.map_err(failed) })
}

/// Listens on all local ports, and relays their connections to a task of `target` until a signal arrives.
async fn forward(
    masters: Masters,
    target: &str,
    address: IpAddr,
    pairs: &[PortPair],
) -> anyhow::Result<ExitCode> {
    let task = pick_running(&masters.leader().await?, target).await?;
    task.containers().check_forward(&task.container).await?;
    let mut listeners = Vec::new();
    for pair in pairs {
        let local = SocketAddr::new(address, pair.local);
        let listener = TcpListener::bind(local).await;
        listeners.push(listener.with_context(|| format!("failed to listen on {local}"))?);
    }
    let mut signals = Signals::new()?;
    let name = visible(&task.name());
    let destination =
        Arc::new(Destination { masters, wanted: target.to_owned(), task: Mutex::new(Arc::new(task)) });
    for (listener, pair) in listeners.into_iter().zip(pairs) {
        print::line(&format!("forwarding {} to port {} of {name}", listener.local_addr()?, pair.remote))?;
        background::spawn(serve(listener, pair.remote, destination.clone()));
    }
    Ok(ExitCode::from(signals.next().await))
}

async fn serve(listener: TcpListener, port: u16, destination: Arc<Destination>) {
    loop {
        match listener.accept().await {
            Ok((client, _)) => drop(background::spawn(relay(client, port, destination.clone()))),
            Err(error) => {
                print::note(format_args!("tepui: failed to accept a connection: {error}"));
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn relay(client: TcpStream, port: u16, destination: Arc<Destination>) {
    let relayed = async {
        client.set_nodelay(true)?;
        destination.connect(port).await?.relay(client).await
    };
    if let Err(error) = relayed.await {
        print::note(format_args!("tepui: {error:#}"));
    }
}

impl Destination {
    /// Connects to a port of the task. After a failure it retries once if the task or the leading master has changed.
    async fn connect(&self, port: u16) -> anyhow::Result<Forward> {
        let task = self.task.lock().await.clone();
        let error = match task.containers().forward(&task.container, port).await {
            Ok(forward) => return Ok(forward),
            Err(error) => error,
        };
        // The instance may have been replaced, or another master may lead.
        let master = self.masters.leader().await?;
        let current_task = match find_running(&master, &task.id).await {
            Ok(same) if same.description.state == "TASK_RUNNING" => same,
            _ => pick_running(&master, &self.wanted).await?,
        };
        let is_unchanged = current_task.id == task.id && current_task.agent.master() == task.agent.master();
        if is_unchanged {
            return Err(error);
        }
        let current_task = Arc::new(current_task);
        *self.task.lock().await = current_task.clone();
        current_task.containers().forward(&current_task.container, port).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_use_kubectl_syntax() {
        let parse = |text| PortPair::parse(text).ok().map(|pair| [pair.local, pair.remote]);
        assert_eq!(
            ["8080:80", "80", ":80", "0:80"].map(parse),
            [[8080, 80], [80, 80], [0, 80], [0, 80]].map(Some)
        );
        for wrong in ["", "80:", "80:0", "a:80", "70000", "1:2:3", "53/udp"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }
}
