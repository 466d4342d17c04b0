//! A shell on a separate host, into which commands are typed one by one.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::{Duration, Instant};

use crate::OrFail;
use crate::eventually::pause;

/// A running shell. Ends with everything that it started when dropped.
#[derive(Debug)]
pub(super) struct Shell {
    child: Child,
    input: ChildStdin,
    dir: PathBuf,
    commands: usize,
    last_code: i32,
}

impl Shell {
    /// Starts the shell with a command that ends in a shell that reads its standard input. Log files go to `dir`.
    pub(super) fn start(command: &mut Command, dir: &Path) -> Shell {
        fs::create_dir_all(dir).or_fail(dir.display());
        let log = fs::File::create(dir.join("shell.log")).or_fail("the shell's log");
        let errors = log.try_clone().or_fail("duplicating a descriptor");
        let child = command.stdin(Stdio::piped()).stdout(log).stderr(errors).spawn();
        let mut child = child.or_fail(format!("starting {command:?}"));
        let input = child.stdin.take().or_fail("the shell's input");
        Shell { child, input, dir: dir.to_owned(), commands: 0, last_code: 0 }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}-{}", self.commands))
    }

    /// Runs a command and waits until it ends; a command with `&` is only started. `$?` is the exit code of the
    /// previous command.
    ///
    /// # Errors
    /// The command doesn't end within the limit.
    pub(super) fn run(&mut self, command: &str, limit: Duration) -> Result<(), String> {
        self.commands += 1;
        let [script, output, code] = ["script", "output", "code"].map(|name| self.file(name));
        fs::write(&script, format!("{command}\n")).or_fail(script.display());
        let line = format!(
            "(exit {}); . {} >{} 2>&1 </dev/null; echo $? >{code}.new; mv {code}.new {code}\n",
            self.last_code,
            script.display(),
            output.display(),
            code = code.display(),
        );
        self.input.write_all(line.as_bytes()).or_fail("typing into the shell");
        let start = Instant::now();
        loop {
            if let Ok(text) = fs::read_to_string(&code) {
                self.last_code = text.trim().parse().or_fail("an exit code");
                return Ok(());
            }
            if self.has_exited() {
                return Err("the shell has ended".to_owned());
            }
            if start.elapsed() > limit {
                return Err(format!("did not end within {} s", limit.as_secs()));
            }
            pause(start);
        }
    }

    pub(super) fn has_exited(&mut self) -> bool {
        self.child.try_wait().or_fail("waiting for the shell").is_some()
    }

    /// The output of the last command so far.
    pub(super) fn output(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.file("output")).unwrap_or_default()).into_owned()
    }

    /// The error messages of the shell itself.
    pub(super) fn errors(&self) -> String {
        let log = fs::read_to_string(self.dir.join("shell.log")).unwrap_or_default();
        // Usual messages of a shell without a terminal.
        let expected = ["cannot set terminal process group", "no job control in this shell"];
        let lines = log.lines().filter(|line| !expected.iter().any(|text| line.contains(text)));
        let lines: Vec<&str> = lines.collect();
        if lines.is_empty() {
            String::new()
        } else {
            format!("\n--- output of the shell\n{}", lines.join("\n"))
        }
    }

    /// The process whose network namespace is the host's.
    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
