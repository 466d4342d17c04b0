//! Short-lived agents: one after another registers and unregisters at once, so that the leader writes the registry all
//! the time. They offer no resources.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use integration::http2::{Connection, STREAM, message};
use prost::Message as _;
use wire::link::{FromAgent, PROTOCOL_VERSION, Register, Unregister};
use wire::v1::AgentInfo;

use super::cluster::SharedLeader;

const ATTACH: &str = "/tepui.link.v1.AgentLink/Attach";
/// Prefix of their names.
pub const NAME_PREFIX: &str = "short-lived-";
/// Timeout for a master's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of the agent that only requests its admission. The others have lower numbers.
pub const ADMISSION_ONLY: u16 = 60_000;
/// Pause between two agents.
const PAUSE: Duration = Duration::from_millis(150);

/// Starts agents one after another until it is dropped.
pub struct ShortLivedAgents {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl ShortLivedAgents {
    /// Starts the agents. Each goes to the master that leads at that moment.
    pub fn start(leader: SharedLeader) -> ShortLivedAgents {
        let stop = Arc::new(AtomicBool::new(false));
        let is_stopped = stop.clone();
        let thread = std::thread::spawn(move || {
            for number in (1..ADMISSION_ONLY).cycle() {
                if is_stopped.load(Ordering::SeqCst) {
                    return;
                }
                if let Some(leader) = leader.get() {
                    // An error of one agent doesn't stop the next ones.
                    let _ = register_and_leave(leader, number);
                }
                std::thread::park_timeout(PAUSE);
            }
        });
        ShortLivedAgents { stop, thread: Some(thread) }
    }
}

impl Drop for ShortLivedAgents {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn register_and_leave(master: SocketAddr, number: u16) -> io::Result<()> {
    let mut connection = send_registration(master, number)?;
    connection.message()?;
    connection.send_data(&message(0, &FromAgent::from(Unregister {}).encode_to_vec()), false);
    connection.wait_for_end()
}

/// Sends a registration to a master without waiting for the answer.
pub fn send_registration(master: SocketAddr, number: u16) -> io::Result<Connection> {
    let mut connection = Connection::from_socket(TcpStream::connect_timeout(&master, RESPONSE_TIMEOUT)?);
    connection.set_timeout(RESPONSE_TIMEOUT);
    connection.send_preface().call(STREAM, ATTACH);
    let name = format!("{NAME_PREFIX}{number}");
    let agent = AgentInfo { hostname: name.clone(), port: Some(5051), ..AgentInfo::default() };
    let register = Register {
        version: "1.12.0".to_owned(),
        agent: Some(agent),
        // No host has this address.
        address: format!("192.0.2.1:{number}"),
        incarnation: name,
        protocol: PROTOCOL_VERSION,
        level: wire::link::LEVEL,
        ..Register::default()
    };
    connection.send_data(&message(0, &FromAgent::from(register).encode_to_vec()), false);
    Ok(connection)
}
