//! Runs ZooKeeper as a child process and forwards its log.

use std::io::{self, BufRead, BufReader, PipeReader, Read as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tokio::sync::oneshot;

use crate::logic::log_line::{self, Severity};

/// Grace period after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Longer lines of the log are cut into several.
const MAX_LINE: u64 = 16 << 10;
/// From util-linux. Makes the server die with this process, even if this one is killed.
const SETPRIV: &str = "/usr/bin/setpriv";
const MAIN_CLASS: &str = "org.apache.zookeeper.server.quorum.QuorumPeerMain";

/// A running server. It is killed when this is dropped.
#[derive(Debug)]
pub(crate) struct JavaProcess {
    pid: Pid,
    start: Instant,
    /// `None` once the process has exited.
    end: Option<oneshot::Receiver<Exit>>,
}

/// How a server exited.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Exit {
    /// The exit code or signal, and the error that caused it.
    pub description: String,
    /// Whether it couldn't load its data.
    pub is_data_damaged: bool,
}

/// Builds the command that starts a server. `options` are JVM options.
pub(crate) fn command(java: &Path, class_path: &str, options: &[String], configuration: &Path) -> Command {
    // In minimal containers, `setpriv` links to another program that lacks the option.
    let has_setpriv = std::fs::canonicalize(SETPRIV).is_ok_and(|path| path.ends_with("setpriv"));
    let mut command = if has_setpriv {
        let mut command = Command::new(SETPRIV);
        command.args(["--pdeathsig", "KILL", "--"]).arg(java);
        command
    } else {
        Command::new(java)
    };
    command.args(["-cp", class_path]).args(options).arg(MAIN_CLASS).arg(configuration);
    // Ctrl-C must reach only this process, which then stops the server gracefully.
    command.stdin(Stdio::null()).process_group(0);
    command
}

impl JavaProcess {
    /// Starts a server. Lines of its log below `min_severity` are dropped; with `None`, all become debug messages.
    pub(crate) async fn start(command: Command, min_severity: Option<Severity>) -> io::Result<JavaProcess> {
        let (started, start) = oneshot::channel();
        let (ended, end) = oneshot::channel();
        // The parent-death signal fires when the spawning thread exits, so that thread waits for the child.
        thread::Builder::new().name("zookeeper".to_owned()).spawn(move || {
            let (mut child, log) = match spawn(command) {
                Ok(running) => running,
                Err(error) => {
                    // The receiver is gone only if the member is being stopped.
                    let _ = started.send(Err(error));
                    return;
                }
            };
            if started.send(Ok(Pid::from_child(&child))).is_err() {
                // This fails only if the child has just exited.
                let _ = child.kill();
            }
            let report = LogReport::forward(log, min_severity);
            let status = child.wait().map_or_else(|error| error.to_string(), |status| status.to_string());
            let _ = ended.send(report.exit(&status));
        })?;
        let pid = start.await.map_err(io::Error::other)??;
        Ok(JavaProcess { pid, start: Instant::now(), end: Some(end) })
    }

    pub(crate) fn uptime(&self) -> Duration {
        self.start.elapsed()
    }

    /// Waits until the server exits. Never completes a second time.
    pub(crate) async fn ended(&mut self) -> Exit {
        let Some(end) = &mut self.end else { return std::future::pending().await };
        let unknown = |_| Exit { description: "it exited".to_owned(), is_data_damaged: false };
        let exit = end.await.unwrap_or_else(unknown);
        self.end = None;
        exit
    }

    /// Stops the server gracefully, and kills it after the grace period.
    pub(crate) async fn stop(mut self) {
        if self.end.is_none() {
            return;
        }
        self.signal(Signal::TERM);
        if tokio::time::timeout(STOP_TIMEOUT, self.ended()).await.is_err() {
            tracing::warn!("ZooKeeper did not exit within {} s; killing it", STOP_TIMEOUT.as_secs());
            self.signal(Signal::KILL);
            self.ended().await;
        }
    }

    fn signal(&self, signal: Signal) {
        // The process may have just exited.
        let _ = kill_process(self.pid, signal);
    }
}

impl Drop for JavaProcess {
    fn drop(&mut self) {
        if self.end.is_some() {
            self.signal(Signal::KILL);
        }
    }
}

/// Starts the child with its stdout and stderr on one pipe, and returns that pipe's reading end.
fn spawn(mut command: Command) -> io::Result<(Child, PipeReader)> {
    let (log, output) = io::pipe()?;
    command.stdout(output.try_clone()?).stderr(output);
    // The command holds the pipe's other end open until it is dropped here.
    Ok((command.spawn()?, log))
}

/// Errors in the log of a server.
#[derive(Debug, Default)]
struct LogReport {
    is_data_damaged: bool,
    /// The last error, or the exception that caused it.
    last_error: Option<String>,
}

impl LogReport {
    /// Forwards log lines until the server exits.
    fn forward(log: impl io::Read, min_severity: Option<Severity>) -> LogReport {
        let (mut report, mut severity) = (LogReport::default(), Severity::Info);
        let (mut log, mut line) = (BufReader::new(log), Vec::new());
        loop {
            line.clear();
            if !log.by_ref().take(MAX_LINE).read_until(b'\n', &mut line).is_ok_and(|length| length > 0) {
                return report;
            }

            let text = String::from_utf8_lossy(&line);
            let text = text.trim_end();
            // A line without a severity, such as a stack frame, keeps that of the line before.
            let message = match log_line::parse(text) {
                Some((line_severity, message)) => {
                    severity = line_severity;
                    message
                }
                None => text,
            };
            report.read(text, message, severity);

            if message.is_empty() || log_line::is_own_request(message) {
                continue;
            }
            match min_severity {
                None => log_message(Severity::Debug, message),
                Some(minimum) if severity >= minimum => log_message(severity, message),
                Some(_) => {}
            }
        }
    }

    /// Records data damage and the last error. `message` is `line` without its severity prefix, if it has one.
    fn read(&mut self, line: &str, message: &str, severity: Severity) {
        self.is_data_damaged |= log_line::reports_damage(message);
        // Lines without a severity are exceptions or JVM messages. Stack frames are indented.
        let is_exception = line == message && !line.starts_with(char::is_whitespace) && !line.is_empty();
        let is_end = message.contains("Exiting JVM");
        if is_exception || (severity == Severity::Error && line != message && !is_end) {
            self.last_error = Some(message.trim_start_matches("Caused by: ").to_owned());
        }
    }

    fn exit(self, status: &str) -> Exit {
        let description = match self.last_error {
            Some(error) => format!("{status}: {error}"),
            None => status.to_owned(),
        };
        Exit { description, is_data_damaged: self.is_data_damaged }
    }
}

fn log_message(severity: Severity, message: &str) {
    match severity {
        Severity::Error => tracing::error!(target: "zookeeper", "{message}"),
        Severity::Warn => tracing::warn!(target: "zookeeper", "{message}"),
        Severity::Info => tracing::info!(target: "zookeeper", "{message}"),
        Severity::Debug => tracing::debug!(target: "zookeeper", "{message}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        command
    }

    #[tokio::test]
    async fn exit_reason_is_found_in_the_log() {
        let log = "printf '%s\\n' 'ERROR QuorumPeer - Unable to load database on disk' 'java.io.IOException: outer' \
                   '\tat X' 'Caused by: java.io.IOException: CRC check failed' '\tat Y' 'ERROR Z - Exiting JVM with code 1'";
        let mut process =
            JavaProcess::start(shell(&format!("{log}; exit 1")), Some(Severity::Info)).await.unwrap();
        let exit = process.ended().await;
        assert!(exit.is_data_damaged);
        assert_eq!(exit.description, "exit status: 1: java.io.IOException: CRC check failed");
        assert!(JavaProcess::start(Command::new("/no/java"), Some(Severity::Info)).await.is_err());
    }

    #[tokio::test]
    async fn server_shuts_down_gracefully() {
        let directory = tempfile::tempdir().unwrap();
        let (ready, ended) = (directory.path().join("ready"), directory.path().join("ended"));
        let script = format!(
            "trap 'touch {}; exit 0' TERM; touch {}; while :; do sleep 0.01; done",
            ended.display(),
            ready.display()
        );
        let process = JavaProcess::start(shell(&script), Some(Severity::Info)).await.unwrap();
        while !ready.exists() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        process.stop().await;
        assert!(ended.exists());
    }
}
